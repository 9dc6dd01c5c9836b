//! The encoded instances of one service, in one list. The lists of other selections are copied from
//! it.
//!
//! It is a cursor in the change history: to follow the service, it encodes the instances that
//! changed, and copies the rest.

use std::{hash::BuildHasher as _, ops::Range, sync::Arc};

use bytes::Bytes;
use foldhash::quality::FixedState;
use roster_model::{Address, ClientId, ClusterFilter, Instance, Millis, ServiceKey};
use roster_wire::{CompressedJson, Compression, EncodedList, append_as_healthy, encode_host};
use thiserror::Error;

use crate::registry::{
    Audience, RequiredLabels, Selection, Service, ServiceView, Views, address,
    history::ServiceDelta, view::is_protected,
};

/// The encoded hosts of one service for one selection.
#[derive(Clone, Debug)]
pub struct EncodedHosts {
    /// A JSON array.
    pub hosts: Bytes,
    /// The same for gzip. `None` if it is short, or no reader that accepts gzip has asked for it.
    pub compressed: Option<Arc<CompressedJson>>,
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
        Self {
            hosts: Bytes::from_static(b"[]"),
            compressed: None,
            count: 0,
            protected: false,
            fingerprint: 0,
        }
    }

    /// Whether the hosts are still to be compressed for a reader that accepts `compression`.
    pub(super) fn lacks(&self, compression: Compression) -> bool {
        compression == Compression::Gzip
            && self.compressed.is_none()
            && CompressedJson::pays_for(&self.hosts)
    }

    /// Adds the timestamp (`lastRefTime`) and the cache time (`cacheMillis`) that a client gets
    /// with the hosts.
    pub(crate) fn stamped(self, stamp: Millis, cache: Millis) -> EncodedList {
        let Self {
            hosts,
            compressed,
            count,
            protected,
            ..
        } = self;
        EncodedList {
            hosts,
            compressed,
            count,
            stamp,
            protected,
            cache,
        }
    }
}

/// The list is longer than its reader can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the list takes {bytes} bytes, which is more than this client reads; ask for some clusters, \
     or split the service"
)]
pub struct ListTooLongError {
    /// The length of its hosts, in bytes.
    pub bytes: usize,
}

/// The health of a host, and why it is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HostHealth {
    Healthy,
    /// Unhealthy only because its client is suspected.
    Ejected,
    /// Unhealthy for another reason than a suspicion.
    Failed,
}

/// What is known of one instance in a list.
#[derive(Debug, PartialEq)]
struct EncodedHost {
    address: Address,
    hash: u64,
    health: HostHealth,
    is_available: bool,
    /// Its values of the labels that the selector of the service compares.
    labels: RequiredLabels,
}

impl EncodedHost {
    /// Whether the host is in one of these clusters and, unless `labels` is `None`, has them.
    fn matches(&self, clusters: &ClusterFilter, labels: Option<&RequiredLabels>) -> bool {
        clusters.matches(&self.address.cluster)
            && labels.is_none_or(|labels| self.labels == *labels)
    }
}

/// How many of some hosts have each health.
#[derive(Debug, Default)]
struct HealthCounts {
    healthy: usize,
    /// The healthy hosts with a positive weight.
    available: usize,
    ejected: usize,
    failed: usize,
}

impl HealthCounts {
    /// Whether suspicion has taken the last host that could be called.
    fn are_all_ejected(&self) -> bool {
        self.ejected > 0 && self.available == 0
    }

    /// Whether a list of these hosts reaches the protection threshold. Ejected hosts count as
    /// healthy.
    fn is_protected(&self, threshold: Option<f64>, selection: &Selection) -> bool {
        if selection.healthy_only {
            return is_protected(threshold, self.healthy, self.healthy);
        }
        let healthy = self.healthy + self.ejected;
        is_protected(threshold, healthy, healthy + self.failed)
    }
}

/// How a host appears in one list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Appearance {
    AsEncoded,
    AsHealthy,
    LeftOut,
}

/// Which hosts belong in the list of one selection, and how they appear there.
struct ListRules<'a> {
    selection: &'a Selection,
    /// The labels that hosts must have. `None` if the selector does not apply.
    labels: Option<&'a RequiredLabels>,
    /// Whether the list reaches the protection threshold.
    protected: bool,
    /// Whether ejected hosts count as healthy, because the list has no other host to call.
    needs_ejected: bool,
}

impl ListRules<'_> {
    fn appearance(&self, host: &EncodedHost) -> Appearance {
        let selection = self.selection;
        if !host.matches(&selection.filter, self.labels) {
            return Appearance::LeftOut;
        }

        match host.health {
            HostHealth::Healthy => Appearance::AsEncoded,
            HostHealth::Ejected if self.needs_ejected => Appearance::AsHealthy,
            _ if selection.healthy_only => Appearance::LeftOut,
            _ if self.protected => Appearance::AsHealthy,
            #[cfg(feature = "failpoints")]
            HostHealth::Ejected if crate::failpoints::Bug::ListSuspects.is_planted() => {
                Appearance::AsEncoded
            }
            HostHealth::Ejected if selection.audience == Audience::NacosClients => {
                Appearance::LeftOut
            }
            HostHealth::Ejected | HostHealth::Failed => Appearance::AsEncoded,
        }
    }
}

/// The length of the JSON of a host, and the host. It is small, because each change moves all
/// entries.
type HostEntry = (usize, Box<EncodedHost>);

/// Sums over all hosts of a service.
#[derive(Debug, Default, PartialEq)]
struct HostTotals {
    hash: u64,
    ejected: usize,
    failed: usize,
    /// The memory that their entries take.
    bytes: usize,
}

impl HostTotals {
    const ENTRY_BYTES: usize = size_of::<HostEntry>() + size_of::<EncodedHost>();

    /// Adds the hash, the health and the memory of a host that enters the list to the totals.
    fn add(&mut self, (_, host): &HostEntry) {
        self.hash = self.hash.wrapping_add(host.hash);
        self.ejected += usize::from(host.health == HostHealth::Ejected);
        self.failed += usize::from(host.health == HostHealth::Failed);
        self.bytes += Self::ENTRY_BYTES + host.labels.bytes();
    }

    /// Subtracts the hash, the health and the memory of a host that leaves the list from the
    /// totals.
    fn subtract(&mut self, (_, host): &HostEntry) {
        self.hash = self.hash.wrapping_sub(host.hash);
        self.ejected -= usize::from(host.health == HostHealth::Ejected);
        self.failed -= usize::from(host.health == HostHealth::Failed);
        self.bytes -= Self::ENTRY_BYTES + host.labels.bytes();
    }
}

/// Writes a JSON array of hosts.
struct ListWriter(Vec<u8>);

impl ListWriter {
    fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// Writes the opening bracket or a comma, and returns the buffer for the caller to append the
    /// next hosts.
    fn begin_element(&mut self) -> &mut Vec<u8> {
        self.0.push(if self.0.is_empty() { b'[' } else { b',' });
        &mut self.0
    }

    /// Appends an instance as JSON, and returns its length and index entry. Writes nothing and
    /// returns `None` if callers do not get the instance, because it is disabled or hidden by a
    /// failover.
    fn encode(
        &mut self,
        key: &ServiceKey,
        view: &ServiceView,
        client: &ClientId,
        instance: &Instance,
    ) -> Option<HostEntry> {
        if !view.serves(instance) {
            return None;
        }

        let json = self.begin_element();
        let start = json.len();
        encode_host(
            json,
            key,
            instance,
            instance.healthy,
            !client.is_persistent(),
        );

        let health = if instance.healthy {
            HostHealth::Healthy
        } else if view.is_ejected(instance) {
            HostHealth::Ejected
        } else {
            HostHealth::Failed
        };
        let host = EncodedHost {
            address: address(instance),
            hash: FixedState::default().hash_one(&json[start..]),
            health,
            is_available: instance.is_available(),
            labels: RequiredLabels::new(view.common_labels(), [instance]),
        };
        Some((json.len() - start, Box::new(host)))
    }

    /// Closes the array, and frees spare capacity if there is much.
    fn finish(mut self) -> Bytes {
        self.0
            .extend_from_slice(if self.0.is_empty() { b"[]" } else { b"]" });
        // The cache budget counts only the length, so the capacity must not be much larger.
        if self.0.capacity() > self.0.len() + self.0.len() / 8 {
            self.0.shrink_to_fit();
        }
        self.0.into()
    }
}

/// The rest of an outdated list, while it is copied into a new one.
struct OldList {
    hosts: std::vec::IntoIter<HostEntry>,
    json: Bytes,
    /// The position in `json` of the bracket or comma before the next host.
    offset: usize,
}

impl OldList {
    /// How many of the remaining hosts sort before `address`.
    fn count_before(&self, address: &Address) -> usize {
        self.hosts
            .as_slice()
            .partition_point(|(_, host)| host.address < *address)
    }

    /// Moves the next `count` entries to `hosts`, and copies their JSON to `list` in one piece.
    fn copy(&mut self, count: usize, hosts: &mut Vec<HostEntry>, list: &mut ListWriter) {
        if count == 0 {
            return;
        }

        let start = self.offset + 1;
        let entries = &self.hosts.as_slice()[..count];
        self.offset += entries.iter().map(|(bytes, _)| 1 + bytes).sum::<usize>();
        hosts.extend(self.hosts.by_ref().take(count));
        list.begin_element()
            .extend_from_slice(&self.json[start..self.offset]);
    }

    /// Leaves out the next host if it has this address, and returns its entry.
    fn skip(&mut self, address: &Address) -> Option<HostEntry> {
        let (bytes, host) = self.hosts.as_slice().first()?;
        if host.address != *address {
            return None;
        }
        self.offset += 1 + bytes;
        self.hosts.next()
    }
}

/// All instances that lists of a service may show, at one revision.
#[derive(Debug, Default)]
pub(super) struct EncodedService {
    /// The number of the last change that is encoded here. `None` if the service is unlisted,
    /// because the history then does not record its changes.
    cursor: Option<u64>,
    threshold: Option<f64>,
    /// In the order of lists.
    hosts: Vec<HostEntry>,
    /// The JSON array of all hosts. Exactly one byte, a bracket or a comma, precedes each host.
    json: Bytes,
    totals: HostTotals,
}

impl EncodedService {
    /// The approximate memory of the JSON and of the host entries, which counts against the cache
    /// budget.
    pub(super) fn bytes(&self) -> usize {
        self.json.len() + self.totals.bytes
    }

    /// Whether `list` uses the same buffer as the full list, and so needs no memory of its own.
    pub(super) fn shares(&self, list: &EncodedHosts) -> bool {
        self.json.as_ptr() == list.hosts.as_ptr()
    }

    /// Brings the encoding to the state of `view`, which may be newer or older. Encodes only the
    /// instances that differ if the history names them, and all instances otherwise.
    pub(super) fn update_to(&mut self, views: &Views, service: &Service, view: &ServiceView) {
        let key = &*service.key;
        let cursor = view.listed.then_some(view.last_change);
        let changed = match (self.cursor, cursor) {
            (Some(from), Some(to)) => changed_between(views, from.min(to), from.max(to)),
            _ => None,
        };
        self.cursor = cursor;
        self.threshold = view.threshold();

        match changed {
            Some(changed) if changed.is_empty() => {}
            Some(changed) => self.replace(key, view, &changed),
            None => self.encode_all(key, view),
        }
    }

    /// Builds the list from all instances of the service.
    fn encode_all(&mut self, key: &ServiceKey, view: &ServiceView) {
        let mut list = ListWriter::with_capacity(self.json.len());
        self.hosts = view
            .visible()
            .filter_map(|(client, shown)| list.encode(key, view, client, &shown))
            .collect();
        self.json = list.finish();

        self.totals = HostTotals::default();
        for entry in &self.hosts {
            self.totals.add(entry);
        }
    }

    /// Rebuilds the list: encodes the instances at the `changed` addresses, which must be sorted,
    /// and copies the bytes of all others.
    fn replace(&mut self, key: &ServiceKey, view: &ServiceView, changed: &[Address]) {
        let mut old = OldList {
            hosts: std::mem::take(&mut self.hosts).into_iter(),
            json: std::mem::take(&mut self.json),
            offset: 0,
        };

        // Leave room for new hosts that are twice as long as the others.
        let room = 2 * changed.len() * old.json.len() / old.hosts.len().max(1);
        let mut list = ListWriter::with_capacity(old.json.len() + room);
        self.hosts.reserve_exact(old.hosts.len() + changed.len());

        // Copy the unchanged hosts up to each changed address, and encode only that host again.
        for address in changed {
            old.copy(old.count_before(address), &mut self.hosts, &mut list);
            if let Some(replaced) = old.skip(address) {
                self.totals.subtract(&replaced);
            }
            if let Some((client, shown)) = view.instance(address)
                && let Some(entry) = list.encode(key, view, &client, &shown)
            {
                self.totals.add(&entry);
                self.hosts.push(entry);
            }
        }

        old.copy(old.hosts.len(), &mut self.hosts, &mut list);
        self.json = list.finish();
    }

    /// Selects the hosts of a list, without copying their JSON. [`Self::rules`] says which.
    pub(super) fn select(&self, selection: &Selection) -> SelectedHosts<'_> {
        let count = self.hosts.len();
        let healthy = count - self.totals.failed;
        if *selection != Selection::default()
            || self.totals.ejected > 0
            || is_protected(self.threshold, healthy, count)
        {
            return self.filter_hosts(&self.rules(selection));
        }

        // Most readers get the full list as it is.
        SelectedHosts {
            json: &self.json,
            runs: vec![],
            shown_as_healthy: vec![],
            count,
            protected: false,
            bytes: self.json.len(),
            fingerprint: self.totals.hash,
        }
    }

    /// Decides which hosts a selection gets. Its labels are ignored if no healthy host has them. If
    /// the result reaches the protection threshold, its unhealthy hosts are shown as healthy, as in
    /// Nacos. Suspicion never takes the last available host from a Nacos client.
    fn rules<'a>(&self, selection: &'a Selection) -> ListRules<'a> {
        // Callers whose own hosts are all ejected get those with other labels.
        let mut labels = None;
        let mut is_widened_by_suspicion = false;
        if !selection.labels.is_empty() {
            let with_labels = self.count(&selection.filter, Some(&selection.labels));
            is_widened_by_suspicion = with_labels.are_all_ejected();
            if with_labels.healthy > 0 && !is_widened_by_suspicion {
                labels = Some(&selection.labels);
            }
        }

        let counts = self.count(&selection.filter, labels);
        ListRules {
            selection,
            labels,
            protected: !is_widened_by_suspicion && counts.is_protected(self.threshold, selection),
            // The limit on ejections leaves an available instance in each cluster, but a failover
            // to a linked site may hide that instance.
            needs_ejected: selection.audience == Audience::NacosClients && counts.are_all_ejected(),
        }
    }

    /// Counts the hosts that are in these clusters and, unless `labels` is `None`, have them.
    fn count(&self, clusters: &ClusterFilter, labels: Option<&RequiredLabels>) -> HealthCounts {
        let mut counts = HealthCounts::default();
        for (_, host) in &self.hosts {
            if !host.matches(clusters, labels) {
                continue;
            }
            counts.available += usize::from(host.is_available);
            match host.health {
                HostHealth::Healthy => counts.healthy += 1,
                HostHealth::Ejected => counts.ejected += 1,
                HostHealth::Failed => counts.failed += 1,
            }
        }
        counts
    }

    /// Does the work of [`Self::select`] for a list that may differ from the full one.
    fn filter_hosts(&self, rules: &ListRules<'_>) -> SelectedHosts<'_> {
        // Find the bytes of the selected hosts. Neighbours form one run, which is copied at once.
        let mut runs = Vec::<Range<usize>>::new();
        let mut shown_as_healthy = Vec::new();
        let mut count = 0;
        let mut end = 0;
        let mut hash = 0_u64;
        for (bytes, host) in &self.hosts {
            // A bracket or a comma comes before each host.
            let range = end + 1..end + 1 + bytes;
            end = range.end;
            match rules.appearance(host) {
                Appearance::AsEncoded => {}
                Appearance::AsHealthy => shown_as_healthy.push(range.clone()),
                Appearance::LeftOut => continue,
            }

            count += 1;
            hash = hash.wrapping_add(host.hash);
            match runs.last_mut() {
                Some(run) if run.end + 1 == range.start => run.end = range.end,
                _ => runs.push(range),
            }
        }

        // The hashes are those of the hosts as they were encoded, so each rule that rewrites their
        // health must change the fingerprint too.
        let rewrites = u64::from(rules.protected) + 2 * u64::from(rules.needs_ejected);
        let bytes = Self::joined_len(&runs, shown_as_healthy.len());

        SelectedHosts {
            json: &self.json,
            runs,
            shown_as_healthy,
            count,
            protected: rules.protected,
            bytes,
            fingerprint: hash ^ rewrites,
        }
    }

    /// The length of the JSON array that joins `runs`, once `"healthy":false` has become
    /// `"healthy":true` in `shown_as_healthy` hosts.
    fn joined_len(runs: &[Range<usize>], shown_as_healthy: usize) -> usize {
        let host_bytes: usize = runs.iter().map(Range::len).sum();
        let commas = runs.len().saturating_sub(1);
        let saved_bytes = shown_as_healthy * ("false".len() - "true".len());
        "[]".len() + host_bytes + commas - saved_bytes
    }

    /// Panics unless following the history gave the same as encoding everything.
    pub(super) fn assert_invariants(&self, views: &Views, service: &Service, view: &ServiceView) {
        let mut whole = Self::default();
        whole.update_to(views, service, view);
        assert!(
            (&self.hosts, &self.json) == (&whole.hosts, &whole.json),
            "the history has all changes of {}",
            service.key
        );
        assert_eq!(self.totals, whole.totals, "the totals follow the changes");
    }
}

/// The sorted addresses of the instances of a service that changed after change `first`, up to its
/// change `last`. `None` if the whole service must be encoded again, for example because its
/// settings changed or the history no longer goes back that far.
fn changed_between(views: &Views, first: u64, last: u64) -> Option<Vec<Address>> {
    let mut addresses = Vec::new();
    let changes = views.history.lock().of_service(first, last)?;
    for change in changes {
        match change {
            ServiceDelta::Instance(address) => addresses.push(*address),
            ServiceDelta::Hidden | ServiceDelta::Standby(_) => {}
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
    /// The byte ranges of the selected hosts in `json`, with adjacent hosts merged. May be empty if
    /// all hosts are selected.
    runs: Vec<Range<usize>>,
    /// The byte ranges of the unhealthy hosts that the list shows as healthy.
    shown_as_healthy: Vec<Range<usize>>,
    count: usize,
    protected: bool,
    /// The length of the list.
    pub(super) bytes: usize,
    /// See [`EncodedHosts::fingerprint`].
    pub(super) fingerprint: u64,
}

impl SelectedHosts<'_> {
    /// Builds the JSON array of the selected hosts. If it equals the full list, the buffer is
    /// shared instead of copied.
    pub(super) fn join(self) -> EncodedHosts {
        let hosts = if self.bytes == self.json.len() {
            self.json.clone()
        } else {
            self.copy()
        };
        debug_assert_eq!(hosts.len(), self.bytes);
        EncodedHosts {
            hosts,
            compressed: None,
            count: self.count,
            protected: self.protected,
            fingerprint: self.fingerprint,
        }
    }

    /// Copies the selected hosts into a new JSON array, and rewrites those shown as healthy.
    fn copy(&self) -> Bytes {
        let mut list = ListWriter::with_capacity(self.bytes);
        let mut shown_as_healthy = self.shown_as_healthy.iter().peekable();
        for run in &self.runs {
            let out = list.begin_element();
            let mut start = run.start;
            while let Some(host) = shown_as_healthy.next_if(|host| host.end <= run.end) {
                out.extend_from_slice(&self.json[start..host.start]);
                append_as_healthy(out, &self.json[host.clone()]);
                start = host.end;
            }
            out.extend_from_slice(&self.json[start..run.end]);
        }
        list.finish()
    }
}
