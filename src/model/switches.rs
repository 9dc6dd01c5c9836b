//! Switches that operators set on a running server (Nacos `SwitchDomain`).
//!
//! Roster uses some of them. It only keeps and shows the others, because consoles and scripts check
//! what they set.

use std::collections::BTreeMap;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Millis;

/// A switch in the table.
#[derive(Clone, Copy, Debug)]
pub struct SwitchRow {
    /// Its name in responses and in the Raft log.
    pub name: &'static str,
    /// Its name in requests.
    pub entry: &'static str,
    /// The type of its values.
    pub kind: SwitchKind,
    /// Its default in JSON.
    default: &'static str,
    /// Whether Roster uses it.
    pub acts: bool,
}

/// The type of the values of a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchKind {
    /// On or off.
    Flag,
    /// Milliseconds.
    Millis,
    /// Pauses between health checks: an object with `min` and `max` milliseconds and a `factor`.
    ProbeTiming,
    /// A share of the nodes.
    Share,
    /// A number of checks.
    Count,
    /// The first version of a client that gets UDP pushes.
    Version,
    /// Addresses.
    Addresses,
    /// Prefixes of paths with queries, each with the HTTP status that callers get.
    LimitedUrls,
    /// The name of a [`ServerStatus`]. `null` for the real one.
    Status,
}

/// All switches.
pub const SWITCHES: [SwitchRow; 28] = {
    use SwitchKind::{
        Addresses, Count, Flag, LimitedUrls, Millis, ProbeTiming, Share, Status, Version,
    };
    /// A switch that changes what Roster does.
    const fn row(
        name: &'static str,
        entry: &'static str,
        kind: SwitchKind,
        default: &'static str,
    ) -> SwitchRow {
        SwitchRow {
            name,
            entry,
            kind,
            default,
            acts: true,
        }
    }
    /// A switch that Roster only stores and shows.
    const fn kept(
        name: &'static str,
        entry: &'static str,
        kind: SwitchKind,
        default: &'static str,
    ) -> SwitchRow {
        SwitchRow {
            name,
            entry,
            kind,
            default,
            acts: false,
        }
    }
    [
        row(PUSH, PUSH, Flag, "true"),
        row(LIGHT_BEAT, LIGHT_BEAT, Flag, "true"),
        row(DEFAULT_EPHEMERAL, DEFAULT_EPHEMERAL, Flag, "true"),
        row(CLIENT_BEAT, CLIENT_BEAT, Millis, "5000"),
        row(PUSH_CACHE, "pushCacheMillis", Millis, "10000"),
        row("pushVersionOfJava", "pushVersion", Version, r#""0.1.0""#),
        row("pushVersionOfPython", "pushVersion", Version, r#""0.4.3""#),
        row("pushVersionOfC", "pushVersion", Version, r#""1.0.12""#),
        row("pushVersionOfGo", "pushVersion", Version, r#""0.1.0""#),
        row("pushVersionOfCsharp", "pushVersion", Version, r#""0.9.0""#),
        row(LIMITED_URLS, LIMITED_URLS, LimitedUrls, "{}"),
        row(STATUS, STATUS, Status, "null"),
        row(CHECKS, "check", Flag, "true"),
        kept(
            "autoChangeHealthCheckEnabled",
            "autoChangeHealthCheckEnabled",
            Flag,
            "true",
        ),
        kept("distroEnabled", "distro", Flag, "true"),
        kept("enableStandalone", "enableStandalone", Flag, "true"),
        kept("disableAddIP", "disableAddIP", Flag, "false"),
        kept("sendBeatOnly", "sendBeatOnly", Flag, "false"),
        kept("defaultCacheMillis", "defaultCacheMillis", Millis, "3000"),
        kept(
            "serviceStatusSynchronizationPeriodMillis",
            "serviceStatusSynchronizationPeriodMillis",
            Millis,
            "5000",
        ),
        kept(
            "serverStatusSynchronizationPeriodMillis",
            "serverStatusSynchronizationPeriodMillis",
            Millis,
            "2000",
        ),
        kept(
            "distroServerExpiredMillis",
            "distroServerExpiredMillis",
            Millis,
            "10000",
        ),
        kept(
            "httpHealthParams",
            "httpHealthParams",
            ProbeTiming,
            r#"{"max":5000,"min":500,"factor":0.85}"#,
        ),
        kept(
            "tcpHealthParams",
            "tcpHealthParams",
            ProbeTiming,
            r#"{"max":5000,"min":1000,"factor":0.75}"#,
        ),
        kept(
            "mysqlHealthParams",
            "mysqlHealthParams",
            ProbeTiming,
            r#"{"max":3000,"min":2000,"factor":0.65}"#,
        ),
        kept("distroThreshold", "distroThreshold", Share, "0.7"),
        row(CHECK_TIMES, "healthCheckTimes", Count, "3"),
        kept("masters", "masters", Addresses, "null"),
    ]
};

const PUSH: &str = "pushEnabled";
const LIGHT_BEAT: &str = "lightBeatEnabled";
const DEFAULT_EPHEMERAL: &str = "defaultInstanceEphemeral";
const CLIENT_BEAT: &str = "clientBeatInterval";
const PUSH_CACHE: &str = "defaultPushCacheMillis";
const LIMITED_URLS: &str = "limitedUrlMap";
const CHECKS: &str = "healthCheckEnabled";
const CHECK_TIMES: &str = "checkTimes";
const STATUS: &str = "overriddenServerStatus";

impl SwitchRow {
    /// The default value of the switch, parsed from the JSON in the table.
    fn default(&self) -> Value {
        serde_json::from_str(self.default).expect("the table has JSON")
    }
}

/// One switch with its new value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Switch {
    /// `SwitchRow::name`.
    pub name: CompactString,
    /// Of the type that its `SwitchKind` says.
    pub value: Value,
}

/// The values of all switches, by `SwitchRow::name`.
#[derive(Clone, Debug, PartialEq)]
pub struct Switches(BTreeMap<&'static str, Value>);

impl Default for Switches {
    fn default() -> Self {
        Self(
            SWITCHES
                .iter()
                .map(|row| (row.name, row.default()))
                .collect(),
        )
    }
}

impl Switches {
    /// Sets a switch, without checking the type of the value. Ignores an unknown name.
    pub fn set(&mut self, switch: Switch) {
        if let Some(value) = self.0.get_mut(switch.name.as_str()) {
            *value = switch.value;
        }
    }

    /// Sets a switch to its default.
    pub fn reset(&mut self, name: &str) {
        if let Some(row) = SWITCHES.iter().find(|row| row.name == name) {
            self.0.insert(row.name, row.default());
        }
    }

    /// All switches, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.0.iter().map(|(name, value)| (*name, value))
    }

    /// The value of a boolean switch, or false if it has another type. Panics for an unknown name.
    fn flag(&self, name: &str) -> bool {
        self.0[name].as_bool().unwrap_or_default()
    }

    /// Whether subscribers get pushes.
    pub fn pushes(&self) -> bool {
        self.flag(PUSH)
    }

    /// Whether heartbeats may come without a description of the instance.
    pub fn takes_light_beats(&self) -> bool {
        self.flag(LIGHT_BEAT)
    }

    /// Whether the v1 API registers ephemeral instances if a request does not say.
    pub fn ephemeral_by_default(&self) -> bool {
        self.flag(DEFAULT_EPHEMERAL)
    }

    /// The heartbeat interval that HTTP clients are told to use, unless the metadata of their
    /// instance sets one.
    pub fn client_beat(&self) -> Millis {
        self.0[CLIENT_BEAT].as_u64().unwrap_or_default()
    }

    /// How long clients may use an instance list without asking again. Lists carry it as
    /// `cacheMillis`.
    pub fn push_cache(&self) -> Millis {
        self.0[PUSH_CACHE].as_u64().unwrap_or_default()
    }

    /// Whether probes (active health checks) are switched on.
    pub fn checks(&self) -> bool {
        self.flag(CHECKS)
    }

    /// How many equal results of health checks in a row change the health of an instance, if its
    /// cluster does not say.
    pub fn check_times(&self) -> u32 {
        self.0[CHECK_TIMES]
            .as_u64()
            .map_or(1, |times| times.clamp(1, u64::from(u32::MAX)) as u32)
    }

    /// The lowest SDK version that gets UDP pushes, from a switch such as `pushVersionOfJava`.
    /// Empty for an unknown switch.
    pub fn push_version(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// The requests that operators have blocked: each a prefix of path and query, with the HTTP
    /// status to answer with. Invalid entries are skipped.
    pub fn limited_urls(&self) -> impl Iterator<Item = (&str, u16)> {
        let urls = self.0[LIMITED_URLS].as_object().into_iter().flatten();
        urls.filter_map(|(beginning, status)| {
            Some((beginning.as_str(), u16::try_from(status.as_u64()?).ok()?))
        })
    }

    /// The status that operators set with the switch `overriddenServerStatus`, or else
    /// [`ServerStatus::Up`]. It does not show the real state of the node.
    pub fn server_status(&self) -> ServerStatus {
        self.0[STATUS]
            .as_str()
            .and_then(ServerStatus::named)
            .unwrap_or(ServerStatus::Up)
    }
}

/// Whether a server handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerStatus {
    /// The node serves all requests.
    Up,
    /// The node is out of service.
    Down,
    /// The node is still loading its data.
    Starting,
    /// An operator has paused the node.
    Paused,
    /// The node serves only writes.
    WriteOnly,
    /// The node serves only reads.
    ReadOnly,
}

impl ServerStatus {
    /// All with their names, in the order of the variants.
    const ALL: [(ServerStatus, &str); 6] = [
        (ServerStatus::Up, "UP"),
        (ServerStatus::Down, "DOWN"),
        (ServerStatus::Starting, "STARTING"),
        (ServerStatus::Paused, "PAUSED"),
        (ServerStatus::WriteOnly, "WRITE_ONLY"),
        (ServerStatus::ReadOnly, "READ_ONLY"),
    ];

    /// The status with exactly this Nacos name, such as `READ_ONLY`. `None` for any other text.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|row| row.1 == name)
            .map(|row| row.0)
    }

    /// The name in the Nacos API, such as `READ_ONLY`.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Whether a server with this status handles reads (`reads` is true) or writes (false).
    pub fn serves(self, reads: bool) -> bool {
        match self {
            ServerStatus::Up => true,
            ServerStatus::ReadOnly => reads,
            ServerStatus::WriteOnly => !reads,
            ServerStatus::Down | ServerStatus::Starting | ServerStatus::Paused => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(name: &str, value: Value) -> Switches {
        let mut switches = Switches::default();
        switches.set(Switch {
            name: name.into(),
            value,
        });
        switches
    }

    #[test]
    fn each_switch_has_a_name_of_its_own_and_a_default() {
        assert_eq!(Switches::default().iter().count(), SWITCHES.len());
        assert!(
            ServerStatus::ALL
                .iter()
                .enumerate()
                .all(|(at, row)| row.0 as usize == at)
        );
    }

    #[test]
    fn roster_acts_on_what_is_set() {
        let made = Switches::default();
        assert!(made.pushes() && made.takes_light_beats() && made.ephemeral_by_default());
        assert_eq!(
            (
                made.client_beat(),
                made.push_cache(),
                made.limited_urls().count()
            ),
            (5_000, 10_000, 0)
        );
        assert!(!set(PUSH, false.into()).pushes());
        assert!(!set(LIGHT_BEAT, false.into()).takes_light_beats());
        assert!(!set(DEFAULT_EPHEMERAL, false.into()).ephemeral_by_default());
        assert_eq!(set(CLIENT_BEAT, 1.into()).client_beat(), 1);
        assert_eq!(set(PUSH_CACHE, 2.into()).push_cache(), 2);
        assert!(made.checks() && !set(CHECKS, false.into()).checks());
        assert_eq!(
            (made.check_times(), set(CHECK_TIMES, 5.into()).check_times()),
            (3, 5)
        );
        assert_eq!(
            set("pushVersionOfGo", "9".into()).push_version("pushVersionOfGo"),
            "9"
        );
        assert!(
            set(LIMITED_URLS, json!({"/a": 418}))
                .limited_urls()
                .eq([("/a", 418)])
        );
        assert_eq!(
            set(STATUS, "DOWN".into()).server_status(),
            ServerStatus::Down
        );
        assert_eq!(set("unknown", true.into()), made);
        let mut again = set(PUSH, false.into());
        again.reset(PUSH);
        assert_eq!(again, made);
    }

    #[test]
    fn a_status_serves_what_it_says() {
        let serves = |status: ServerStatus| [status.serves(true), status.serves(false)];
        assert_eq!(serves(Switches::default().server_status()), [true, true]);
        assert_eq!(serves(ServerStatus::ReadOnly), [true, false]);
        assert_eq!(serves(ServerStatus::WriteOnly), [false, true]);
        assert_eq!(serves(ServerStatus::Starting), [false, false]);
    }
}
