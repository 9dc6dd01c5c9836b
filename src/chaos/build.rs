//! Compiles the library that `roster chaos` preloads into its nodes.

use std::{env, error::Error, fs, path::Path, process::Command};

/// Builds `shim.so`, the library that makes disks fail and clocks jump, for `shim/mod.rs` to embed.
/// If it cannot be compiled, the build goes on, because only these faults need it.
fn main() {
    println!("cargo:rerun-if-changed=shim");
    let library = Path::new(&env::var_os("OUT_DIR").expect("cargo sets it")).join("shim.so");
    // An empty file stands for no library. Then `roster chaos` skips the faults of clocks and
    // disks.
    fs::write(&library, "").expect("OUT_DIR is writable");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux")
        && let Err(error) = compile_shim(&library)
    {
        println!("cargo:warning=`roster chaos` will skip the faults of clocks and disks: {error}");
    }
}

/// Compiles `shim/source.rs` for the target into the shared library at `library`. The error has the
/// output of rustc.
fn compile_shim(library: &Path) -> Result<(), Box<dyn Error>> {
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg("shim/source.rs");
    rustc.args(["--crate-type", "cdylib"]);
    rustc.args(["--edition", "2024"]);
    rustc.args(["--cap-lints", "allow"]);
    rustc.args(["-Cpanic=abort", "-Cstrip=symbols"]);
    rustc.args(["--target", &env::var("TARGET")?]);
    rustc.arg("-o").arg(library);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }

    let output = rustc.output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(())
}
