//! Values of settings as they were given: by flags, environment variables and the file.

use std::{collections::BTreeMap, env, fmt::Display, fs, ops::RangeInclusive, path::Path};

use serde::de::DeserializeOwned;
use thiserror::Error;
use toml::{Table, Value};

const ENVIRONMENT: &str = "ROSTER_";
/// Flags of other commands, which can be variables too (`src/cli/node_address.rs`). A container has them beside its settings.
const OF_COMMANDS: [&str; 6] = ["source_login", "login", "server", "ca", "client_certificate", "client_key"];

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
}

/// The settings from the file and the environment, by name: the value, and its origin for error messages. [`SettingSources::read`] takes
/// the value out.
#[derive(Default)]
pub(super) struct SettingSources(BTreeMap<String, (Option<Value>, String)>);

impl SettingSources {
    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), SettingsError> {
        let refused = |problem: &dyn Display| error("config", &format!("the file {}", path.display()), problem);
        let text = fs::read_to_string(path).map_err(|fault| refused(&fault))?;
        let table: Table = text.parse().map_err(|fault| refused(&fault))?;
        let origin = |value| (Some(value), format!("the file {}", path.display()));
        self.0.extend(table.into_iter().map(|(name, value)| (name, origin(value))));
        Ok(())
    }

    pub(super) fn add_environment(&mut self) {
        for (variable, text) in env::vars_os() {
            let (variable, text) = (variable.to_string_lossy(), text.to_string_lossy());
            let name = variable.strip_prefix(ENVIRONMENT).map(str::to_lowercase);
            if let Some(name) = name.filter(|name| !OF_COMMANDS.contains(&name.as_str())) {
                let origin = format!("the environment variable {variable}");
                self.0.insert(name, (Some(from_environment(&text)), origin));
            }
        }
    }

    /// The value of a setting: from its flag, or else from the environment or the file.
    pub(super) fn read<T: DeserializeOwned>(
        &mut self,
        name: &str,
        flag: Option<T>,
    ) -> Result<Option<T>, SettingsError> {
        if flag.is_some() {
            self.0.insert(name.to_owned(), (None, format!("the flag --{}", name.replace('_', "-"))));
            return Ok(flag);
        }
        let value = self.0.get_mut(name).and_then(|(value, _)| value.take());
        value.map(T::deserialize).transpose().map_err(|fault| self.error(name, &fault))
    }

    /// Refuses a value outside of its range.
    pub(super) fn check<T: PartialOrd + Display>(
        &self,
        name: &str,
        value: &T,
        range: &RangeInclusive<T>,
    ) -> Result<(), SettingsError> {
        if range.contains(value) {
            return Ok(());
        }
        Err(self.error(name, &format_args!("must be at least {} and at most {}", range.start(), range.end())))
    }

    /// A setting that was given but not read, so there is no such setting.
    pub(super) fn unread(&self) -> Option<&str> {
        self.0.iter().find_map(|(name, (value, _))| value.is_some().then_some(name.as_str()))
    }

    pub(super) fn error(&self, setting: &str, problem: &dyn Display) -> SettingsError {
        error(setting, self.0.get(setting).map_or("the defaults", |(_, origin)| origin), problem)
    }
}

/// Reads numbers, `true`, `false`, and values in quotes or brackets as TOML. Everything else is a string.
fn from_environment(text: &str) -> Value {
    let number = text.parse().map(Value::Integer);
    number.or_else(|_| text.parse()).unwrap_or_else(|_| Value::String(text.to_owned()))
}

fn error(setting: &str, origin: &str, problem: &dyn Display) -> SettingsError {
    // The TOML parser prints the wrong line with markers below it. Only its message and position are kept.
    let problem = problem.to_string();
    let lines = problem.lines().filter(|line| !line.trim().is_empty() && !line.contains(" |"));
    let problem = lines.collect::<Vec<_>>().join(": ");
    SettingsError { setting: setting.to_owned(), origin: origin.to_owned(), problem }
}
