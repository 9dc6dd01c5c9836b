//! Configs: their versions, changes, comparisons and listeners.

use compact_str::CompactString;
use roster_model::{Audience, ChangedBy, Config, ConfigKey, GrayRule, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::split_list;

/// Names a config in a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigReference {
    /// The namespace. Default: `public`.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The group. Default: `DEFAULT_GROUP`.
    #[serde(default)]
    #[schemars(example = &"DEFAULT_GROUP")]
    pub group: CompactString,
    /// The name of the config.
    #[schemars(example = &"orders.yaml")]
    pub data_id: CompactString,
}

impl ConfigReference {
    /// The names as the parameters of a query.
    pub fn query(&self) -> [(&'static str, &str); 3] {
        [
            ("namespace", &self.namespace),
            ("group", &self.group),
            ("dataId", &self.data_id),
        ]
    }
}

impl From<&ConfigKey> for ConfigReference {
    fn from(key: &ConfigKey) -> Self {
        Self {
            namespace: key.namespace.clone(),
            group: key.group.clone(),
            data_id: key.id.clone(),
        }
    }
}

/// The configs that match a filter, or one page of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigList {
    /// The current versions. Without `sort`, they are sorted by namespace, group and `dataId`.
    pub configs: Vec<ConfigVersion>,
    /// With the parameter `countMatches`, the number of matches on all pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<usize>,
    /// The value of the parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether the user may not read all configs in the searched namespaces.
    pub filtered_by_permissions: bool,
}

impl ConfigList {
    /// The values of the parameter `sort`.
    pub const COLUMNS: [&str; 5] = ["name", "format", "bytes", "changed", "by"];
}

/// One version of a config or of a gray release, without its content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigVersion {
    /// The names of the config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// A number that identifies the config until it is removed. The Nacos API exports configs by
    /// it.
    pub config_id: u64,
    /// The name of the gray release. Empty for the config itself.
    pub gray: CompactString,
    /// The IP addresses of the clients of the gray release, if it chooses them by address.
    pub gray_ips: Vec<CompactString>,
    /// The tag of the clients of the gray release, if it chooses them by tag.
    pub gray_tag: CompactString,
    /// The rule of the gray release, if it chooses its clients by label.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub gray_labels: CompactString,
    /// The priority of the gray release, if it chooses its clients by label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gray_priority: Option<i32>,
    /// Only in a list of configs: the names of the gray releases that are running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gray_releases: Vec<CompactString>,
    /// The format of the content, such as `yaml`.
    pub format: CompactString,
    /// What the config is for.
    pub description: CompactString,
    /// Its application.
    pub app: CompactString,
    /// Its tags.
    pub tags: Vec<CompactString>,
    /// The MD5 of the content.
    pub md5: CompactString,
    /// Whether the content comes with a data key, because a plug-in of the clients has encrypted
    /// it.
    pub has_data_key: bool,
    /// The number of this version. Later versions have higher numbers.
    pub revision: u64,
    /// The size of the content.
    pub bytes: usize,
    /// When this version was written, in milliseconds since 1970.
    pub changed_at: Millis,
    /// Who wrote this version, and why.
    #[serde(flatten)]
    pub by: ChangeAuthor,
}

impl ConfigVersion {
    /// The addresses, the tag or the labels of the clients of the gray release, for people.
    pub fn gray_clients(&self) -> String {
        // At most one of them is set.
        [&*self.gray_ips.join(","), &self.gray_tag, &self.gray_labels].concat()
    }
}

impl From<&Config> for ConfigVersion {
    fn from(config: &Config) -> Self {
        let attributes = &config.attributes;
        let (gray_ips, gray_tag) = match &config.audience {
            Audience::All | Audience::Labels(_) => (Vec::new(), CompactString::default()),
            Audience::Beta(addresses) => (split_list(addresses), CompactString::default()),
            Audience::Tag(tag) => (Vec::new(), tag.clone()),
        };
        let rule = config.audience.rule();
        let label_rule = rule.filter(|rule| rule.kind == GrayRule::BY_LABEL);

        Self {
            config: ConfigReference::from(&config.key),
            config_id: config.serial,
            gray: config.audience.gray_name(),
            gray_ips,
            gray_tag,
            gray_labels: label_rule.map_or("", |rule| rule.expression).into(),
            gray_priority: label_rule.map(|rule| rule.priority),
            gray_releases: Vec::new(),
            format: attributes.format.name().into(),
            description: attributes.description.clone().unwrap_or_default(),
            app: attributes.app.clone().unwrap_or_default(),
            tags: split_list(attributes.tags.as_deref().unwrap_or_default()),
            md5: config.md5.clone(),
            has_data_key: attributes.data_key.is_some(),
            revision: config.revision,
            bytes: config.content.len(),
            changed_at: config.changed.at,
            by: ChangeAuthor::from(&config.changed),
        }
    }
}

/// Who changed a config, and why.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangeAuthor {
    /// The user who was logged in. Empty if there was none.
    pub user: CompactString,
    /// The IP address of the client.
    pub address: CompactString,
    /// The name that the client gave for itself. Nobody has checked it.
    pub author: CompactString,
    /// The reason for the change.
    pub message: CompactString,
    /// Identifies the request, also in the audit log. All versions that one request has written
    /// have the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<u64>,
    /// The rollout that has made the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::RolloutStatus>,
}

impl From<&ChangedBy> for ChangeAuthor {
    fn from(by: &ChangedBy) -> Self {
        let ChangedBy {
            user,
            address,
            author,
            message,
            request_id,
            ..
        } = by.clone();
        Self {
            user,
            address,
            author,
            message,
            request_id,
            rollout: by.rollout.as_deref().map(Into::into),
        }
    }
}

impl ChangeAuthor {
    /// The user, or the address of the client if nobody was logged in. For a version that a
    /// migration has copied, which belongs to no request, it is the author that Nacos recorded.
    pub fn name(&self) -> &str {
        if !self.user.is_empty() {
            &self.user
        } else if self.request_id.is_none() && !self.author.is_empty() {
            &self.author
        } else {
            &self.address
        }
    }
}

/// One version of a config with its content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigDocument {
    /// The version.
    #[serde(flatten)]
    pub version: ConfigVersion,
    /// The content.
    pub content: String,
}

/// The history of a config and of its gray releases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigVersionList {
    /// The versions, the newest first.
    pub versions: Vec<HistoricalVersion>,
    /// The MD5 of the content that `roster config apply` last wrote. Missing if it does not manage
    /// the config.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_md5: Option<CompactString>,
}

/// A version in the history of a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoricalVersion {
    /// The version.
    #[serde(flatten)]
    pub version: ConfigVersion,
    /// Whether clients get this version now.
    pub current: bool,
    /// Set if the version ended because the config or the gray release was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<ConfigRemoval>,
    /// Whether the version belongs to a deleted namespace with the same ID. Only admins get these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sealed: bool,
}

/// The removal of a config or of a gray release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigRemoval {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// Who removed it, and why.
    #[serde(flatten)]
    pub by: ChangeAuthor,
}

/// What declarative writes, such as those of `roster config apply`, last wrote in a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppliedConfigList {
    /// One entry for each config, in the order of their names.
    pub configs: Vec<AppliedConfigEntry>,
}

/// The content that the last declarative write gave a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppliedConfigEntry {
    /// The names of the config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The MD5 of that content. If the config has another one now, somebody has changed it.
    pub md5: CompactString,
    /// When the config was removed, in milliseconds since 1970. Null if it exists.
    pub removed_at: Option<Millis>,
    /// The user who removed it, or the address of the client. Null if it exists.
    pub removed_by: Option<CompactString>,
}

/// The clients on all nodes that listen to a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigListenerList {
    /// The listeners, beginning with those that lack their current content.
    pub listeners: Vec<ConfigListenerEntry>,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down.
    pub down_nodes: Vec<CompactString>,
}

/// A client that listens to a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigListenerEntry {
    /// The IP address of the client.
    pub address: String,
    /// The tag of the client, by which a gray release may choose it.
    pub gray_tag: String,
    /// The labels of the client, each as `label=value`, by which a gray release may choose it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    /// The name and the version of its SDK.
    pub agent: String,
    /// The name of its application.
    pub app: String,
    /// The name of the gray release that the client gets. Empty if it gets the config itself.
    pub gray: CompactString,
    /// The MD5 of the content that it has.
    pub md5: String,
    /// Whether it has the content that it should have.
    pub current: bool,
    /// Whether it is a long poll that was told of a change, and whose client has not polled again.
    pub answered: bool,
    /// The main address of the node that the client is connected to.
    pub node: CompactString,
}

impl ConfigListenerEntry {
    /// Its labels, without those that repeat other members.
    pub fn declared_labels(&self) -> Vec<&str> {
        let repeated = ["AppName=", "ClientVersion=", "Vipserver-Tag="];
        let labels = self.labels.iter().map(String::as_str);
        labels
            .filter(|label| !repeated.iter().any(|name| label.starts_with(name)))
            .collect()
    }
}

/// Sets the content of a config, or starts a gray release. Attributes that are left out stay as
/// they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PublishRequest {
    /// The config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The new content.
    #[schemars(example = &"port: 80")]
    #[schemars(extend("writeOnly" = true))]
    pub content: String,
    /// The format of the content. Default: as before, or by the extension of the name.
    #[serde(default)]
    #[schemars(example = &"yaml")]
    pub format: CompactString,
    /// What the config is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"Settings of orders")]
    pub description: Option<CompactString>,
    /// Its application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<CompactString>,
    /// Its tags, by which people find it. A tag has no comma.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<CompactString>>,
    /// Starts a gray release for the clients at these IP addresses. The list must not be empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gray_ips: Option<Vec<CompactString>>,
    /// Starts a gray release for the clients with this tag.
    #[serde(default)]
    pub gray_tag: CompactString,
    /// Starts a gray release for the clients whose labels match this rule, such as
    /// `env=canary && zone=a,b`. `||` separates alternatives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gray_labels: Option<CompactString>,
    /// The name of the gray release by label. Default: `canary`.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub gray_name: CompactString,
    /// The priority of the gray release by label. A client that matches several gets the one with
    /// the highest. Default: as before, or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gray_priority: Option<i32>,
    /// Accepts the content even if its syntax is invalid.
    #[serde(default)]
    pub skip_check: bool,
    /// Changes the config only if its content has this MD5. Empty: only if the config does not
    /// exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub expected_md5: Option<CompactString>,
    /// The revision from which the content was edited, or 0 for a new config. Later changes by
    /// others are merged into the content. If they concern the same lines or the same attribute,
    /// the request is rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_revision: Option<u64>,
    /// Publishes the content as it is if it cannot be merged with the changes since `baseRevision`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Only stages the content for the rollout with this random number. No client gets it yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout_id: Option<u64>,
    /// The reason for the change.
    #[serde(default)]
    #[schemars(example = &"More time for the bank")]
    pub message: CompactString,
}

impl PublishRequest {
    /// The name of a gray release by label if the request gives none.
    pub const DEFAULT_GRAY_NAME: &str = "canary";
}

/// Makes configs of one namespace equal to their declaration, as `roster config apply` does. The
/// cluster records the contents, and rejects a later apply that would undo any other change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApplyRequest {
    /// The namespace. Default: `public`.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The configs to create or replace.
    #[serde(default)]
    #[schemars(example = example_declarations())]
    #[schemars(extend("writeOnly" = true))]
    pub publish: Vec<DeclaredConfig>,
    /// The configs to remove. They need not exist.
    #[serde(default)]
    #[schemars(extend("writeOnly" = true))]
    pub remove: Vec<PrunedConfig>,
    /// Accepts contents with invalid syntax.
    #[serde(default)]
    pub skip_check: bool,
    /// Also replaces or removes the configs that were changed since the last apply.
    #[serde(default)]
    pub force_conflicts: bool,
    /// States that the source of the configs declares this namespace. The plan then does not warn
    /// about the number of changes.
    #[serde(default)]
    pub namespace_declared: bool,
    /// A random number that the client gives to all requests of one large apply. A revert of one
    /// of them, or of this number, reverts them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changeset_id: Option<u64>,
    /// Only stages the contents for the rollout with this random number. No client gets them yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout_id: Option<u64>,
    /// The reason for the change.
    #[serde(default)]
    #[schemars(example = &"Release 42")]
    pub message: CompactString,
}

/// Confirms an apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApplyResponse {
    /// The id with which the apply can be reverted.
    pub request_id: u64,
}

/// Reverts what one request, such as an apply or an import, did to the configs of a namespace.
/// That includes all other requests with the same `changesetId`. Configs that have changed since
/// stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevertRequest {
    /// The namespace. Default: `public`.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The id of the request, from its response or from the history of a config, or its
    /// `changesetId`.
    #[schemars(example = 1)]
    pub request_id: u64,
    /// The reason for the change. Default: a text that names the request.
    #[serde(default)]
    pub message: CompactString,
}

/// What a revert has done. It leaves out the configs that were reverted already.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevertResponse {
    /// The configs that have their previous version again.
    pub restored_configs: Vec<ConfigReference>,
    /// The configs that the request had created, and that are now removed.
    pub removed_configs: Vec<ConfigReference>,
    /// The configs that could not be reverted.
    pub skipped_configs: Vec<UnrevertedConfig>,
    /// Whether the request may have changed further configs, which cannot be identified.
    pub may_be_incomplete: bool,
    /// Whether the request was an apply. The next apply of the same files then repeats its changes.
    pub reverts_apply: bool,
}

/// A config that a revert has left as it was.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnrevertedConfig {
    /// The names of the config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The reason, in the language of `Accept-Language`.
    pub message: String,
}

fn example_declarations() -> Value {
    json!([{"dataId": "applied.yaml", "content": "port: 80"}])
}

/// A config that an apply publishes. Attributes that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclaredConfig {
    /// The group. Default: `DEFAULT_GROUP`.
    #[serde(default)]
    pub group: CompactString,
    /// The name of the config.
    pub data_id: CompactString,
    /// The new content.
    pub content: String,
    /// The format of the content. Default: as before, or by the extension of the name.
    #[serde(default)]
    pub format: CompactString,
    /// What the config is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<CompactString>,
    /// Its application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<CompactString>,
    /// Its tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<CompactString>>,
    /// The MD5 that the current content must have. Empty: the config must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_md5: Option<CompactString>,
}

/// A config that an apply removes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PrunedConfig {
    /// The group. Default: `DEFAULT_GROUP`.
    #[serde(default)]
    pub group: CompactString,
    /// The name of the config.
    pub data_id: CompactString,
    /// The MD5 that the current content must have. Empty: the config must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_md5: Option<CompactString>,
}

/// Confirms a new content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PublishResponse {
    /// The config, as `namespace:group:dataId`.
    pub published: String,
    /// The name of the gray release that has the content. Empty if all clients get it.
    pub gray: CompactString,
    /// The MD5 of the new content.
    pub md5: CompactString,
}

/// Gives the content of a gray release to all clients, and stops the release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromoteRequest {
    /// The config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The name of the gray release: `beta`, `tag_` and its tag, or that of a release by label.
    #[schemars(example = &"beta")]
    pub gray: CompactString,
    /// Promotes the gray release only if its content has this MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub expected_md5: Option<CompactString>,
    /// Promotes it only if the content that it replaces has this MD5. Empty: only if the config
    /// does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub replaced_md5: Option<CompactString>,
    /// Promotes it even if that undoes a change of the config during the gray release.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force_conflicts: bool,
    /// The reason for the change.
    #[serde(default)]
    pub message: CompactString,
}

/// Makes a former version the current one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreConfigRequest {
    /// The config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The version to restore.
    #[schemars(example = 1)]
    pub revision: u64,
    /// Changes the config only if its content has this MD5. Empty: only if the config does not
    /// exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub expected_md5: Option<CompactString>,
    /// The reason for the change.
    #[serde(default)]
    pub message: CompactString,
}

/// Confirms that a version was restored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreConfigResponse {
    /// The config, as `namespace:group:dataId`.
    pub restored: String,
    /// The version whose content the config has now.
    pub revision: u64,
}

/// Compares a draft with the current content of a config. It changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompareRequest {
    /// The config. It need not exist.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The draft.
    #[schemars(example = &"port: 80")]
    #[schemars(extend("writeOnly" = true))]
    pub content: String,
    /// The format by which the syntax is checked. Default: as for a new content.
    #[serde(default)]
    pub format: CompactString,
}

/// How a draft differs from the current content of a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DraftComparison {
    /// The MD5 of the current content. Empty if the config does not exist.
    pub md5: CompactString,
    /// The current version, if the config exists.
    pub revision: Option<u64>,
    /// The changes from the current content to the draft.
    #[serde(flatten)]
    pub diff: ContentDiff,
    /// The first mistake in the syntax of the draft.
    pub syntax_error: Option<SyntaxError>,
}

/// The first mistake in the syntax of a content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SyntaxError {
    /// The format by which the content was checked.
    pub format: CompactString,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// What is wrong, in English.
    pub message: String,
}

impl std::fmt::Display for SyntaxError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            format,
            line,
            column,
            message,
        } = self;
        write!(
            out,
            "invalid {format} at line {line}, column {column}: {message}"
        )
    }
}

impl std::error::Error for SyntaxError {}

/// The changes from one content to another, line by line. Both lists are empty if the contents are
/// equal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ContentDiff {
    /// The changed parts. Unchanged lines between them are left out.
    pub hunks: Vec<DiffHunk>,
    /// The same as text: each hunk's header, and then its lines after `-`, `+` or a space, and one
    /// more space.
    pub lines: Vec<String>,
}

/// Changed lines, with up to three unchanged lines around each change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiffHunk {
    /// The first line and the number of lines in both contents, as in a unified diff:
    /// `@@ -7,6 +7,7 @@`.
    pub header: String,
    /// The lines.
    pub lines: Vec<DiffLine>,
}

/// A line that was removed, was added, or is in both contents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiffLine {
    /// Its number in the first content, from 1. Null if it was added.
    pub old_line: Option<u32>,
    /// Its number in the second content, from 1. Null if it was removed.
    pub new_line: Option<u32>,
    /// The line without its line break.
    pub text: String,
}

impl DiffLine {
    /// `-` for a removed line, `+` for an added one, and a space for an unchanged one.
    pub fn sign(&self) -> char {
        match (self.old_line, self.new_line) {
            (Some(_), None) => '-',
            (None, _) => '+',
            (Some(_), Some(_)) => ' ',
        }
    }
}

/// Copies a config with all its attributes, but without its gray releases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CloneRequest {
    /// The config to copy.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// The namespace of the copy. It must exist. Default: that of the config.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub to_namespace: CompactString,
    /// The group of the copy. Default: that of the config.
    #[serde(default)]
    pub to_group: CompactString,
    /// The name of the copy. Default: that of the config.
    #[serde(default)]
    #[schemars(example = &"copy.yaml")]
    pub to_data_id: CompactString,
    /// Replaces a config that has the names of the copy. Without it, such a config is an error.
    #[serde(default)]
    pub overwrite: bool,
}

/// Imports the configs in a zip file that Nacos or Roster has exported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportRequest {
    /// The namespace that gets the configs. It must exist. Default: `public`.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The zip file in Base64.
    #[schemars(example = EXAMPLE_ZIP)]
    #[schemars(extend("writeOnly" = true))]
    pub content: String,
    /// Replaces the configs that exist. Without it, they are skipped.
    #[serde(default)]
    pub overwrite: bool,
    /// A random number that the client gives to all requests of one large import. A revert of one
    /// of them, or of this number, reverts them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changeset_id: Option<u64>,
}

/// A zip file with `DEFAULT_GROUP/imported.yaml`, in Base64.
const EXAMPLE_ZIP: &str = "\
    UEsDBBQAAAAAAAAAIQBCSqloCAAAAAgAAAAbAAAAREVGQVVMVF9HUk9VUC9pbXBvcnRlZC55YW1scG9ydDogODBQSw\
    ECFAMUAAAAAAAAACEAQkqpaAgAAAAIAAAAGwAAAAAAAAAAAAAAgAEAAAAAREVGQVVMVF9HUk9VUC9pbXBvcnRlZC55\
    YW1sUEsFBgAAAAABAAEASQAAAEEAAAAAAA==";

/// What an import has done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportResponse {
    /// The number of configs that were written.
    pub imported: usize,
    /// The configs that existed, and stay as they were.
    pub skipped: Vec<SkippedConfig>,
    /// The id with which the import can be reverted.
    pub request_id: u64,
}

/// A config that an import has left as it was.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SkippedConfig {
    /// The group.
    pub group: CompactString,
    /// The name of the config.
    pub data_id: CompactString,
}
