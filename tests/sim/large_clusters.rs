//! Clusters of 9 and 21 nodes, of which three or five vote. For more seeds:
//! `HOSTS=21 make sim SEEDS=100`.

use crate::{
    client::Kind,
    event::SECOND,
    plan::{Act, Plan},
    run,
    scenarios::short_plan,
    script::{FAULTS_FROM, act},
    sweep,
};

#[test]
#[ignore = "run by make verify-all"]
fn nine_nodes() {
    sweep(|seed| Plan::sized(seed, |_| 9), 1, 8);
}

#[test]
#[ignore = "run by make verify-all"]
fn twenty_one_nodes() {
    sweep(|seed| Plan::sized(seed, |_| 21), 1, 2);
}

/// The messages of a run without faults.
fn messages(plan: &Plan) -> f64 {
    let outcome = run::run(plan);
    assert_eq!(outcome.failure, None);
    outcome.messages as f64
}

/// Also prints the figures, for sizing a cluster.
#[test]
#[ignore = "run by make verify-all"]
fn the_messages_of_a_node_and_of_a_change_grow_linearly_with_the_cluster() {
    const CHANGES: u64 = 100;
    for hosts in [3, 5, 9, 21] {
        let mut plan = Plan {
            voters: 3,
            ..short_plan(1, hosts, &[Kind::Java])
        };
        let idle = messages(&plan);
        // So far apart that no two changes share a message.
        for change in 0..CHANGES {
            let publish = Act::Publish {
                service: 0,
                ports: vec![80],
                shared: false,
            };
            act(&mut plan, FAULTS_FROM + change * SECOND, 0, publish);
        }
        let per_node = idle / (hosts as u64 * plan.ends_at / SECOND) as f64;
        let per_change = (messages(&plan) - idle) / CHANGES as f64;
        println!(
            "{hosts} nodes: an idle node sends {per_node:.1} messages a second, and a change \
             takes {per_change:.1}"
        );
        let others = (hosts - 1) as f64;
        assert!(per_node < 4.0 * others && (others..3.0 * others).contains(&per_change));
    }
}
