//! The one path of all persistent writes.
//!
//! Protocols parse a request and render its result. In between, the [`Writer`] checks the
//! permission, schedules the change fairly, audits it, and reports a partial failure.

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use compact_str::CompactString;
use futures_util::{StreamExt, future, stream};
use parking_lot::Mutex;
use roster_cluster::raft::{Consensus, GroupError, PROPOSALS, UNCOMMITTED_BYTES};
use roster_engine::{
    acl::{AccessTarget, OperationId},
    description::Description,
    node::{NodeError, Reply},
};
use roster_model::{AuditedRequest, Command, ConfigOperation, Proposal, limits};
use roster_runtime::{KeyedLock, Quota, QuotaKey, Share};
use roster_wire::raft::encode;
use serde_json::Value;

use crate::{
    AuthError, Principal,
    audit::{AuditEntry, differences, short_params},
    shown_values::{audited_value, hide_passwords},
};

/// Changes above this size gain nothing from sharing a write to the disk.
const LARGE_CHANGE_BYTES: usize = 128 << 10;
/// How many changes of a batch are in progress at a time. They share one write to the disk.
const BATCH_CONCURRENCY: usize = 16;
/// The status of a request that was canceled, because its change may still be made.
const OUTCOME_UNKNOWN: u16 = 504;

/// What the writers of a node share.
pub(crate) struct WriteScheduler {
    /// Slots for changes in progress.
    pub(crate) slots: Arc<Quota>,
    /// Held while a large change of a quota key is in progress.
    large_changes: KeyedLock<QuotaKey>,
    next_request_id: AtomicU64,
}

impl WriteScheduler {
    /// Request ids begin at a random number, so that they differ between nodes and restarts.
    pub(crate) fn new() -> Result<Self, getrandom::Error> {
        Ok(Self {
            slots: Quota::new(PROPOSALS),
            large_changes: KeyedLock::default(),
            // JavaScript and jq round numbers with more than 53 bits.
            next_request_id: AtomicU64::new(getrandom::u64()? >> 12),
        })
    }

    /// Reserves slots for a change of `bytes`. A large change takes several, so that one quota key
    /// cannot use up the bytes that the leader accepts.
    fn reserve(&self, key: QuotaKey, bytes: usize) -> Result<Share, GroupError> {
        let slots = (bytes / (UNCOMMITTED_BYTES as usize / PROPOSALS)).clamp(1, PROPOSALS / 4);
        self.slots.take(key, slots).ok_or(GroupError::Busy)
    }
}

/// Makes the persistent changes of one request. Clones belong to the same request.
///
/// Each audited change gets an entry in this node's audit log, and a replicated record if it is
/// accepted. All of them have the id of the request, and so do the config versions that it writes.
#[derive(Clone)]
pub struct Writer(Arc<WriteRequest>);

struct WriteRequest {
    id: u64,
    log: Arc<dyn Consensus>,
    principal: Principal,
    operation: OperationId,
    agent: CompactString,
    audit: Mutex<RequestAudit>,
    /// How many of its changes were made.
    applied: AtomicUsize,
}

#[derive(Default)]
struct RequestAudit {
    params: Value,
    /// Whether routine changes are audited too.
    is_audited: bool,
    /// The entry for the request as a whole. It is written unless the entries of its changes show
    /// how the request has ended.
    entry: Option<AuditEntry>,
    has_change_entries: bool,
}

impl Writer {
    /// Begins a request of `principal`, whose changes go to `log`. The audit log shows `agent` as
    /// the client software, and `params`, a JSON object, without its members `pwd`, `password` and
    /// `headers`.
    pub fn new(
        log: &Arc<dyn Consensus>,
        principal: &Principal,
        operation: OperationId,
        agent: &str,
        mut params: Value,
    ) -> Self {
        hide_passwords(&mut params);
        let ids = &principal.authorizer.scheduler.next_request_id;
        Self(Arc::new(WriteRequest {
            id: ids.fetch_add(1, Relaxed),
            log: log.clone(),
            principal: principal.clone(),
            operation,
            agent: agent.chars().take(limits::CLIENT_WORDS).collect(),
            audit: Mutex::new(RequestAudit {
                params,
                ..RequestAudit::default()
            }),
            applied: AtomicUsize::new(0),
        }))
    }

    /// The id of the request.
    pub fn request_id(&self) -> u64 {
        self.0.id
    }

    /// The sender of the request.
    pub fn principal(&self) -> &Principal {
        &self.0.principal
    }

    /// The operation whose permission each change needs.
    pub fn operation(&self) -> OperationId {
        self.0.operation
    }

    /// Whether a change of the request was made.
    pub fn has_applied(&self) -> bool {
        self.0.applied.load(Relaxed) > 0
    }

    /// Commits a change that the node makes by itself, such as a copy during a migration. It needs
    /// no permission, and is not audited.
    pub async fn apply_for_node(
        log: &dyn Consensus,
        change: Proposal,
    ) -> Result<Reply, GroupError> {
        commit(log, change.into()).await
    }

    /// Commits a change, and waits until this node has applied it.
    ///
    /// Fails if the sender may not make the change, if the sender has too many changes in progress,
    /// or if the Raft group rejects it or cannot commit it. If the group is unavailable after an
    /// earlier change of the request, the error is [`GroupError::Partial`].
    pub async fn apply(&self, change: Proposal) -> Result<Reply, AuthError> {
        let result = self.apply_one(change).await;
        result.map_err(|error| self.account_for_applied(error))
    }

    /// Commits independent changes concurrently. Returns their results in order: a change that is
    /// rejected does not stop the others.
    ///
    /// After any other error of [`Self::apply`], no further change begins, and the error is
    /// returned when those in progress have ended.
    pub async fn apply_all(
        &self,
        changes: Vec<Proposal>,
    ) -> Result<Vec<Result<Reply, NodeError>>, AuthError> {
        let has_failed = AtomicBool::new(false);
        let mut attempts = stream::iter(changes)
            .take_while(|_| future::ready(!has_failed.load(Relaxed)))
            .map(|change| self.apply_one(change))
            .buffered(BATCH_CONCURRENCY);

        let mut results = Vec::new();
        let mut failure = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(reply) => results.push(Ok(reply)),
                Err(AuthError::Group(GroupError::Rejected(rejection @ NodeError::Registry(_)))) => {
                    results.push(Err(rejection));
                }
                Err(error) => {
                    has_failed.store(true, Relaxed);
                    // Another error would claim that nothing has changed.
                    if failure.is_none()
                        || matches!(error, AuthError::Group(GroupError::Unknown(_)))
                    {
                        failure = Some(error);
                    }
                }
            }
        }
        failure.map_or(Ok(results), |error| Err(self.account_for_applied(error)))
    }

    /// The error to report if the request fails for a temporary `cause` after some of its changes
    /// were made. Status 503 would promise that nothing has changed. `None` if nothing has.
    pub fn partial_failure(&self, cause: &dyn Display) -> Option<GroupError> {
        let applied = self.0.applied.load(Relaxed);
        (applied > 0).then(|| GroupError::Partial {
            applied,
            cause: cause.to_string(),
        })
    }

    fn account_for_applied(&self, error: AuthError) -> AuthError {
        let partial = match &error {
            AuthError::Group(error) if error.status().is_server_error() => {
                self.partial_failure(&error.cause())
            }
            _ => None,
        };
        partial.map_or(error, Into::into)
    }

    async fn apply_one(&self, mut change: Proposal) -> Result<Reply, AuthError> {
        let request = &self.0;
        let principal = &request.principal;
        let description = Description::of(&change);

        // A request may take minutes, so each change is checked. Handlers have checked first, so
        // the mode `observe` must not count the request again.
        let target = &description.target;
        if principal.filter(request.operation, target).is_none() {
            principal.authorize(request.operation, target)?;
        }
        match &mut change {
            Proposal::Config(operation) => operation.changed_by_mut().request_id = Some(request.id),
            Proposal::Rollout(operation) => operation.by.request_id = Some(request.id),
            _ => {}
        }

        // Large changes wait for each other, or one import could exhaust the sender's slots.
        let scheduler = &principal.authorizer.scheduler;
        let bytes = change_bytes(&change);
        let _large_change = if bytes > LARGE_CHANGE_BYTES {
            Some(scheduler.large_changes.lock(principal.quota_key()).await)
        } else {
            None
        };
        let slots = scheduler.reserve(principal.quota_key(), bytes);

        if description.is_routine && !request.audit.lock().is_audited {
            return Ok(request.commit(change.into(), slots).await?);
        }

        // A task outlives a caller that hangs up, so the entry has the real outcome.
        let audited = request.clone().commit_audited(change, description, slots);
        let result = tokio::spawn(audited).await;
        Ok(result.map_err(|error| GroupError::Unknown(error.to_string()))??)
    }

    /// Audits the request even if it makes no persistent change, or only routine ones. Only the
    /// `target` of the first call counts.
    pub fn audit_request(&self, target: &AccessTarget) {
        if !self.0.audit.lock().is_audited {
            let namespace = target.path().map(|path| path.namespace.clone());
            let namespace = namespace.filter(|id| id != "*");
            self.0.begin_entry(&target.to_string(), namespace);
        }
    }

    /// Audits a change of the member at `address`. Returns the record that the leader must commit
    /// with that change.
    pub fn audit_member_change(&self, address: &str) -> AuditedRequest {
        let entry = self.0.begin_entry(&format!("node {address}"), None);
        entry.to_replicated(&self.principal().authorizer.runtime.cluster())
    }

    /// Ends the request with the HTTP `status` of its response, and writes its audit entry.
    pub async fn finish(&self, status: u16) {
        let entry = self.0.audit.lock().take_entry(status >= 400);
        if let Some(entry) = entry {
            self.0.write_entry(entry, status).await;
        }
    }
}

impl RequestAudit {
    /// Takes the entry for the request as a whole, unless those of its changes say it all.
    fn take_entry(&mut self, has_failed: bool) -> Option<AuditEntry> {
        let is_needed = has_failed || !self.has_change_entries;
        self.entry.take().filter(|_| is_needed)
    }
}

impl WriteRequest {
    async fn commit(
        &self,
        command: Command,
        slots: Result<Share, GroupError>,
    ) -> Result<Reply, GroupError> {
        let _slots = slots?;
        let command = Command {
            is_restore: self.operation == OperationId::RestoreNamespace,
            is_restricted: matches!(
                command.change,
                Proposal::Instance(_) | Proposal::Metadata(_)
            ) && !self.principal.is_admin(),
            ..command
        };
        let reply = commit(&*self.log, command).await?;
        self.applied.fetch_add(1, Relaxed);
        Ok(reply)
    }

    /// Commits a change together with its record, and writes its entry whatever the outcome is.
    async fn commit_audited(
        self: Arc<Self>,
        change: Proposal,
        description: Description,
        slots: Result<Share, GroupError>,
    ) -> Result<Reply, GroupError> {
        let authorizer = &self.principal.authorizer;
        let mut entry = self.new_entry(&description.subject(), description.namespace);
        let record = entry.to_replicated(&authorizer.runtime.cluster());
        self.note_change_entry();

        // Of several instances, the first one stands for all. The entry of a rollout shows its
        // request instead, because its gray release vanishes alike whatever the outcome is.
        let is_rollout = matches!(change, Proposal::Rollout(_));
        let key = description.keys.first().filter(|_| !is_rollout);
        let read = || {
            key.and_then(|key| audited_value(&authorizer.runtime, &*self.log, key))
                .into()
        };
        let before = read();
        let result = self.commit(Command::audited(change, record), slots).await;
        (entry.before, entry.after) = differences(before, read());

        if result.is_err() {
            // This entry shows why the request has failed.
            self.audit.lock().entry = None;
        }
        let status = result
            .as_ref()
            .map_or_else(|error| error.status().as_u16(), |_| 200);
        self.write_entry(entry, status).await;
        result
    }

    /// Only the first change gets all parameters. They may name each change of a batch.
    fn note_change_entry(&self) {
        let mut audit = self.audit.lock();
        if !std::mem::replace(&mut audit.has_change_entries, true) {
            audit.params = short_params(&audit.params);
        }
    }

    /// Begins or replaces the entry for the request as a whole, and returns a copy of it.
    fn begin_entry(&self, target: &str, namespace: Option<CompactString>) -> AuditEntry {
        let entry = self.new_entry(target, namespace);
        let mut audit = self.audit.lock();
        audit.is_audited = true;
        audit.entry.insert(entry).clone()
    }

    /// An entry without its values and its status.
    fn new_entry(&self, target: &str, namespace: Option<CompactString>) -> AuditEntry {
        let principal = &self.principal;
        let params = self.audit.lock().params.clone();
        AuditEntry {
            id: Some(self.id),
            at: principal.authorizer.now(),
            user: principal.user(),
            display_name: principal.display_name(),
            from: principal.address,
            agent: self.agent.clone(),
            operation: self.operation.name().into(),
            // For a grant or a restore, only the parameters may name the namespace.
            namespace: namespace.or_else(|| params["namespace"].as_str().map(Into::into)),
            target: target.into(),
            request: params,
            before: Value::Null,
            after: Value::Null,
            status: 0,
            count: 1,
        }
    }

    /// Queues an entry at once. The future waits until it is written.
    fn write_entry(&self, entry: AuditEntry, status: u16) -> impl Future<Output = ()> + use<> {
        let authorizer = &self.principal.authorizer;
        authorizer.audit.write(vec![AuditEntry {
            at: authorizer.now(),
            status,
            ..entry
        }])
    }
}

impl Drop for WriteRequest {
    /// Writes the entry of a request that a hang-up or a timeout has canceled before its first
    /// change.
    fn drop(&mut self) {
        if let Some(entry) = self.audit.get_mut().take_entry(false) {
            drop(self.write_entry(entry, OUTCOME_UNKNOWN));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the only caller")]
async fn commit(log: &dyn Consensus, command: Command) -> Result<Reply, GroupError> {
    log.propose(command).await
}

/// The size of a change, or of the text of the config that it publishes.
fn change_bytes(change: &Proposal) -> usize {
    match change {
        Proposal::Config(ConfigOperation::Publish { config, .. }) => config.content.len(),
        _ => encode(change).len(),
    }
}
