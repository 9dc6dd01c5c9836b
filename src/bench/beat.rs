//! `roster bench beat`: sends heartbeats for instances that were registered over HTTP.
//!
//! By default it sends them as fast as the server answers. With `--hold` each instance beats at the pace of real clients, and
//! all instances must be healthy at the end. The instances are registered before and deregistered after the measurement.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::{task::JoinSet, time};

use super::{
    closed_loop,
    closed_loop::LoopWorker,
    http::{
        HttpCaller, HttpLoad, each,
        message::{HttpInstance, HttpRequest, check_beat},
        write_all,
    },
    http_query::read,
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};
use crate::chaos::client::{
    message::ClientInstance,
    tally::{CallCounters, CallError},
};

#[derive(Clone, Debug, clap::Args)]
pub struct BeatWorkload {
    #[command(flatten)]
    load: HttpLoad,
    /// Number of instances that beat
    #[arg(long, default_value_t = 10_000)]
    instances: usize,
    /// Number of services that the instances are spread over
    #[arg(long, default_value_t = 1000)]
    services: usize,
    /// Send the whole instance in each beat, as old clients do until the server tells them not to
    #[arg(long)]
    full: bool,
    /// Send one beat per instance and --interval, for --duration
    #[arg(long)]
    hold: bool,
    /// Time between two beats of one instance, with --hold
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    interval: Duration,
    /// Wait this long after registering, before memory is measured and beats begin (with --hold)
    #[arg(long, default_value = "3s", value_parser = humantime::parse_duration)]
    settle: Duration,
}

impl BeatWorkload {
    fn check(&self) -> Result<()> {
        self.load.check()?;
        ensure!(self.services > 0, "--services must be at least 1");
        ensure!(self.instances >= self.load.connections, "--instances must be at least --connections");
        ensure!(!self.hold || self.load.length.count.is_none(), "--hold lasts for a --duration, not a --count");
        ensure!(!self.interval.is_zero(), "--interval must be above 0");
        Ok(())
    }

    fn ask(&self) -> fn(&HttpInstance) -> HttpRequest {
        if self.full { HttpInstance::full_beat } else { HttpInstance::light_beat }
    }
}

pub async fn run(session: &BenchSession, args: &BeatWorkload) -> Result<RunResult> {
    args.check()?;
    let published = |number: usize| HttpInstance {
        service: session.service(number % args.services),
        instance: ClientInstance::new(number, 8080, 1),
    };
    let all: Arc<Vec<HttpInstance>> = Arc::new((0..args.instances).map(published).collect());
    write_all(session, "registering", args.load.callers(session), &all, HttpInstance::register).await?;
    let run = if args.hold { hold(session, args, &all).await? } else { closed(session, args, &all).await? };
    write_all(session, "taking back", args.load.callers(session), &all, HttpInstance::deregister).await?;
    Ok(session.finish(run))
}

async fn closed(session: &BenchSession, args: &BeatWorkload, all: &Arc<Vec<HttpInstance>>) -> Result<RunResult> {
    let callers = args.load.callers(session).into_iter().enumerate();
    let beating =
        callers.map(|(first, caller)| BeatSender { caller, all: Arc::clone(all), next: first, ask: args.ask() });
    let workers = beating.map(|beating| BeatWorker { beating, step: args.load.connections }).collect();
    closed_loop::measure(session, &args.load.length, workers).await
}

async fn hold(session: &BenchSession, args: &BeatWorkload, all: &Arc<Vec<HttpInstance>>) -> Result<RunResult> {
    session.phase("settling", 0);
    time::sleep(args.settle).await;
    session.phase("beating", 0);
    let meter = session.meter()?;
    let begin = time::Instant::now();
    let pace = BeatSchedule { begin, end: begin + args.load.length.duration, interval: args.interval };
    let mut running = JoinSet::new();
    for (first, caller) in args.load.callers(session).into_iter().enumerate() {
        let beating = BeatSender { caller, all: Arc::clone(all), next: first, ask: args.ask() };
        let tally = Arc::clone(&session.tally);
        running.spawn(pace.keep(beating, args.load.connections, tally));
    }
    let mut beats = latencies();
    while let Some(part) = running.join_next().await {
        beats.add(part.context("a beating task panicked")?).context("latencies of one range cannot fail to add up")?;
    }
    let usage = meter.read();
    look_for_lost(session, args).await?;
    let mut run = RunResult::new(&session.target.name, beats.len(), &usage, &session.tally).with_latencies(&beats);
    run.count("instances", args.instances as u64);
    run.figure("beats_per_second", per(beats.len() as f64, usage.elapsed.as_secs_f64()));
    if let Some(cpu) = usage.cpu {
        run.figure("server_share_of_a_core", per(cpu.as_secs_f64(), usage.elapsed.as_secs_f64()));
    }
    Ok(run)
}

/// Counts an instance as lost if it beat all the time and is not healthy.
async fn look_for_lost(session: &BenchSession, args: &BeatWorkload) -> Result<()> {
    let (instances, services, tally) = (args.instances, args.services, Arc::clone(&session.tally));
    let names: Arc<Vec<String>> = Arc::new((0..services).map(|number| session.service(number)).collect());
    let look = move |number: usize, mut caller: HttpCaller| {
        let (names, tally) = (Arc::clone(&names), Arc::clone(&tally));
        async move {
            let expected = instances / services + usize::from(number < instances % services);
            let found = read(&mut caller, &names[number], true).await?;
            (found..expected).for_each(|_| tally.lost("an instance that beats is not shown healthy"));
            Ok(caller)
        }
    };
    each(session, "looking", args.load.callers(session), services, look).await
}

/// A caller, and the instances that it sends beats for.
struct BeatSender {
    caller: HttpCaller,
    all: Arc<Vec<HttpInstance>>,
    next: usize,
    ask: fn(&HttpInstance) -> HttpRequest,
}

impl BeatSender {
    async fn beat(&mut self) -> Result<(), CallError> {
        let ask = (self.ask)(&self.all[self.next % self.all.len()]);
        check_beat(&self.caller.call(ask).await?)
    }
}

struct BeatWorker {
    beating: BeatSender,
    step: usize,
}

impl LoopWorker for BeatWorker {
    async fn step(&mut self) -> Result<(), CallError> {
        let done = self.beating.beat().await;
        self.beating.next += self.step;
        done
    }
}

/// When beats are due. The beats of all instances are spread evenly over the interval.
#[derive(Clone, Copy)]
struct BeatSchedule {
    begin: time::Instant,
    end: time::Instant,
    interval: Duration,
}

impl BeatSchedule {
    /// Returns when a beat is due. `number` counts the beats of all instances.
    fn due(&self, number: usize, instances: usize) -> time::Instant {
        self.begin + self.interval.mul_f64(number as f64 / instances as f64)
    }

    /// Sends beats until the end. Latencies are measured from when a beat was due, so a slow server cannot hide its delays.
    async fn keep(self, mut beating: BeatSender, step: usize, tally: Arc<CallCounters>) -> Latencies {
        let mut own = latencies();
        loop {
            let due = self.due(beating.next, beating.all.len());
            if due >= self.end {
                return own;
            }
            time::sleep_until(due).await;
            match beating.beat().await {
                Ok(()) => record(&mut own, due.elapsed()),
                Err(error) => tally.failure(&error),
            }
            beating.next += step;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_instance_beats_once_an_interval() {
        let begin = time::Instant::now();
        let pace = BeatSchedule { begin, end: begin, interval: Duration::from_secs(5) };
        assert_eq!(pace.due(0, 100), begin);
        assert_eq!(pace.due(50, 100), begin + Duration::from_millis(2_500));
        assert_eq!(pace.due(150, 100), pace.due(50, 100) + Duration::from_secs(5));
    }
}
