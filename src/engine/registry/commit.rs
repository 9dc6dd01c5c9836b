//! The one way in which what readers see of a service changes.

use std::sync::Arc;

use parking_lot::Mutex;
use roster_model::{HybridTime, ServiceKey};

use crate::registry::{
    Change, ClientNo, Registry, ServiceNo, ServiceView, SharedPublisher, health_status::HealthStatuses,
    history::ChangeHistory, trace::Trace,
};

/// A service while it is changed, and what follows its changes.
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
    /// Changes a service. No reader sees it before the history has the change. The node then wakes those who follow it.
    /// Readers of the history may see a part of a commit. They can resume from there.
    pub(super) fn commit<T>(&mut self, number: ServiceNo, change: impl FnOnce(&mut ServiceCommit<'_>) -> T) -> T {
        let revision = self.next_revision();
        let Self { services, views, trace, statuses, failover, .. } = self;
        let service = &services[number.slot()];
        let (key, history, view) = (&service.key, &views.history, &mut *service.lock());
        let marked = view.marked;
        let mut commit = ServiceCommit { key, view, revision, history, trace, statuses };
        let result = change(&mut commit);
        failover.follow(self.now, number, &mut commit, marked);
        if view.revision == revision {
            self.changes.events.push(Change::ServiceChanged(number));
        } else if view.marked != marked {
            self.changes.unpushed.push(key.clone());
        }
        result
    }

    /// Commits what a client publishes for a service from now on. Returns what it published before.
    pub(super) fn commit_publisher(
        &mut self,
        (number, client): (ServiceNo, ClientNo),
        publisher: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        let now = self.now;
        let before = self.commit(number, |commit| {
            let view = &mut *commit.view;
            let before = view.replace(client, publisher);
            view.follow_presence(now, before.iter().chain(publisher).flat_map(|publisher| publisher.instances()));
            let forgotten = commit.statuses.follow(view, (number, client));
            // Callers hear nothing of a reserve that is not in use.
            if before.as_ref().or(publisher).is_none_or(|one| view.sites.shows(&one.client.id)) {
                view.changed(commit.revision);
            }
            let ephemeral = view.follow_kind(publisher.filter(|_| before.is_none()).map(|added| &added.client.id));
            commit.note_publisher(before.as_deref(), publisher.map(SharedPublisher::as_ref), forgotten);
            commit.trace_publisher(before.as_ref(), publisher);
            if commit.view.listed && ephemeral != commit.view.ephemeral {
                commit.note_listed(false);
                commit.view.ephemeral = ephemeral;
                commit.note_listed(true);
            }
            before
        });
        let size = |publisher: Option<&SharedPublisher>| {
            publisher.map_or((0, 0), |publisher| (publisher.instances().len(), publisher.publication.content.bytes()))
        };
        let (removed, added) = (size(before.as_ref()), size(publisher));
        self.size.instances = self.size.instances + added.0 - removed.0;
        let mut activity = self.client(client).lock();
        (activity.kept, activity.updated) = (activity.kept + added.1 - removed.1, now);
        drop(activity);
        before
    }
}
