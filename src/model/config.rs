//! Configs of applications (Nacos `ConfigInfo`), their gray releases and their former versions.

use std::{borrow::Borrow, net::IpAddr};

use compact_str::{CompactString, format_compact};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    AppliedChange, Audience, ConfigAttributes, ConfigContent, DEFAULT_GROUP, DEFAULT_NAMESPACE,
    Millis, ParamError, ParamName, WriteMode, check_param, config_content::md5_of, limits,
    name::or_default,
};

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
    /// Builds a validated key. A blank namespace or group becomes the default one. Fails if `id` is
    /// blank, if a part is too long or has illegal characters, or if `id` or `group` is `.` or
    /// `..`.
    pub fn new(namespace: &str, group: &str, id: &str) -> Result<Self, ParamError> {
        let namespace = or_default(namespace, DEFAULT_NAMESPACE);
        let group = or_default(group, DEFAULT_GROUP);

        check_param(ParamName::Namespace, namespace)?;
        check_param(ParamName::Config, id)?;
        check_param(ParamName::Group, group)?;
        if id.trim().is_empty() {
            return Err(ParamError::Blank("dataId"));
        }

        // The id and the group are names of files in exports and in the caches of SDKs.
        for (param, name) in [("dataId", id), ("group", group)] {
            if matches!(name, "." | "..") {
                return Err(ParamError::Characters(param));
            }
        }

        Ok(Self {
            namespace: namespace.into(),
            group: group.into(),
            id: id.into(),
        })
    }

    /// A key that sorts before all configs of a namespace, as the start of a range.
    pub fn first(namespace: &str) -> Self {
        Self {
            namespace: namespace.into(),
            ..Self::default()
        }
    }

    /// Whether Nacos clients with an encryption plug-in encrypt this config. They decide that by
    /// its name.
    pub fn is_cipher(&self) -> bool {
        self.id.starts_with("cipher-")
    }
}

impl std::fmt::Display for ConfigKey {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}:{}:{}", self.namespace, self.group, self.id)
    }
}

/// When a config was changed, by whom, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedBy {
    /// Milliseconds since 1970, by the clock of the node that was asked.
    pub at: Millis,
    /// The user. Empty if nobody had to log in.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user: CompactString,
    /// The address that the request came from.
    pub address: CompactString,
    /// The author that the request names (Nacos `src_user`). Nobody checks it. May be empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub author: CompactString,
    /// The reason for the change. May be empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub message: CompactString,
    /// The id of the request in the audit log. All changes of one request have the same id.
    /// `None` for what a migration has copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<u64>,
    /// The id that the client gave to all requests of one apply or import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changeset_id: Option<u64>,
    /// How the change affects the record of the last apply, so that a revert can restore that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Box<AppliedChange>>,
    /// The rollout that has made the version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Box<crate::Rollout>>,
}

impl ChangedBy {
    /// A change at `at`, asked for from the address `from`. `user` is None if nobody had to log in.
    pub fn new(at: Millis, user: Option<CompactString>, from: IpAddr) -> Self {
        Self {
            at,
            user: user.unwrap_or_default(),
            address: format_compact!("{from}"),
            ..Self::default()
        }
    }

    /// The name to show as the maker of the change: the author that the request named, or else the
    /// user who was logged in. `None` if there is neither.
    pub fn name(&self) -> Option<&str> {
        [&self.author, &self.user]
            .into_iter()
            .find(|name| !name.is_empty())
            .map(CompactString::as_str)
    }

    /// Who has sent the change: the user, or the address if nobody was logged in. Unlike
    /// [`ChangedBy::name`], a request cannot choose it.
    pub fn sender(&self) -> &str {
        if self.user.is_empty() {
            &self.address
        } else {
            &self.user
        }
    }

    /// Fails if the author or the message is too long.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::check_length("src_user", &self.author, limits::CONFIG_ATTRIBUTE_CHARS)?;
        ConfigError::check_length("message", &self.message, limits::CONFIG_MESSAGE)
    }
}

/// One version of a config, or of a gray release of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Its name.
    pub key: ConfigKey,
    /// Who gets it.
    pub audience: Audience,
    /// The revision that created it (Nacos `id`). It stays the same until the config is removed.
    pub serial: u64,
    /// Grows with each change of any config. 0 until Raft committed it.
    pub revision: u64,
    /// The MD5 of the content in UTF-8, as 32 hexadecimal digits.
    pub md5: CompactString,
    /// What people and tools say about it.
    pub attributes: ConfigAttributes,
    /// The change that made this version.
    pub changed: ChangedBy,
    /// Whether it is charged to the reserve for repairs, because its namespace was full.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_reserve: bool,
    /// The content. It must be the last field, see `ConfigContent::share`.
    pub content: ConfigContent,
}

impl Config {
    /// An uncommitted config for all clients, with its content compressed and hashed. Its serial
    /// and revision are 0. Does not validate it.
    pub fn new(
        key: ConfigKey,
        content: &str,
        attributes: ConfigAttributes,
        changed: ChangedBy,
    ) -> Self {
        let md5 = md5_of(content);
        let content = ConfigContent::new(content);
        Self {
            key,
            audience: Audience::All,
            serial: 0,
            revision: 0,
            in_reserve: false,
            md5,
            attributes,
            changed,
            content,
        }
    }

    /// Whether both have the same content, attributes and audience.
    pub fn has_same_content(&self, other: &Self) -> bool {
        (&self.content, &self.attributes, &self.audience)
            == (&other.content, &other.attributes, &other.audience)
    }

    /// Like [`Self::has_same_content`], but a missing attribute equals an empty one. A restored
    /// version has empty attributes where the original had none.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        let explicit = |config: &Self| {
            let mut attributes = config.attributes.clone();
            attributes.make_explicit();
            attributes
        };
        (&self.content, &self.audience) == (&other.content, &other.audience)
            && explicit(self) == explicit(other)
    }

    /// Rejects a content of only white space, as Nacos does. It usually comes from a variable that
    /// is not set, and clients take it for a config without any values. This is no part of
    /// [`Config::check`], so that such a config can still be imported, copied and restored.
    pub fn check_new_content(content: &str) -> Result<(), ConfigError> {
        if content.trim().is_empty() {
            return Err(ConfigError::Invalid(
                "the content is empty, or has only white space; if that is intended, remove the \
                 config instead"
                    .into(),
            ));
        }
        Ok(())
    }

    /// Fails for an empty content, for attributes that Nacos rejects, and for too long an author or
    /// message. Does not check the size of the content.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.content.is_empty() {
            return Err(ConfigError::Invalid("the content is empty".into()));
        }
        self.attributes.check().and_then(|()| self.changed.check())
    }

    /// Fails if this config has no data key, although a plug-in of the clients has encrypted one
    /// of `stored`, which are the current config and its gray releases. The secret would be stored
    /// in the clear, and clients would fail to decrypt it. An unchanged ciphertext passes, because
    /// it keeps its key.
    pub fn check_data_key(
        &self,
        stored: impl IntoIterator<Item = impl Borrow<Self>>,
    ) -> Result<(), ConfigError> {
        let name = &self.key;
        let lacks_data_key = name.is_cipher() && self.attributes.data_key.is_none();
        if !lacks_data_key {
            return Ok(());
        }

        let mut is_encrypted = false;
        for config in stored {
            let config: &Self = config.borrow();
            if config.attributes.data_key.is_none() {
                continue;
            }
            let is_unchanged =
                config.md5 == self.md5 && config.audience.gray_name() == self.audience.gray_name();
            if is_unchanged {
                return Ok(());
            }
            is_encrypted = true;
        }

        if is_encrypted {
            return Err(ConfigError::Invalid(format!(
                "{name} is encrypted by a plug-in of its clients, and the new content has no \
                 encryptedDataKey. Publish it with a client that has the plug-in. To store it in \
                 the clear, remove the config first"
            )));
        }
        Ok(())
    }
}

/// The change that ended a version of a config.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionEnd {
    /// Its revision.
    pub revision: u64,
    /// Who made it.
    pub by: ChangedBy,
    /// Whether it removed the config, or stopped the gray release.
    pub is_removal: bool,
}

/// A config as it was before a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerConfig {
    /// That change.
    pub end: VersionEnd,
    /// What it was. It must be the last field, see `ConfigContent::share`.
    pub config: Config,
}

/// What a config must be like for a change (compare-and-set).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Nothing.
    #[default]
    None,
    /// It has this MD5. Empty: it does not exist.
    Md5(CompactString),
    /// It has this MD5, or does not exist (Nacos `casMd5`).
    Md5OrAbsent(CompactString),
}

impl Precondition {
    /// The precondition for the `casMd5` of a Nacos request: the config has this MD5 or does not
    /// exist. An empty text sets no precondition.
    pub fn of_nacos(md5: &str) -> Self {
        if md5.is_empty() {
            Self::None
        } else {
            Self::Md5OrAbsent(md5.into())
        }
    }

    /// Whether the precondition allows a change of a config whose current MD5 is `md5`. Pass an
    /// empty text if the config does not exist.
    pub fn holds(&self, md5: &str) -> bool {
        match self {
            Self::None => true,
            Self::Md5(expected) => expected == md5,
            Self::Md5OrAbsent(expected) => expected == md5 || md5.is_empty(),
        }
    }
}

/// A change of a config.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "a field has a comment if its name and type do not explain it"
)]
pub enum ConfigOperation {
    /// Sets the content of a config for its audience.
    Publish {
        config: Box<Config>,
        expected: Precondition,
        #[serde(default, skip_serializing_if = "WriteMode::is_update")]
        mode: WriteMode,
    },
    /// Removes a config with its gray releases, or stops one gray release. Former versions stay.
    Remove {
        key: ConfigKey,
        /// The name of the gray release. Empty for the whole config.
        gray: CompactString,
        by: Box<ChangedBy>,
        expected: Precondition,
        #[serde(default, skip_serializing_if = "WriteMode::is_update")]
        mode: WriteMode,
    },
}

impl ConfigOperation {
    /// Builds the operation that publishes `config`, without a precondition.
    pub fn publish(config: Config) -> Self {
        Self::Publish {
            config: Box::new(config),
            expected: Precondition::None,
            mode: WriteMode::Update,
        }
    }

    /// Builds the operation that stops the gray release `gray` or, if that is empty, removes the
    /// whole config. It has no precondition.
    pub fn remove(key: ConfigKey, gray: &str, by: ChangedBy) -> Self {
        Self::Remove {
            key,
            gray: gray.into(),
            by: Box::new(by),
            expected: Precondition::None,
            mode: WriteMode::Update,
        }
    }

    /// The same change with a precondition.
    pub fn expecting(mut self, precondition: Precondition) -> Self {
        let (Self::Publish { expected, .. } | Self::Remove { expected, .. }) = &mut self;
        *expected = precondition;
        self
    }

    /// The same change in another mode. A gray release can only be updated.
    pub fn with_mode(mut self, new_mode: WriteMode) -> Self {
        let (Self::Publish { mode, .. } | Self::Remove { mode, .. }) = &mut self;
        *mode = new_mode;
        self
    }

    /// Who makes the change.
    pub fn changed_by_mut(&mut self) -> &mut ChangedBy {
        match self {
            Self::Publish { config, .. } => &mut config.changed,
            Self::Remove { by, .. } => by,
        }
    }

    /// The config that it changes.
    pub fn key(&self) -> &ConfigKey {
        match self {
            Self::Publish { config, .. } => &config.key,
            Self::Remove { key, .. } => key,
        }
    }
}

/// Why a config is not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ConfigError {
    /// The precondition does not hold.
    #[error("someone else has changed {0}; reload it and try again")]
    Changed(ConfigKey),
    /// An apply would undo an update of the config by this author.
    #[error("{1} has changed {0} outside of apply; put that change into its file, or force it")]
    ApplyConflict(Box<ConfigKey>, CompactString),
    /// Its content is too long.
    #[error("the config has {0} bytes, and may have {1}; split it")]
    TooLong(usize, usize),
    /// An attribute or a gray release is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The namespace would have more configs than its quota. Never part of an outcome.
    #[serde(skip)]
    #[error(
        "namespace {0} may have {1} configs; remove some, or raise the setting `config_quota` of \
         the nodes"
    )]
    Quota(CompactString, usize),
}

impl ConfigError {
    /// The text of Nacos for [`ConfigError::Changed`].
    pub const CHANGED_IN_NACOS: &str = "Cas publish fail, server md5 may have changed.";

    /// Rejects a text with more than `limit` characters, in the words of Nacos.
    pub(super) fn check_length(name: &str, text: &str, limit: usize) -> Result<(), Self> {
        if text.chars().count() > limit {
            Err(Self::Invalid(format!("too long {name}, over {limit}")))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_namespace_and_group_are_the_defaults() {
        let key = ConfigKey::new("", " ", "a.yaml").expect("legal");
        assert_eq!(key.to_string(), "public:DEFAULT_GROUP:a.yaml");
        assert_eq!(
            ConfigKey::new("", "", " "),
            Err(ParamError::Blank("dataId"))
        );
        assert!(ConfigKey::new("", "", "shop.Orders:1.0::provider:shop").is_ok());
        assert!(
            [("", "a b"), ("", ".."), ("..", "a")]
                .iter()
                .all(|(group, id)| ConfigKey::new("", group, id).is_err())
        );
    }
}
