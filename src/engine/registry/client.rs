//! Clients, and their connect and disconnect (Nacos `AbstractClient`).

use std::{
    hash::BuildHasher as _,
    sync::{Arc, LazyLock},
};

use parking_lot::{Mutex, MutexGuard};
use roster_model::{Attributes, ClientId, RegistryError, Tick, limits};

use crate::registry::{Change, ConfigNo, Registry, ServiceNo, number_set::NumberSet};

/// Number of a client. The registry reuses it when the client is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientNo(pub(super) u32);

impl ClientNo {
    /// The smallest number, as a bound for range queries.
    pub(crate) const FIRST: Self = Self(0);
    /// The greatest number, as a bound for range queries.
    pub(crate) const LAST: Self = Self(u32::MAX);
}

/// A client, shared by the node and all readers.
#[derive(Debug)]
pub struct Client {
    /// Its id.
    pub id: ClientId,
    /// None if they are empty, as for each persistent or imported instance.
    attributes: Option<Box<Attributes>>,
    /// When this node added it.
    pub since: Tick,
    pub(crate) number: ClientNo,
    activity: Mutex<Activity>,
}

// With the counts of its `Arc` it fills a size class of the allocator.
const _: () = assert!(2 * size_of::<usize>() + size_of::<Client>() <= 128);

/// The mutable part of a client: what it publishes, subscribes to and listens to.
#[derive(Clone, Debug)]
pub(super) struct Activity {
    /// When a publication of the client last changed.
    pub(super) updated: Tick,
    /// Whether its connection has ended, and only its publications stay.
    is_orphan: bool,
    /// The approximate bytes of the client's publications, subscriptions and config listeners.
    pub(super) used_bytes: usize,
    pub(super) publishes: NumberSet<ServiceNo>,
    pub(super) subscribes: NumberSet<ServiceNo>,
    /// The configs that it listens to.
    pub(super) listens: NumberSet<ConfigNo>,
}

impl Client {
    pub(super) fn new(now: Tick, number: ClientNo, id: ClientId, attributes: Attributes) -> Self {
        let activity = Activity {
            updated: now,
            is_orphan: false,
            used_bytes: 0,
            publishes: NumberSet::new(),
            subscribes: NumberSet::new(),
            listens: NumberSet::new(),
        };
        // Clients without attributes, such as those over HTTP, need no memory for them.
        let attributes = if attributes == Attributes::default() {
            None
        } else {
            Some(Box::new(attributes))
        };

        Self {
            id,
            attributes,
            since: now,
            number,
            activity: Mutex::new(activity),
        }
    }

    /// What the client reported about itself when it connected.
    pub fn attributes(&self) -> &Attributes {
        static EMPTY: LazyLock<Attributes> = LazyLock::new(Attributes::default);
        self.attributes.as_deref().unwrap_or(&EMPTY)
    }

    /// Whether the client subscribes to at least one service. Listening to configs does not count.
    pub(super) fn is_subscriber(&self) -> bool {
        !self.lock().subscribes.is_empty()
    }

    /// Locks the mutable state of the client. Hold the guard only briefly, and take no other lock
    /// meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock()
    }
}

impl Registry {
    /// Adds a client and returns its number. A known client keeps its number and its old
    /// attributes.
    pub(crate) fn connect(&mut self, id: &ClientId, attributes: Attributes) -> ClientNo {
        if let Some(number) = self.client_no(id) {
            return number;
        }

        let now = self.now;
        let views = &self.views;
        let slot = self.clients.insert_with(|slot| {
            let number = ClientNo(u32::try_from(slot).expect("fewer than 2^32 clients"));
            let client = Arc::new(Client::new(now, number, id.clone(), attributes));
            views
                .write_index()
                .clients
                .insert(id.clone(), client.clone());
            client
        });
        let number = ClientNo(slot as u32);
        self.client_index.insert(number, |number| {
            self.hasher.hash_one(&self.clients[number.0 as usize].id)
        });

        self.size.persistent_clients += usize::from(id.is_persistent());
        self.size.connected_clients += usize::from(!id.is_address());
        self.changes.events.push(Change::ClientConnected);
        number
    }

    /// Removes a client, if it exists, with its publications and subscriptions. Lookups by id fail
    /// at once. A client with very many entries is cleaned up later, in batches, by
    /// [`Registry::expire`], because hundreds of such clients may disconnect at once.
    pub(crate) fn disconnect(&mut self, id: &ClientId) {
        let mut index = self.views.write_index();
        index.subscribers.remove(id);
        let client = index.clients.remove(id);
        drop(index);
        let Some(client) = client else { return };
        self.client_index
            .remove(self.hasher.hash_one(id), client.number);
        let activity = client.lock();
        let topics = activity.publishes.len() + activity.subscribes.len() + activity.listens.len();
        drop(activity);
        if topics > limits::REMOVED_AT_ONCE {
            self.queue_client_removal(&client);
        } else {
            self.remove_client_batch(client.number);
        }
    }

    /// The number of a client that makes a request. Fails if its connection has ended, which can
    /// happen while the request waits to be handled.
    pub(crate) fn connected(&self, id: &ClientId) -> Result<ClientNo, RegistryError> {
        let client = self
            .client_no(id)
            .filter(|client| !self.client(*client).lock().is_orphan);
        client.ok_or_else(|| RegistryError::ClientGone(id.clone()))
    }

    /// Removes a client if it neither publishes nor subscribes. Clients that are known by their
    /// address need this, because they have no connection whose end would remove them.
    pub(crate) fn disconnect_idle(&mut self, client: ClientNo) {
        let client = self.shared_client(client);
        let activity = client.lock();
        let is_idle = activity.publishes.is_empty() && activity.subscribes.is_empty();
        drop(activity);
        if is_idle {
            self.disconnect(&client.id);
        }
    }

    /// Marks a client as having lost its connection, and removes its subscriptions and config
    /// listeners. Its publications stay until they are deregistered, for example when their lease
    /// ends.
    pub(crate) fn orphan(&mut self, id: &ClientId) {
        if let Some(client) = self.client_no(id) {
            self.client(client).lock().is_orphan = true;
            self.remove_client_batch(client);
        }
    }

    /// Removes one batch of the publications, subscriptions and listeners of a disconnected client,
    /// and the client itself once nothing is left. An orphan stays, with its publications.
    /// [`Registry::expire`] continues with the next batch.
    pub(super) fn remove_client_batch(&mut self, client: ClientNo) {
        let gone = self.shared_client(client);
        // `disconnect` removes the id from the index, but `orphan` does not. So a client that is
        // still found by its id is an orphan: it has no connection, but keeps its publications.
        let is_orphan = self.client_no(&gone.id) == Some(client);

        // Each turn removes one publication, subscription or listener.
        for _ in 0..limits::REMOVED_AT_ONCE {
            let published = if is_orphan {
                None
            } else {
                gone.lock().publishes.remove_min()
            };
            if let Some(service) = published {
                self.forget_publisher(service, client);
                continue;
            }

            let subscribed = gone.lock().subscribes.remove_min();
            if let Some(service) = subscribed {
                self.forget_subscriber(service, client);
                continue;
            }

            let listened = gone.lock().listens.remove_min();
            if let Some(config) = listened {
                self.forget_listener(config, client);
                continue;
            }

            // Nothing is left to remove.
            if is_orphan {
                self.changes.orphaned.push(client);
                return;
            }
            self.clients.remove(client.0 as usize);
            self.size.persistent_clients -= usize::from(gone.id.is_persistent());
            self.size.connected_clients -= usize::from(!gone.id.is_address());
            self.changes.events.push(Change::ClientDisconnected);
            return;
        }

        // The batch is used up, so a later poll continues.
        self.queue_client_removal(&gone);
    }

    /// Queues a disconnected client for cleanup by [`Registry::expire`]. Clients with instances go
    /// first, because subscribers still see those instances.
    fn queue_client_removal(&mut self, client: &Client) {
        let cause = self.cause().clone();
        let activity = client.lock();
        let has_instances = !activity.is_orphan && !activity.publishes.is_empty();
        let queue = if has_instances {
            &mut self.leaving_providers
        } else {
            &mut self.leaving
        };
        queue.push_back((client.number, cause));
    }
}
