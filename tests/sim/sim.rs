//! Simulates a cluster from a seed: nodes without Raft, the network, clocks, disks and clients.
//!
//! `cargo test -p roster-sim` runs some seeds, and `make sim SEEDS=1000 FROM=1` runs more. A
//! failing seed is shortened and printed.
//! `SIM_SEED=17 cargo test -p roster-sim replay -- --ignored --nocapture` prints all events of a
//! seed. With `SIM_SHORT=1` it first shortens the plan.

#![allow(clippy::print_stdout, reason = "it prints reports for developers")]

mod client;
mod controls;
mod databases;
mod deliberate_bug;
mod evacuation;
mod event;
mod exemption;
mod exhaustive;
mod faults;
mod forwarding;
mod host;
mod idle_scan;
mod large_clusters;
mod membership;
mod names;
mod needed_exemptions;
mod network;
mod oracle;
mod origins;
mod pairs;
mod plan;
mod properties;
mod regressions;
mod returns;
mod run;
mod scenarios;
mod script;
mod serving;
mod shrink;
mod streams;
mod world;
mod worst_cases;

use std::{env, sync::Arc};

use roster_engine_test_support::few_or_all;
use roster_model::{ClientId, PublicationId, ServiceKey};

use crate::{
    deliberate_bug::DeliberateBug, event::SECOND, plan::Plan, properties::Moves,
    script::FAULTS_FROM,
};

/// An address that several clients publish.
const SHARED_IP: &str = "10.9.9.9";
/// The number of failing seeds that are shortened and printed.
const EXPLAINED: usize = 3;
/// The number of seeds that `make verify-all` runs.
const SEEDS: u64 = 120;

/// The address of a client. It publishes this one unless it uses the shared one.
fn client_ip(client: usize) -> String {
    format!("10.0.1.{}", client + 1)
}

const SERVICES: [&str; 4] = ["orders", "users", "stock", "mail"];

fn service(number: u8) -> ServiceKey {
    ServiceKey::new("", "", SERVICES[usize::from(number)]).expect("legal")
}

/// The id of a client's publication for a service.
fn publication(client: &ClientId, of: u8) -> PublicationId {
    PublicationId {
        client: client.clone(),
        service: Arc::new(service(of)),
    }
}

fn service_number(service: &ServiceKey) -> u8 {
    SERVICES
        .iter()
        .position(|name| service.name == **name)
        .expect("one of ours") as u8
}

fn number(name: &str, otherwise: u64) -> u64 {
    let text = env::var(name).ok().filter(|text| !text.is_empty());
    text.map_or(otherwise, |text| text.parse().expect("a number"))
}

fn sweep(plan: fn(u64) -> Plan, from: u64, count: u64) {
    let summary = run::run_many(plan, from, count);
    for (seed, failure) in &summary.failures {
        println!(
            "seed {seed}: {}",
            failure.chars().take(300).collect::<String>()
        );
    }
    for (seed, _) in summary.failures.iter().take(EXPLAINED) {
        println!("\n{}", run::explain(&plan(*seed)));
    }
    println!("{}", summary.exemptions);
    println!("{}", summary.text);
    let Moves { all, anew } = summary.moves;
    println!("watchers went to another node {all} times, and had to begin anew {anew} times");
    assert!(
        anew * 4 < all,
        "most watchers go on at another node with what they have"
    );
    assert!(
        summary.failures.is_empty(),
        "{} of {count} seeds fail",
        summary.failures.len()
    );
}

#[test]
fn seeds() {
    sweep(Plan::new, 1, few_or_all(1, 6));
}

#[test]
#[ignore = "run by make verify-all, and by make sim SEEDS=1000 FROM=1"]
fn many() {
    sweep(Plan::new, number("FROM", 1), number("SEEDS", SEEDS));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let mut plan = Plan::new(1);
    plan.ends_at = few_or_all(FAULTS_FROM + 20 * SECOND, plan.ends_at);

    let (first, second) = (run::run_traced(&plan), run::run_traced(&plan));

    assert!(first.trace.len() > 100, "too few events");
    let differs = first.trace.iter().zip(&second.trace).find(|(a, b)| a != b);
    assert_eq!((differs, first.trace.len()), (None, second.trace.len()));
}

/// Prints the first seed that finds each bug, and the property that failed.
fn notice(bugs: &[DeliberateBug], seeds: u64) {
    for bug in bugs {
        let noticed = run::notices(*bug, seeds);
        let finding = noticed.map(|(seed, failure)| {
            format!(
                "seed {seed}, {}",
                failure.chars().take(80).collect::<String>()
            )
        });
        println!("{bug:?}: {finding:?}");
        assert!(finding.is_some(), "{bug:?} is not found in {seeds} seeds");
    }
}

#[test]
fn a_bug_is_found() {
    notice(&[DeliberateBug::LearnsNothing], SEEDS);
}

#[test]
#[ignore = "hundreds of seeds; run by make verify-all"]
fn all_bugs_are_found() {
    notice(&DeliberateBug::COMMON, SEEDS);
    notice(&DeliberateBug::RARE, 1_000);
}

/// Prints all events of the seed in `SIM_SEED`.
#[test]
#[ignore = "repeats the seed in SIM_SEED"]
fn replay() {
    let Ok(seed) = env::var("SIM_SEED") else {
        panic!(
            "name a seed, for example: SIM_SEED=17 {}",
            run::REPLAY_COMMAND
        );
    };
    let seed = seed.parse().expect("a number");

    let mut plan = if env::var("SIM_ORIGINS").is_ok() {
        origins::plan(seed)
    } else {
        Plan::new(seed)
    };
    if env::var("SIM_SHORT").is_ok()
        && let Some(failure) = run::run(&plan).failure
    {
        plan = shrink::shrink(&plan, &failure).0;
    }

    let outcome = run::run_traced(&plan);
    println!("{plan}");
    for line in &outcome.trace {
        println!("{line}");
    }
    println!("exemptions: {:?}", outcome.exemptions);

    assert_eq!(outcome.failure, None, "seed {seed}");
}
