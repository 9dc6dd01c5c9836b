//! The cost gate: allocations of a node for each registration, query and push, and the memory that
//! it keeps for users who have left.
//!
//! Unlike CPU time they do not depend on the machine. Their bytes also show futures and buffers
//! that have grown. If a change is worth its cost, or makes a call cheaper, write the new figures
//! into [`BUDGETS`].

use compact_str::format_compact;
use roster::server::Server;
use roster_engine::state_machine::State;
use roster_model::{AuditedRequest, GRPC_OFFSET, Proposal, ProposalId};
use roster_settings::RawSettings;

/// The workload, and the allocations and their bytes for one operation.
const BUDGETS: [(&str, f64, f64); 6] = [
    (
        "register --connections 1 --in-flight 1 --count 2000",
        26.5,
        8_860.0,
    ),
    (
        "register --new-services --connections 1 --in-flight 1 --count 2000",
        34.3,
        10_190.0,
    ),
    (
        "http-register --connections 1 --instances 100 --services 10 --count 2000",
        37.6,
        18_000.0,
    ),
    (
        "query --connections 1 --in-flight 1 --count 2000",
        19.7,
        9_350.0,
    ),
    (
        "push --subscribers 20 --rounds 100 --pause 1ms --wait 60s",
        14.9,
        22_370.0,
    ),
    (
        "push --subscribers 20 --rounds 100 --pause 1ms --wait 60s --no-gzip",
        11.9,
        16_550.0,
    ),
];

/// Runs a node on this thread, and the load generator in another process.
fn measure(workload: &str) -> [f64; 2] {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let data = tempfile::tempdir().unwrap();
    let raw = RawSettings {
        port: Some(0),
        data: Some(data.path().join("node")),
        ..RawSettings::default()
    };
    let server = runtime
        .block_on(Server::start(&raw.load(None).unwrap()))
        .unwrap();
    runtime.block_on(server.ready());
    let address = format!("127.0.0.1:{}", server.addresses()[1].port() - GRPC_OFFSET);
    let mut operations = 0.0;
    let counted = allocation_counter::measure(|| {
        let (success, runs) = runtime.block_on(crate::run(
            workload,
            &["--server", &address, "--timeout", "60s"],
        ));
        assert!(success, "{runs}");
        operations = runs[0]["ops"].as_f64().unwrap();
    });
    runtime.block_on(server.stop());
    [counted.count_total, counted.bytes_total].map(|total| total as f64 / operations)
}

#[test]
fn calls_cost_what_they_did() {
    let mut changed = Vec::new();
    for (workload, allocations, bytes) in BUDGETS {
        let measured = measure(workload);
        println!("{workload}: {measured:.1?}");
        if [measured[0] / allocations, measured[1] / bytes]
            .iter()
            .any(|ratio| !(0.8..1.1).contains(ratio))
        {
            changed.push(format!(
                "{workload}: {measured:.1?} instead of [{allocations}, {bytes}]"
            ));
        }
    }
    assert!(
        changed.is_empty(),
        "allocations and bytes for one operation have changed: {changed:#?}"
    );
}

/// The memory of a state in which so many users have taken turns to make `records` audit records.
fn memory_of_audit_records(records: u64, users: u64) -> i64 {
    let mut state = State::default();
    let counted = allocation_counter::measure(|| {
        for number in 0..records {
            let id = ProposalId {
                origin: 1,
                number,
                oldest: number,
            };
            let request = AuditedRequest {
                user: Some(format_compact!("user-{:04}", number % users)),
                operation: "addMember".into(),
                ..AuditedRequest::default()
            };
            state.apply(&id, Proposal::RecordMemberChange(Box::new(request)));
        }
    });

    assert_eq!(state.audit_records().count() as u64, records);
    counted.bytes_current
}

/// Each user keeps some audit records for long. So where users come and go, their number in the
/// audit log still grows when the number of records has reached its limit.
#[test]
fn one_more_user_in_the_audit_trail_takes_little_memory() {
    let records = 2_000;
    let added = memory_of_audit_records(records, records) - memory_of_audit_records(records, 1);

    let bytes_per_user = added / records as i64;
    println!("bytes for each user in the audit log: {bytes_per_user}");
    assert!(bytes_per_user < 512, "{bytes_per_user} bytes");
}
