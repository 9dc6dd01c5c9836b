//! `roster bench beat`: sends heartbeats for instances that were registered over HTTP.
//!
//! By default it sends them as fast as the server answers. With `--hold` each instance beats at the
//! rate of real clients, and all instances must be healthy at the end. The instances are registered
//! before and deregistered after the measurement.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use roster_harness::client::{CallCounters, CallError, ClientInstance};
use tokio::{task::JoinSet, time};

use super::{
    closed_loop::{self, LoopWorker},
    http::{
        HttpCaller, HttpLoad, for_each_number,
        message::{HttpInstance, HttpRequest, check_beat},
    },
    http_query::count_listed,
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};

#[derive(clap::Args)]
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
    /// Rejects options that cannot work together.
    fn check(&self) -> Result<()> {
        self.load.check()?;
        ensure!(self.services > 0, "--services must be at least 1");
        ensure!(
            self.instances >= self.load.connections,
            "--instances must be at least --connections"
        );
        ensure!(
            !self.hold || self.load.length.count.is_none(),
            "--hold lasts for a --duration, not a --count"
        );
        ensure!(!self.interval.is_zero(), "--interval must be above 0");
        Ok(())
    }
}

/// Registers the instances over HTTP, measures their heartbeats, and deregisters them.
pub async fn run(session: &BenchSession, args: &BeatWorkload) -> Result<RunResult> {
    args.check()?;

    let instances = (0..args.instances).map(|number| HttpInstance {
        service: session.service(number % args.services),
        instance: ClientInstance::new(number, 8080, 1),
    });
    let instances = Arc::new(Vec::from_iter(instances));
    args.load.register_all(session, &instances).await?;

    let request = if args.full {
        HttpInstance::full_beat
    } else {
        HttpInstance::light_beat
    };
    // The instances are dealt out in turn: worker `n` beats for `n`, `n + step`, and so on.
    let mut workers = Vec::new();
    for number in 0..args.load.connections {
        workers.push(BeatWorker {
            caller: HttpCaller::new(session, number),
            instances: Arc::clone(&instances),
            next: number,
            step: args.load.connections,
            request,
        });
    }
    let run = if args.hold {
        measure_at_client_rate(session, args, workers).await?
    } else {
        closed_loop::measure(session, &args.load.length, workers).await?
    };

    args.load.deregister_all(session, &instances).await?;
    Ok(run)
}

/// Measures `--hold`: each instance beats once per interval, as with real clients. Afterwards all
/// instances must be healthy.
async fn measure_at_client_rate(
    session: &BenchSession,
    args: &BeatWorkload,
    workers: Vec<BeatWorker>,
) -> Result<RunResult> {
    session.show_phase("settling", 0);
    time::sleep(args.settle).await;

    session.show_phase("beating", 0);
    let meter = session.meter()?;
    let begin = time::Instant::now();
    let schedule = BeatSchedule {
        begin,
        end: begin + args.load.length.duration,
        interval: args.interval,
    };
    let mut running = JoinSet::new();
    for worker in workers {
        running.spawn(schedule.send_beats(worker, Arc::clone(&session.tally)));
    }
    let beats: Latencies = running.join_all().await.into_iter().sum();
    let usage = meter.read();

    count_lost_instances(session, args).await?;

    let seconds = usage.elapsed.as_secs_f64();
    let mut run = session.result(beats.len(), &usage).with_latencies(&beats);
    run.count("instances", args.instances as u64);
    run.figure("beats_per_second", per(beats.len() as f64, seconds));
    if let Some(cpu) = usage.cpu {
        run.figure("server_share_of_a_core", per(cpu.as_secs_f64(), seconds));
    }
    Ok(run)
}

/// Queries each service, and counts each instance that is not listed as healthy as lost in the
/// session's tally. Only a failed query is an error.
async fn count_lost_instances(session: &BenchSession, args: &BeatWorkload) -> Result<()> {
    let instances = args.instances;
    let services = args.services;
    let tally = Arc::clone(&session.tally);
    let names = session.services(services);

    let check_service = move |number: usize, mut caller: HttpCaller| {
        let names = Arc::clone(&names);
        let tally = Arc::clone(&tally);
        async move {
            // The instances are dealt out in turn, so the first services may have one more.
            let expected = instances / services + usize::from(number < instances % services);
            let healthy_only = true;
            let healthy = count_listed(&mut caller, &names[number], healthy_only).await?;
            for _ in healthy..expected {
                tally.lost("an instance that beats is not shown healthy");
            }
            Ok(caller)
        }
    };

    let callers = args.load.callers(session);
    for_each_number(session, "looking", callers, services, check_service).await
}

/// A caller, and the instances that it sends beats for.
struct BeatWorker {
    caller: HttpCaller,
    instances: Arc<Vec<HttpInstance>>,
    next: usize,
    step: usize,
    request: fn(&HttpInstance) -> HttpRequest,
}

impl LoopWorker for BeatWorker {
    /// Sends a heartbeat for the next of this worker's instances. Fails if the server does not know
    /// the instance.
    async fn step(&mut self) -> Result<(), CallError> {
        let request = (self.request)(&self.instances[self.next % self.instances.len()]);
        self.next += self.step;
        check_beat(&self.caller.call(request).await?)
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

    /// Sends each heartbeat of `worker` when it is due, until the schedule ends. Returns the
    /// latencies, and counts failures in `tally`. Latencies are measured from when a beat was due,
    /// so a slow server cannot hide its delays.
    async fn send_beats(self, mut worker: BeatWorker, tally: Arc<CallCounters>) -> Latencies {
        let mut histogram = latencies();
        loop {
            let due = self.due(worker.next, worker.instances.len());
            if due >= self.end {
                return histogram;
            }
            time::sleep_until(due).await;
            match worker.step().await {
                Ok(()) => record(&mut histogram, due.elapsed()),
                Err(error) => tally.failure(&error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_instance_beats_once_an_interval() {
        let begin = time::Instant::now();
        let schedule = BeatSchedule {
            begin,
            end: begin,
            interval: Duration::from_secs(5),
        };
        assert_eq!(schedule.due(0, 100), begin);
        assert_eq!(schedule.due(50, 100), begin + Duration::from_millis(2_500));
        assert_eq!(
            schedule.due(150, 100),
            schedule.due(50, 100) + Duration::from_secs(5)
        );
    }
}
