//! With the feature `protoc`, generates `proto/generated` from `proto/`. Without it, does nothing.
//!
//! Run `cargo check --features protoc` after each change in `proto/`. `.ci/run` fails if somebody
//! forgot it. No `protoc` binary is needed: protox parses the files and tonic generates the code.
//!
//! This is the build script of `roster-wire`, the lowest crate with generated code, so that the
//! code is current before any crate reads it. Cargo runs it in `src/wire`.

const PROTO: &str = "../../proto";

fn main() {
    println!("cargo:rerun-if-changed={PROTO}");
    #[cfg(feature = "protoc")]
    generate().expect("valid files in proto/");
}

/// Writes messages and services to separate folders, because the engine uses the messages and must
/// not depend on tonic.
#[cfg(feature = "protoc")]
fn generate() -> Result<(), Box<dyn std::error::Error>> {
    let files =
        ["nacos", "peer", "raft", "operator", "xds", "watch"].map(|name| format!("{name}.proto"));
    let descriptors = protox::compile(files, [PROTO])?;

    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        // Bodies are slices of the received buffer, and all pushes share one encoded body.
        .bytes(".")
        .compile_well_known_types(true)
        .out_dir(format!("{PROTO}/generated/messages"))
        .include_file("proto.rs")
        .compile_fds(descriptors.clone())?;

    let mut services =
        tonic_prost_build::configure().out_dir(format!("{PROTO}/generated/services"));
    // The two messages of Nacos have no package.
    for name in ["Metadata", "Payload", "envoy", "roster"] {
        services =
            services.extern_path(format!(".{name}"), format!("::roster_wire::proto::{name}"));
    }

    // The operator service needs no generated client, because `roster-ops` has its own.
    let mut operator = descriptors.clone();
    operator.file.retain(|file| file.name() == "operator.proto");
    let mut others = descriptors;
    others.file.retain(|file| file.name() != "operator.proto");

    services.clone().build_client(false).compile_fds(operator)?;
    Ok(services.compile_fds(others)?)
}
