//! The one way in which what readers see of a service changes.

use std::sync::Arc;

use crate::{
    engine::registry::{
        Change, ClientNo, Registry, ServiceNo, ServiceView, SharedPublisher, health_status::HealthStatuses,
        history::HistoryWriter, trace::Trace,
    },
    model::{HybridTime, ServiceKey},
};

/// A service while it is changed, and what follows its changes.
pub(super) struct ServiceCommit<'a> {
    pub(super) key: &'a Arc<ServiceKey>,
    pub(super) view: &'a mut ServiceView,
    /// The revision that the service gets if its lists change.
    pub(super) revision: HybridTime,
    pub(super) history: &'a mut HistoryWriter,
    pub(super) trace: &'a mut Trace,
    pub(super) statuses: &'a mut HealthStatuses,
}

impl Registry {
    /// Changes a service. No reader sees it before the history has the change. If its revision changes, the node is told.
    pub(super) fn commit<T>(&mut self, number: ServiceNo, change: impl FnOnce(ServiceCommit<'_>) -> T) -> T {
        let revision = self.next_revision();
        let Self { services, recorder: history, trace, statuses, failover, .. } = self;
        let service = &services[number.slot()];
        let mut view = service.lock();
        let result = change(ServiceCommit { key: &service.key, view: &mut view, revision, history, trace, statuses });
        failover.follow(
            self.now,
            number,
            ServiceCommit { key: &service.key, view: &mut view, revision, history, trace, statuses },
        );
        self.views.history.lock().extend(history);
        if view.revision == revision {
            self.changes.push(Change::ServiceChanged(number));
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
        let mut unpushed = None;
        let before = self.commit(number, |ServiceCommit { key, view, revision, history, trace, statuses }| {
            let before = view.replace(client, publisher);
            view.follow_presence(now, before.iter().chain(publisher).flat_map(|publisher| publisher.instances()));
            let forgotten = statuses.follow(view, (number, client));
            // Callers hear nothing of a reserve that is not in use.
            match before.as_ref().or(publisher).is_none_or(|one| view.sites.shows(&one.client.id)) {
                true => view.changed(revision),
                false => unpushed = Some(key.clone()),
            }
            history.published(key, view, (before.as_deref(), forgotten), publisher.map(SharedPublisher::as_ref));
            trace.published(revision, key, before.as_ref(), publisher);
            let ephemeral = view.follow_kind(publisher.filter(|_| before.is_none()).map(|added| &added.client.id));
            if view.listed && ephemeral != view.ephemeral {
                history.list(key, view, false);
                view.ephemeral = ephemeral;
                history.list(key, view, true);
            }
            before
        });
        self.unpushed.extend(unpushed);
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
