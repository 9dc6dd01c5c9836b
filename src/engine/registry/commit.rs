//! The one way in which what readers see of a service changes.

use std::sync::Arc;

use parking_lot::Mutex;
use roster_model::{HybridTime, ServiceKey, Tick};

use crate::registry::{
    Change, ClientNo, Registry, ServiceNo, ServiceView, SharedPublisher,
    health_status::HealthStatuses,
    history::ChangeHistory,
    service::{bytes_of, instances_of},
    trace::Trace,
};

/// A locked service during a change, with the history, trace and health statuses that must change
/// with it.
pub(super) struct ServiceCommit<'a> {
    pub(super) key: &'a Arc<ServiceKey>,
    pub(super) view: &'a mut ServiceView,
    /// The revision that the service gets if its lists change.
    pub(super) revision: HybridTime,
    pub(super) history: &'a Mutex<ChangeHistory>,
    pub(super) trace: &'a mut Trace,
    pub(super) statuses: &'a mut HealthStatuses,
}

impl ServiceCommit<'_> {
    /// Replaces a client's publication in the locked service, and records that in the history and
    /// the trace. Returns the previous publication.
    fn replace_publisher(
        &mut self,
        now: Tick,
        (service, client): (ServiceNo, ClientNo),
        publisher: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        let before = self.view.replace(client, publisher);
        let old = before.as_deref();
        let new = publisher.map(SharedPublisher::as_ref);

        // Overrides and health statuses depend on which instances are there.
        let affected = instances_of(old).iter().chain(instances_of(new));
        self.view.follow_presence(now, affected);
        let forgotten = self.statuses.follow(self.view, (service, client));

        // A change at a standby site that is not in use causes no push.
        let client_id = old.or(new).map(|publisher| &publisher.client.id);
        if client_id.is_none_or(|id| self.view.sites.shows(id)) {
            self.view.changed(self.revision);
        }

        let added_client = if old.is_none() { client_id } else { None };
        let ephemeral = self.view.follow_kind(added_client);
        self.note_publisher(old, new, forgotten);
        self.trace_publisher(before.as_ref(), publisher);

        // For watchers, a service that changes its kind disappears and appears again.
        if self.view.listed && ephemeral != self.view.ephemeral {
            self.note_listed(false);
            self.view.ephemeral = ephemeral;
            self.note_listed(true);
        }
        before
    }
}

impl Registry {
    /// Runs `change` on a locked service, chooses the site for its callers again, and notes whether
    /// subscribers or only watchers must be notified.
    ///
    /// No reader sees the changed service before the history has the change. Readers of the history
    /// may see a part of a commit, and can resume from there.
    pub(super) fn commit<T>(
        &mut self,
        number: ServiceNo,
        change: impl FnOnce(&mut ServiceCommit<'_>) -> T,
    ) -> T {
        let revision = self.next_revision();
        let service = &self.services[number.slot()];
        let key = &service.key;
        let view = &mut *service.lock();
        let last_change = view.last_change;
        let was_failed_over = view.standby_site().is_some();

        let mut commit = ServiceCommit {
            key,
            view,
            revision,
            history: &self.views.history,
            trace: &mut self.trace,
            statuses: &mut self.statuses,
        };
        let result = change(&mut commit);

        self.failover
            .follow(self.now, number, &mut commit, last_change);
        if view.standby_site().is_some() {
            self.views.failed_over.lock().insert(key.clone());
        } else if was_failed_over {
            self.views.failed_over.lock().remove(key);
        }

        // A new revision means new lists for subscribers. Other changes concern only watchers.
        if view.revision == revision {
            self.changes.events.push(Change::ServiceChanged(number));
        } else if view.last_change != last_change {
            self.changes.unpushed.push(key.clone());
        }
        result
    }

    /// Replaces a client's publication for a service, or removes it for `None`, and updates the
    /// history, health statuses and counters. Returns the previous publication.
    pub(super) fn commit_publisher(
        &mut self,
        (number, client): (ServiceNo, ClientNo),
        publisher: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        let now = self.now;
        let before = self.commit(number, |commit| {
            commit.replace_publisher(now, (number, client), publisher)
        });
        let old = before.as_deref();
        let new = publisher.map(SharedPublisher::as_ref);

        let removed = instances_of(old).len();
        let added = instances_of(new).len();
        self.size.instances = self.size.instances + added - removed;
        self.quota
            .record(&self.services[number.slot()].key.namespace, added, removed);

        let mut activity = self.client(client).lock();
        activity.kept = activity.kept + bytes_of(new) - bytes_of(old);
        activity.updated = now;
        before
    }
}
