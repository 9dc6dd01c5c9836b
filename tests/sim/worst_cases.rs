//! The table of worst cases in `docs/concepts/guarantees.md`: the oracle has the same bounds, and
//! nodes come close to each of them without exceeding it.

use roster_engine_test_support::few_or_all;
use strum::IntoEnumIterator;

use crate::{
    client::Kind,
    controls::{START, one_provider_among},
    event::{MILLI, Micros, SECOND},
    oracle::RECOVERY,
    plan::{Act, Fault, SETTLES},
    properties::{MARGIN, WorstCase},
    script::fault,
    world::World,
};

const GUARANTEES: &str = include_str!("../../docs/concepts/guarantees.md");
/// The columns of the table.
const KINDS: [Kind; 5] = [Kind::Java, Kind::Go, Kind::Python, Kind::Rust, Kind::CSharp];
/// Longer than each bound.
const LONG: Micros = 260 * SECOND;
/// Longer than the first lease of an evacuated provider.
const SHORT_CUT: Micros = 80 * SECOND;
/// The time from the loss of a node to a cut, in which the others confirm that loss.
const DELAY: Micros = 5 * SECOND;
/// How far below its bound a stay may be. A node may notice a silent client after 20 s, not 28 s.
const SLACK: Micros = 9 * SECOND;

#[test]
fn the_guarantees_state_the_bounds_of_the_oracle() {
    let rows = GUARANTEES
        .lines()
        .skip_while(|line| !line.ends_with("| Java | Go | Python | Rust | C# and others |"))
        .skip(2)
        .take_while(|line| line.starts_with('|'));
    let stated: Vec<Vec<&str>> = rows
        .map(|row| row.split_terminator('|').skip(2).map(str::trim).collect())
        .collect();

    let cell = |case: WorstCase, kind| format!("{} s", case.bound(kind) / SECOND);
    let bounds: Vec<_> = WorstCase::iter()
        .map(|case| KINDS.map(|kind| cell(case, kind)).to_vec())
        .collect();
    assert_eq!(stated, bounds);
}

/// Lets a provider die in one of the cases. Returns the run, the node that lists the provider for
/// the longest time, and the moment from which the bound counts.
fn provoke(case: WorstCase, kind: Kind) -> (World, usize, Micros) {
    // Of three nodes, the last one would be cut off.
    let hosts = if case == WorstCase::MemberMissed {
        5
    } else {
        3
    };
    let (mut plan, host) = one_provider_among(hosts, kind);
    plan.heal_at = START + LONG;
    plan.ends_at = plan.heal_at + SETTLES;
    let (second, third) = ((host + 1) % hosts, (host + 2) % hosts);

    // A provider that is not evacuated gets its lease from the loss of its node, before the cut.
    let cut = |lasts| {
        if kind.is_evacuated() {
            return vec![(START, lasts, Fault::Split { set: 1 << host })];
        }
        let split = Fault::Split { set: 1 << second };
        vec![
            (START, LONG, Fault::Crash { host }),
            (START + DELAY, lasts - DELAY, split),
        ]
    };

    let faults = match case {
        WorstCase::ClientLost => vec![],
        WorstCase::NodeLost => vec![(START, LONG, Fault::Crash { host })],
        WorstCase::MemberMissed => vec![
            (START, LONG, Fault::Crash { host }),
            (
                START + kind.lease() - SECOND,
                SHORT_CUT,
                Fault::Pause { host: third },
            ),
        ],
        WorstCase::NoQuorum => vec![
            (START, LONG, Fault::Crash { host }),
            (START, LONG, Fault::Crash { host: third }),
        ],
        WorstCase::CutOff => cut(LONG),
        WorstCase::CutEnded => cut(SHORT_CUT),
    };
    for (at, lasts, what) in faults {
        fault(&mut plan, at, lasts, what);
    }

    let mut world = World::new(&plan);
    world.run_until(START);
    let is_moved = kind.is_evacuated() && matches!(case, WorstCase::CutOff | WorstCase::CutEnded);
    if is_moved {
        // The provider dies as soon as it has left, before it registers again.
        let mut now = START;
        while world.clients[0].host() == Some(host) {
            now += MILLI;
            assert!(now < START + SHORT_CUT, "{kind:?} is not evacuated");
            world.run_until(now);
        }
    }
    world.act(0, Act::Die);

    let witness = if is_moved { host } else { second };
    let from = match case {
        WorstCase::CutEnded => START + SHORT_CUT,
        _ => world.now.max(START),
    };
    (world, witness, from)
}

#[test]
fn nodes_reach_each_bound_and_do_not_exceed_it() {
    for &kind in few_or_all(&KINDS[1..2], &KINDS) {
        for case in WorstCase::iter() {
            let (mut world, witness, from) = provoke(case, kind);
            let bound = from + case.bound(kind);
            // A cut has ended only when the nodes have reconnected.
            let reconnect = if case == WorstCase::CutEnded {
                RECOVERY
            } else {
                0
            };

            world.run_until(bound - SLACK);
            assert_eq!(world.failure, None, "{case:?}, {kind:?}");
            assert_eq!(world.hosts[witness].view(0).len(), 1, "{case:?}, {kind:?}");

            world.run_until(bound + reconnect + MARGIN);
            assert_eq!(world.failure, None, "{case:?}, {kind:?}");
            assert_eq!(world.hosts[witness].view(0).len(), 0, "{case:?}, {kind:?}");
        }
    }
}
