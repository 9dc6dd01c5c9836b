//! Creates and removes services. A service exists while it has publishers, subscribers or metadata.

use std::{hash::BuildHasher as _, sync::Arc};

use roster_model::{Millis, ServiceKey, Tick, limits};

use crate::registry::{Change, Registry, ServiceNo};

/// For how long after the start of a cut a service can be incomplete. A node that is alone for
/// longer is probably the last one that runs, and its readers must learn of new instances.
const INCOMPLETE_MILLIS: Millis = 15 * 60_000;

impl Registry {
    /// The number of a service. An unknown one is created, empty and unlisted.
    pub(super) fn find_or_create(&mut self, key: &ServiceKey) -> ServiceNo {
        self.find(key).unwrap_or_else(|| self.create(key))
    }

    /// Adds an empty, unlisted service and returns its number. The key must not exist yet.
    pub(super) fn create(&mut self, key: &ServiceKey) -> ServiceNo {
        let revision = self.next_revision();
        let slot = self.services.insert_with(|slot| {
            self.views
                .write_index()
                .insert(ServiceNo::of(slot), key, revision)
        });
        let number = ServiceNo::of(slot);
        self.service_index.insert(number, |number| {
            self.hasher.hash_one(&self.services[number.slot()].key)
        });
        number
    }

    /// Removes a service if it is unlisted and has no publishers, subscribers or settings.
    pub(super) fn forget_if_unused(&mut self, number: ServiceNo) {
        if self.service(number).lock().is_unused() {
            let service = self.services.remove(number.slot());
            self.service_index
                .remove(self.hasher.hash_one(&service.key), number);
            self.views.write_index().remove(&service);
            self.incomplete_services.remove(&number);
            // The node cannot follow changes of a service that is gone.
            self.changes
                .events
                .retain(|change| *change != Change::ServiceChanged(number));
            self.changes.events.push(Change::ServiceRemoved(number));
        }
    }

    /// Records whether this node is cut off from its cluster.
    pub(crate) fn set_cut_off(&mut self, now: Tick, is_cut_off: bool) {
        if is_cut_off != std::mem::replace(&mut self.is_cut_off, is_cut_off) {
            self.incomplete_until = if is_cut_off {
                now + INCOMPLETE_MILLIS
            } else {
                now
            };
        }
    }

    /// Does one batch of the work that is due: chooses failover sites again, unlists services that
    /// stayed empty, ends overrides, sweeps hosts, and cleans up after disconnected clients. Call
    /// it again at `Registry::next_due`.
    pub(crate) fn expire(&mut self) {
        // Each commit chooses the site of its service again, even if it changes nothing else.
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.failover.due.pop_due(self.now) else {
                break;
            };
            self.commit(number, |_| ());
        }

        // Services that have been empty for long enough leave the lists, unless they have settings.
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.empty_services.pop_due(self.now) else {
                break;
            };
            // Gateways delete the route of a service that a node does not name.
            let may_be_incomplete = self.incomplete_services.contains(&number)
                || (self.is_cut_off && self.service(number).lock().has_timed_out);
            let has_settings = self.service(number).lock().has_settings();
            if has_settings && !may_be_incomplete {
                self.commit(number, |commit| commit.forget_kind());
            }
            if has_settings || may_be_incomplete {
                let next_check = self.now + self.limits.empty_service_retention.max(1_000);
                self.empty_services.add(number, (), next_check);
                continue;
            }

            self.commit(number, |commit| commit.set_listed(false));
            // The stored defaults of the service expire later, counting from now.
            if let Some(record) = &mut self.service(number).lock().record {
                Arc::make_mut(record).idle_since = self.now;
            }
            self.forget_if_unused(number);
        }

        for _ in 0..limits::EXPIRED_PER_POLL {
            if self.now >= self.incomplete_until
                && let Some(number) = self.incomplete_services.pop_first()
            {
                self.service(number).lock().is_incomplete = false;
            } else {
                break;
            }
        }

        self.end_due_overrides();
        self.continue_sweep();

        // Continue the removal of one client. This comes last, because a service that it empties
        // must exist until the node has followed its changes.
        if let Some((client, cause)) = self
            .leaving_providers
            .pop_front()
            .or_else(|| self.leaving.pop_front())
        {
            self.set_cause(cause);
            self.remove_client_batch(client);
        }
    }
}
