//! Finds what one request did to configs, and decides how to revert each change. Each version
//! and each removal in the history has the id of its request. The audit log names the changes
//! that the history has dropped. So a revert can miss a change only if both have lost it.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_auth::{AuthError, Principal};
use roster_engine::{configs::Configs, state_machine::State};
use roster_model::{
    AppliedChange, AppliedOrigin, Audience, AuditRecord, AuditedRequest, ChangedBy, Config,
    ConfigKey, ConfigOperation, Language, Precondition, WriteMode, limits, phrase,
};
use serde_json::Value;

use crate::{OpsError, configs::ConfigOps};

/// How to revert a request in one namespace.
#[derive(Debug)]
pub struct RequestRevert {
    /// The configs that the request has changed. The principal may not be allowed to read them all.
    pub configs: Vec<ConfigRevert>,
    /// Whether it may have changed others, which cannot be identified.
    pub may_be_incomplete: bool,
}

/// How to revert the change of one config.
#[derive(Debug)]
pub struct ConfigRevert {
    /// The config.
    pub key: ConfigKey,
    /// What happens to its content.
    pub action: RevertAction,
    /// Whether the write also restores the record of the last apply.
    pub restores_applied: bool,
    /// The write. A config that keeps its content needs one only to restore what was last applied.
    pub operation: Option<ConfigOperation>,
}

/// What a revert does with the content of one config.
#[derive(Debug)]
pub enum RevertAction {
    /// The request has replaced or removed a version.
    Restore,
    /// The request has created the config.
    Remove,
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
    /// Only the audit log still has the change.
    ChangeDropped,
}

impl SkipReason {
    /// The reason for people.
    pub fn describe(&self, language: Language) -> String {
        match self {
            Self::ChangedSince(author) => phrase!(language, "revert-changed-since", author),
            Self::HistoryTrimmed => phrase!(language, "revert-history-trimmed"),
            Self::ChangeDropped => phrase!(language, "revert-change-dropped"),
        }
    }
}

/// A request, and the others of its changeset.
struct RequestScope {
    request_id: u64,
    /// `None` if the request has no changeset, or an ambiguous one.
    changeset_id: Option<u64>,
    /// Whether the changeset id may stand for the changes of others too. Clients choose these ids.
    is_ambiguous: bool,
}

impl RequestScope {
    /// `id` is that of a request, or of a changeset.
    fn find(configs: &Configs, records: &[AuditRecord], namespace: &str, id: u64) -> Self {
        let history = || {
            let current = configs
                .of_namespace(namespace)
                .map(|config| &config.changed);
            let former = configs
                .former_in(namespace)
                .flat_map(|former| [&former.config.changed, &former.end.by]);
            current.chain(former)
        };
        let audited = || records.iter().map(|record| &record.request);
        let changeset_of = |request_id| {
            history()
                .map(|by| (by.request_id, by.changeset_id))
                .chain(audited().map(|request| (request.id, request.changeset_id)))
                .find(|(known, _)| *known == Some(request_id))
                .map(|(_, changeset_id)| changeset_id)
        };

        let changeset_id = changeset_of(id).unwrap_or(Some(id));
        let is_ambiguous = changeset_id.is_some_and(|changeset| {
            let authors = history().filter(|by| by.changeset_id == changeset_id);
            let senders = audited().filter(|request| request.changeset_id == changeset_id);
            changeset_of(changeset).is_some()
                || has_several(authors.map(|by| &by.user))
                || has_several(senders.map(|request| &request.user))
        });
        Self {
            request_id: id,
            changeset_id: changeset_id.filter(|_| !is_ambiguous),
            is_ambiguous,
        }
    }

    fn includes(&self, request_id: Option<u64>, changeset_id: Option<u64>) -> bool {
        request_id == Some(self.request_id)
            || (changeset_id.is_some() && changeset_id == self.changeset_id)
    }

    /// Whether an applied MD5 is from this request or its changeset.
    fn has_applied(&self, origin: &AppliedOrigin) -> bool {
        !self.is_ambiguous && origin.id == self.changeset_id.unwrap_or(self.request_id)
    }

    fn has_made(&self, change: &ChangedBy) -> bool {
        self.includes(change.request_id, change.changeset_id)
    }

    fn has_sent(&self, request: &AuditedRequest) -> bool {
        self.includes(request.id, request.changeset_id)
    }
}

/// Whether the items are not all equal.
fn has_several<T: PartialEq>(mut items: impl Iterator<Item = T>) -> bool {
    let first = items.next();
    first.is_some_and(|first| items.any(|item| item != first))
}

/// The versions of a config around a request. Either may be missing from the history.
#[derive(Default)]
struct RequestChange<'a> {
    /// The version that the request has replaced or removed.
    before: Option<&'a Config>,
    /// The version that the request has written.
    after: Option<&'a Config>,
    is_removal: bool,
    /// The revision of the request's first write to the config, if the history has that.
    first_revision: Option<u64>,
    /// Whether the audit log says that the request has changed the config.
    is_audited: bool,
    /// What the request did to the record of the last apply.
    applied: Option<AppliedChange>,
}

impl RequestChange<'_> {
    fn note_applied(&mut self, by: &ChangedBy) {
        if let Some(change) = by.applied.as_deref() {
            // A changeset may write a config twice, and its first write knows the former MD5.
            self.applied.get_or_insert_with(|| change.clone()).after = change.after.clone();
        }
    }

    fn revert(&self, configs: &Configs, key: ConfigKey, by: &ChangedBy) -> ConfigRevert {
        let action = self.action(configs, &key);
        let current = configs.get(&key, "");
        let current_md5 = current.map(|config| config.md5.clone()).unwrap_or_default();
        let applied_md5 = configs.last_applied(&key).map_or("", |last| &last.md5);

        // If the content of the request has to stay, so does its record. The next apply can then
        // replace that content, instead of taking it for drift.
        let stuck_md5 = matches!(action, RevertAction::Skip(_)).then_some(&current_md5);
        let applied = self
            .applied
            .as_ref()
            .filter(|change| change.after == applied_md5 && stuck_md5 != Some(&change.after))
            .map(|change| AppliedChange {
                before: change.after.clone(),
                after: change.before.clone(),
            });

        let mode = match applied {
            Some(_) => WriteMode::Revert,
            None => WriteMode::Update,
        };
        let by = ChangedBy {
            applied: applied.map(Box::new),
            ..by.clone()
        };
        let removal = |by| ConfigOperation::remove(key.clone(), "", by);
        let operation = match (&action, current) {
            (RevertAction::Restore, _) => self
                .before
                .map(|former| ConfigOperation::publish(restored_version(former.clone(), by))),
            (RevertAction::Remove, _) => Some(removal(by)),
            _ if mode.is_update() => None,
            // A write of the current state adds nothing to the history.
            (_, Some(current)) => Some(ConfigOperation::publish(Config {
                changed: by,
                ..current.clone()
            })),
            (_, None) => Some(removal(by)),
        };

        let expected = Precondition::Md5(current_md5);
        ConfigRevert {
            key,
            action,
            restores_applied: !mode.is_update(),
            operation: operation.map(|write| write.with_mode(mode).expecting(expected)),
        }
    }

    fn action(&self, configs: &Configs, key: &ConfigKey) -> RevertAction {
        match (self.before, self.after) {
            (None, None) if self.is_audited => {
                return RevertAction::Skip(SkipReason::ChangeDropped);
            }
            // An apply has only recorded the content that the config had already.
            (None, None) => return RevertAction::Keep,
            _ => {}
        }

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

        match self.before {
            Some(_) => RevertAction::Restore,
            None if is_creation => RevertAction::Remove,
            None => RevertAction::Skip(SkipReason::HistoryTrimmed),
        }
    }
}

/// Whether two versions have the same content and attributes, or are both absent.
fn is_same(one: Option<&Config>, other: Option<&Config>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.is_equivalent_to(other),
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
    scope: &RequestScope,
) -> BTreeMap<ConfigKey, RequestChange<'a>> {
    let current = configs.of_namespace(namespace).map(|config| (config, None));
    let former = configs
        .former_in(namespace)
        .filter(|former| former.config.audience == Audience::All)
        .map(|former| (&former.config, Some(&former.end)));

    // The versions of each config come in their order.
    let mut changes = BTreeMap::<_, RequestChange<'_>>::new();
    for (config, end) in former.chain(current) {
        let is_own_version = scope.has_made(&config.changed);
        if is_own_version {
            let change = changes.entry(config.key.clone()).or_default();
            change.after = Some(config);
            change.first_revision.get_or_insert(config.revision);
            change.note_applied(&config.changed);
        }
        if let Some(end) = end
            && scope.has_made(&end.by)
        {
            let change = changes.entry(config.key.clone()).or_default();
            if !is_own_version {
                change.before = Some(config);
            }
            change.after = None;
            change.first_revision.get_or_insert(end.revision);
            change.is_removal = end.is_removal;
            change.note_applied(&end.by);
        }
    }

    for applied in configs.applied_in(namespace) {
        if let Some(origin) = &applied.origin
            && scope.has_applied(origin)
        {
            let change = changes.entry(applied.key.clone()).or_default();
            change.applied.get_or_insert_with(|| AppliedChange {
                before: origin.former_md5.clone(),
                after: applied.md5.clone(),
            });
        }
    }
    changes
}

/// The config whose content an audited request has changed. `None` for a gray release, and if only
/// the record of the last apply has changed.
fn changed_config(request: &AuditedRequest) -> Option<ConfigKey> {
    let params: Value = serde_json::from_str(&request.params).ok()?;
    if params.get("revision").is_none() || params.get("gray").is_some() {
        return None;
    }

    let namespace = request.namespace.as_deref()?;
    let path = request.target.strip_prefix(namespace)?.strip_prefix(':')?;
    let (group, data_id) = path.split_once(":config/")?;
    ConfigKey::new(namespace, group, data_id).ok()
}

/// Whether the audit log may have dropped some of the `records` of a request. They belong to one
/// series, which loses its oldest record first.
fn may_miss_records(state: &State, records: &[AuditRecord]) -> bool {
    records.first().is_none_or(|first| {
        let mut trimmed = state.trimmed_audit_series();
        trimmed.any(|oldest| oldest.number == first.number)
    })
}

/// Whether the history may have dropped a change of a request to a config that is not among its
/// known `changes`. For that, it must have dropped a version from after the request began.
fn may_miss_versions(
    configs: &Configs,
    state: &State,
    namespace: &str,
    changes: &BTreeMap<ConfigKey, RequestChange<'_>>,
) -> bool {
    let revisions = changes.values().filter_map(|change| change.first_revision);
    let Some(start) = revisions.min() else {
        return true;
    };

    // The oldest version of each config, and the number of its former versions.
    let mut histories = BTreeMap::new();
    let mut has_earlier_removal = false;
    for former in configs.former_in(namespace) {
        let config = &former.config;
        if config.audience == Audience::All {
            histories.entry(&config.key).or_insert((config, 0)).1 += 1;
            has_earlier_removal |= former.end.is_removal && former.end.revision < start;
        }
    }
    for config in configs.of_namespace(namespace) {
        histories.entry(&config.key).or_insert((config, 0));
    }

    // A removed config can vanish without a trace, but only after those that were removed earlier.
    let may_lack_removals = state.may_have_dropped_removals_since(start);
    if may_lack_removals && !has_earlier_removal {
        return true;
    }
    histories.into_values().any(|(oldest, former_count)| {
        // Even a creation may have followed a removal that is dropped.
        let may_be_trimmed = oldest.serial != oldest.revision
            || former_count >= limits::FORMER_CONFIGS
            || (former_count > 0 && may_lack_removals);
        may_be_trimmed && oldest.revision > start && !changes.contains_key(&oldest.key)
    })
}

/// Finds out how to revert the request or changeset `id`.
fn plan_revert(
    configs: &Configs,
    state: &State,
    namespace: &str,
    id: u64,
    by: &ChangedBy,
) -> RequestRevert {
    let mut records: Vec<_> = state
        .audit_records()
        .filter(|record| record.request.namespace.as_deref() == Some(namespace))
        .filter(|record| !configs.hides(namespace, record.number))
        .collect();
    let scope = RequestScope::find(configs, &records, namespace, id);
    records.retain(|record| scope.has_sent(&record.request));

    let mut changes = changes_of(configs, namespace, &scope);
    for record in &records {
        if let Some(key) = changed_config(&record.request) {
            changes.entry(key).or_default().is_audited = true;
        }
    }

    let may_miss_changes =
        may_miss_records(state, &records) && may_miss_versions(configs, state, namespace, &changes);
    RequestRevert {
        configs: changes
            .into_iter()
            .map(|(key, change)| change.revert(configs, key, by))
            .collect(),
        may_be_incomplete: scope.is_ambiguous || may_miss_changes,
    }
}

/// The version to publish so that a config is as in its `former` version again.
pub fn restored_version(mut former: Config, by: ChangedBy) -> Config {
    former.attributes.make_explicit();
    former.changed = by;
    former
}

impl ConfigOps<'_> {
    /// Notes in each write of an apply what was applied before, so that a revert can restore that.
    pub fn note_applied_changes(self, operations: &mut [ConfigOperation]) -> Result<(), OpsError> {
        let configs = self.ops.all_configs()?;
        for operation in operations {
            let last_applied = configs.last_applied(operation.key());
            let before = last_applied
                .map(|last| last.md5.clone())
                .unwrap_or_default();
            let after = match operation {
                ConfigOperation::Publish { config, .. } => config.md5.clone(),
                ConfigOperation::Remove { .. } => CompactString::default(),
            };
            if before != after {
                let change = AppliedChange { before, after };
                operation.changed_by_mut().applied = Some(Box::new(change));
            }
        }
        Ok(())
    }

    /// How to revert what the request or changeset `id` has changed in a namespace. `by` is the
    /// author of the revert. The result has no configs if no such change is known.
    pub async fn plan_revert(
        self,
        principal: &Principal,
        namespace: CompactString,
        id: u64,
        by: ChangedBy,
    ) -> Result<RequestRevert, OpsError> {
        // The state is read first, so that the history is not behind its audit records.
        let state = self.ops.group.state().map_err(AuthError::from)?;
        let configs = self.ops.configs_for(principal)?;
        self.ops
            .work_on_configs(principal, move || {
                plan_revert(&configs, &state, &namespace, id, &by)
            })
            .await
    }
}

#[cfg(test)]
mod tests {
    use roster_engine_test_support::StandaloneMachine;
    use roster_model::{ClusterVersion, Command, CommittedChange, Proposal, ProposalId};

    use super::*;

    const REQUEST: u64 = 1;
    const OTHER_REQUEST: u64 = 2;

    /// Changes of which the audit log has no record.
    #[derive(Default)]
    struct Unaudited {
        machine: StandaloneMachine,
        changes: Vec<CommittedChange>,
    }

    impl Unaudited {
        /// Without a content, removes the config.
        fn write(&mut self, request: u64, name: &str, content: Option<&str>) {
            let key = ConfigKey::new("", "g", name).expect("legal");
            let by = ChangedBy {
                request_id: Some(request),
                ..ChangedBy::default()
            };
            let operation = match content {
                Some(text) => {
                    ConfigOperation::publish(Config::new(key, text, Default::default(), by))
                }
                None => ConfigOperation::remove(key, "", by),
            };
            let (_, changes) = self.machine.propose(Proposal::Config(operation));
            self.changes.extend(changes);
        }

        fn edit(&mut self, name: &str, times: usize) {
            for version in 0..times {
                self.write(OTHER_REQUEST, name, Some(&version.to_string()));
            }
        }

        fn configs(&self) -> Configs {
            self.changes.iter().cloned().collect()
        }

        /// The number of configs that a revert finds, and whether it may miss some.
        fn revert(&self) -> (usize, bool) {
            let (state, by) = (&self.machine.state, ChangedBy::default());
            let revert = plan_revert(&self.configs(), state, "public", REQUEST, &by);
            (revert.configs.len(), revert.may_be_incomplete)
        }

        fn finish_upgrade(&mut self) {
            let raise = Proposal::RaiseVersion(ClusterVersion(6));
            self.changes.extend(self.machine.propose(raise).1);
        }
    }

    #[test]
    fn without_audit_records_a_revert_is_complete_until_the_history_drops_a_change() {
        for last_change in [Some("created"), None] {
            let mut cluster = Unaudited::default();
            cluster.finish_upgrade();
            cluster.edit("busy-before", 2 * limits::FORMER_CONFIGS);
            cluster.edit("last", usize::from(last_change.is_none()));
            cluster.write(REQUEST, "first", Some("created"));
            cluster.write(REQUEST, "last", last_change);
            cluster.edit("later", 2);

            cluster.edit("last", limits::FORMER_CONFIGS);
            assert_eq!(cluster.revert(), (2, false), "{last_change:?}");
            cluster.edit("last", 1);
            assert_eq!(cluster.revert(), (1, true), "{last_change:?}");
        }
    }

    #[test]
    fn a_history_that_kept_no_horizon_may_hide_a_removal_unless_it_has_an_earlier_one() {
        for has_earlier_removal in [false, true] {
            let mut cluster = Unaudited::default();
            cluster.edit("old", 2);
            if has_earlier_removal {
                cluster.write(OTHER_REQUEST, "old", None);
            }
            cluster.write(REQUEST, "new", Some("created"));

            assert_eq!(cluster.revert(), (1, !has_earlier_removal));
            cluster.finish_upgrade();
            assert_eq!(cluster.revert(), (1, !has_earlier_removal));
        }
    }

    #[test]
    fn a_request_is_incomplete_once_the_audit_trail_drops_one_of_its_records() {
        // Each request creates three configs, and the last one evicts the first record.
        let mut state = State::default();
        for number in 0..=limits::DATA_AUDIT_RECORDS as u64 {
            let key = ConfigKey::new("", "g", &number.to_string()).unwrap();
            let config = Config::new(key, "a", Default::default(), ChangedBy::default());
            let request = AuditedRequest {
                id: Some(number / 3),
                ..AuditedRequest::default()
            };
            let id = ProposalId {
                origin: 1,
                number,
                oldest: number,
            };
            let change = Proposal::Config(ConfigOperation::publish(config));
            state.apply(&id, Command::audited(change, request));
        }

        let records: Vec<_> = state.audit_records().take(5).collect();
        let (first_request, second_request) = records.split_at(2);
        assert_eq!(second_request[0].request.id, Some(1));
        assert!(may_miss_records(&state, first_request));
        assert!(!may_miss_records(&state, second_request));
        assert!(may_miss_records(&state, &[]));
    }
}
