//! Settings that are on or off, in the words that people and templates use for that.

use std::str::FromStr;

use roster_auth::{AuthMode, AuthModeError};
use serde::{Deserialize, Deserializer, de};
use toml::Value;

/// Reads a word for on or off, in any case.
pub(crate) fn parse_switch(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Some(true),
        "false" | "off" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// The setting `auth`, if it is given. YAML 1.1 turns an unquoted `on` into `true`, so a boolean
/// is accepted too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthModeSetting(pub Option<AuthMode>);

impl FromStr for AuthModeSetting {
    type Err = AuthModeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mode = match parse_switch(text) {
            Some(true) => AuthMode::On,
            Some(false) => AuthMode::Off,
            None => text.to_ascii_lowercase().parse()?,
        };
        Ok(Self(Some(mode)))
    }
}

impl<'de> Deserialize<'de> for AuthModeSetting {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = match Value::deserialize(from)? {
            Value::String(text) => text,
            Value::Boolean(is_on) => is_on.to_string(),
            _ => return Err(de::Error::custom("is neither off, observe nor on")),
        };
        text.parse().map_err(de::Error::custom)
    }
}
