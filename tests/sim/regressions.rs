//! Shrunk plans that once broke a promise. Each fails without the rule that its name states.
//!
//! The plans are written out, so that they do not change with the generator. Times are in
//! microseconds. The seed chooses only the delays of messages and the nodes of clients. Rules that
//! need no exact timing have their scenarios in the engine: `node/tests/merge.rs` and
//! `node/tests/regressions.rs`.

use roster_engine_test_support::is_thorough;

use crate::{
    client::Kind::{self, CSharp, Eager, Go, Java, Node, Python, Rust},
    controls::one_provider,
    event::Micros,
    plan::{Act, Fault, Plan, SETTLES, Theme},
    run,
    script::{act, fault, publish},
};

/// A plan without actions, for hosts whose clocks are off by `skews` milliseconds.
fn empty_plan(
    seed: u64,
    theme: Theme,
    skews: &[i64],
    clients: &[Kind],
    services: u8,
    heal_at: Micros,
) -> Plan {
    Plan {
        seed,
        theme,
        skews: skews.to_vec(),
        voters: skews.len(),
        clients: clients.to_vec(),
        services,
        wild: false,
        origins: None,
        actions: Vec::new(),
        heal_at,
        ends_at: heal_at + SETTLES,
        is_sampled: !is_thorough(),
    }
}

/// Publishes instances at the address that several clients share.
fn publish_shared(service: u8, ports: &[u16]) -> Act {
    Act::Publish {
        service,
        ports: ports.to_vec(),
        shared: true,
    }
}

/// The node had taken over all HTTP clients, whose heartbeats went to the others. Unless it
/// restarts their timeouts, it expires living instances.
#[test]
fn a_node_that_was_alone_restarts_its_heartbeat_timeouts() {
    let plan = &mut empty_plan(
        1_104_778,
        Theme::Cuts,
        &[-3163, 9845, -3408],
        &[Node, Rust, Rust, Java],
        4,
        125_000_000,
    );

    act(plan, 5_526_528, 0, Act::Begin);
    act(plan, 6_479_989, 0, publish(3, &[80]));

    act(plan, 12_895_463, 1, Act::Begin);
    act(plan, 13_026_959, 1, publish(0, &[80]));

    fault(
        plan,
        25_513_795,
        12_300_918,
        Fault::Away {
            host: 0,
            notified: true,
        },
    );
    fault(plan, 36_675_273, 88_324_727, Fault::Split { set: 5 });

    assert_eq!(run::run(plan).failure, None);
}

/// Those digests are outdated. If the node trusts them, it ends a lease before it knows the
/// successor.
#[test]
fn a_paused_node_distrusts_the_digests_that_waited_for_it() {
    let plan = &mut empty_plan(
        205_205,
        Theme::Everyday,
        &[-526, 907, -176],
        &[Python, Rust, Java, Go, Go, CSharp],
        4,
        236_435_904,
    );

    act(plan, 17_034_773, 2, Act::Begin);
    act(plan, 17_114_380, 2, publish(2, &[80]));

    fault(plan, 87_213_427, 44_243_436, Fault::Pause { host: 1 });

    assert_eq!(run::run(plan).failure, None);
}

/// The node has not replayed its journal yet, so a new journal would be empty.
#[test]
fn a_node_that_stops_while_loading_keeps_its_journal() {
    let plan = &mut empty_plan(
        50_070,
        Theme::Handover,
        &[-5, -16, 3],
        &[Eager, Eager, Eager, Eager, Eager, Python],
        3,
        122_000_000,
    );

    act(plan, 5_173_632, 2, Act::Begin);
    act(plan, 5_503_823, 2, publish_shared(0, &[80]));
    act(plan, 6_130_628, 2, publish(1, &[80]));

    act(plan, 6_653_561, 0, Act::Begin);
    act(plan, 6_933_964, 0, publish(2, &[80]));
    act(plan, 7_308_435, 0, publish(0, &[80, 82]));

    fault(plan, 20_322_929, 2_347_320, Fault::Crash { host: 1 });
    fault(plan, 20_322_929, 2_347_320, Fault::Crash { host: 2 });
    fault(plan, 20_322_929, 2_347_320, Fault::Crash { host: 0 });
    fault(plan, 22_939_286, 7_427_841, Fault::Cut { from: 1, to: 0 });
    fault(plan, 22_939_286, 7_427_841, Fault::Cut { from: 1, to: 2 });
    fault(plan, 25_203_031, 2_642_404, Fault::Stop { host: 0 });

    assert_eq!(run::run(plan).failure, None);
}

/// With two ids for one member, no majority confirms its death, and nobody takes over its probes.
#[test]
fn the_new_id_of_a_member_reaches_a_node_that_is_cut_off_from_it() {
    let plan = &mut empty_plan(
        1_017_029,
        Theme::Storm,
        &[-7, -21, 12],
        &[Rust, Python, Python, Node],
        4,
        143_000_000,
    );

    fault(plan, 24_959_995, 17_181_207, Fault::Crash { host: 0 });
    fault(
        plan,
        41_614_975,
        31_156_009,
        Fault::Away {
            host: 2,
            notified: false,
        },
    );
    fault(plan, 44_748_999, 6_799_380, Fault::Wipe { host: 1 });
    fault(plan, 56_075_753, 57_106_075, Fault::Cut { from: 1, to: 2 });
    fault(plan, 56_457_467, 2_138_289, Fault::Wipe { host: 0 });
    fault(plan, 107_404_222, 35_595_778, Fault::Crash { host: 1 });

    assert_eq!(run::run(plan).failure, None);
}

/// Without streams no heartbeat is overdue. Unless the node has a deadline of its own, it misses
/// the pause, and takes the clients that have moved for dead.
#[test]
fn a_node_without_streams_notices_its_pause() {
    let plan = &mut empty_plan(
        66_959,
        Theme::Handover,
        &[-655, -466, -88],
        &[Eager, Eager, Eager, Python, Eager, Eager],
        1,
        78_000_000,
    );

    act(plan, 13_305_373, 4, Act::Begin);
    act(plan, 13_488_470, 4, publish(0, &[80]));

    fault(plan, 21_066_157, 9_946_603, Fault::Cut { from: 1, to: 0 });
    fault(plan, 21_066_157, 9_946_603, Fault::Cut { from: 1, to: 2 });
    fault(plan, 27_988_147, 5_251_990, Fault::Pause { host: 1 });

    assert_eq!(run::run(plan).failure, None);
}

/// The previous responsible node may be another one than the dead node, and may just have probed.
#[test]
fn a_death_does_not_shorten_the_wait_before_a_first_probe() {
    let plan = &mut empty_plan(
        67_845,
        Theme::Clocks,
        &[18_198, 2551, 14_688],
        &[Go, Rust, Go, Node],
        2,
        158_000_000,
    );

    fault(plan, 27_329_865, 24_056_640, Fault::Crash { host: 1 });
    fault(plan, 51_118_625, 18_670_136, Fault::Crash { host: 0 });

    assert_eq!(run::run(plan).failure, None);
}

/// Another node may have taken over, even if no probe became overdue.
#[test]
fn a_paused_node_waits_before_it_probes_again() {
    let plan = &mut empty_plan(
        910_572,
        Theme::Storm,
        &[-559, 221, -490],
        &[CSharp, Rust, Python, Go, Java, CSharp, Node, Python],
        1,
        148_000_000,
    );

    fault(plan, 39_867_553, 1_843_384, Fault::Crash { host: 2 });
    fault(plan, 98_500_134, 2_535_711, Fault::Pause { host: 2 });
    fault(plan, 100_765_811, 2_689_090, Fault::Stop { host: 2 });

    assert_eq!(run::run(plan).failure, None);
}

/// The third node learns of the lease before it learns of the cut. A lease makes no new version, so
/// a relay of only the recent versions misses it, and the dead instance stays for 3 minutes.
#[test]
fn a_lease_that_begins_just_after_a_cut_is_relayed() {
    let (mut plan, from) = one_provider(Java);
    let to = (from + 1) % 3;
    plan.heal_at = 130_000_000;
    plan.ends_at = plan.heal_at + SETTLES;

    fault(&mut plan, 60_000_000, 70_000_000, Fault::Cut { from, to });
    act(&mut plan, 60_500_000, 0, Act::Move);
    act(&mut plan, 60_500_000, 0, Act::Die);

    assert_eq!(run::run(&plan).failure, None);
}

/// A repetition would overwrite the next write of the same client.
#[test]
fn a_forwarded_write_is_not_repeated_when_its_answer_is_overtaken() {
    let plan = &mut empty_plan(
        623_672,
        Theme::Handover,
        &[-182, 941, 268, 232, 683],
        &[Node, Eager, Eager, Eager, Rust],
        2,
        123_000_000,
    );

    act(plan, 8_063_375, 0, Act::Begin);
    act(plan, 8_085_787, 0, publish(0, &[80]));
    act(plan, 8_376_583, 0, publish(1, &[80, 82]));
    act(plan, 8_513_886, 0, publish(1, &[80]));

    act(plan, 9_023_770, 1, Act::Begin);
    act(plan, 9_240_092, 1, Act::Subscribe { service: 0 });
    act(plan, 9_772_461, 1, publish(0, &[80]));

    act(plan, 14_226_956, 2, Act::Begin);
    act(plan, 14_571_799, 2, publish(0, &[80, 82]));
    act(plan, 14_947_767, 2, publish(1, &[80]));
    act(plan, 15_083_688, 2, Act::Subscribe { service: 0 });

    act(plan, 20_000_000, 0, Act::KeepUpdating);
    act(plan, 20_000_000, 1, Act::KeepUpdating);
    act(plan, 20_000_000, 2, Act::KeepUpdating);

    fault(
        plan,
        21_399_321,
        2_344_255,
        Fault::Jump {
            host: 0,
            by: -288_837,
        },
    );
    act(plan, 21_601_706, 1, Act::Unsubscribe { service: 0 });
    fault(plan, 23_973_092, 8_197_888, Fault::Cut { from: 3, to: 1 });
    fault(plan, 23_973_092, 8_197_888, Fault::Cut { from: 3, to: 2 });
    fault(plan, 23_973_092, 8_197_888, Fault::Cut { from: 3, to: 4 });
    fault(plan, 31_325_597, 4_290_688, Fault::Pause { host: 2 });

    assert_eq!(run::run(plan).failure, None);
}

#[test]
fn a_provider_that_answers_and_then_moves_at_once_is_no_longer_suspected() {
    let clients = [Go, Python, Java, Java, Rust, Rust];
    let plan = &mut empty_plan(
        8_100_364,
        Theme::Cuts,
        &[6_598, -427, 2_520],
        &clients,
        3,
        67_000_000,
    );

    act(plan, 11_238_000, 0, Act::Begin);
    act(plan, 11_379_000, 0, publish(1, &[80, 82]));

    fault(plan, 22_595_000, 44_400_000, Fault::Split { set: 2 });
    fault(plan, 41_448_000, 25_550_000, Fault::Split { set: 1 });
    act(plan, 47_849_000, 0, Act::Freeze(10_000_000));
    act(plan, 55_908_000, 0, publish_shared(2, &[80]));

    assert_eq!(run::run(plan).failure, None);
}

#[test]
fn the_end_of_a_predecessor_is_relayed_like_the_deregistration_that_caused_it() {
    let plan = &mut empty_plan(
        8_000_715,
        Theme::Storm,
        &[-3_655, -1_597, -7_068],
        &[Rust, Rust, Python, Java],
        1,
        133_000_000,
    );

    act(plan, 15_592_000, 0, Act::Begin);
    act(plan, 15_632_000, 0, publish(0, &[80]));

    fault(plan, 21_171_000, 19_400_000, Fault::Pause { host: 2 });
    fault(plan, 45_193_000, 28_400_000, Fault::Cut { from: 1, to: 0 });
    act(plan, 59_897_000, 0, Act::Withdraw { service: 0 });

    assert_eq!(run::run(plan).failure, None);
}

#[test]
fn a_member_that_is_first_known_from_a_report_extends_no_later_lease() {
    let clients = [Rust, Java, Node, Go];
    let plan = &mut empty_plan(9, Theme::Storm, &[24, 23, 14], &clients, 4, 114_000_000);

    act(plan, 9_016_000, 1, Act::Begin);
    act(plan, 9_213_000, 1, publish(1, &[80]));

    fault(plan, 52_049_000, 47_900_000, Fault::Split { set: 1 });
    fault(plan, 58_497_000, 3_800_000, Fault::Crash { host: 0 });
    fault(plan, 92_674_000, 14_800_000, Fault::Split { set: 6 });
    act(plan, 97_848_000, 1, Act::Die);

    assert_eq!(run::run(plan).failure, None);
}

/// A rule of the checker: both leftovers end as replaced, and neither has outlived the process.
#[test]
fn a_smaller_batch_after_two_moves_is_no_end_of_a_connection() {
    let clients = [Python, Eager, Eager, Eager, Java, Eager, Eager];
    let plan = &mut empty_plan(
        20779,
        Theme::Handover,
        &[11, 10, -10],
        &clients,
        2,
        86_000_000,
    );

    act(plan, 9_498_000, 2, Act::Begin);
    act(plan, 9_908_000, 2, publish(1, &[80, 82]));

    act(plan, 31_299_000, 2, Act::Blip);
    fault(plan, 38_023_000, 900_000, Fault::Wipe { host: 0 });
    act(plan, 77_597_000, 2, publish(1, &[80]));

    assert_eq!(run::run(plan).failure, None);
}

#[test]
fn an_address_that_a_restarted_provider_leaves_out_keeps_the_cause_of_its_exit() {
    let clients = [Python, Eager, Eager, Eager, Java, Eager, Eager];
    let plan = &mut empty_plan(
        20779,
        Theme::Handover,
        &[11, 10, -10],
        &clients,
        2,
        86_000_000,
    );

    act(plan, 9_498_000, 2, Act::Begin);
    act(plan, 9_908_000, 2, publish(1, &[80, 82]));

    act(plan, 31_299_000, 2, Act::Blip);
    act(plan, 54_826_000, 2, Act::Blip);
    act(plan, 60_183_000, 2, Act::Quit);
    act(plan, 64_161_000, 2, Act::Begin);
    act(plan, 77_597_000, 2, publish(1, &[80]));

    assert_eq!(run::run(plan).failure, None);
}
