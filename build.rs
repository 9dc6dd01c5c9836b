//! Compiles the library that `roster chaos` preloads into its nodes. With the feature `protoc`, also generates `proto/generated`.
//!
//! Run `cargo check --features protoc` after each change in `proto/`. `.ci/run` fails if somebody forgot it. No `protoc`
//! binary is needed: protox parses the files and tonic generates the code.

use std::{env, error::Error, fs, path::Path, process::Command};

/// The protocols of clients, between nodes, of the Raft log, between nodes for operators, xDS, and watches.
#[cfg(feature = "protoc")]
const PROTOCOLS: [&str; 6] = [
    "proto/nacos.proto",
    "proto/peer.proto",
    "proto/raft.proto",
    "proto/operator.proto",
    "proto/xds.proto",
    "proto/watch.proto",
];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=src/chaos/shim");
    let library = Path::new(&env::var_os("OUT_DIR").expect("cargo sets it")).join("shim.so");
    // An empty file stands for no library. Then `roster chaos` skips the faults of clocks and disks.
    fs::write(&library, "").expect("OUT_DIR is writable");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux")
        && let Err(error) = compile_shim(&library)
    {
        println!("cargo:warning=`roster chaos` will skip the faults of clocks and disks: {error}");
    }
    #[cfg(feature = "protoc")]
    {
        println!("cargo:rerun-if-changed=proto");
        generate(Path::new("proto/generated")).expect("valid files in proto/");
    }
}

fn compile_shim(library: &Path) -> Result<(), Box<dyn Error>> {
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.args(["src/chaos/shim/source.rs", "--crate-type", "cdylib", "--edition", "2024", "--cap-lints", "allow"]);
    rustc.args(["-Cpanic=abort", "-Cstrip=symbols", "--target", &env::var("TARGET")?, "-o"]).arg(library);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let output = rustc.output()?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

/// Writes the code of all protocols to a directory.
#[cfg(feature = "protoc")]
fn generate(to: &Path) -> Result<(), Box<dyn Error>> {
    tonic_prost_build::configure()
        // Bodies are slices of the received buffer, and all pushes share one encoded body.
        .bytes(".")
        .compile_well_known_types(true)
        .out_dir(to)
        .include_file("proto.rs")
        .compile_fds(protox::compile(PROTOCOLS, ["proto"])?)?;
    Ok(())
}
