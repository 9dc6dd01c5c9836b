//! Compares responses with the recorded ones, and says how similar they are.

use std::collections::BTreeSet;

use serde_json::Value;

use super::case::{Answer, Case};

/// Members of lists and instances that usual clients do not read.
const UNREAD: [&str; 12] = [
    "groupName",
    "instanceId",
    "instanceHeartBeatInterval",
    "instanceHeartBeatTimeOut",
    "ipDeleteTimeout",
    "instanceIdGenerator",
    "checksum",
    "allIPs",
    "allIps",
    "reachProtectionThreshold",
    "valid",
    "lastRefTime",
];

/// Members with JSON in a string. The order of its members does not count.
const JSON_IN_TEXT: [&str; 2] = ["/extInfo", "/grayRule"];

/// How similar two bodies must be.
#[derive(Clone, Copy, PartialEq)]
enum Likeness {
    Exact,
    /// Roster may have additional members.
    Lenient,
    /// Roster may have additional members, and omit those that clients do not read.
    Essential,
}

/// The differences between the responses to one case, by how similar they must be.
#[derive(Default)]
pub struct Differences {
    /// Setup requests with another status.
    pub setup: Vec<String>,
    pub status: Vec<String>,
    pub exact: Vec<String>,
    pub lenient: Vec<String>,
    /// For errors only the status must be the same.
    pub essential: Vec<String>,
    pub media_type: Vec<String>,
    /// Members of Roster's responses that no recorded response has at the same place.
    pub added: BTreeSet<String>,
}

/// How similar the responses to a case are, apart from media types.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Degree {
    None,
    Status,
    Essential,
    Lenient,
    Exact,
}

impl Degree {
    /// How similar the responses must be. If Nacos made a mistake, only what clients read counts,
    /// or only the status.
    pub fn wanted(case: &Case) -> Self {
        match case.quirk {
            true if case.is_status_only() => Self::Status,
            true => Self::Essential,
            false => Self::Lenient,
        }
    }
}

impl Differences {
    /// How similar the responses are. If the setup failed, they cannot be compared.
    pub fn degree(&self) -> Degree {
        let degrees = [
            Degree::Exact,
            Degree::Lenient,
            Degree::Essential,
            Degree::Status,
        ];
        degrees
            .into_iter()
            .find(|degree| self.below(*degree).is_empty())
            .unwrap_or(Degree::None)
    }

    /// The differences that prevent this degree.
    pub fn below(&self, wanted: Degree) -> Vec<&String> {
        let bodies: &[String] = match wanted {
            Degree::None | Degree::Status => &[],
            Degree::Essential => &self.essential,
            Degree::Lenient => &self.lenient,
            Degree::Exact => &self.exact,
        };
        self.setup
            .iter()
            .chain(&self.status)
            .chain(bodies)
            .collect()
    }

    /// Compares the status of a setup request.
    pub fn setup(&mut self, number: usize, recorded: Option<u16>, ours: &Answer) {
        if let Some(recorded) = recorded.filter(|recorded| *recorded != ours.status) {
            self.setup.push(format!(
                "/setup/{number}: recorded {recorded}, ours {} {}",
                ours.status,
                short(&ours.body)
            ));
        }
    }

    /// Compares one response. `place` is where it is in the case.
    pub fn answer(&mut self, case: &Case, place: &str, recorded: &Answer, ours: &Answer) {
        let body = format!("{place}/body");
        if !is_any(&case.volatile, &format!("{place}/status")) && recorded.status != ours.status {
            self.status.push(format!(
                "{place}/status: recorded {}, ours {}",
                recorded.status, ours.status
            ));
        }
        if recorded.checked_headers != ours.checked_headers {
            self.status.push(format!(
                "{place}: recorded {:?}, ours {:?}",
                recorded.checked_headers, ours.checked_headers
            ));
        }
        let (theirs, own) = (recorded.media_type(), ours.media_type());
        if theirs != own && !is_any(&case.volatile, &format!("{place}/headers/content-type")) {
            self.media_type.push(format!(
                "{place}: media type recorded '{theirs}', ours '{own}'"
            ));
        }
        let found = |likeness| {
            if recorded.body_kind == ours.body_kind || is_any(&case.volatile, &body) {
                return Comparison { case, likeness }.differences(
                    &recorded.body,
                    &ours.body,
                    &body,
                );
            }
            let (theirs, own) = (short(&recorded.body), short(&ours.body));
            vec![format!(
                "{body}: recorded {} {theirs}, ours {} {own}",
                recorded.body_kind, ours.body_kind
            )]
        };
        self.exact.extend(found(Likeness::Exact));
        self.lenient.extend(found(Likeness::Lenient));
        if recorded.status < 400 {
            self.essential.extend(found(Likeness::Essential));
        }
        if recorded.status < 400 && !is_any(&case.volatile, &body) {
            let members = |answer: &Answer| {
                let mut members = BTreeSet::new();
                collect_members(&answer.body, "", &mut members);
                members
            };
            let (ours, recorded) = (members(ours), members(recorded));
            // Nothing is known about objects that were not recorded.
            let is_known = |place: &str| place.is_empty() || recorded.contains(place);
            let added = ours.difference(&recorded).filter(|member| {
                member
                    .rsplit_once('/')
                    .is_some_and(|(place, name)| name != "*" && is_known(place))
            });
            self.added.extend(added.cloned());
        }
    }
}

struct Comparison<'a> {
    case: &'a Case,
    likeness: Likeness,
}

impl Comparison<'_> {
    fn differences(&self, recorded: &Value, ours: &Value, here: &str) -> Vec<String> {
        if is_any(&self.case.volatile, here) {
            return Vec::new();
        }
        match (recorded, ours) {
            (Value::Object(theirs), Value::Object(own)) => {
                let is_host = theirs.contains_key("hosts") || theirs.contains_key("ip");
                let is_unread = |name: &str| {
                    self.likeness == Likeness::Essential && is_host && UNREAD.contains(&name)
                };
                let mut found = Vec::new();
                for (name, value) in theirs.iter().filter(|(name, _)| !is_unread(name)) {
                    let place = format!("{here}/{}", name.replace('~', "~0").replace('/', "~1"));
                    match own.get(name).or_else(|| own.get(older(name))) {
                        Some(own) => found.extend(self.differences(value, own, &place)),
                        None => {
                            found.push(format!("{place}: recorded {}, ours none", short(value)));
                        }
                    }
                }
                if self.likeness == Likeness::Exact {
                    let added = own.iter().filter(|(name, _)| !theirs.contains_key(*name));
                    found.extend(added.map(|(name, value)| {
                        format!("{here}/{name}: recorded none, ours {}", short(value))
                    }));
                }
                found
            }
            (Value::Array(theirs), Value::Array(own)) if theirs.len() != own.len() => {
                let (more, less) = (theirs.len(), own.len());
                vec![format!(
                    "{here}: recorded {more} {}, ours {less} {}",
                    short(recorded),
                    short(ours)
                )]
            }
            (Value::Array(theirs), Value::Array(own)) if is_any(&self.case.unordered, here) => {
                self.unordered(theirs, own, &format!("{here}/*"))
            }
            (Value::Array(theirs), Value::Array(own)) => {
                let pairs = theirs.iter().zip(own).enumerate();
                pairs
                    .flat_map(|(at, (theirs, own))| {
                        self.differences(theirs, own, &format!("{here}/{at}"))
                    })
                    .collect()
            }
            (Value::String(theirs), Value::String(own))
                if JSON_IN_TEXT.iter().any(|name| here.ends_with(name)) =>
            {
                let parsed = |text| serde_json::from_str::<Value>(text).expect("JSON");
                Self {
                    likeness: Likeness::Exact,
                    ..*self
                }
                .differences(
                    &parsed(theirs),
                    &parsed(own),
                    &format!("{here}/json"),
                )
            }
            _ if is_same(recorded, ours) => Vec::new(),
            _ => vec![format!(
                "{here}: recorded {}, ours {}",
                short(recorded),
                short(ours)
            )],
        }
    }

    /// Finds an equal element for each recorded one. The remaining elements are compared in pairs.
    fn unordered(&self, recorded: &[Value], ours: &[Value], here: &str) -> Vec<String> {
        let mut left: Vec<&Value> = ours.iter().collect();
        let mut missed = Vec::new();
        for value in recorded {
            match left
                .iter()
                .position(|own| self.differences(value, own, here).is_empty())
            {
                Some(at) => drop(left.remove(at)),
                None => missed.push(value),
            }
        }
        missed
            .iter()
            .zip(left)
            .flat_map(|(theirs, own)| self.differences(theirs, own, here))
            .collect()
    }
}

/// The name of a member in Nacos 2.5.1. Roster only sends that one.
fn older(name: &str) -> &str {
    if name == "allIps" { "allIPs" } else { name }
}

/// Collects the member names of all objects, with their paths. Objects whose names are content are
/// omitted.
fn collect_members(value: &Value, place: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members.iter().filter(|_| !place.ends_with("metadata")) {
                // The names of these members are clusters.
                let name = if place.ends_with("clusterMap") {
                    "*"
                } else {
                    older(name)
                };
                let place = format!("{place}/{name}");
                collect_members(member, &place, found);
                found.insert(place);
            }
        }
        Value::Array(elements) => elements
            .iter()
            .for_each(|element| collect_members(element, place, found)),
        _ => {}
    }
}

/// Compares numbers by value, and strings without surrounding spaces.
fn is_same(recorded: &Value, ours: &Value) -> bool {
    match (recorded, ours) {
        (Value::Number(theirs), Value::Number(own)) => {
            theirs == own || theirs.as_f64() == own.as_f64()
        }
        (Value::String(theirs), Value::String(own)) => theirs.trim() == own.trim(),
        _ => recorded == ours,
    }
}

/// Whether one of the `patterns` matches a pointer.
fn is_any(patterns: &[String], pointer: &str) -> bool {
    let matches = |pattern: &str| {
        let (theirs, own) = (pattern.split('/'), pointer.split('/'));
        theirs.clone().count() == own.clone().count()
            && theirs
                .zip(own)
                .all(|(step, own)| step == "*" || step == own)
    };
    patterns.iter().any(|pattern| matches(pattern))
}

/// A body, shortened for people.
fn short(value: &Value) -> String {
    const LIMIT: usize = 400;
    let text = value.to_string();
    match text.char_indices().nth(LIMIT) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn case(quirk_reason: &str, response: Answer) -> Case {
        let case = json!({
            "id": "made/up", "area": "made", "title": "", "setup": [], "followup": [],
            "request": {"method": "GET", "path": "/"},
            "response": {"status": 0, "headers": {}, "body_kind": "", "body": null},
            "volatile": ["/response/body/time", "/response/body/list/*/at"],
            "unordered": ["/response/body/list"],
            "quirk": !quirk_reason.is_empty(), "quirk_reason": quirk_reason,
        });
        let mut case: Case = serde_json::from_value(case).expect("a case");
        case.response = response;
        case
    }

    fn answer(status: u16, kind: &str, body: Value) -> Answer {
        let headers = [("content-type".to_owned(), "a/b;c=d".to_owned())];
        Answer {
            status,
            headers: headers.into(),
            body_kind: kind.to_owned(),
            body,
            ..Answer::default()
        }
    }

    fn degree((status, kind, body): (u16, &str, Value), ours: (u16, &str, Value)) -> Degree {
        let case = case("", answer(status, kind, body));
        let mut differences = Differences::default();
        differences.answer(
            &case,
            "/response",
            &case.response,
            &answer(ours.0, ours.1, ours.2),
        );
        assert!(differences.media_type.is_empty());
        let degree = differences.degree();
        let all = [
            Degree::Status,
            Degree::Essential,
            Degree::Lenient,
            Degree::Exact,
        ];
        assert!(
            all.iter()
                .all(|wanted| differences.below(*wanted).is_empty() == (*wanted <= degree)),
            "{degree:?}"
        );
        degree
    }

    fn json_degree(recorded: Value, ours: Value) -> Degree {
        degree((200, "json", recorded), (200, "json", ours))
    }

    #[test]
    fn volatile_values_do_not_count() {
        assert_eq!(
            json_degree(json!({"a": 1, "b": " x"}), json!({"b": "x", "a": 1.0})),
            Degree::Exact
        );
        assert_eq!(
            json_degree(json!({"time": 1}), json!({"time": "later"})),
            Degree::Exact
        );
        assert_eq!(
            degree((200, "text", json!("ok")), (200, "text", json!("ok\n"))),
            Degree::Exact
        );
        let ours = json!({"list": [{"at": 3, "n": 2}, {"at": 4, "n": 1}]});
        assert_eq!(
            json_degree(
                json!({"list": [{"at": 1, "n": 1}, {"at": 2, "n": 2}]}),
                ours
            ),
            Degree::Exact
        );
    }

    #[test]
    fn additional_members_are_allowed_and_missing_ones_are_not() {
        assert_eq!(
            json_degree(json!({"a": 1}), json!({"a": 1, "b": 2})),
            Degree::Lenient
        );
        // The additional members must not change which elements are compared.
        let ours = json!({"list": [{"a": 0, "n": 2}, {"a": 1, "n": 1}]});
        assert_eq!(
            json_degree(json!({"list": [{"n": 1}, {"n": 2}]}), ours),
            Degree::Lenient
        );
        assert_eq!(
            json_degree(json!({"a": 1, "b": 2}), json!({"a": 1})),
            Degree::Status
        );
        assert_eq!(json_degree(json!({"time": 1}), json!({})), Degree::Status);
        assert_eq!(
            json_degree(json!({"ip": "1", "valid": true}), json!({"ip": "1"})),
            Degree::Essential
        );
        assert_eq!(
            json_degree(json!({"ip": "1", "weight": 1}), json!({"ip": "1"})),
            Degree::Status
        );
    }

    #[test]
    fn different_values_are_noticed() {
        assert_eq!(
            json_degree(json!({"a": 1}), json!({"a": true})),
            Degree::Status
        );
        assert_eq!(
            json_degree(json!({"a": 1}), json!({"a": "1"})),
            Degree::Status
        );
        assert_eq!(json_degree(json!({"a": null}), json!({})), Degree::Status);
        assert_eq!(json_degree(json!([1, 2]), json!([2, 1])), Degree::Status);
        assert_eq!(json_degree(json!([1]), json!([1, 1])), Degree::Status);
        assert_eq!(
            json_degree(json!({"list": [1, 1, 2]}), json!({"list": [1, 2, 2]})),
            Degree::Status
        );
        assert_eq!(
            degree((200, "text", json!("ok")), (200, "text", json!("OK"))),
            Degree::Status
        );
        assert_eq!(
            degree((200, "text", json!("ok")), (200, "empty", json!(null))),
            Degree::Status
        );
        assert_eq!(
            degree((200, "text", json!("ok")), (404, "text", json!("ok"))),
            Degree::None
        );
    }

    #[test]
    fn for_errors_only_the_status_must_be_the_same() {
        assert_eq!(
            degree((400, "text", json!("no")), (400, "json", json!({}))),
            Degree::Essential
        );
        assert_eq!(
            degree((400, "text", json!("no")), (500, "text", json!("no"))),
            Degree::None
        );
    }

    #[test]
    fn mistakes_of_nacos_are_compared_less_strictly() {
        let wanted = |reason| Degree::wanted(&case(reason, answer(200, "empty", json!(null))));
        assert_eq!(wanted(""), Degree::Lenient);
        assert_eq!(wanted("an accident"), Degree::Essential);
        assert_eq!(
            wanted("an accident; only the status matters"),
            Degree::Status
        );
    }

    #[test]
    fn a_failed_setup_is_always_an_error() {
        let case = case("", answer(404, "empty", json!(null)));
        let mut differences = Differences::default();
        differences.setup(0, Some(404), &case.response);
        assert_eq!(differences.degree(), Degree::Exact);
        differences.setup(1, Some(200), &case.response);
        assert_eq!(differences.degree(), Degree::None);
    }
}
