use roster_net::http::plaintext_client_builder;
use roster_schema::AffectedService;

use super::*;
use crate::{
    http_client::HttpClient,
    journal::{AcknowledgedWrite, VerifiedWrite},
    judge::{Delay, Effect, Observation, Outage},
    promise::Timing,
    target::TargetNode,
};

/// Records in which each deadline was met once.
fn records() -> RunRecords {
    let mut records = RunRecords::new(&[true; 3]);
    for deadline in Deadline::value_variants() {
        records.judge.count(*deadline);
    }
    records
}

fn report(records: RunRecords, seconds: f64) -> ChaosReport {
    let target = Target {
        kind: TargetKind::Deployed,
        timing: Timing::Judged,
        nodes: (1..=3)
            .map(|port| TargetNode::new("127.0.0.1", port))
            .collect(),
        http: HttpClient::new(plaintext_client_builder()).unwrap(),
    };
    ChaosReport::new(&target, 1, seconds, records, RunCoverage::default())
}

fn result_of(report: &ChaosReport, promise: Promise) -> PromiseResult {
    report
        .checks
        .iter()
        .find(|check| check.promise == promise)
        .unwrap()
        .result
}

#[test]
fn a_promise_is_kept_only_with_evidence_and_enough_time() {
    assert_eq!(
        result_of(&report(records(), 60.0), Promise::NoGhosts),
        PromiseResult::Kept
    );
    assert_eq!(
        result_of(&report(records(), 30.0), Promise::NoGhosts),
        PromiseResult::NotChecked
    );

    let empty = report(RunRecords::new(&[true; 3]), 60.0);
    for promise in [
        Promise::Available,
        Promise::Fresh,
        Promise::NoGhosts,
        Promise::Discoverable,
        Promise::Honest,
        Promise::Durable,
    ] {
        assert_eq!(
            result_of(&empty, promise),
            PromiseResult::NotChecked,
            "{promise:?}"
        );
    }
}

#[test]
fn a_run_that_mostly_stalled_is_inconclusive() {
    let mut records = records();
    // CPU and disk stall together, and that time counts once.
    records.history.stalls = vec![Period::new(0.0, 20.0); 2];
    assert_eq!(report(records.clone(), 60.0).result, Verdict::Passed);
    assert_eq!(report(records, 35.0).result, Verdict::Inconclusive);
}

#[test]
fn each_noticed_fault_gets_its_own_cost() {
    let mut records = records();
    for (node, from, until) in [(0, 10.0, 13.0), (2, 30.0, 35.0), (1, 31.0, 34.0)] {
        let period = Period::new(from, until);
        records.history.outages.push(Outage {
            node,
            effect: Effect::Down,
            period,
        });
    }
    for tenth in (0..=310).chain(345..600) {
        records.writes.push(AcknowledgedWrite {
            sent: f64::from(tenth) / 10.0,
            at: f64::from(tenth) / 10.0,
            node: 0,
        });
    }
    for (from, is_lost) in [(1.0, false), (20.0, true), (21.0, false), (36.0, false)] {
        records.verified.push(VerifiedWrite {
            stored: Period::new(from, from + 20.0),
            is_lost,
        });
    }
    records.moves = vec![10.5, 30.5, 31.5];
    records
        .absences
        .insert(Default::default(), vec![36.0, 36.5]);

    let faults = report(records, 60.0).faults;
    let lines: Vec<String> = faults
        .iter()
        .map(|cost| format!("{}: {cost}", cost.target))
        .collect();
    assert_eq!(
        lines,
        [
            "node 1: a quorum kept writing, 0 of 1 lost, no test instance missing, \
             1 client moved",
            "nodes 2, 3: writes paused 3.5 s, 1 of 2 lost, 1 test instance missing, \
             2 clients moved",
        ]
    );
}

#[test]
fn a_short_gap_is_a_pause_only_while_a_write_waits_at_a_working_node() {
    for (node, cost) in [(1, "writes paused 0.10 s"), (0, "a quorum kept writing")] {
        let mut records = records();
        records.history.outages.push(Outage {
            node: 0,
            effect: Effect::Down,
            period: Period::new(10.0, 13.0),
        });
        for quarter in 0..240 {
            let at = f64::from(quarter) / 4.0;
            records.writes.push(AcknowledgedWrite {
                sent: at,
                at,
                node: 2,
            });
        }
        records.caller_writes.push(AcknowledgedWrite {
            sent: 10.05,
            at: 10.15,
            node,
        });

        let line = report(records, 60.0).faults[0].to_string();
        assert!(line.starts_with(cost), "{line}");
    }
}

/// Records in which node 1 was down from 10 s to 18 s.
fn records_with_an_outage() -> RunRecords {
    let mut records = records();
    records.history.outages.push(Outage {
        node: 0,
        effect: Effect::Down,
        period: Period::new(10.0, 18.0),
    });
    records
}

fn has_note(report: &ChaosReport, text: &str) -> bool {
    report.notes().iter().any(|note| note.contains(text))
}

#[test]
fn the_losses_of_applications_are_in_the_cost_and_the_verdict_or_are_called_unknown() {
    let mut records = records_with_an_outage();
    let unknown = report(records.clone(), 60.0);
    assert!(has_note(
        &unknown,
        "skipped: the losses of your applications"
    ));

    records.application_losses = Some(ApplicationLosses::default());
    let without = report(records.clone(), 60.0);
    assert!(has_note(&without, "reported no loss"));
    assert!(!without.headline().contains("applications"));

    let affected = AffectedService {
        lost_count: 11,
        ..AffectedService::default()
    };
    let losses = records.application_losses.get_or_insert_default();
    losses.note(40.0, 8.0, &affected);
    let with_loss = report(records, 60.0);
    let (cost, headline) = (with_loss.faults[0].to_string(), with_loss.headline());
    assert!(cost.contains("11 other instances lost"), "{cost}");
    assert!(
        headline.ends_with("applications lost 11 instances"),
        "{headline}"
    );
}

#[test]
fn a_time_above_the_deadline_of_a_kept_promise_is_explained() {
    let mut records = records_with_an_outage();
    assert!(!has_note(
        &report(records.clone(), 60.0),
        "is kept although"
    ));

    let push = Observation::Delay(Delay {
        deadline: Deadline::EphemeralPush,
        period: Period::new(10.0, 19.0),
        source: 0,
        node: 1,
        is_done: true,
        what: String::new(),
    });
    assert!(records.judge.judge(&records.history, push).is_empty());

    let explanation = "fresh is kept although \"A changed instance is pushed\" took 9.0 s instead \
                       of 2 s: node 1 was down, and the deadline begins anew after that \
                       (exemption fault-on-path)";
    let report = report(records, 60.0);
    assert!(has_note(&report, explanation), "{:?}", report.notes());
}
