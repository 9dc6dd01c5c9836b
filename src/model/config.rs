//! Configs of applications (Nacos `ConfigInfo`).

use std::net::IpAddr;

use compact_str::{CompactString, format_compact};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::{DEFAULT_GROUP, DEFAULT_NAMESPACE, Millis, ParamError, ParamName, check_param, name::or_default};

/// Names a config.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigKey {
    /// Id of the namespace (Nacos `tenant`).
    pub namespace: CompactString,
    /// Name of the group.
    pub group: CompactString,
    /// Name of the config in its group (Nacos `dataId`).
    pub id: CompactString,
}

impl ConfigKey {
    /// Checks the parts. Blank ones are replaced by their defaults, and `id` must not be blank.
    pub fn new(namespace: &str, group: &str, id: &str) -> Result<Self, ParamError> {
        let (namespace, group) = (or_default(namespace, DEFAULT_NAMESPACE), or_default(group, DEFAULT_GROUP));
        check_param(ParamName::Namespace, namespace)?;
        check_param(ParamName::Config, id)?;
        check_param(ParamName::Group, group)?;
        if id.trim().is_empty() {
            return Err(ParamError::Blank("dataId"));
        }
        Ok(Self { namespace: namespace.into(), group: group.into(), id: id.into() })
    }
}

impl std::fmt::Display for ConfigKey {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}:{}:{}", self.namespace, self.group, self.id)
    }
}

/// When a config was changed, and by whom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedBy {
    /// Milliseconds since 1970, by the clock of the node that was asked.
    pub at: Millis,
    /// The user. Empty if nobody had to log in.
    pub user: CompactString,
    /// The address that the request came from.
    pub address: CompactString,
}

impl ChangedBy {
    /// A change at `at`, asked for from the address `from`. `user` is None if nobody had to log in.
    pub fn new(at: Millis, user: Option<CompactString>, from: IpAddr) -> Self {
        Self { at, user: user.unwrap_or_default(), address: format_compact!("{from}") }
    }
}

/// A config: its key, content and version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Its name.
    pub key: ConfigKey,
    /// The format of the text, such as `yaml` (Nacos `type`).
    pub format: CompactString,
    /// The MD5 of the text in UTF-8, as 32 hexadecimal digits.
    pub md5: CompactString,
    /// Grows with each change of any config. 0 until Raft committed it.
    pub revision: u64,
    /// Its last change.
    pub changed: ChangedBy,
    /// The content.
    pub content: String,
}

/// The formats that Nacos 2.5.1 knows, besides `content`.
const FORMATS: [&str; 6] = ["json", "xml", "yaml", "html", "properties", "toml"];

impl Config {
    /// A new text for a config. An unknown format becomes `content`, as in Nacos. So a format always fits into a header.
    pub fn new(key: ConfigKey, format: &str, content: String, changed: ChangedBy) -> Self {
        let format = FORMATS.into_iter().find(|known| known.eq_ignore_ascii_case(format.trim())).unwrap_or("text");
        Self { key, format: format.into(), md5: md5_of(&content), revision: 0, changed, content }
    }
}

/// The MD5 of a text in UTF-8, as 32 hexadecimal digits.
fn md5_of(content: &str) -> CompactString {
    Md5::digest(content).iter().map(|byte| compact_str::format_compact!("{byte:02x}")).collect()
}

/// A config as it was before a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerConfig {
    /// What it was.
    pub config: Config,
    /// The change that ended it.
    pub ended: ChangedBy,
    /// Whether that change removed the config.
    pub removed: bool,
}

/// A change of a config.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a field has a comment if its name and type do not explain it")]
pub enum ConfigOperation {
    /// Sets the content of a config.
    Publish {
        config: Box<Config>,
        /// Refuse the change if the config exists with another MD5.
        expected: Option<CompactString>,
    },
    /// Removes a config, if it exists. Its former versions stay.
    Remove { key: ConfigKey, by: ChangedBy },
}

/// Why a config is not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ConfigError {
    /// Somebody else changed it first (Nacos `Cas publish fail`).
    #[error(
        "Cas publish fail, server md5 may have changed. {0} has the MD5 {1}. Read it again, and repeat your change."
    )]
    Changed(ConfigKey, CompactString),
    /// Its content is too long.
    #[error("the config has {0} bytes, and may have {1}; split it, or raise the setting `config_bytes` of the nodes")]
    TooLong(usize, usize),
    /// All configs together would be too long.
    #[error(
        "all configs together may have {0} bytes, and this would be more; remove some, or raise the setting \
         `config_total_bytes` of the nodes"
    )]
    Full(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_namespace_and_group_are_the_defaults() {
        let key = ConfigKey::new("", " ", "a.yaml").expect("legal");
        assert_eq!(key.to_string(), "public:DEFAULT_GROUP:a.yaml");
        assert_eq!(ConfigKey::new("", "", " "), Err(ParamError::Blank("dataId")));
        assert!(ConfigKey::new("", "", "shop.Orders:1.0::provider:shop").is_ok());
        assert!(ConfigKey::new("", "", "a b").is_err());
    }

    #[test]
    fn an_unknown_format_becomes_text() {
        let format = |given| Config::new(ConfigKey::default(), given, String::new(), ChangedBy::default()).format;
        assert_eq!(["YAML", "", "yml", "ya\nml"].map(format), ["yaml", "text", "text", "text"]);
    }

    #[test]
    fn the_md5_is_that_of_the_text_in_utf_8() {
        let md5 = |content: &str| Config::new(ConfigKey::default(), "", content.into(), ChangedBy::default()).md5;
        assert_eq!(md5(""), "d41d8cd98f00b204e9800998ecf8427e");
        assert_eq!(md5("größe: 名"), "24d88bd849e841f014409cd7c5355b37");
    }
}
