//! Finds the instances of a service by their address.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
    ops::RangeInclusive,
    sync::LazyLock,
};

use imbl::OrdSet;
use roster_model::{ClientId, Instance, limits};

use crate::{
    registry::{
        ClientNo, Publisher, Registry, ServiceNo, ServiceView, SharedPublisher,
        view::InstanceAddress,
    },
    task::steps,
};

/// A service with at most this many instances is searched without an index, which saves memory.
const MAX_UNINDEXED: usize = 32;

/// The hash of an address, the client that publishes it, and its place in the publication.
type AddressEntry = (u32, ClientNo, u32);

/// The index of a service. None while it has few instances.
#[derive(Clone, Debug, Default)]
pub(super) struct Addresses(Option<OrdSet<AddressEntry>>);

/// Hashes an address for the index. The key is random, so that clients cannot choose addresses that
/// collide. No result of a lookup depends on the key.
#[expect(clippy::disallowed_types, reason = "no result depends on the key")]
pub(super) fn hash(address: InstanceAddress<'_>) -> u32 {
    use std::hash::RandomState;

    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEY.hash_one(address) as u32
}

impl Addresses {
    /// Updates the index, if there is one, for a client that publishes `now` instead of `before`.
    fn replace(&mut self, client: ClientNo, before: &[Instance], now: &[Instance]) {
        let Some(entries) = &mut self.0 else { return };
        if before
            .iter()
            .map(Instance::address)
            .eq(now.iter().map(Instance::address))
        {
            return;
        }
        let [before, now] = [before, now].map(|instances| entries_of(client, instances));
        for entry in before.difference(&now) {
            entries.remove(entry);
        }
        entries.extend(now.difference(&before).copied());
    }
}

/// The index entries of a publication, one for each address. If a batch repeats an address, only
/// its last instance is indexed, because lists show only that one.
fn entries_of(client: ClientNo, instances: &[Instance]) -> BTreeSet<AddressEntry> {
    let mut last = BTreeMap::new();
    last.extend(instances.iter().map(Instance::address).zip(0..));

    let mut entries = BTreeSet::new();
    for (address, place) in last {
        entries.insert((hash(address), client, place));
    }
    entries
}

impl ServiceView {
    /// Updates the address index for a client that publishes `now` instead of `before`, and builds
    /// or drops the index as the service grows or shrinks. Call it after updating `publications`
    /// and `instances`.
    pub(super) fn update_address_index(
        &mut self,
        client: ClientNo,
        before: &[Instance],
        now: &[Instance],
    ) {
        if self.instances <= MAX_UNINDEXED {
            self.addresses = Addresses::default();
        } else if self.addresses.0.is_some() {
            self.addresses.replace(client, before, now);
        } else {
            self.addresses = Addresses(Some(OrdSet::new()));
            for publisher in self.publications.values() {
                self.addresses
                    .replace(publisher.client.number, &[], publisher.instances());
            }
        }
    }

    /// The published instances at an address, each with its publisher, without overrides. Several
    /// clients may publish one address, and unused standby sites are included. If a batch repeats
    /// the address, all but its last instance may be left out.
    pub(super) fn at<'a>(
        &'a self,
        address: InstanceAddress<'a>,
    ) -> impl Iterator<Item = (&'a Publisher, &'a Instance)> {
        self.at_of_clients(address, ClientNo::FIRST..=ClientNo::LAST)
    }

    /// The instances with an address that a range of clients publish, each with its publisher.
    pub(super) fn at_of_clients<'a>(
        &'a self,
        address: InstanceAddress<'a>,
        clients: RangeInclusive<ClientNo>,
    ) -> impl Iterator<Item = (&'a Publisher, &'a Instance)> {
        let hash = hash(address);
        let first = (hash, *clients.start(), 0);
        let last = (hash, *clients.end(), u32::MAX);

        // A large service has an index, and a small one is scanned. So one of the two is empty.
        let (entries, publications) = match &self.addresses.0 {
            Some(index) => (Some(index.range(first..=last)), None),
            None => (None, Some(self.publications.range(clients))),
        };
        let indexed = entries
            .into_iter()
            .flatten()
            .filter_map(|(_, client, place)| {
                let publisher: &Publisher = self.publications.get(client)?;
                Some((publisher, publisher.instances().get(*place as usize)?))
            });
        let scanned = publications
            .into_iter()
            .flatten()
            .flat_map(|(_, publisher)| {
                let instances = publisher.instances().iter();
                instances.map(move |instance| (&**publisher, instance))
            });

        // Even the index gives only candidates, because hashes may collide.
        indexed
            .chain(scanned)
            .inspect(|_| steps::count(1))
            .filter(move |(_, instance)| instance.address() == address)
    }

    /// Counts the addresses of `instances` that are neither in `except`, nor published by another
    /// client than `client`.
    pub(super) fn count_unshared(
        &self,
        client: ClientNo,
        instances: &[Instance],
        except: &[Instance],
    ) -> usize {
        let is_unshared = |instance: &Instance| {
            self.at(instance.address())
                .all(|(publisher, _)| publisher.client.number == client)
        };

        // Most publications have one instance, and need no allocation here.
        match instances {
            [] => 0,
            [instance] => {
                let is_excepted = except
                    .iter()
                    .any(|other| other.address() == instance.address());
                usize::from(!is_excepted && is_unshared(instance))
            }
            batch => {
                let mut seen: BTreeSet<_> = except.iter().map(Instance::address).collect();
                let mut count = 0;
                for instance in batch {
                    count += usize::from(seen.insert(instance.address()) && is_unshared(instance));
                }
                count
            }
        }
    }

    /// Panics unless the index has each address of each client once.
    pub(super) fn assert_address_invariants(&self) {
        assert_eq!(
            self.addresses.0.is_some(),
            self.instances > MAX_UNINDEXED,
            "large services have an index"
        );
        let Some(entries) = &self.addresses.0 else {
            return;
        };
        let mut published = BTreeSet::new();
        for (client, publisher) in &self.publications {
            published.extend(entries_of(*client, publisher.instances()));
        }
        assert!(
            published.iter().eq(entries),
            "the index follows the publications"
        );
    }
}

impl Registry {
    /// The publications of clients other than `client` that share an address with one of
    /// `instances`. They are often of the same application, before or after it reconnected. Checks
    /// at most [`limits::OVERLAPPING`] for each address, to bound the work.
    pub(crate) fn overlapping(
        &self,
        service: ServiceNo,
        client: &ClientId,
        instances: &[Instance],
    ) -> Vec<SharedPublisher> {
        let view = self.service(service).lock();
        let mut others = BTreeSet::new();
        for instance in instances {
            for (publisher, _) in view.at(instance.address()).take(limits::OVERLAPPING) {
                if publisher.client.id != *client {
                    others.insert(publisher.client.number);
                }
            }
        }

        others
            .iter()
            .map(|other| view.publications[other].clone())
            .collect()
    }
}
