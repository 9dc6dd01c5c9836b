//! Selectors and health checkers as JSON (Nacos `Selector`, `AbstractHealthChecker`).

use std::time::Duration;

use compact_str::CompactString;
use roster_model::{
    HealthChecker, HttpProbeError, MASK, Metadata, Millis, ProbeTiming, ProbeTimingError, Selector,
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
    ser::SerializeMap,
};
use thiserror::Error;

use crate::json;

/// Why a selector is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SelectorError {
    /// It is no JSON object.
    #[error("the selector is not a JSON object")]
    Unreadable,
    /// It names no type that there is.
    #[error("not match any type of selector!")]
    Type,
    /// Its expression does not read.
    #[error("Selector parses failed: parse expression failed!")]
    Expression,
}

/// Why a health checker is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HealthCheckerError {
    /// It is no JSON object of a checker.
    #[error("healthChecker is not a JSON object: {0}")]
    Unreadable(String),
    /// Its path or its headers are rejected.
    #[error("healthChecker: {0}")]
    Http(#[from] HttpProbeError),
    /// Its times or its numbers of results are rejected.
    #[error("healthChecker: {0}")]
    Timing(#[from] ProbeTimingError),
}

/// Types of selectors there are.
pub const SELECTOR_TYPES: [&str; 2] = ["label", "none"];

/// Parses the JSON of a service's selector. Fails if it is malformed, if its `type` is not `none`
/// or `label`, or if its label expression is invalid.
pub fn decode_selector(text: &str) -> Result<Selector, SelectorError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct SelectorForm {
        r#type: Option<CompactString>,
        expression: Option<CompactString>,
    }
    let form: SelectorForm = read(text).map_err(|_| SelectorError::Unreadable)?;
    match form.r#type.as_deref() {
        Some("none") => Ok(Selector::None),
        Some("label") => {
            let labels = form.expression.as_deref().map_or(Ok(Vec::new()), labels)?;
            Ok(Selector::Label {
                expression: form.expression,
                labels,
            })
        }
        _ => Err(SelectorError::Type),
    }
}

/// Reads an object in which a member may stand twice, as `type` does in selectors of the Java 3
/// SDK; the last counts.
fn read<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_value(serde_json::from_str(text)?)
}

/// The label names in an expression `CONSUMER.label.x=PROVIDER.label.x & …`. Fails unless each term
/// has this form, with the same name on both sides.
fn labels(expression: &str) -> Result<Vec<CompactString>, SelectorError> {
    let label = |term: &str| {
        let (consumer, provider) = term.split_once('=')?;
        let consumer = consumer.trim().strip_prefix("CONSUMER.label.")?;
        let provider = provider.trim().strip_prefix("PROVIDER.label.")?;
        (consumer == provider && !consumer.is_empty()).then(|| CompactString::from(consumer))
    };
    expression
        .split('&')
        .map(|term| label(term).ok_or(SelectorError::Expression))
        .collect()
}

/// Serializes a selector in the JSON format of Nacos.
pub struct SelectorJson<'a>(pub &'a Selector);

impl Serialize for SelectorJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        match self.0 {
            Selector::None => {
                map.serialize_entry("type", "none")?;
                map.serialize_entry("contextType", "NONE")?;
            }
            Selector::Label { expression, labels } => {
                map.serialize_entry("type", "label")?;
                if let Some(expression) = expression {
                    map.serialize_entry("expression", expression)?;
                }
                map.serialize_entry("labels", labels)?;
                map.serialize_entry("contextType", "CMDB")?;
            }
        }
        map.end()
    }
}

/// Reads a health checker from JSON, with the timing of its probes, which is Roster's extension. A
/// missing or unknown type switches checks off, as in Nacos. Fails for malformed JSON, an illegal
/// path, header or timing, and for [`MASK`] in place of a secret.
pub fn decode_checker(text: &str) -> Result<(HealthChecker, ProbeTiming), HealthCheckerError> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct CheckerForm {
        r#type: Option<CompactString>,
        path: Option<CompactString>,
        headers: Option<CompactString>,
        #[serde(deserialize_with = "json::optional_text")]
        expected_response_code: Option<CompactString>,
        user: Option<CompactString>,
        pwd: Option<CompactString>,
        cmd: Option<CompactString>,
        #[serde(flatten)]
        timing: TimingForm,
    }

    let form: CheckerForm =
        read(text).map_err(|fault| HealthCheckerError::Unreadable(fault.to_string()))?;

    // A caller may send back settings that it has read, in which the secrets are masked.
    let checker = match form.r#type.as_deref() {
        Some("TCP") => HealthChecker::Tcp,
        Some("HTTP") => {
            let code = form
                .expected_response_code
                .and_then(|code| code.parse().ok());
            let path = form.path.unwrap_or_default();
            let headers = form.headers.unwrap_or_default();
            HealthChecker::http(path, headers, code.unwrap_or(200))?
        }
        Some("MYSQL") => HealthChecker::Mysql {
            user: form.user,
            password: form.pwd.map(Into::into),
            command: form.cmd,
        },
        _ => HealthChecker::None,
    };

    if checker.is_masked() {
        return Err(HealthCheckerError::Unreadable(format!(
            "{MASK} stands for a hidden value; send the value itself"
        )));
    }

    let timing = ProbeTiming::from(form.timing);
    timing.check_legal()?;
    Ok((checker, timing))
}

/// The timing of health checks in JSON. Durations are texts such as `5s`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TimingForm {
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<DurationText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<DurationText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recoveries: Option<u32>,
}

/// Milliseconds as people write them: `500ms`, `5s`, `1m 30s`.
#[derive(Clone, Copy, Debug)]
struct DurationText(Millis);

impl Serialize for DurationText {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(Duration::from_millis(self.0)))
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        /// Enough for any interval. humantime 2.4.0 panics on some longer texts.
        const MAX_BYTES: usize = 20;
        let text = CompactString::deserialize(from)?;
        if text.len() > MAX_BYTES {
            return Err(de::Error::custom(
                "a duration is too long; write it like 500ms or 5s",
            ));
        }
        let duration = humantime::parse_duration(&text).map_err(|fault| {
            de::Error::custom(format_args!(
                "`{text}` is not a duration such as 500ms or 5s: {fault}"
            ))
        })?;
        Ok(Self(
            u64::try_from(duration.as_millis()).unwrap_or(Millis::MAX),
        ))
    }
}

impl From<TimingForm> for ProbeTiming {
    fn from(
        TimingForm {
            interval,
            timeout,
            failures,
            recoveries,
        }: TimingForm,
    ) -> Self {
        let millis = |text: DurationText| text.0;
        Self {
            interval: interval.map(millis),
            timeout: timeout.map(millis),
            failures,
            recoveries,
        }
    }
}

impl From<ProbeTiming> for TimingForm {
    fn from(
        ProbeTiming {
            interval,
            timeout,
            failures,
            recoveries,
        }: ProbeTiming,
    ) -> Self {
        Self {
            interval: interval.map(DurationText),
            timeout: timeout.map(DurationText),
            failures,
            recoveries,
        }
    }
}

/// A health checker as it is written. The timing is shown only where it is set.
/// Its password and its headers are masked.
pub struct CheckerJson<'a> {
    checker: &'a HealthChecker,
    timing: ProbeTiming,
    shows_secrets: bool,
}

impl<'a> CheckerJson<'a> {
    /// Shows a health check without its secrets.
    pub fn new(checker: &'a HealthChecker, timing: ProbeTiming) -> Self {
        Self {
            checker,
            timing,
            shows_secrets: false,
        }
    }

    /// Shows the secrets unmasked if `is_admin`, because admins' tools write back
    /// what they read.
    pub fn with_secrets(self, is_admin: bool) -> Self {
        Self {
            shows_secrets: is_admin,
            ..self
        }
    }
}

impl Serialize for CheckerJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(
            tag = "type",
            rename_all = "UPPERCASE",
            rename_all_fields = "camelCase"
        )]
        enum TaggedChecker<'a> {
            Tcp,
            Http {
                path: CompactString,
                headers: &'a str,
                expected_response_code: u16,
            },
            Mysql {
                user: Option<&'a str>,
                pwd: Option<&'a str>,
                cmd: Option<&'a str>,
            },
            None,
        }

        #[derive(Serialize)]
        struct CheckerWithTiming<'a> {
            #[serde(flatten)]
            checker: TaggedChecker<'a>,
            #[serde(flatten)]
            timing: TimingForm,
        }

        let checker = match self.checker {
            HealthChecker::Tcp => TaggedChecker::Tcp,
            HealthChecker::Http {
                path,
                headers,
                expected_response_code,
            } => TaggedChecker::Http {
                path: path.shown_as_url(self.shows_secrets),
                headers: headers.shown(self.shows_secrets),
                expected_response_code: *expected_response_code,
            },
            HealthChecker::Mysql {
                user,
                password,
                command,
            } => TaggedChecker::Mysql {
                user: user.as_deref(),
                pwd: password
                    .as_ref()
                    .map(|password| password.shown(self.shows_secrets)),
                cmd: command.as_deref(),
            },
            HealthChecker::None => TaggedChecker::None,
        };

        CheckerWithTiming {
            checker,
            timing: self.timing.into(),
        }
        .serialize(to)
    }
}

/// Serializes labels as a JSON object.
pub struct MetadataJson<'a>(pub &'a Metadata);

impl Serialize for MetadataJson<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_duration_is_short() {
        assert!(serde_json::from_str::<DurationText>(r#""23h 59m 59s 999ms""#).is_ok());
        assert!(serde_json::from_str::<DurationText>(r#""1s 1s 1s 1s 1s 1s 1s 1s""#).is_err());
    }

    fn rewritten(text: &str) -> Result<String, SelectorError> {
        decode_selector(text)
            .map(|selector| serde_json::to_string(&SelectorJson(&selector)).expect("text keys"))
    }

    #[test]
    fn selectors_read_and_are_written_as_nacos_writes_them() {
        assert_eq!(
            rewritten(r#"{"type":"none","x":1}"#),
            Ok(r#"{"type":"none","contextType":"NONE"}"#.into())
        );
        let two =
            "CONSUMER.label.zone=PROVIDER.label.zone & CONSUMER.label.room = PROVIDER.label.room";
        assert_eq!(
            rewritten(&format!(r#"{{"type":"label","expression":"{two}"}}"#)),
            Ok(format!(
                r#"{{"type":"label","expression":"{two}","labels":["zone","room"],"contextType":"CMDB"}}"#
            ))
        );
        assert_eq!(
            rewritten(r#"{"type":"label"}"#),
            Ok(r#"{"type":"label","labels":[],"contextType":"CMDB"}"#.into())
        );
        let java_3 = r#"{"type":"none","type":"none","contextType":"none"}"#;
        assert_eq!(
            rewritten(java_3),
            Ok(r#"{"type":"none","contextType":"NONE"}"#.into())
        );
        assert_eq!(rewritten("{}"), Err(SelectorError::Type));
        assert_eq!(rewritten(r#"{"type""#), Err(SelectorError::Unreadable));
        for wrong in [
            "xyz",
            "CONSUMER.label.a=PROVIDER.label.b",
            "CONSUMER.label.=PROVIDER.label.",
        ] {
            let text = format!(r#"{{"type":"label","expression":"{wrong}"}}"#);
            assert_eq!(rewritten(&text), Err(SelectorError::Expression), "{wrong}");
        }
    }

    #[test]
    fn checkers_read_and_are_written_as_nacos_writes_them() {
        let rewritten = |text: &str| {
            decode_checker(text).map(|(checker, timing)| {
                serde_json::to_string(&CheckerJson::new(&checker, timing).with_secrets(true))
                    .expect("text keys")
            })
        };
        for same in [
            r#"{"type":"TCP"}"#,
            r#"{"type":"NONE"}"#,
            r#"{"type":"HTTP","path":"/ping","headers":"A:1|B:2","expectedResponseCode":201}"#,
            r#"{"type":"MYSQL","user":"u","pwd":"p","cmd":"select 1"}"#,
            r#"{"type":"TCP","interval":"1m 30s","timeout":"500ms","failures":2,"recoveries":4}"#,
        ] {
            assert_eq!(rewritten(same).as_deref(), Ok(same));
        }
        assert_eq!(
            rewritten(r#"{"type":"FOO"}"#).as_deref(),
            Ok(r#"{"type":"NONE"}"#)
        );
        assert!(matches!(
            rewritten("TCP"),
            Err(HealthCheckerError::Unreadable(_))
        ));
        let rejected = |text: &str| rewritten(text).expect_err("illegal").to_string();
        assert!(
            rejected(r#"{"type":"HTTP","path":"http://10.0.0.1/x"}"#).ends_with("and name no host")
        );
        assert!(
            rejected(r#"{"type":"HTTP","path":"/","headers":"A:1\r\nB:2"}"#)
                .ends_with("not contain line breaks")
        );
        assert!(
            rejected(r#"{"type":"TCP","interval":"5"}"#)
                .contains("`5` is not a duration such as 500ms or 5s")
        );
        assert!(
            rejected(r#"{"type":"TCP","interval":"1ms"}"#).contains("between 1 second and 1 hour")
        );
    }
}
