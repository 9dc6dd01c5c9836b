//! Compares the member names of messages with those of Nacos 2.5.1.
//!
//! Some clients pass each member to a constructor, and fail on one that they do not know. So
//! messages must not have additional members.

use std::collections::{BTreeMap, BTreeSet};

use roster_wire as wire;
use serde_json::Value;

use super::fixture::{lines, recordings, text};

/// The version whose members Roster uses.
const SERVER: &str = "2.5.1";

/// How often an object was recorded, and how often each of its members.
#[derive(Default)]
struct Object {
    times: usize,
    members: BTreeMap<String, usize>,
}

/// The recorded objects of all messages, by type and path.
pub struct Fields(BTreeMap<String, Object>);

impl Fields {
    /// Reads the recordings.
    pub fn recorded() -> Self {
        let mut fields = Self(BTreeMap::new());
        let clients = recordings()
            .into_iter()
            .filter(|name| name.starts_with(SERVER))
            .flat_map(|name| lines(&name));
        for line in clients.filter(|line| line["dir"] == "s2c" && line.get("body").is_some()) {
            fields.record(&line);
        }
        for case in lines(&format!("errors-{SERVER}.jsonl")) {
            let parts = case
                .as_object()
                .expect("a case")
                .iter()
                .filter(|(name, _)| *name != "request");
            parts
                .filter(|(_, part)| part["body"].is_object())
                .for_each(|(_, part)| fields.record(part));
        }
        fields
    }

    fn record(&mut self, message: &Value) {
        visit(
            &message["body"],
            text(message, "/type"),
            &mut |path, members| {
                let object = self.0.entry(path.to_owned()).or_default();
                object.times += 1;
                members
                    .for_each(|member| *object.members.entry(member.to_owned()).or_default() += 1);
            },
        );
    }

    /// The types of all recorded messages.
    pub fn kinds(&self) -> BTreeSet<String> {
        self.0
            .keys()
            .filter(|path| !path.contains('.'))
            .cloned()
            .collect()
    }

    /// The missing and additional members of a message.
    pub fn faults(&self, kind: &str, body: &Value) -> Vec<String> {
        let mut faults = Vec::new();
        visit(body, kind, &mut |path, members| {
            let Some(object) = self.0.get(path) else {
                // For missing modules there are only recorded errors, or nothing.
                return;
            };
            let ours: BTreeSet<&str> = members.collect();
            let added = ours
                .iter()
                .filter(|member| !object.members.contains_key(**member));
            faults.extend(
                added.map(|member| format!("{path} has {member}, which {SERVER} never sends")),
            );
            let always = object
                .members
                .iter()
                .filter(|(_, times)| **times == object.times);
            let missing = always.filter(|(member, _)| !ours.contains(member.as_str()));
            faults.extend(
                missing.map(|(member, _)| {
                    format!("{path} lacks {member}, which {SERVER} always sends")
                }),
            );
        });
        faults
    }
}

/// Calls `found` with the path and the member names of each object in a body, except objects whose
/// names are content.
fn visit(value: &Value, path: &str, found: &mut impl FnMut(&str, &mut dyn Iterator<Item = &str>)) {
    match value {
        Value::Object(members) => {
            found(path, &mut members.keys().map(String::as_str));
            let fixed = members.iter().filter(|(name, _)| {
                !["metadata", "headers", "abilityTable"].contains(&name.as_str())
            });
            fixed.for_each(|(name, member)| visit(member, &format!("{path}.{name}"), found));
        }
        Value::Array(members) => members.iter().for_each(|member| visit(member, path, found)),
        _ => {}
    }
}

#[test]
fn missing_and_additional_members_are_noticed() {
    let fields = Fields::recorded();
    let probe: Value = serde_json::from_slice(&wire::client_detection(1)).expect("JSON");
    assert_eq!(fields.faults("ClientDetectionRequest", &probe), [""; 0]);
    let mut changed = probe;
    changed["allIps"] = false.into();
    changed.as_object_mut().expect("an object").remove("module");
    assert_eq!(fields.faults("ClientDetectionRequest", &changed).len(), 2);
}
