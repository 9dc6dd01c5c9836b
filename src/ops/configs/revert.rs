//! Finds what one request did to configs, and decides how to revert each change. The history is
//! the only record: each version and each removal has the id of its request.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_auth::Principal;
use roster_engine::{acl::OperationId, configs::Configs};
use roster_model::{Audience, ChangedBy, Config, ConfigKey, Language, phrase};

use crate::{OpsError, configs::ConfigOps};

/// What a revert does with one config. `current_md5` is empty if the config does not exist.
#[derive(Debug)]
pub enum RevertAction {
    /// The request has replaced or removed a version.
    Restore {
        /// That version.
        former: Box<Config>,
        /// The MD5 that the config must still have.
        current_md5: CompactString,
    },
    /// The request has created the config.
    Remove {
        /// The MD5 that the config must still have.
        current_md5: CompactString,
    },
    /// The config is as before the request already.
    Keep,
    /// The config cannot be reverted.
    Skip(SkipReason),
}

/// Why a config cannot be reverted.
#[derive(Debug)]
pub enum SkipReason {
    /// This user or address has changed the config since the request.
    ChangedSince(CompactString),
    /// The history has dropped the version before the request.
    HistoryTrimmed,
}

impl SkipReason {
    /// The reason for people.
    pub fn describe(&self, language: Language) -> String {
        match self {
            Self::ChangedSince(author) => phrase!(language, "revert-changed-since", author),
            Self::HistoryTrimmed => phrase!(language, "revert-history-trimmed"),
        }
    }
}

/// The versions of a config around a request. Either may be missing from the history.
#[derive(Default)]
struct RequestChange<'a> {
    /// The version that the request has replaced or removed.
    before: Option<&'a Config>,
    /// The version that the request has written.
    after: Option<&'a Config>,
    is_removal: bool,
}

impl RequestChange<'_> {
    fn action(&self, configs: &Configs, key: &ConfigKey) -> RevertAction {
        let current = configs.get(key, "");
        let is_creation = self
            .after
            .is_some_and(|after| after.serial == after.revision);
        if (is_creation || self.before.is_some()) && is_same(current, self.before) {
            return RevertAction::Keep;
        }

        let is_unchanged = match self.after {
            Some(after) => is_same(current, Some(after)),
            None => self.is_removal && current.is_none(),
        };
        // A removal would also end the gray releases that somebody has started since.
        let loses_gray_release = is_creation && configs.gray_releases(key).next().is_some();
        if !is_unchanged || loses_gray_release {
            let author = last_author(configs, key).unwrap_or_default();
            return RevertAction::Skip(SkipReason::ChangedSince(author.into()));
        }

        let current_md5 = current.map(|config| config.md5.clone()).unwrap_or_default();
        match self.before {
            Some(before) => RevertAction::Restore {
                former: Box::new(before.clone()),
                current_md5,
            },
            None if is_creation => RevertAction::Remove { current_md5 },
            None => RevertAction::Skip(SkipReason::HistoryTrimmed),
        }
    }
}

/// Whether two versions have the same content and attributes, or are both absent.
fn is_same(one: Option<&Config>, other: Option<&Config>) -> bool {
    // A restore turns missing attributes into empty ones.
    let normalized = |config: &Config| restored_version(config.clone(), ChangedBy::default());
    match (one, other) {
        (Some(one), Some(other)) => normalized(one).has_same_content(&normalized(other)),
        _ => one.is_none() && other.is_none(),
    }
}

/// Who has last changed or removed a config or one of its gray releases.
fn last_author<'a>(configs: &'a Configs, key: &ConfigKey) -> Option<&'a str> {
    let (_, by) = configs
        .versions(key)
        .into_iter()
        .map(|(config, end)| match end {
            Some(end) => (end.revision, &end.by),
            None => (config.revision, &config.changed),
        })
        .max_by_key(|(revision, _)| *revision)?;
    Some(by.sender())
}

/// The changes of a request in a namespace, without those of gray releases.
fn changes_of<'a>(
    configs: &'a Configs,
    namespace: &'a str,
    request_id: u64,
) -> BTreeMap<&'a ConfigKey, RequestChange<'a>> {
    let current = configs.of_namespace(namespace).map(|config| (config, None));
    let former = configs
        .former_in(namespace)
        .filter(|former| former.config.audience == Audience::All)
        .map(|former| (&former.config, Some(&former.end)));

    let mut changes = BTreeMap::<_, RequestChange<'_>>::new();
    for (config, end) in current.chain(former) {
        if config.changed.request_id == Some(request_id) {
            changes.entry(&config.key).or_default().after = Some(config);
        }
        if let Some(end) = end
            && end.by.request_id == Some(request_id)
        {
            let change = changes.entry(&config.key).or_default();
            change.before = Some(config);
            change.is_removal = end.is_removal;
        }
    }
    changes
}

/// The version to publish so that a config is as in its `former` version again.
pub fn restored_version(mut former: Config, by: ChangedBy) -> Config {
    // Publishing keeps the current application and tags where they are `None`. If the old revision
    // had none, empty values are needed to clear them.
    former.attributes.app.get_or_insert_default();
    former.attributes.tags.get_or_insert_default();
    former.changed = by;
    former
}

impl ConfigOps<'_> {
    /// How to revert each config that a request has changed in a namespace, as far as the principal
    /// may read it. Empty if the history has no such change.
    pub async fn revert_actions(
        self,
        principal: &Principal,
        namespace: CompactString,
        request_id: u64,
    ) -> Result<Vec<(ConfigKey, RevertAction)>, OpsError> {
        let configs = self.ops.all_configs()?;
        let reader = principal.clone();
        self.ops
            .work_on_configs(principal, move || {
                changes_of(&configs, &namespace, request_id)
                    .into_iter()
                    .filter(|(key, _)| reader.filter(OperationId::GetConfig, *key).is_some())
                    .map(|(key, change)| (key.clone(), change.action(&configs, key)))
                    .collect()
            })
            .await
    }
}
