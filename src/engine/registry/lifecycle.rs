//! Creates and removes services. A service exists while it has publishers, subscribers or metadata.

use std::sync::Arc;

use crate::{
    engine::registry::{Change, Registry, Service, ServiceNo, commit::ServiceCommit},
    model::{ServiceKey, limits},
};

impl Registry {
    pub(super) fn find_or_create(&mut self, key: &ServiceKey) -> ServiceNo {
        self.find(key).unwrap_or_else(|| self.create(key))
    }

    /// Adds a service that is not there.
    pub(super) fn create(&mut self, key: &ServiceKey) -> ServiceNo {
        let revision = self.next_revision();
        let views = self.views.clone();
        let slot = self.services.insert_with(|slot| {
            let number = ServiceNo::of(slot);
            let make = |stamp| Arc::new(Service::new(number, Arc::new(key.clone()), revision, stamp));
            views.change().insert(number, make)
        });
        ServiceNo::of(slot)
    }

    /// Sets whether lists show a service.
    pub(super) fn set_listed(&mut self, number: ServiceNo, listed: bool) {
        self.commit(number, |ServiceCommit { key, view, revision, history, trace, .. }| {
            view.takes_any_kind &= listed;
            history.list(key, view, listed);
            trace.listed(revision, key, listed);
        });
        let service = &self.services[number.slot()];
        if !listed {
            self.unpushed.push(service.key.clone());
        }
        self.views.change().set_listed(service, listed);
        self.size.services = if listed { self.size.services + 1 } else { self.size.services - 1 };
    }

    pub(super) fn forget_if_unused(&mut self, number: ServiceNo) {
        if self.service(number).lock().is_unused() {
            let service = self.services.remove(number.slot());
            self.views.change().remove(&service);
            // The node cannot follow changes of a service that is gone.
            self.changes.retain(|change| *change != Change::ServiceChanged(number));
            self.changes.push(Change::ServiceRemoved(number));
        }
    }

    /// Removes some of what is due: services that had no instances for a while, and what is left of clients that are gone. Call
    /// it again at `Registry::next_due`.
    pub fn expire(&mut self) {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.failover.due.pop_due(self.now) else { break };
            self.commit(number, |_| ());
        }
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.empty.pop_due(self.now) else { break };
            self.set_listed(number, false);
            if let Some(record) = &mut self.service(number).lock().record {
                Arc::make_mut(record).idle_since = self.now;
            }
            self.forget_if_unused(number);
        }
        // Last, because a service that this empties must exist until the node has followed its changes.
        if let Some((client, cause)) = self.leaving.pop_front() {
            self.set_cause(cause);
            self.leave(client);
        }
    }
}
