//! The one way in which what readers see of a service changes.

use std::sync::Arc;

use parking_lot::Mutex;
use roster_model::{HybridTime, ServiceKey};

use crate::registry::{
    Change, ClientNo, Registry, ServiceNo, ServiceView, SharedPublisher,
    health_status::HealthStatuses, history::ChangeHistory, trace::Trace,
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
        let Self {
            services,
            views,
            trace,
            statuses,
            failover,
            ..
        } = self;
        let service = &services[number.slot()];
        let key = &service.key;
        let history = &views.history;
        let view = &mut *service.lock();
        let last_change = view.last_change;
        let was_failed_over = view.standby_site().is_some();
        let mut commit = ServiceCommit {
            key,
            view,
            revision,
            history,
            trace,
            statuses,
        };
        let result = change(&mut commit);
        failover.follow(self.now, number, &mut commit, last_change);
        if view.standby_site().is_some() {
            views.failed_over.lock().insert(key.clone());
        } else if was_failed_over {
            views.failed_over.lock().remove(key);
        }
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
            let view = &mut *commit.view;
            let before = view.replace(client, publisher);
            view.follow_presence(
                now,
                before
                    .iter()
                    .chain(publisher)
                    .flat_map(|publisher| publisher.instances()),
            );
            let forgotten = commit.statuses.follow(view, (number, client));
            // A change at a standby site that is not in use causes no push.
            if before
                .as_ref()
                .or(publisher)
                .is_none_or(|one| view.sites.shows(&one.client.id))
            {
                view.changed(commit.revision);
            }
            let ephemeral = view.follow_kind(
                publisher
                    .filter(|_| before.is_none())
                    .map(|added| &added.client.id),
            );
            commit.note_publisher(
                before.as_deref(),
                publisher.map(SharedPublisher::as_ref),
                forgotten,
            );
            commit.trace_publisher(before.as_ref(), publisher);
            if commit.view.listed && ephemeral != commit.view.ephemeral {
                commit.note_listed(false);
                commit.view.ephemeral = ephemeral;
                commit.note_listed(true);
            }
            before
        });
        let size = |publisher: Option<&SharedPublisher>| {
            publisher.map_or((0, 0), |publisher| {
                (
                    publisher.instances().len(),
                    publisher.publication.content.bytes(),
                )
            })
        };
        let (removed, removed_bytes) = size(before.as_ref());
        let (added, added_bytes) = size(publisher);
        self.size.instances = self.size.instances + added - removed;
        self.quota
            .record(&self.services[number.slot()].key.namespace, added, removed);
        let mut activity = self.client(client).lock();
        activity.kept = activity.kept + added_bytes - removed_bytes;
        activity.updated = now;
        drop(activity);
        before
    }
}
