//! The one way in which what readers see of a service changes.

use std::sync::Arc;

use parking_lot::Mutex;
use roster_model::{EventKind, HybridTime, ServiceKey, Tick};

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
    /// Replaces a client's publication in the locked service, or removes it if `new` is `None`, and
    /// records that in the history and the trace. The first publication also lists the service.
    /// Returns the old publication.
    fn replace_publisher(
        &mut self,
        now: Tick,
        (service, client): (ServiceNo, ClientNo),
        new: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        let old = self.view.replace(client, new);
        let old_publisher = old.as_deref();
        let new_publisher = new.map(SharedPublisher::as_ref);

        if old.is_some() {
            self.view.has_timed_out = self.trace.cause.is_timeout();
        }

        // Overrides and health statuses depend on which instances are there.
        let affected = instances_of(old_publisher)
            .iter()
            .chain(instances_of(new_publisher));
        self.view.update_override_expiry(now, affected);
        let ended_statuses_hash = self.statuses.forget_ended(self.view, (service, client));

        // A change at a standby site that is not in use causes no push.
        let needs_push = match old_publisher.or(new_publisher) {
            Some(publisher) => self.view.sites.shows(&publisher.client.id),
            None => true,
        };
        if needs_push {
            self.view.changed(self.revision);
        }

        // A client that is new to the service may decide whether the service is ephemeral.
        let added_client = match (old_publisher, new_publisher) {
            (None, Some(added)) => Some(&added.client.id),
            _ => None,
        };
        let is_ephemeral = self.view.decide_is_ephemeral(added_client);

        self.record_publisher_change(old_publisher, new_publisher, ended_statuses_hash);
        self.trace_publisher(old.as_ref(), new);
        self.set_ephemeral(is_ephemeral);
        if new.is_some() {
            self.set_listed(true);
        }
        old
    }

    /// Makes the service appear in lists of services or disappear from them, and records that for
    /// watchers and the flight recorder. Does nothing if that changes nothing.
    pub(super) fn set_listed(&mut self, listed: bool) {
        if self.view.listed != listed {
            self.view.takes_any_kind &= listed;
            self.note_listed(listed);
            self.trace_event(None, EventKind::Listed(listed));
        }
    }

    /// Lets the next instance of an empty service decide its kind. Until then it counts as
    /// ephemeral, so that nodes agree even if they have not seen its last instances.
    pub(super) fn forget_kind(&mut self) {
        self.set_ephemeral(true);
        self.view.takes_any_kind = true;
    }

    /// Makes a listed service ephemeral or persistent. For watchers, a service that changes its
    /// kind disappears and appears again.
    fn set_ephemeral(&mut self, is_ephemeral: bool) {
        if self.view.listed && is_ephemeral != self.view.ephemeral {
            self.note_listed(false);
            self.view.ephemeral = is_ephemeral;
            self.note_listed(true);
        }
    }
}

impl Registry {
    /// Runs `change` on a locked service, chooses its ejected instances and the site for its
    /// callers again, and notes whether subscribers or only watchers must be notified.
    ///
    /// No reader sees the changed service before the history has the change. Readers of the history
    /// may see a part of a commit, and can resume from there. Other threads read the service
    /// between any two commits, so each must leave it consistent.
    pub(super) fn commit<T>(
        &mut self,
        number: ServiceNo,
        change: impl FnOnce(&mut ServiceCommit<'_>) -> T,
    ) -> T {
        let revision = self.next_revision();
        let service = &self.services[number.slot()];
        let key = &service.key;
        let mut guard = service.lock();
        let view = &mut *guard;
        let was_listed = view.listed;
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
        debug_assert!(
            commit.view.listed || commit.view.publications.is_empty(),
            "{key} has instances, and is not listed"
        );

        self.suspects
            .update_ejections(number, &mut commit, last_change);
        self.failover
            .update_served_sites(self.now, number, &mut commit, last_change);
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

        // Readers lock the index before a service, so the service must be unlocked first.
        let is_listed = view.listed;
        drop(guard);
        if is_listed != was_listed {
            self.views.write_index().set_listed(service, is_listed);
            self.namespace_sizes.services.update(
                &key.namespace,
                is_listed.into(),
                was_listed.into(),
            );
        }
        result
    }

    /// Replaces a client's publication for a service, or removes it for `None`, and updates the
    /// history, health statuses, hosts and counters. Returns the previous publication.
    pub(super) fn commit_publisher(
        &mut self,
        (number, client): (ServiceNo, ClientNo),
        new: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        if new.is_none() {
            self.failover.held.remove(&(number, client));
        }

        let now = self.now;
        let new_publisher = new.map(SharedPublisher::as_ref);
        let new_instances = instances_of(new_publisher);
        let maintenance = self.views.maintenance_table();
        let read_until = self.service(number).read_until();
        let may_be_alive =
            self.now < self.incomplete_until && new.is_none() && self.cause().is_timeout();
        let old = self.commit(number, |commit| {
            let old = commit.replace_publisher(now, (number, client), new);
            let old_instances = instances_of(old.as_deref());
            commit.view.is_incomplete |=
                may_be_alive && commit.view.count_unshared(client, old_instances, &[]) > 0;
            commit.update_maintenance(&maintenance, read_until, old_instances, new_instances);
            old
        });
        let old_publisher = old.as_deref();
        let old_instances = instances_of(old_publisher);

        self.views
            .hosts
            .lock()
            .replace((number, client), old_instances, new_instances);
        let service = &self.services[number.slot()];
        let view = service.lock();
        self.namespace_sizes.distinct_instances.update(
            &service.key.namespace,
            view.count_unshared(client, new_instances, old_instances),
            view.count_unshared(client, old_instances, new_instances),
        );
        if view.is_incomplete {
            self.incomplete_services.insert(number);
        }
        if new.is_some() && view.subscribers.contains_key(&client) {
            service.caller_count.lock().mark_as_provider(client);
        }
        drop(view);

        let removed = old_instances.len();
        let added = new_instances.len();
        self.size.instances = self.size.instances + added - removed;
        self.quota
            .counts
            .update(&self.services[number.slot()].key.namespace, added, removed);

        // The publication counts against the memory limit of its client.
        let mut activity = self.client(client).lock();
        activity.used_bytes =
            activity.used_bytes + bytes_of(new_publisher) - bytes_of(old_publisher);
        activity.updated = now;
        old
    }
}
