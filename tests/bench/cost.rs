//! The cost gate: allocations of a node for each registration, query and push.
//!
//! Unlike CPU time they do not depend on the machine. Their bytes also show futures and buffers
//! that have grown. If a change is worth its cost, or makes a call cheaper, write the new figures
//! into [`BUDGETS`].

use roster::server::Server;
use roster_model::GRPC_OFFSET;
use roster_settings::RawSettings;

/// The workload, and the allocations and their bytes for one operation.
const BUDGETS: [(&str, f64, f64); 6] = [
    (
        "register --connections 1 --in-flight 1 --count 2000",
        29.4,
        8_860.0,
    ),
    (
        "register --new-services --connections 1 --in-flight 1 --count 2000",
        38.2,
        10_190.0,
    ),
    (
        "http-register --connections 1 --instances 100 --services 10 --count 2000",
        53.4,
        27_460.0,
    ),
    (
        "query --connections 1 --in-flight 1 --count 2000",
        22.6,
        9_350.0,
    ),
    (
        "push --subscribers 20 --rounds 100 --pause 1ms --wait 60s",
        17.3,
        22_630.0,
    ),
    (
        "push --subscribers 20 --rounds 100 --pause 1ms --wait 60s --no-gzip",
        14.2,
        16_640.0,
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
