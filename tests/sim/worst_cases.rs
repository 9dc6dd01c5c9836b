//! The table of worst cases in `docs/concepts/guarantees.md`: the oracle has the same bounds, and
//! nodes come close to each of them without exceeding it.

use roster_engine_test_support::few_or_all;
use strum::IntoEnumIterator;

use crate::{
    client::Kind,
    controls::{START, one_provider},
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
/// How far below its bound a stay may be. A node may notice a silent client after 20 s, not 28 s.
const SLACK: Micros = 9 * SECOND;

fn applies(case: WorstCase, kind: Kind) -> bool {
    kind.is_evacuated() || !matches!(case, WorstCase::Evacuated | WorstCase::CutEnded)
}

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

    let cell = |case: WorstCase, kind| {
        if applies(case, kind) {
            format!("{} s", case.bound(kind) / SECOND)
        } else {
            "not moved".to_owned()
        }
    };
    let bounds: Vec<_> = WorstCase::iter()
        .map(|case| KINDS.map(|kind| cell(case, kind)).to_vec())
        .collect();
    assert_eq!(stated, bounds);
}

/// Lets a provider die in one of the cases. Returns the run, the node that lists the provider for
/// the longest time, and the moment from which the bound counts.
fn provoke(case: WorstCase, kind: Kind) -> (World, usize, Micros) {
    let (mut plan, host) = one_provider(kind);
    plan.heal_at = START + LONG;
    plan.ends_at = plan.heal_at + SETTLES;
    let (second, third) = ((host + 1) % 3, (host + 2) % 3);
    let split = Fault::Split { set: 1 << host };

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
        WorstCase::Evacuated => vec![(START, LONG, split)],
        WorstCase::CutEnded => vec![(START, SHORT_CUT, split)],
    };
    for (at, lasts, what) in faults {
        fault(&mut plan, at, lasts, what);
    }

    let mut world = World::new(&plan);
    world.run_until(START);
    if matches!(case, WorstCase::Evacuated | WorstCase::CutEnded) {
        // The provider dies as soon as it has left, before it registers again.
        let mut now = START;
        while world.clients[0].host() == Some(host) {
            now += MILLI;
            assert!(now < START + SHORT_CUT, "{kind:?} is not evacuated");
            world.run_until(now);
        }
    }
    world.act(0, Act::Die);

    let (witness, from) = match case {
        WorstCase::Evacuated => (host, world.now),
        WorstCase::CutEnded => (host, START + SHORT_CUT),
        _ => (second, START),
    };
    (world, witness, from)
}

#[test]
fn nodes_reach_each_bound_and_do_not_exceed_it() {
    for &kind in few_or_all(&KINDS[1..2], &KINDS) {
        for case in WorstCase::iter().filter(|case| applies(*case, kind)) {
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
