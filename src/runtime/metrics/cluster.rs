//! Metrics about the cluster and the replication. A single node has them too, so that alert rules
//! need no special case.

use roster_engine::{membership::Cluster, node::Stats};
use roster_wire::peer::{MemberState, Phase};

use crate::metrics::{Meter, names};

/// Copies the engine's numbers about members and Distro into the metrics recorder, before a scrape.
pub(super) fn publish(meter: &Meter, stats: &Stats, cluster: &Cluster) {
    publish_peers(meter, cluster);
    publish_distro(meter, stats);
}

/// Publishes the phase of this node, and how it sees the other members.
fn publish_peers(meter: &Meter, cluster: &Cluster) {
    meter
        .gauge(names::START_TIME, &[])
        .set(cluster.this.since as f64 / 1_000.0);

    let phases = [
        ("starting", Phase::Loading),
        ("serving", Phase::Serving),
        ("stopping", Phase::Leaving),
    ];
    for (name, phase) in phases {
        meter
            .gauge(names::PHASE, &[("phase", name)])
            .set(f64::from(u8::from(cluster.phase == phase)));
    }

    for (name, state) in [
        ("up", MemberState::Up),
        ("suspect", MemberState::Suspect),
        ("down", MemberState::Down),
    ] {
        let count = cluster
            .peers
            .iter()
            .filter(|peer| peer.state == state)
            .count();
        meter
            .gauge(names::PEERS, &[("state", name)])
            .set(count as f64);
    }

    let skewed = cluster.peers.iter().filter(|peer| peer.skewed).count();
    meter.gauge(names::PEERS_SKEWED, &[]).set(skewed as f64);
}

/// Publishes the numbers about the replication of ephemeral instances.
fn publish_distro(meter: &Meter, stats: &Stats) {
    let distro = stats.distro;
    let gauges = [
        (names::DISTRO_RECORDS, distro.records),
        (names::DISTRO_ORPHANS, distro.orphans),
        (names::DISTRO_TOMBSTONES, distro.tombstones),
        (names::DISTRO_PENDING, distro.pending),
    ];
    for (name, value) in gauges {
        meter.gauge(name, &[]).set(value as f64);
    }

    for (result, value) in [
        ("sent", distro.sent),
        ("taken", distro.taken),
        ("stale", distro.stale),
    ] {
        meter
            .counter(names::DISTRO_STATES, &[("result", result)])
            .absolute(value);
    }

    let counters = [
        (names::DISTRO_TIMEOUTS, distro.timeouts),
        (names::DISTRO_DIFFERENCES, distro.differences),
        (names::DISTRO_REPAIRED, distro.repaired),
        (names::DISTRO_REPAIRED_NOTHING, distro.repaired_nothing),
        (names::LEASES_EXPIRED, distro.leases_expired),
        (names::DISTRO_CLAIMED, distro.claimed),
    ];
    for (name, value) in counters {
        meter.counter(name, &[]).absolute(value);
    }
}

#[cfg(test)]
mod tests {
    use roster_engine::{distro::DistroCounts, membership::Peer};
    use roster_model::{Incarnation, NodeId, Suffrage};

    use super::*;
    use crate::metrics::Metrics;

    /// A loading node with three peers. One peer is suspect, and two have skewed clocks.
    fn cluster() -> Cluster {
        let peer = |state| Peer {
            state,
            phase: Phase::Serving,
            ..Peer::from_address("n:1".into())
        };
        let skewed = |state| Peer {
            skewed: true,
            ..peer(state)
        };

        Cluster {
            this: Incarnation {
                node: NodeId(1),
                since: 1_500,
            },
            address: "own:1".into(),
            phase: Phase::Loading,
            suffrage: Suffrage::Voter,
            peers: vec![
                skewed(MemberState::Up),
                peer(MemberState::Up),
                skewed(MemberState::Suspect),
            ],
        }
    }

    /// Each count has another value, so that swapped metrics are noticed.
    fn stats() -> Stats {
        let distro = DistroCounts {
            records: 101,
            orphans: 102,
            tombstones: 103,
            pending: 104,
            sent: 105,
            taken: 106,
            stale: 107,
            timeouts: 108,
            differences: 109,
            repaired: 110,
            repaired_nothing: 111,
            leases_expired: 112,
            claimed: 113,
        };

        Stats {
            distro,
            ..Stats::default()
        }
    }

    #[test]
    fn all_cluster_metrics_are_rendered_with_a_description() {
        let expected = [
            "roster_start_time_seconds 1.5",
            "roster_phase{phase=\"starting\"} 1",
            "roster_phase{phase=\"serving\"} 0",
            "roster_phase{phase=\"stopping\"} 0",
            "roster_peers{state=\"up\"} 2",
            "roster_peers{state=\"suspect\"} 1",
            "roster_peers{state=\"down\"} 0",
            "roster_peers_clock_skewed 2",
            "roster_distro_records 101",
            "roster_distro_orphans 102",
            "roster_distro_tombstones 103",
            "roster_distro_pending 104",
            "roster_distro_states_total{result=\"sent\"} 105",
            "roster_distro_states_total{result=\"taken\"} 106",
            "roster_distro_states_total{result=\"stale\"} 107",
            "roster_distro_timeouts_total 108",
            "roster_distro_differences_total 109",
            "roster_distro_repaired_total 110",
            "roster_distro_repaired_nothing_total 111",
            "roster_leases_expired_total 112",
            "roster_distro_claimed_total 113",
        ];

        let metrics = Metrics::new(&Meter::default());
        let rendered = metrics.render(&stats(), &cluster(), 0);

        for line in expected {
            assert!(
                rendered.lines().any(|found| found == line),
                "{line} in {rendered}"
            );

            let name = line.split(['{', ' ']).next().expect("a name");
            assert!(
                rendered.contains(&format!("# HELP {name} ")),
                "{name} has a help text"
            );
        }
    }
}
