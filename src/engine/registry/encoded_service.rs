//! The encoded instances of one service, from which the list for each selection is copied together.
//!
//! It is a cursor in the change history: to follow the service, it encodes only the instances that changed.

use std::{collections::BTreeMap, hash::BuildHasher as _};

use bytes::Bytes;
use foldhash::quality::FixedState;
use thiserror::Error;

use crate::{
    engine::registry::{
        RequiredLabels, Selection, Service, ServiceView, Views, address, history::ServiceDelta, view::is_protected,
    },
    model::{Address, ClientId, Instance, Millis, ServiceKey},
    wire::{EncodedList, append_as_healthy, encode_host},
};

/// The encoded hosts of one service for one selection.
#[derive(Clone, Debug)]
pub struct EncodedHosts {
    /// A JSON array.
    pub hosts: Bytes,
    /// How many hosts are in it.
    pub count: usize,
    /// Whether protection made all of them look healthy.
    pub protected: bool,
    /// Equal for equal content: a subscriber that has acknowledged it need not be sent it again.
    pub fingerprint: u64,
}

impl EncodedHosts {
    /// The hosts of a service that does not exist.
    pub fn empty() -> Self {
        Self { hosts: Bytes::from_static(b"[]"), count: 0, protected: false, fingerprint: 0 }
    }

    /// As a reader gets it.
    pub(crate) fn stamped(self, stamp: Millis, cache: Millis) -> EncodedList {
        let Self { hosts, count, protected, .. } = self;
        EncodedList { hosts, count, stamp, protected, cache }
    }
}

/// The list is longer than its reader can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the list takes {bytes} bytes, which is more than this client reads; ask for some clusters, or split the service"
)]
pub struct ListTooLongError {
    /// The length of its hosts, in bytes.
    pub bytes: usize,
}

/// One instance as lists show it.
#[derive(Debug, PartialEq)]
struct EncodedHost {
    json: Box<[u8]>,
    hash: u64,
    healthy: bool,
    /// Its values of the labels that the selector of the service compares.
    labels: RequiredLabels,
}

impl EncodedHost {
    /// None if lists do not show the instance.
    fn new(
        buffer: &mut Vec<u8>,
        (key, view): (&ServiceKey, &ServiceView),
        client: &ClientId,
        instance: &Instance,
    ) -> Option<Self> {
        instance.enabled.then(|| {
            buffer.clear();
            encode_host(buffer, key, instance, instance.healthy, !client.is_persistent());
            let labels = RequiredLabels::new(view.common_labels(), |label| instance.metadata.get(label));
            let hash = FixedState::default().hash_one(buffer.as_slice());
            Self { json: buffer.as_slice().into(), hash, healthy: instance.healthy, labels }
        })
    }

    /// About the memory that it takes in its service.
    fn bytes(&self) -> usize {
        size_of::<(Address, Self)>() + self.json.len() + self.labels.bytes()
    }
}

/// All instances that lists of a service may show, at one revision.
#[derive(Debug, Default)]
pub(super) struct EncodedService {
    /// The last change of the history that it has. None if the history does not say what changes from here on.
    cursor: Option<u64>,
    threshold: Option<f64>,
    /// In the order of lists.
    hosts: BTreeMap<Address, EncodedHost>,
    bytes: usize,
}

impl EncodedService {
    /// About the memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes to the state of `view`, which may also be older.
    pub(super) fn follow(&mut self, views: &Views, service: &Service, view: &ServiceView) {
        let (of, mut buffer) = ((&*service.key, view), Vec::new());
        let cursor = view.listed.then_some(view.marked);
        let changed = self.cursor.zip(cursor).and_then(|(from, to)| changed_between(views, from.min(to), from.max(to)));
        (self.cursor, self.threshold) = (cursor, view.threshold());
        let Some(changed) = changed else {
            let encode = |(client, shown): (_, std::borrow::Cow<'_, Instance>)| {
                Some((address(&shown), EncodedHost::new(&mut buffer, of, client, &shown)?))
            };
            self.hosts = view.visible().filter_map(encode).collect();
            self.bytes = self.hosts.values().map(EncodedHost::bytes).sum();
            return;
        };
        for address in changed {
            let now = view.instance(&address);
            let now = now.and_then(|(client, shown)| EncodedHost::new(&mut buffer, of, &client, &shown));
            self.bytes += now.as_ref().map_or(0, EncodedHost::bytes);
            let before = match now {
                Some(now) => self.hosts.insert(address, now),
                None => self.hosts.remove(&address),
            };
            self.bytes -= before.as_ref().map_or(0, EncodedHost::bytes);
        }
    }

    /// Selects instances, first by cluster and health, and then by label. Then comes the protection, as in Nacos.
    pub(super) fn select(&self, selection: &Selection) -> SelectedHosts<'_> {
        let mut hosts = Vec::with_capacity(self.hosts.len());
        for (address, host) in &self.hosts {
            if selection.filter.matches(&address.cluster) && (host.healthy || !selection.healthy_only) {
                hosts.push(host);
            }
        }
        // If none with the labels is healthy, all stay.
        let labels = &selection.labels;
        if !labels.is_empty() && hosts.iter().any(|host| host.healthy && host.labels == *labels) {
            hosts.retain(|host| host.labels == *labels);
        }
        let (mut unhealthy, mut bytes, mut hash) = (0, hosts.len().max(1) + 1, 0_u64);
        for host in &hosts {
            unhealthy += usize::from(!host.healthy);
            bytes += host.json.len();
            hash = hash.wrapping_add(host.hash);
        }
        let protected = is_protected(self.threshold, hosts.len() - unhealthy, hosts.len());
        if protected {
            bytes -= unhealthy * ("false".len() - "true".len());
        }
        SelectedHosts { hosts, protected, bytes, fingerprint: hash ^ u64::from(protected) }
    }

    /// Panics unless following the history gave the same as encoding everything.
    pub(super) fn assert_invariants(&self, views: &Views, service: &Service, view: &ServiceView) {
        let mut whole = Self::default();
        whole.follow(views, service, view);
        assert!(self.hosts == whole.hosts, "the history has all changes of {}", service.key);
        assert_eq!(self.bytes, whole.bytes, "bytes are counted");
    }
}

/// The instances that differ between two changes of a service. None if that may be any.
fn changed_between(views: &Views, first: u64, last: u64) -> Option<Vec<Address>> {
    let mut addresses = Vec::new();
    let changes = views.history.lock().of_service(first, last)?;
    for change in changes {
        match change {
            ServiceDelta::Instance(address) => addresses.push(*address),
            ServiceDelta::Hidden => {}
            ServiceDelta::Everything | ServiceDelta::Gone | ServiceDelta::Settings => return None,
        }
    }
    addresses.sort_unstable();
    addresses.dedup();
    Some(addresses)
}

/// The hosts of one list, before their bytes are copied.
pub(super) struct SelectedHosts<'a> {
    hosts: Vec<&'a EncodedHost>,
    protected: bool,
    /// The length of the list.
    pub(super) bytes: usize,
    /// See [`EncodedHosts::fingerprint`].
    pub(super) fingerprint: u64,
}

impl SelectedHosts<'_> {
    /// Copies them into one array.
    pub(super) fn join(self) -> EncodedHosts {
        let mut json = Vec::with_capacity(self.bytes);
        json.push(b'[');
        for host in &self.hosts {
            if json.len() > 1 {
                json.push(b',');
            }
            if self.protected && !host.healthy {
                append_as_healthy(&mut json, &host.json);
            } else {
                json.extend_from_slice(&host.json);
            }
        }
        json.push(b']');
        debug_assert_eq!(json.len(), self.bytes);
        let Self { hosts, protected, fingerprint, .. } = self;
        EncodedHosts { hosts: json.into(), count: hosts.len(), protected, fingerprint }
    }
}
