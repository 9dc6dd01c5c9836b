//! The encoded instances of one service, in one list. The lists of other selections are copied from it.
//!
//! It is a cursor in the change history: to follow the service, it encodes the instances that changed, and copies the rest.

use std::{hash::BuildHasher as _, ops::Range};

use bytes::Bytes;
use foldhash::quality::FixedState;
use roster_model::{Address, ClientId, Instance, Millis, ServiceKey};
use roster_wire::{EncodedList, append_as_healthy, encode_host};
use thiserror::Error;

use crate::registry::{
    RequiredLabels, Selection, Service, ServiceView, Views, address, history::ServiceDelta, view::is_protected,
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
    pub(crate) fn empty() -> Self {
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

/// What is known of one instance in a list.
#[derive(Debug, PartialEq)]
struct EncodedHost {
    address: Address,
    hash: u64,
    healthy: bool,
    /// Its values of the labels that the selector of the service compares.
    labels: RequiredLabels,
}

/// The length of the JSON of a host, and the host. It is small, because each change moves all entries.
type HostEntry = (usize, Box<EncodedHost>);

/// Sums over all hosts of a service.
#[derive(Debug, Default, PartialEq)]
struct HostTotals {
    hash: u64,
    unhealthy: usize,
    /// The memory that their entries take.
    bytes: usize,
}

impl HostTotals {
    const ENTRY_BYTES: usize = size_of::<HostEntry>() + size_of::<EncodedHost>();

    fn add(&mut self, (_, host): &HostEntry) {
        self.hash = self.hash.wrapping_add(host.hash);
        self.unhealthy += usize::from(!host.healthy);
        self.bytes += Self::ENTRY_BYTES + host.labels.bytes();
    }

    fn subtract(&mut self, (_, host): &HostEntry) {
        self.hash = self.hash.wrapping_sub(host.hash);
        self.unhealthy -= usize::from(!host.healthy);
        self.bytes -= Self::ENTRY_BYTES + host.labels.bytes();
    }
}

/// Writes a JSON array of hosts.
struct ListWriter(Vec<u8>);

impl ListWriter {
    fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// Where to append the next hosts.
    fn next(&mut self) -> &mut Vec<u8> {
        self.0.push(if self.0.is_empty() { b'[' } else { b',' });
        &mut self.0
    }

    /// Appends an instance, unless lists do not show it.
    fn encode(
        &mut self,
        (key, view): (&ServiceKey, &ServiceView),
        client: &ClientId,
        instance: &Instance,
    ) -> Option<HostEntry> {
        let json = view.serves(instance).then(|| self.next())?;
        let start = json.len();
        encode_host(json, key, instance, instance.healthy, !client.is_persistent());
        let labels = RequiredLabels::new(view.common_labels(), [instance]);
        let (bytes, hash) = (json.len() - start, FixedState::default().hash_one(&json[start..]));
        Some((bytes, Box::new(EncodedHost { address: address(instance), hash, healthy: instance.healthy, labels })))
    }

    fn finish(mut self) -> Bytes {
        self.0.extend_from_slice(if self.0.is_empty() { b"[]" } else { b"]" });
        // The cache counts the length.
        if self.0.capacity() > self.0.len() + self.0.len() / 8 {
            self.0.shrink_to_fit();
        }
        self.0.into()
    }
}

/// All instances that lists of a service may show, at one revision.
#[derive(Debug, Default)]
pub(super) struct EncodedService {
    /// The last change of the history that it has. None if the history does not say what changes from here on.
    cursor: Option<u64>,
    threshold: Option<f64>,
    /// In the order of lists.
    hosts: Vec<HostEntry>,
    /// The list of all of them. Each follows a bracket or a comma.
    json: Bytes,
    totals: HostTotals,
}

impl EncodedService {
    /// About the memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        self.json.len() + self.totals.bytes
    }

    /// Whether a list needs no memory of its own.
    pub(super) fn shares(&self, list: &EncodedHosts) -> bool {
        self.json.as_ptr() == list.hosts.as_ptr()
    }

    /// Changes to the state of `view`, which may also be older.
    pub(super) fn follow(&mut self, views: &Views, service: &Service, view: &ServiceView) {
        let (of, cursor) = ((&*service.key, view), view.listed.then_some(view.marked));
        let changed = self.cursor.zip(cursor).and_then(|(from, to)| changed_between(views, from.min(to), from.max(to)));
        (self.cursor, self.threshold) = (cursor, view.threshold());
        match changed {
            Some(changed) if changed.is_empty() => {}
            Some(changed) => self.replace(of, &changed),
            None => {
                let mut list = ListWriter::with_capacity(self.json.len());
                self.hosts = view.visible().filter_map(|(client, shown)| list.encode(of, client, &shown)).collect();
                (self.json, self.totals) = (list.finish(), HostTotals::default());
                self.hosts.iter().for_each(|entry| self.totals.add(entry));
            }
        }
    }

    /// Encodes the instances at some addresses again. These are in order.
    fn replace(&mut self, of: (&ServiceKey, &ServiceView), changed: &[Address]) {
        let (old, json) = (std::mem::take(&mut self.hosts), std::mem::take(&mut self.json));
        self.hosts.reserve_exact(old.len() + changed.len());
        // With room for new hosts that are twice as long as the others.
        let mut list = ListWriter::with_capacity(json.len() + 2 * changed.len() * json.len() / old.len().max(1));
        // Where the rest of the old hosts begins.
        let (mut old, mut start) = (old.into_iter(), 0);
        for address in changed.iter().map(Some).chain([None]) {
            let same =
                old.as_slice().partition_point(|(_, host)| address.is_none_or(|address| host.address < *address));
            let mut end = start;
            self.hosts.extend(old.by_ref().take(same).inspect(|(bytes, _)| end += 1 + bytes));
            if same > 0 {
                list.next().extend_from_slice(&json[start + 1..end]);
            }
            let Some(address) = address else { break };
            let is_replaced = old.as_slice().first().is_some_and(|(_, host)| host.address == *address);
            let replaced = old.by_ref().take(is_replaced.into()).inspect(|entry| self.totals.subtract(entry));
            start = end + replaced.map(|(bytes, _)| 1 + bytes).sum::<usize>();
            let new = of.1.instance(address).and_then(|(client, shown)| list.encode(of, &client, &shown));
            self.hosts.extend(new.inspect(|entry| self.totals.add(entry)));
        }
        self.json = list.finish();
    }

    /// Selects instances, first by cluster and health, and then by label. Then comes the protection, as in Nacos.
    pub(super) fn select(&self, selection: &Selection) -> SelectedHosts<'_> {
        let (json, count) = (&self.json, self.hosts.len());
        if *selection == Selection::default() && !is_protected(self.threshold, count - self.totals.unhealthy, count) {
            let (bytes, fingerprint) = (json.len(), self.totals.hash);
            return SelectedHosts { json, runs: vec![], healed: vec![], count, protected: false, bytes, fingerprint };
        }
        let is_asked = |host: &EncodedHost| {
            selection.filter.matches(&host.address.cluster) && (host.healthy || !selection.healthy_only)
        };
        let has_labels = |host: &EncodedHost| host.labels == selection.labels;
        // If none with the labels is healthy, all stay.
        let by_labels = !selection.labels.is_empty()
            && self.hosts.iter().any(|(_, host)| host.healthy && has_labels(host) && is_asked(host));
        let (mut runs, mut unhealthy) = (Vec::<Range<usize>>::new(), Vec::new());
        let (mut count, mut end, mut hash) = (0, 0, 0_u64);
        for (bytes, host) in &self.hosts {
            let at = end + 1..end + 1 + bytes;
            end = at.end;
            if !is_asked(host) || (by_labels && !has_labels(host)) {
                continue;
            }
            (count, hash) = (count + 1, hash.wrapping_add(host.hash));
            unhealthy.extend((!host.healthy).then(|| at.clone()));
            match runs.last_mut().filter(|run| run.end + 1 == at.start) {
                Some(run) => run.end = at.end,
                None => runs.push(at),
            }
        }
        let protected = is_protected(self.threshold, count - unhealthy.len(), count);
        let healed = if protected { unhealthy } else { Vec::new() };
        let bytes = runs.iter().map(|run| 1 + run.len()).sum::<usize>().max(1) + 1;
        let bytes = bytes - healed.len() * ("false".len() - "true".len());
        SelectedHosts { json, runs, healed, count, protected, bytes, fingerprint: hash ^ u64::from(protected) }
    }

    /// Panics unless following the history gave the same as encoding everything.
    pub(super) fn assert_invariants(&self, views: &Views, service: &Service, view: &ServiceView) {
        let mut whole = Self::default();
        whole.follow(views, service, view);
        assert!(
            (&self.hosts, &self.json) == (&whole.hosts, &whole.json),
            "the history has all changes of {}",
            service.key
        );
        assert_eq!(self.totals, whole.totals, "the totals follow the changes");
    }
}

/// The instances that differ between two changes of a service. None if that may be any.
fn changed_between(views: &Views, first: u64, last: u64) -> Option<Vec<Address>> {
    let mut addresses = Vec::new();
    let changes = views.history.lock().of_service(first, last)?;
    for change in changes {
        match change {
            ServiceDelta::Instance(address) => addresses.push(*address),
            ServiceDelta::Hidden | ServiceDelta::Reserve(_) => {}
            ServiceDelta::Everything | ServiceDelta::Gone | ServiceDelta::Settings => return None,
        }
    }
    addresses.sort_unstable();
    addresses.dedup();
    Some(addresses)
}

/// The hosts of one list, before their bytes are copied.
pub(super) struct SelectedHosts<'a> {
    /// The list of all hosts.
    json: &'a Bytes,
    /// Where the selected ones are in it, unless they are all. Neighbours are joined.
    runs: Vec<Range<usize>>,
    /// Those of them that the protection shows as healthy.
    healed: Vec<Range<usize>>,
    count: usize,
    protected: bool,
    /// The length of the list.
    pub(super) bytes: usize,
    /// See [`EncodedHosts::fingerprint`].
    pub(super) fingerprint: u64,
}

impl SelectedHosts<'_> {
    /// Copies them into one array, unless they are all.
    pub(super) fn join(self) -> EncodedHosts {
        let hosts = if self.bytes == self.json.len() { self.json.clone() } else { self.copy() };
        debug_assert_eq!(hosts.len(), self.bytes);
        EncodedHosts { hosts, count: self.count, protected: self.protected, fingerprint: self.fingerprint }
    }

    fn copy(&self) -> Bytes {
        let (mut list, mut healed) = (ListWriter::with_capacity(self.bytes), self.healed.iter().peekable());
        for run in &self.runs {
            let (out, mut start) = (list.next(), run.start);
            while let Some(host) = healed.next_if(|host| host.end <= run.end) {
                out.extend_from_slice(&self.json[start..host.start]);
                append_as_healthy(out, &self.json[host.clone()]);
                start = host.end;
            }
            out.extend_from_slice(&self.json[start..run.end]);
        }
        list.finish()
    }
}
