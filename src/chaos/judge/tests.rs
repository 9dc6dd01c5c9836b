//! Each exemption is tested with a case that it covers, and with a near case that it must not
//! cover.

use super::*;

/// Three voters, of which node 2 leads, with outages as (node, effect, from, until).
fn history(outages: &[(usize, Effect, f64, f64)]) -> FaultHistory {
    let mut history = FaultHistory::new(&[true; 3]);
    history.nodes[2]
        .leading
        .periods
        .push(Period::new(0.0, 1_000.0));
    for &(node, effect, from, until) in outages {
        let period = Period::new(from, until);
        history.outages.push(Outage {
            node,
            effect,
            period,
        });
    }
    history
}

/// A write or a push at node 0 that began at 100 s.
fn delay(deadline: Deadline, until: f64) -> Observation {
    Observation::Delay(Delay {
        deadline,
        period: Period::new(100.0, until),
        source: 0,
        node: 0,
        is_done: true,
        what: String::new(),
    })
}

fn sighting() -> Sighting {
    Sighting {
        node: 0,
        instance: ServiceAndAddress::default(),
    }
}

/// Node 0 offers a provider that died at 100 s. Over gRPC, its node was node 1.
fn ghost(deadline: Deadline, at: f64) -> Observation {
    let owner = (deadline != Deadline::HeartbeatsStopped).then_some(1);
    Observation::Ghost(Ghost {
        death: Death {
            deadline,
            at: 100.0,
            owner,
        },
        at,
        sighting: sighting(),
    })
}

/// Node 0 lacks a provider of node 1.
fn absence(at: f64) -> Observation {
    Observation::Absence(Absence {
        at,
        sighting: sighting(),
        is_listed: false,
        owner: Some(1),
        last_contact: at,
    })
}

#[track_caller]
fn assert_exempt(history: &FaultHistory, observation: Observation, exemption: Exemption) {
    let mut judge = Judge::default();
    assert!(judge.judge(history, observation).is_empty());
    assert_eq!(judge.exemptions, [(exemption, 1)].into());
}

#[track_caller]
fn assert_broken(history: &FaultHistory, observation: Observation, promise: Promise) {
    let violations = Judge::default().judge(history, observation);
    let broken: Vec<Promise> = violations
        .iter()
        .map(|violation| violation.promise)
        .collect();
    assert_eq!(broken, [promise]);
}

#[test]
fn only_a_fault_on_its_path_exempts_a_late_push() {
    let on_path = history(&[(0, Effect::CutOff, 99.0, 108.0)]);
    assert_exempt(
        &on_path,
        delay(Deadline::EphemeralPush, 112.0),
        Exemption::FaultOnPath,
    );
    assert_broken(
        &on_path,
        delay(Deadline::EphemeralPush, 114.0),
        Promise::Fresh,
    );

    let elsewhere = history(&[(1, Effect::CutOff, 99.0, 108.0)]);
    assert_broken(
        &elsewhere,
        delay(Deadline::EphemeralPush, 102.5),
        Promise::Fresh,
    );
    assert_broken(
        &elsewhere,
        delay(Deadline::ConfigPush, 102.5),
        Promise::Fresh,
    );
}

#[test]
fn writes_must_not_wait_for_the_return_of_the_leader() {
    let history = history(&[(2, Effect::Down, 101.0, 160.0)]);
    assert_exempt(
        &history,
        delay(Deadline::ConfigWrite, 110.5),
        Exemption::LeaderFault,
    );
    assert_broken(
        &history,
        delay(Deadline::ConfigWrite, 111.5),
        Promise::Available,
    );
}

#[test]
fn only_persistent_writes_may_wait_for_a_quorum() {
    let mut history = history(&[
        (1, Effect::Down, 90.0, 130.0),
        (2, Effect::Down, 99.0, f64::INFINITY),
    ]);
    assert_exempt(
        &history,
        delay(Deadline::ConfigWrite, 139.0),
        Exemption::NoQuorum,
    );
    assert_broken(
        &history,
        delay(Deadline::ConfigWrite, 141.0),
        Promise::Available,
    );
    assert_broken(
        &history,
        delay(Deadline::GrpcWrite, 111.0),
        Promise::Available,
    );

    history.nodes[1].votes = false;
    history.nodes[2].votes = false;
    assert_broken(
        &history,
        delay(Deadline::ConfigWrite, 111.0),
        Promise::Available,
    );
}

#[test]
fn a_stall_stops_the_clock_but_does_not_reset_it() {
    let mut history = history(&[]);
    history.stalls.push(Period::new(101.5, 105.0));
    assert_exempt(
        &history,
        delay(Deadline::ConfigPush, 105.4),
        Exemption::MachineStalled,
    );
    assert_broken(&history, delay(Deadline::ConfigPush, 105.6), Promise::Fresh);
}

#[test]
fn the_lease_of_a_ghost_ends_while_its_node_is_still_down() {
    let history = history(&[(1, Effect::Down, 101.0, 200.0)]);
    assert_exempt(
        &history,
        ghost(Deadline::Killed, 140.0),
        Exemption::NodeLease,
    );
    assert_broken(&history, ghost(Deadline::Killed, 142.0), Promise::NoGhosts);
}

#[test]
fn a_ghost_gets_no_lease_from_a_fault_at_another_time_or_node() {
    for outage in [
        (1, Effect::Down, 80.0, 90.0),
        (1, Effect::Down, 112.0, 114.0),
        (2, Effect::Down, 99.0, 114.0),
    ] {
        assert_broken(
            &history(&[outage]),
            ghost(Deadline::Killed, 115.0),
            Promise::NoGhosts,
        );
    }
}

#[test]
fn the_heartbeat_lease_needs_a_fault_and_has_an_end() {
    let frozen = history(&[(1, Effect::Frozen, 99.0, 200.0)]);
    assert_exempt(
        &frozen,
        ghost(Deadline::HeartbeatsStopped, 169.0),
        Exemption::NodeLease,
    );
    assert_broken(
        &frozen,
        ghost(Deadline::HeartbeatsStopped, 171.0),
        Promise::NoGhosts,
    );

    let earlier = history(&[(1, Effect::Frozen, 60.0, 90.0)]);
    assert_broken(
        &earlier,
        ghost(Deadline::HeartbeatsStopped, 126.0),
        Promise::NoGhosts,
    );
}

#[test]
fn a_long_cut_allows_gaps_only_in_the_lists_of_the_cut_off_node() {
    let of_owner = history(&[(1, Effect::CutOff, 100.0, 500.0)]);
    assert_broken(&of_owner, absence(135.0), Promise::Discoverable);
    assert_broken(&of_owner, absence(400.0), Promise::Discoverable);

    let of_subscriber = history(&[(0, Effect::CutOff, 100.0, 500.0)]);
    assert_broken(&of_subscriber, absence(270.0), Promise::Discoverable);
    assert_exempt(&of_subscriber, absence(280.0), Exemption::LeaseRanOut);

    let over_http = |at| {
        Observation::Absence(Absence {
            at,
            sighting: sighting(),
            is_listed: false,
            owner: None,
            last_contact: at,
        })
    };
    assert_broken(&of_owner, over_http(400.0), Promise::Discoverable);
    assert_broken(&of_subscriber, over_http(155.0), Promise::Discoverable);
    assert_exempt(&of_subscriber, over_http(165.0), Exemption::LeaseRanOut);

    let after_cut_until = |until| {
        history(&[
            (0, Effect::CutOff, 80.0, until),
            (0, Effect::CutOff, 100.0, 500.0),
        ])
    };
    assert_exempt(
        &after_cut_until(99.0),
        over_http(145.0),
        Exemption::LeaseRanOut,
    );
    assert_broken(
        &after_cut_until(90.0),
        over_http(145.0),
        Promise::Discoverable,
    );
}

#[test]
fn a_fault_of_the_owner_just_before_a_cut_exempts_no_earlier_gap() {
    for effect in [Effect::Down, Effect::Frozen, Effect::CutOff] {
        let faults = history(&[(1, effect, 80.0, 99.0), (0, Effect::CutOff, 100.0, 500.0)]);
        assert_broken(&faults, absence(135.0), Promise::Discoverable);
        assert_broken(&faults, absence(265.0), Promise::Discoverable);
        assert_exempt(&faults, absence(275.0), Exemption::LeaseRanOut);
    }
}

#[test]
fn another_registry_may_lack_a_provider_after_a_cut_has_outlasted_its_lease() {
    let mut cut = history(&[(1, Effect::CutOff, 100.0, 175.0)]);
    cut.is_roster = false;
    assert_broken(&cut, absence(120.0), Promise::Discoverable);
    assert_exempt(&cut, absence(135.0), Exemption::LeaseRanOut);
    assert_broken(&cut, absence(190.0), Promise::Discoverable);

    let down = history(&[(1, Effect::Down, 100.0, 175.0)]);
    assert_broken(&down, absence(135.0), Promise::Discoverable);
}

#[test]
fn a_late_node_is_an_exemption_only_if_all_nodes_had_stopped() {
    let outages = [
        (0, Effect::Down, 100.0, 103.0),
        (1, Effect::Down, 100.1, 150.0),
        (2, Effect::Down, 100.2, 103.0),
    ];
    assert_exempt(&history(&outages), absence(104.0), Exemption::LateReturn);
    assert_broken(&history(&outages), absence(120.0), Promise::Discoverable);
    assert_broken(
        &history(&outages[..2]),
        absence(104.0),
        Promise::Discoverable,
    );
}

#[test]
fn a_node_that_takes_no_writes_must_say_so() {
    let mut silent = history(&[(0, Effect::CutOff, 100.0, 130.0)]);
    let mut truthful = silent.clone();
    for second in 90..130 {
        silent.nodes[0].claims_health.report(second.into(), true);
        truthful.nodes[0]
            .claims_health
            .report(second.into(), second < 110);
    }
    assert_broken(
        &silent,
        delay(Deadline::ConfigWrite, 131.0),
        Promise::Honest,
    );
    assert_exempt(
        &truthful,
        delay(Deadline::ConfigWrite, 131.0),
        Exemption::FaultOnPath,
    );
}

#[test]
fn a_restart_is_no_cause_to_discard_data() {
    let period = Period::new(100.0, 105.0);
    let history = history(&[
        (0, Effect::DataLost, 100.1, 104.0),
        (1, Effect::Down, 100.1, 104.0),
    ]);
    assert_exempt(
        &history,
        Observation::Rejoin { node: 0, period },
        Exemption::DataLost,
    );
    assert_broken(
        &history,
        Observation::Rejoin { node: 1, period },
        Promise::Honest,
    );
}

#[test]
fn ignored_deadlines_allow_lateness_but_no_discarded_data() {
    let mut slow = history(&[]);
    slow.timing = Timing::Ignored;

    for late in [
        delay(Deadline::ConfigWrite, 200.0),
        ghost(Deadline::Killed, 200.0),
        absence(200.0),
    ] {
        assert!(Judge::default().judge(&slow, late).is_empty());
    }

    let period = Period::new(100.0, 105.0);
    assert_broken(
        &slow,
        Observation::Rejoin { node: 1, period },
        Promise::Honest,
    );
}

#[test]
fn a_stall_gives_a_ghost_a_lease_only_if_its_node_stalled_too() {
    let mut history = history(&[]);
    history.stalls.push(Period::new(101.0, 103.0));
    assert_exempt(
        &history,
        ghost(Deadline::Killed, 106.0),
        Exemption::MachineStalled,
    );
    assert_broken(&history, ghost(Deadline::Killed, 108.0), Promise::NoGhosts);

    history.is_local = true;
    assert_exempt(
        &history,
        ghost(Deadline::Killed, 108.0),
        Exemption::MachineStalled,
    );
}

#[test]
fn a_ghost_that_left_with_its_node_proves_nothing() {
    let history = history(&[(1, Effect::Down, 101.0, 103.0)]);
    for (owner, is_evidence) in [(0, true), (1, false)] {
        let mut judge = Judge::default();
        let death = Death {
            deadline: Deadline::Frozen,
            at: 100.0,
            owner: Some(owner),
        };
        judge.count_departure(&history, death, 135.0);
        assert_eq!(judge.has_seen(Deadline::Frozen), is_evidence);
    }
}

#[test]
fn a_third_node_extends_a_lease_until_it_is_back_and_for_one_lease_after_its_fault() {
    for (third, end) in [((112.0, 150.0), 155.0), ((112.0, 114.0), 152.0)] {
        let history = history(&[
            (1, Effect::Down, 101.0, 103.0),
            (2, Effect::Frozen, third.0, third.1),
        ]);
        let seen_at = |at| ghost(Deadline::Killed, at);
        assert_exempt(&history, seen_at(end - 1.0), Exemption::NodeLease);
        assert_broken(&history, seen_at(end + 1.0), Promise::NoGhosts);
    }
}

#[test]
fn writes_and_pushes_must_not_wait_for_the_repair_of_a_disk() {
    let history = history(&[(0, Effect::NoDisk, 101.0, 160.0)]);
    for deadline in [Deadline::ConfigWrite, Deadline::ConfigPush] {
        assert_exempt(&history, delay(deadline, 110.5), Exemption::FaultOnPath);
        assert_broken(&history, delay(deadline, 111.5), deadline.promise());
    }
    assert_broken(
        &history,
        delay(Deadline::EphemeralPush, 103.0),
        Promise::Fresh,
    );
}

#[test]
fn a_crashed_or_removed_node_begins_no_heartbeat_lease() {
    let seen_at = |at| ghost(Deadline::HeartbeatsStopped, at);
    let mut one = history(&[(1, Effect::Down, 105.0, 107.0)]);
    one.is_local = true;
    assert_exempt(&one, seen_at(131.0), Exemption::NodeLease);
    assert_broken(&one, seen_at(133.0), Promise::NoGhosts);

    let mut most = history(&[1, 2].map(|node| (node, Effect::Down, 105.0, 107.0)));
    most.is_local = true;
    assert_exempt(&most, seen_at(170.0), Exemption::NodeLease);

    let removed = history(&[(1, Effect::Removed, 90.0, 200.0)]);
    assert_broken(&removed, seen_at(121.0), Promise::NoGhosts);
}

#[test]
fn a_series_of_faults_holds_a_provider_without_heartbeats_for_a_fixed_time() {
    let seen_at = |at| ghost(Deadline::HeartbeatsStopped, at);
    let mut outages = [110.0, 170.0, 230.0]
        .map(|at| (1, Effect::Frozen, at, at + 6.0))
        .to_vec();
    assert_exempt(&history(&outages), seen_at(281.0), Exemption::NodeLease);
    assert_broken(&history(&outages), seen_at(283.0), Promise::NoGhosts);

    outages.extend([0, 1, 2].map(|node| (node, Effect::Down, 200.0, 202.0)));
    assert_exempt(&history(&outages), seen_at(300.0), Exemption::NodeLease);
}

#[test]
fn only_a_fault_on_its_path_exempts_the_wrong_health_of_a_provider() {
    let on_path = history(&[(0, Effect::Frozen, 101.0, 107.0)]);
    let elsewhere = history(&[(1, Effect::Frozen, 101.0, 107.0)]);
    for (deadline, until, promise) in [
        (Deadline::Suspected, 118.0, Promise::NoGhosts),
        (Deadline::Resumed, 104.0, Promise::Discoverable),
    ] {
        assert_exempt(&on_path, delay(deadline, until), Exemption::FaultOnPath);
        assert_broken(&elsewhere, delay(deadline, until), promise);
    }
}
