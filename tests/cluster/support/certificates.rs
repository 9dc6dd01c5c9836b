//! Creates certificates with `roster cert create`.

use std::{fs, path::Path};

use super::roster;

/// Runs `roster cert create` with these arguments, which must succeed.
pub fn create(dir: &Path, arguments: &[&str]) {
    let output = roster()
        .args(["cert", "create"])
        .args(arguments)
        .arg("--dir")
        .arg(dir)
        .output()
        .expect("runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// The directory that a user copies to the machine of this node.
pub fn files_of(name: &str, all: &Path) -> String {
    let dir = all.join(format!("for-{name}"));
    fs::create_dir(&dir).expect("created");
    for file in [&format!("{name}.pem"), &format!("{name}.key"), "ca.pem"] {
        fs::copy(all.join(file), dir.join(file)).expect("copied");
    }
    dir.to_string_lossy().into_owned()
}
