//! Packet loss on all links is no reason to replace the leader, because a successor would be no
//! better. Random loss can outlast any timeout, so this judges a rate over many runs.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use roster_engine_test_support::Chance;
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use super::{
    cluster::Cluster, failover::write, faults::is_whole, lossy_tcp::PacketLoss,
    non_voters::bootstrapped, requested_seed, requested_seeds, requests::Request, seeds,
};

const ALL: [usize; 3] = [0, 1, 2];
/// Each message takes a tick. It is fixed, so that `THOROUGH` does not change the rate.
const TICK: Duration = Duration::from_millis(5);
const LOST_PERCENT: u64 = 30;
/// For how long each run loses packets.
const MINUTES: u64 = 5;
/// Entries also tell a follower that its leader lives, so frequent writes would hide lost
/// heartbeats.
const WRITE_PAUSE: Duration = Duration::from_secs(10);
/// The most elections per hour. Each new term counts as one. The rate is about 40, and about 90 if
/// a request is hedged only once. Over 24 seeds its standard deviation is about 6, so other random
/// numbers do not change the verdict. With fewer seeds they may.
const ELECTIONS_PER_HOUR: u64 = 60;
const BOUND: Duration = Duration::from_secs(30);
/// What a follower logs when it replaces a leader before the election timeout.
const DEPOSITION: &str = "the leader does not serve a quorum";

/// Counts the depositions in the log of all nodes. The terms cannot tell them from other elections.
#[derive(Clone, Default)]
struct Depositions(Arc<AtomicU64>);

impl Depositions {
    fn count(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Subscriber for Depositions {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            if format!("{value:?}").contains(DEPOSITION) {
                self.0.fetch_add(1, Relaxed);
            }
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs a seed, and prints its number of elections. Panics if the followers depose a leader.
fn run(seed: u64) {
    let depositions = Depositions::default();
    let _log = tracing::subscriber::set_default(depositions.clone());

    let cluster = Cluster::with_tick(seed, ALL.len(), TICK);
    let loss = PacketLoss::new(Chance::new(seed, 2));
    for machine in &cluster.machines {
        machine.lock().firewall.set_loss(loss.clone());
    }
    let mut cluster = bootstrapped(cluster);
    let first_term = cluster.term();

    loss.set_percent(LOST_PERCENT);
    let end = cluster.sim.elapsed() + Duration::from_secs(60 * MINUTES);
    let mut version = 0;
    while cluster.sim.elapsed() < end {
        version += 1;
        let answer = cluster.ask(version as usize % ALL.len(), Request::Put(1, version));
        let term = cluster.term();
        cluster.trace.note(&format!("term {term}: {answer:?}"));
        cluster.pass(WRITE_PAUSE.min(end.saturating_sub(cluster.sim.elapsed())));
    }
    let elections = cluster.term() - first_term;

    loss.set_percent(0);
    for node in ALL {
        write(&mut cluster, node, version + 1);
    }
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &ALL)
    });
    assert_eq!(
        depositions.count(),
        0,
        "the followers have deposed a leader"
    );

    // The control: if the message changed, the check above would always pass.
    let leader = cluster.leader().expect("was elected");
    cluster.kill(leader);
    cluster.refuse_connections(leader);
    cluster.until("a deposition is logged", BOUND, |_| depositions.count() > 0);

    cluster.trace.note(&format!("held: {elections} elections"));
}

#[test]
#[ignore = "the other tests start processes that do nothing but this"]
fn in_this_process() {
    run(requested_seed());
}

#[test]
#[ignore = "repeats the seed in ROSTER_SIM_SEED"]
fn one() {
    seeds::PACKET_LOSS.tell(requested_seed());
}

#[test]
#[ignore = "run by make verify-all; or other seeds: ROSTER_SIM_SEEDS=100..200"]
fn elections_are_rare_and_no_leader_is_deposed() {
    let runs = seeds::PACKET_LOSS.hold(requested_seeds().unwrap_or(1..=24));
    let count = |run: &String| -> u64 {
        let number = run.trim_end_matches(" elections");
        number.parse().expect("a number")
    };
    let elections: u64 = runs.iter().map(count).sum();
    let minutes = MINUTES * runs.len() as u64;

    let rate = elections * 60 / minutes;
    println!("{elections} elections in {minutes} minutes, or {rate} per hour");
    assert!(rate <= ELECTIONS_PER_HOUR, "{rate} elections per hour");
}
