//! Values of settings as they were given: by flags, environment variables and the file.

use std::{
    collections::BTreeMap, env, ffi::OsString, fmt::Display, io, ops::RangeInclusive, path::Path,
};

use roster_platform::input;
use serde::de::{DeserializeOwned, Error as _};
use thiserror::Error;
use toml::{Table, Value};

use crate::switch_setting::parse_switch;

const ENVIRONMENT: &str = "ROSTER_";
/// Flags of other commands, which can be variables too (`src/cli/node_address.rs`). A container has
/// them beside its settings.
const OF_COMMANDS: [&str; 8] = [
    "namespace",
    "check_password",
    "source_login",
    "login",
    "server",
    "ca",
    "client_certificate",
    "client_key",
];

/// A setting that is unknown, unreadable or not allowed.
#[derive(Debug, Error)]
#[error("setting `{setting}` from {origin}: {problem}")]
pub struct SettingsError {
    /// Name of the setting in the file.
    setting: String,
    /// Which flag, variable or file the value came from.
    origin: String,
    /// What is wrong with the value.
    problem: String,
    /// Whether the settings file could not be opened or read.
    is_file_unavailable: bool,
}

impl SettingsError {
    /// Whether the file with the keys for encryption cannot be used.
    pub fn is_about_key_file(&self) -> bool {
        self.setting == "encryption_key_file"
    }

    /// Whether the error may end without an edit of the settings: the settings file or a file with
    /// keys may still have to be mounted or delivered.
    pub fn may_be_temporary(&self) -> bool {
        self.is_file_unavailable
            || matches!(
                self.setting.as_str(),
                "certificates" | "encryption_key_file"
            )
    }
}

/// Fails with the name of the setting and its problem if `wrong` is true.
pub(crate) fn reject_if(
    wrong: bool,
    setting: &'static str,
    problem: &str,
) -> Result<(), (&'static str, String)> {
    if wrong {
        Err((setting, problem.to_owned()))
    } else {
        Ok(())
    }
}

/// The settings from the file and the environment, by name: the value, and its origin for error
/// messages. [`SettingSources::read`] takes the value out.
#[derive(Default)]
pub(crate) struct SettingSources(BTreeMap<String, (Option<GivenValue>, String)>);

enum GivenValue {
    /// A value of the file, which has a type.
    Typed(Value),
    /// The text of an environment variable. The setting decides its type: `007` is 7 as a port, and
    /// three characters as a password.
    Text(OsString),
}

impl GivenValue {
    /// Converts the value to the type of its setting. The text of an environment variable is tried
    /// as TOML first, and then as a plain string.
    fn parse<T: DeserializeOwned>(self) -> Result<T, toml::de::Error> {
        match self {
            Self::Typed(value) => T::deserialize(value),
            Self::Text(value) => {
                let text = input::decode_variable(&value).map_err(toml::de::Error::custom)?;
                let switch = parse_switch(&text);
                // TOML has only `true` and `false` for a boolean.
                parse_variable(text).or_else(|error| {
                    let value = switch.and_then(|on| T::deserialize(Value::Boolean(on)).ok());
                    value.ok_or(error)
                })
            }
        }
    }
}

/// Converts the text of an environment variable to the type of its setting.
fn parse_variable<T: DeserializeOwned>(text: String) -> Result<T, toml::de::Error> {
    // Rust reads integers first, because TOML rejects those with leading zeros.
    let as_toml = match text.parse::<i64>() {
        Ok(integer) => Ok(Value::Integer(integer)),
        Err(_) => text.parse::<Value>(),
    };

    match as_toml {
        Ok(quoted @ Value::String(_)) => T::deserialize(quoted),
        // No setting is a date, so what looks like one is plain text too.
        Ok(Value::Datetime(_)) | Err(_) => T::deserialize(Value::String(text)),
        Ok(typed) => parse_typed_or_text(typed, text),
    }
}

/// Converts a `text` that TOML reads as `typed`: a number, a boolean, a list or a table. If that
/// does not fit the setting, the text itself may, as `1234` does for a password.
fn parse_typed_or_text<T: DeserializeOwned>(
    typed: Value,
    text: String,
) -> Result<T, toml::de::Error> {
    let typed_error = match T::deserialize(typed) {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };

    match T::deserialize(Value::String(text)) {
        // The setting takes no text. For the port `70000`, the first error is the helpful one.
        Err(error) if error.message().starts_with("invalid type") => Err(typed_error),
        result => result,
    }
}

/// Whether a variable is one that Kubernetes sets in each pod for a Service called `roster` or
/// `roster-…`. `name` is in lower case, and lacks the prefix.
///
/// The settings `port` and `dns_port` have the names of such variables. Only the value tells them
/// apart: a service link has a URL such as `tcp://10.96.0.7:8848`.
fn is_service_link(name: &str, text: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let scheme = text.split_once("://").map(|(scheme, _)| scheme);
    let is_url = words.ends_with(&["port"]) && matches!(scheme, Some("tcp" | "udp" | "sctp"));

    // Such as ROSTER_SERVICE_HOST and ROSTER_SERVICE_PORT_GRPC.
    let describes_service = words
        .windows(2)
        .any(|part| matches!(part, ["service", "host" | "port"]));
    // Such as ROSTER_PORT_8848_TCP_ADDR.
    let describes_port = words
        .windows(3)
        .any(|part| matches!(part, ["port", _, "tcp" | "udp" | "sctp"]));

    is_url || describes_service || describes_port
}

impl SettingSources {
    /// Adds the values of a TOML settings file. Fails if it cannot be read or parsed; names and
    /// types are checked later.
    pub(crate) fn add_file(&mut self, path: &Path) -> Result<(), SettingsError> {
        let rejected = |problem: &dyn Display| {
            error("config", &format!("the file {}", path.display()), problem)
        };
        let text = input::read_small_file(path).map_err(|fault| SettingsError {
            is_file_unavailable: !matches!(
                fault.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge
            ),
            ..rejected(&fault)
        })?;
        let table: Table = text.parse().map_err(|fault| rejected(&fault))?;
        let origin = |value| {
            (
                Some(GivenValue::Typed(value)),
                format!("the file {}", path.display()),
            )
        };
        self.0
            .extend(table.into_iter().map(|(name, value)| (name, origin(value))));
        Ok(())
    }

    /// Adds each variable `ROSTER_NAME` as the setting `name`, in place of a value from the file.
    /// Skips the variables of other commands, and those of service links.
    pub(crate) fn add_environment(&mut self) {
        for (variable, value) in env::vars_os() {
            let variable = variable.to_string_lossy();
            let text = value.to_string_lossy();
            let Some(name) = variable.strip_prefix(ENVIRONMENT).map(str::to_lowercase) else {
                continue;
            };
            if OF_COMMANDS.contains(&name.as_str()) || is_service_link(&name, &text) {
                continue;
            }

            let origin = format!("the environment variable {variable}");
            self.0.insert(name, (Some(GivenValue::Text(value)), origin));
        }
    }

    /// The value of a setting: `flag` if it is given, or else from the environment or the file.
    /// `None` if none has it. Consumes the stored value, so that [`Self::unread`] finds unknown
    /// names. Fails if it cannot be parsed.
    pub(crate) fn read<T: DeserializeOwned>(
        &mut self,
        name: &str,
        flag: Option<T>,
    ) -> Result<Option<T>, SettingsError> {
        if flag.is_some() {
            self.0.insert(
                name.to_owned(),
                (None, format!("the flag --{}", name.replace('_', "-"))),
            );
            return Ok(flag);
        }
        let value = self.0.get_mut(name).and_then(|(value, _)| value.take());
        value
            .map(GivenValue::parse)
            .transpose()
            .map_err(|fault| self.error(name, &fault))
    }

    /// Fails if the `value` of the setting `name` is outside of `range`. The error names the range,
    /// and the flag, variable or file that the value came from.
    pub(crate) fn check<T: PartialOrd + Display>(
        &self,
        name: &str,
        value: &T,
        range: &RangeInclusive<T>,
    ) -> Result<(), SettingsError> {
        if range.contains(value) {
            return Ok(());
        }
        Err(self.error(
            name,
            &format_args!(
                "must be at least {} and at most {}",
                range.start(),
                range.end()
            ),
        ))
    }

    /// The first name whose value [`Self::read`] has not consumed. After all settings are read,
    /// that is an unknown setting.
    pub(crate) fn unread(&self) -> Option<&str> {
        self.0
            .iter()
            .find_map(|(name, (value, _))| value.is_some().then_some(name.as_str()))
    }

    /// Builds the error for a setting, which names the flag, variable or file that its value came
    /// from.
    pub(crate) fn error(&self, setting: &str, problem: &dyn Display) -> SettingsError {
        error(
            setting,
            self.0
                .get(setting)
                .map_or("the defaults", |(_, origin)| origin),
            problem,
        )
    }
}

/// Builds the error for a setting, with `problem` on one line and without the TOML parser's excerpt
/// of the file.
fn error(setting: &str, origin: &str, problem: &dyn Display) -> SettingsError {
    // The TOML parser prints the wrong line with markers below it. Only its message and position
    // are kept.
    let problem = problem.to_string();
    let lines = problem
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.contains(" |"));
    let problem = lines.collect::<Vec<_>>().join(": ");
    SettingsError {
        setting: setting.to_owned(),
        origin: origin.to_owned(),
        problem,
        is_file_unavailable: false,
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command};

    use super::*;
    use crate::{
        RawSettings,
        cluster::{ListSetting, OptionalSetting},
        size_setting::SizeSetting,
    };

    fn parse<T: DeserializeOwned>(text: &str) -> T {
        GivenValue::Text(text.into()).parse().expect(text)
    }

    #[test]
    fn the_setting_decides_the_type_of_a_variable() {
        for text in [
            "12345678",
            "007",
            "true",
            "1e5",
            "inf",
            "0x1F",
            "2026-01-01",
            "[1]",
            "{a = 1}",
            "plain",
        ] {
            assert_eq!(
                parse::<OptionalSetting<String>>(text).0.as_deref(),
                Some(text)
            );
            assert_eq!(parse::<String>(text), text);
        }
        assert_eq!(
            (
                parse::<u16>("007"),
                parse::<bool>("true"),
                parse::<String>("\"12\"")
            ),
            (7, true, "12".into())
        );
        assert_eq!(["on", "True", "1", "true\n"].map(parse::<bool>), [true; 4]);
        assert_eq!(["off", "FALSE", "0", "no"].map(parse::<bool>), [false; 4]);
        assert_eq!(parse::<u16>("8848\r\n"), 8_848);
        assert_eq!(parse::<ListSetting<String>>("['a', 'b']"), parse("a,b"));
        assert_eq!(parse::<SizeSetting>("2KiB"), parse("2048"));
    }

    #[test]
    fn the_variables_of_service_links_are_recognized() {
        for (name, text) in [
            ("port", "tcp://10.96.0.7:8848"),
            ("service_host", "10.96.0.7"),
            ("service_port", "8848"),
            ("service_port_grpc", "9848"),
            ("port_8848_tcp", "tcp://10.96.0.7:8848"),
            ("port_8848_tcp_proto", "tcp"),
            ("port_8848_tcp_port", "8848"),
            ("port_8848_tcp_addr", "10.96.0.7"),
            // These belong to a Service called `roster-dns`.
            ("dns_port", "udp://[fd00::7]:53"),
            ("dns_service_host", "fd00::7"),
            ("dns_port_53_udp_port", "53"),
        ] {
            assert!(is_service_link(name, text), "{name}");
        }
    }

    #[test]
    fn neither_a_setting_nor_a_mistake_passes_for_a_service_link() {
        let command = RawSettings::augment_args(Command::new("server"));
        for setting in command.get_arguments() {
            let name = setting.get_id().as_str();
            assert!(!is_service_link(name, "8848"), "{name}");
        }

        for (name, text) in [
            ("prot", "8848"),
            ("port", "http://n1:8848"),
            ("advertise", "tcp://n1:8848"),
        ] {
            assert!(!is_service_link(name, text), "{name}");
        }
    }
}
