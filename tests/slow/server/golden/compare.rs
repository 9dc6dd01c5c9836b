//! Compares recorded responses of Nacos with those of Roster.

use std::{collections::BTreeSet, fmt::Write as _};

use serde_json::Value;

use super::{errors::Case, fixture::text};
use crate::server::support::{Message, Outcome, RawClient};

/// The differences between the responses to one case.
#[derive(Default)]
pub struct Differences(Vec<Difference>);

struct Difference {
    what: String,
    recorded: String,
    ours: String,
}

/// Whether the member `message` of a response counts in a comparison.
#[derive(Clone, Copy, PartialEq)]
pub enum Wording {
    Compared,
    Ignored,
}

impl Differences {
    /// Adds a difference if the two texts differ.
    pub fn check(&mut self, what: &str, recorded: impl Into<String>, ours: impl Into<String>) {
        let (recorded, ours) = (recorded.into(), ours.into());
        if recorded != ours {
            self.0.push(Difference {
                what: what.to_owned(),
                recorded,
                ours,
            });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The texts of Roster, without what differs between runs.
    pub fn ours(&self) -> String {
        let parts: Vec<String> = self
            .0
            .iter()
            .map(|it| format!("{}: {}", it.what, it.ours))
            .collect();
        without_numbers(&parts.join("; "))
    }

    /// The texts of both servers.
    pub fn report(&self) -> String {
        self.0.iter().fold(String::new(), |mut out, it| {
            let _ = write!(
                out,
                "\n      {}\n        recorded {}\n        ours     {}",
                it.what, it.recorded, it.ours
            );
            out
        })
    }

    /// Compares two responses: type, codes, message and content.
    pub fn answer(&mut self, what: &str, recorded: &Value, ours: &Outcome) {
        let wording = if is_accident(recorded) {
            Wording::Ignored
        } else {
            Wording::Compared
        };
        let our_body = ours.as_ref().map_or(&Value::Null, |answer| &answer.body);
        self.check(
            what,
            recorded_head(recorded, wording),
            our_head(ours, wording),
        );
        let body = &recorded["body"];
        if recorded.get("grpcStatus").is_none()
            && ours.is_ok()
            && body["resultCode"] == our_body["resultCode"]
        {
            self.keys(what, body, our_body, wording);
        }
        if body.get("serviceInfo").is_some() && our_body.get("serviceInfo").is_some() {
            self.check(&format!("{what} list"), list(body), list(our_body));
        }
        if body.get("serviceNames").is_some() && our_body.get("serviceNames").is_some() {
            self.check(&format!("{what} names"), names(body), names(our_body));
        }
    }

    /// Sends a health check, and compares its response with the one that was recorded after the
    /// case.
    pub async fn health_check(&mut self, case: &Case, client: &RawClient) {
        self.answer(
            "health check",
            &case.line["thenHealthCheck"],
            &client.call("HealthCheckRequest", "{}").await,
        );
    }

    /// Compares the member names of two bodies. Roster may only have additional members that are
    /// known.
    pub fn keys(&mut self, what: &str, recorded: &Value, ours: &Value, wording: Wording) {
        let (mut theirs, mut found) = (BTreeSet::new(), BTreeSet::new());
        keys(recorded, "", &mut theirs);
        keys(ours, "", &mut found);
        if wording == Wording::Ignored {
            theirs.remove(".message");
            found.remove(".message");
        }
        // The list is compared separately.
        if [&theirs, &found]
            .into_iter()
            .any(|keys| !keys.contains(".serviceInfo.hosts[].port"))
        {
            [&mut theirs, &mut found]
                .into_iter()
                .for_each(|keys| keys.retain(|key| !key.starts_with(".serviceInfo.hosts[]")));
        }
        let missing: Vec<&String> = theirs.difference(&found).collect();
        let added: Vec<&String> = found
            .difference(&theirs)
            .filter(|key| !ADDED.contains(&key.as_str()))
            .collect();
        self.check(
            &format!("{what} keys"),
            "",
            format!("{}{}", named("without", &missing), named("with", &added)).trim(),
        );
    }

    /// Compares the type, filter and hosts of all pushes.
    pub fn pushes(&mut self, what: &str, recorded: &Value, ours: &[Message]) {
        let recorded: Vec<String> = recorded
            .as_array()
            .expect("a list of pushes")
            .iter()
            .map(recorded_push)
            .collect();
        let ours: Vec<String> = ours
            .iter()
            .map(|push| pushed(&push.kind, &push.body))
            .collect();
        self.check(what, recorded.join(", "), ours.join(", "));
    }
}

/// Replaces numbers with five or more digits by `N`, because they differ between runs.
pub fn without_numbers(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let digits = rest[start..]
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len() - start);
        out.push_str(&rest[..start]);
        out.push_str(if digits >= 5 {
            "N"
        } else {
            &rest[start..start + digits]
        });
        rest = &rest[start + digits..];
    }
    out + rest
}

/// Whether the recorded text comes from an exception of the Java runtime.
fn is_accident(recorded: &Value) -> bool {
    let message = text(recorded, "/body/message");
    let nameless = recorded["type"] == "ErrorResponse" && message.is_empty();
    nameless || message.contains("Cannot invoke ") || message.starts_with("fromIndex(")
}

/// Members that Roster adds on purpose. The Python and Rust SDKs cannot read a list of services
/// without names, not even in an error. Java omits the other texts if the request did not have
/// them. Here they are empty.
const ADDED: [&str; 5] = [
    ".serviceInfo.name",
    ".serviceInfo.groupName",
    ".serviceInfo.clusters",
    ".serviceInfo.hosts[].ip",
    ".serviceNames",
];

/// The paths of all members, except those whose names are content.
fn keys(value: &Value, path: &str, out: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (key, member) in members {
                // Nacos 3.0.3 uses another name. Its clients accept the old one too.
                let key = if key == "allIps" { "allIPs" } else { key };
                let path = format!("{path}.{key}");
                if key != "metadata" {
                    keys(member, &path, out);
                }
                out.insert(path);
            }
        }
        Value::Array(members) => members
            .iter()
            .for_each(|member| keys(member, &format!("{path}[]"), out)),
        _ => {}
    }
}

fn named(how: &str, keys: &[&String]) -> String {
    if keys.is_empty() {
        String::new()
    } else {
        format!("{how} {keys:?} ")
    }
}

fn head(kind: &str, body: &Value, wording: Wording) -> String {
    let message = match wording {
        Wording::Compared => text(body, "/message"),
        Wording::Ignored => "",
    };
    let head = format!(
        "{kind} {}/{} {message}",
        body["resultCode"], body["errorCode"]
    );
    // This message contains a connection id.
    let head = if message.contains("Client [") {
        without_connection(&head)
    } else {
        head
    };
    head.trim_end().to_owned()
}

fn without_connection(text: &str) -> String {
    let id = text.split(['[', ']']).nth(1).unwrap_or_default();
    text.replace(id, "id")
}

/// The type, codes and message of a recorded response.
pub fn recorded_head(recorded: &Value, wording: Wording) -> String {
    match recorded.get("grpcStatus") {
        Some(_) => format!(
            "{} {}",
            text(recorded, "/grpcStatus"),
            text(recorded, "/grpcMessage")
        ),
        None => head(text(recorded, "/type"), &recorded["body"], wording),
    }
}

/// The type, codes and message of a response by Roster.
pub fn our_head(ours: &Outcome, wording: Wording) -> String {
    match ours {
        Ok(answer) => head(&answer.kind, &answer.body, wording),
        Err(status) => {
            let code = format!("{:?}", status.code());
            let upper = code.char_indices().fold(String::new(), |out, (at, c)| {
                out + if at > 0 && c.is_uppercase() { "_" } else { "" }
                    + &c.to_uppercase().to_string()
            });
            format!("{upper} {}", status.message())
        }
    }
}

/// The content of a list for readers: one line for each instance, sorted by address.
pub fn hosts(info: &Value) -> Vec<String> {
    let empty = Vec::new();
    let mut lines: Vec<String> = info["hosts"]
        .as_array()
        .unwrap_or(&empty)
        .iter()
        .map(host)
        .collect();
    lines.sort();
    lines
}

/// An instance. Usual values are omitted.
fn host(host: &Value) -> String {
    let (ip, port, cluster) = (text(host, "/ip"), &host["port"], text(host, "/clusterName"));
    // serde_json sorts the members of objects, so equal metadata has equal text.
    let mut line = format!(
        "{ip}:{port}@{cluster} w{} {}",
        host["weight"], host["metadata"]
    );
    for (key, no) in [
        ("healthy", " sick"),
        ("enabled", " disabled"),
        ("ephemeral", " persistent"),
    ] {
        line += if host[key] == true { "" } else { no };
    }
    let beat = [
        "instanceHeartBeatInterval",
        "instanceHeartBeatTimeOut",
        "ipDeleteTimeout",
    ]
    .map(|key| &host[key]);
    if beat != [5_000, 15_000, 30_000] {
        let _ = write!(line, " beat {beat:?}");
    }
    let id = id(host);
    if id != format!("{ip}#{port}#{cluster}#{}", text(host, "/serviceName")) {
        let _ = write!(line, " id {id}");
    }
    line
}

/// The id of an instance. Nacos computes it from what the client sent, even from `null`. Roster
/// computes it from the published instance. Random numbers are replaced by `N`.
fn id(host: &Value) -> String {
    let id = text(host, "/instanceId")
        .replace("#null#", "#DEFAULT#")
        .replace("##", "#DEFAULT#");
    let id = id
        .strip_prefix("null#")
        .map_or(id.clone(), |rest| format!("#{rest}"));
    match (
        host.pointer("/metadata/preserved.instance.id.generator"),
        id.split_once('#'),
    ) {
        (Some(generator), Some((_, rest))) if generator == "snowflake" => format!("N#{rest}"),
        _ => id,
    }
}

/// The list in a body: name, group, filter, hosts, and whether the protection threshold is reached.
pub fn list(body: &Value) -> String {
    let info = &body["serviceInfo"];
    let (group, name, clusters) = (
        text(info, "/groupName"),
        text(info, "/name"),
        text(info, "/clusters"),
    );
    let protected = if info["reachProtectionThreshold"] == true {
        " protected"
    } else {
        ""
    };
    format!("{group}@@{name} [{clusters}] {:?}{protected}", hosts(info))
}

/// The number of services and the names on a page. If the page is not the whole list, its names
/// depend on an undefined order. In the namespace that all scenarios share, only the number is
/// compared.
fn names(body: &Value) -> String {
    let count = body["count"].as_u64().expect("a count");
    let mut names: Vec<&str> = body["serviceNames"]
        .as_array()
        .expect("names")
        .iter()
        .map(|name| name.as_str().expect("a text"))
        .collect();
    names.sort_unstable();
    if names.len() as u64 == count {
        return format!("{count} {names:?}");
    }
    let count = if count > 20 {
        "many".to_owned()
    } else {
        count.to_string()
    };
    format!("{} of {count}", names.len())
}

fn pushed(kind: &str, body: &Value) -> String {
    if body.get("serviceInfo").is_some() {
        format!("{kind} {}", list(body))
    } else {
        kind.to_owned()
    }
}

fn recorded_push(push: &Value) -> String {
    match push.as_array() {
        // The first value is a time or a stream, then comes the type.
        Some(short) => short[1].as_str().expect("a type").to_owned(),
        None => pushed(text(push, "/type"), &push["body"]),
    }
}
