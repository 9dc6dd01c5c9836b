//! Reads the recordings: traffic between Nacos servers and official clients, and hand-made requests
//! to the same servers.
//!
//! They are unchanged, except for one body in each table of hand-made requests. It was a bare
//! `NaN`, which is not valid JSON, and is a string here.

use std::{fs, path::PathBuf};

use serde_json::Value;

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/server/recordings")
}

pub fn lines(name: &str) -> Vec<Value> {
    let path = directory().join(name);
    let text =
        fs::read_to_string(&path).unwrap_or_else(|fault| panic!("{}: {fault}", path.display()));
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|fault| panic!("{name}: {fault}")))
        .collect()
}

/// The names of all recordings of SDKs, sorted: `<server>-<client>/<scenario>.jsonl`.
pub fn recordings() -> Vec<String> {
    let entries = |path: PathBuf| {
        let read =
            fs::read_dir(&path).unwrap_or_else(|fault| panic!("{}: {fault}", path.display()));
        read.map(|entry| entry.expect("a directory entry").path())
            .collect::<Vec<_>>()
    };
    let files = entries(directory())
        .into_iter()
        .filter(|path| path.is_dir())
        .flat_map(entries);
    let mut names: Vec<String> = files
        .map(|path| {
            path.strip_prefix(directory())
                .expect("below it")
                .to_str()
                .expect("a plain name")
                .to_owned()
        })
        .collect();
    names.sort();
    assert!(names.len() > 60, "the recordings are there");
    names
}

/// The string at `pointer`, or an empty one.
pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The recorded bytes of a body: JSON, or a string if the body was not JSON.
pub fn body_text(body: &Value) -> String {
    match body {
        Value::String(malformed) => malformed.clone(),
        json => json.to_string(),
    }
}

/// Recorded headers as pairs.
pub fn headers(recorded: &Value) -> impl Iterator<Item = (String, String)> {
    let members = recorded.as_object().into_iter().flatten();
    members.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned()))
}
