//! A node as one value. [`Node::handle`] takes all inputs, and [`Node::poll`] returns all that the
//! node does by itself.
//!
//! A request changes the registry. The other parts follow its changes, and then the caller gets the
//! reply. Time is an argument and nothing is random, so that tests can simulate a node. It has no
//! sockets, files or clocks.

mod address_reuse;
mod beat;
mod cluster;
mod committed;
mod disconnect;
mod dry_run;
mod error;
mod evacuation;
mod fuzzy_watch;
mod input;
mod loading;
mod merge;
mod output;
mod pause;
mod policy;
mod polling;
mod probes;
mod proxy_outage;
mod publish;
mod reader;
mod replicas;
mod subscribe;
mod suspicion;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
pub use dry_run::DryRun;
pub use error::NodeError;
pub use input::Input;
pub use output::{Beat, MemberDetail, Output, Reply};
pub use polling::Poll;
pub use publish::{Write, WriteOperation};
pub use reader::{ListSnapshot, Namespaces, Reader};
use roster_model::{
    Cause, ClientId, ClusterVersion, HybridClock, HybridTime, Incarnation, Millis, NamespaceQuotas,
    NodeId, Now, SharedClock, SteadyTime, Tick, Version, WatchedName, limits,
};
use strum::{IntoDiscriminant as _, VariantNames as _};

use self::{address_reuse::AddressReuse, proxy_outage::ProxyOutages};
use crate::{
    NamespaceCounts,
    acl::Visibility,
    distro::{ClientHold, Distro, DistroCounts, LeaseSettings},
    health::{Beats, HealthCounts, ProbeCounts, ProbeScheduler, StatusSync},
    membership::{MemberSettings, Members},
    node::{evacuation::Evacuator, loading::Loading, pause::PauseDetector},
    push::{FuzzyWatches, PushCounts, PushEngine, PushSettings},
    registry::{
        Change, ClientNo, NamespaceSizes, Registry, RegistryLimits, RegistrySize, ServiceNo,
        TraceEntry,
    },
    serving::{PortFacts, RaftFacts, ServingPolicy},
    task::DelayedTasks,
};

/// Settings of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeSettings {
    /// Limits of the registry.
    pub registry: RegistryLimits,
    /// Times and sizes of pushes.
    pub push: PushSettings,
    /// Times for members.
    pub member: MemberSettings,
    /// The most bytes of the content of one config.
    pub max_config_bytes: usize,
    /// How long instances stay while their clients reconnect.
    pub leases: LeaseSettings,
    /// The longest time that a starting node waits for the data of the others.
    pub startup_sync_timeout: Millis,
    /// Whether the node notes what happens, for [`Node::take_trace`].
    pub trace: bool,
}

impl NodeSettings {
    /// The recommended settings.
    pub const DEFAULT: Self = Self {
        registry: RegistryLimits {
            empty_service_retention: 60_000,
            encodings: 64 << 20,
            client: 64 << 20,
            metadata: 64 << 10,
        },
        push: PushSettings::DEFAULT,
        member: MemberSettings::DEFAULT,
        max_config_bytes: limits::CONFIG_BYTES,
        leases: LeaseSettings::DEFAULT,
        // A shorter wait would leave out clients that may still come back.
        startup_sync_timeout: LeaseSettings::DEFAULT.node.longest(),
        trace: false,
    };
}

/// The identity of a node, and the other members that it knows at its start.
#[derive(Clone, Debug)]
pub struct Membership {
    /// This node.
    pub this: NodeId,
    /// The main address of this node.
    pub address: CompactString,
    /// Main addresses of the others, until [`Input::Membership`] changes them.
    pub peers: Vec<CompactString>,
    /// Whether the node is new in an existing cluster. It serves when it has the data of the
    /// others.
    pub joins: bool,
}

/// The gauges and counters of a node, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// How much the registry has.
    pub size: RegistrySize,
    /// How many configs there are.
    pub configs: usize,
    /// About the memory of all configs.
    pub config_bytes: usize,
    /// Counts of pushes.
    pub pushes: PushCounts,
    /// Services and subscribers that wait for a push.
    pub pending_pushes: usize,
    /// Counts of heartbeats.
    pub health: HealthCounts,
    /// Counts of probes.
    pub probes: ProbeCounts,
    /// Counts of the replication.
    pub distro: DistroCounts,
    /// Publications that other nodes own.
    pub copies: usize,
    /// Changes of the registry, in the order of the variants of [`Change`].
    pub changes: [u64; Change::VARIANTS.len()],
    /// The longest time that the node's lock was held. The runtime sets it.
    pub longest_hold: Duration,
    /// The sum of all times that the node's lock was held. The runtime sets it.
    pub total_hold: Duration,
}

/// The main gauges of [`Stats`] for each namespace.
#[derive(Clone, Debug)]
pub struct NamespaceStats {
    /// How much the registry has.
    pub sizes: NamespaceSizes,
    /// How many configs there are.
    pub configs: NamespaceCounts,
}

/// What counts against the limits that the engine enforces.
#[derive(Debug)]
pub struct QuotaStats {
    /// The quotas of namespaces.
    pub quotas: Arc<NamespaceQuotas>,
    /// The instances that count against them, including copies from earlier connections.
    pub instances: NamespaceCounts,
    /// The configs that count against them.
    pub configs: NamespaceCounts,
    /// The bytes that a gRPC client may use.
    pub client_limit: usize,
    /// The user with the most fuzzy watch patterns, their number, and its limit.
    pub patterns: Option<(Visibility, usize, usize)>,
    /// The client with the most patterns, and their number.
    pub client_patterns: Option<(ClientId, usize)>,
}

/// The whole state of one node: the registry, and the parts that replicate, push and expire its
/// content.
#[derive(Debug)]
pub struct Node {
    registry: Registry,
    push: PushEngine,
    /// Fuzzy watches.
    fuzzy_watches: FuzzyWatches,
    beats: Beats,
    pending_suspicions: BTreeMap<ClientId, suspicion::PendingSuspicion>,
    /// What was deregistered a moment ago: hashes of service and client.
    recent_deregistrations: DelayedTasks<u64, ()>,
    probes: ProbeScheduler,
    /// Replicates health statuses.
    status_sync: StatusSync,
    /// Subscriptions that last only while they are polled, each with the time of its last poll or
    /// ack, and the source address of that poll.
    polling: DelayedTasks<(ServiceNo, ClientNo), (Tick, IpAddr)>,
    clock: SharedClock,
    reader: Arc<Reader>,
    policy: Arc<ServingPolicy>,
    /// The last [`Input::Raft`].
    raft_facts: RaftFacts,
    /// The last [`Input::Port`] of each port.
    ports: PortFacts,
    /// The last [`Input::QuorumWithoutThisNode`].
    has_quorum_without_this_node: bool,
    members: Members,
    distro: Distro,
    address_reuse: AddressReuse,
    /// None once this node serves.
    loading: Option<Loading>,
    startup_sync_timeout: Millis,
    pause: PauseDetector,
    evacuator: Evacuator,
    /// Held clients whose subscriptions are still being removed.
    holds: BTreeMap<ClientNo, ClientHold>,
    /// When local clients registered again what they had published over a lost connection.
    reconnected: BTreeMap<ClientNo, Tick>,
    /// The publications that have outlived their successors, each with the cause to record when it
    /// is removed too. If its node was reachable then, so that it may be alive, the time is kept.
    successor_ends: BTreeMap<(ServiceNo, ClientNo), (Option<Tick>, Cause)>,
    /// The local publications whose rank is that of their program's earlier connection.
    kept_ranks: BTreeSet<(ServiceNo, ClientNo)>,
    proxy_outages: ProxyOutages,
    cluster_version: ClusterVersion,
    /// While a forwarded write is applied: the time at which the first node received it. Its
    /// version gets that time.
    forwarded_write_time: Option<SteadyTime>,
    /// Whether the node leaves, and `Output::Left` is still to come.
    awaits_leave_acks: bool,
    /// Outputs that inputs have caused. The next poll returns them.
    outputs: Vec<Output>,
    changes: [u64; Change::VARIANTS.len()],
}

impl Membership {
    /// A cluster of one node.
    pub fn alone(this: NodeId, address: impl Into<CompactString>) -> Self {
        Self {
            this,
            address: address.into(),
            peers: Vec::new(),
            joins: false,
        }
    }
}

impl Node {
    /// An empty node. `stored` is the ceiling of the hybrid clock on disk. All timestamps will be
    /// above it, so they never go back after a restart.
    pub fn new(settings: NodeSettings, membership: Membership, now: Now, stored: Millis) -> Self {
        let clock = SharedClock::new(HybridClock::above(stored, now.tick).into());
        let mut registry = Registry::new(settings.registry);
        if settings.trace {
            registry.enable_trace();
        }

        let Membership {
            this,
            address,
            peers,
            joins,
        } = membership;
        let this = Incarnation {
            node: this,
            since: clock.lock().now(now),
        };

        let loading = if joins {
            // The time limit begins only when the cluster has admitted this node.
            Some(Loading::new(None, now.tick))
        } else if peers.is_empty() {
            None
        } else {
            let until = now.tick + settings.startup_sync_timeout;
            Some(Loading::new(Some(until), now.tick))
        };

        let mut node = Self {
            policy: Arc::default(),
            raft_facts: RaftFacts::default(),
            ports: PortFacts::default(),
            has_quorum_without_this_node: true,
            startup_sync_timeout: settings.startup_sync_timeout,
            members: Members::new(settings.member, this, address, &peers, joins),
            distro: Distro::new(this, settings.leases),
            address_reuse: AddressReuse::default(),
            loading,
            pause: PauseDetector::new(now.tick),
            evacuator: Evacuator::default(),
            holds: BTreeMap::new(),
            reconnected: BTreeMap::new(),
            kept_ranks: BTreeSet::new(),
            successor_ends: BTreeMap::new(),
            proxy_outages: ProxyOutages::default(),
            cluster_version: ClusterVersion::FIRST,
            forwarded_write_time: None,
            awaits_leave_acks: false,
            outputs: Vec::new(),
            reader: Arc::new(Reader::new(
                registry.views().clone(),
                clock.clone(),
                settings.max_config_bytes,
            )),
            registry,
            push: PushEngine::new(settings.push),
            fuzzy_watches: FuzzyWatches::new(settings.push),
            recent_deregistrations: DelayedTasks::default(),
            beats: Beats::default(),
            pending_suspicions: BTreeMap::new(),
            probes: ProbeScheduler::new(),
            status_sync: StatusSync::default(),
            polling: DelayedTasks::default(),
            clock,
            changes: [0; Change::VARIANTS.len()],
        };
        node.update_policy(now.tick);
        node
    }

    /// Applies one input, and returns the reply for its sender. Sends nothing: pushes and messages
    /// come from a later [`Node::poll`], so check [`Node::next_deadline`] afterwards. An error
    /// means that the requested change was not made.
    pub fn handle(&mut self, now: Now, input: Input) -> Result<Reply, NodeError> {
        self.check_policy(&input)?;

        match input {
            // Connections of clients.
            Input::Connect(client, attributes) => {
                self.change(now, Cause::Client, |registry| {
                    registry.connect(&client, attributes);
                });
                self.evacuator.connected(now.tick, client, &self.registry);
            }
            Input::Watching(client) => self.evacuator.connected(now.tick, client, &self.registry),
            Input::Disconnect(client, reason) => self.disconnect(now, &client, reason),
            Input::DetectionAnswered { client, sent } => self.detection_answered(&client, sent),
            Input::Suspect(client) => self.suspect(now, client),
            Input::ClearSuspicion(client) => self.clear_suspicion(now, client),

            // Registrations and health.
            Input::Write(write) => return self.write(now, write),
            Input::Forwarded { valid, write } => return self.forwarded(now, valid, write),
            Input::DeregisterHeld {
                client,
                service,
                instance,
            } => self.deregister_held(now, &client, &service, *instance),
            Input::BeatServed { client, service } => {
                return Ok(self.beat_served(now.tick, &client, &service));
            }
            Input::Probed { probe, result } => self.probed(now, probe, result),

            // Subscribers of services, and listeners of configs.
            Input::Subscribe {
                client,
                service,
                clusters,
                app,
                compression,
            } => return self.subscribe(now, &client, &service, clusters, &app, compression),
            Input::Unsubscribe {
                client,
                service,
                clusters,
            } => return self.unsubscribe(now, &client, &service, &clusters),
            Input::Poll(poll) => return self.answer_poll(now, poll),
            Input::Listen {
                client,
                recipient,
                configs,
            } => {
                self.change(now, Cause::Client, |registry| {
                    registry.listen(&client, &recipient, &configs)
                })?;
            }
            Input::LongPoll { client } => return Ok(self.long_poll_arrived(now.tick, client)),
            Input::Unlisten { client, configs } => {
                self.change(now, Cause::Client, |registry| {
                    registry.unlisten(&client, &configs);
                });
            }

            // Fuzzy watches.
            Input::FuzzyWatch {
                client,
                pattern,
                visibility,
                initial,
            } => {
                let client = self.registry.connected(&client)?;
                self.fuzzy_watches
                    .watch(client, &pattern, visibility, initial)?;
            }
            Input::FuzzySync {
                client,
                pattern,
                names,
                last,
            } => {
                if let Some(client) = self.registry.client_no(&client) {
                    self.fuzzy_watches
                        .queue_differences(now.tick, client, &pattern, names, last);
                }
            }
            Input::CancelFuzzyWatch { client, pattern } => {
                if let Some(client) = self.registry.client_no(&client) {
                    self.fuzzy_watches.cancel(client, &pattern);
                }
            }

            // Pushes and their acks.
            Input::Encoded(pushes) => {
                self.push
                    .encoded(now, *pushes, &self.registry, &self.clock, &mut self.outputs);
                self.trace_push_events(now);
            }
            Input::Acked {
                client,
                push,
                success,
            } => return Ok(self.acked(now, &client, push, success)),
            Input::AckedByUdp { from, push } => {
                return Ok(Reply::Acked(self.acked_by_udp(now.tick, from, push)));
            }
            Input::FindUnacked {
                service,
                before,
                after,
            } => return Ok(self.unacked(&service, before, after)),

            // Persistent data, which goes through Raft.
            Input::Validate(proposal) => return self.validate(now, proposal),
            Input::Committed(changes) => self.committed(now, changes),
            Input::FindExpired { after } => {
                let (keys, last) = self.registry.find_expired(now.tick, after);
                return Ok(Reply::Expired(keys, last));
            }
            Input::Raft(facts) => {
                self.raft_facts = facts;
                self.update_policy(now.tick);
            }

            // Other members.
            Input::Membership { members } => self.membership(now, members),
            Input::Health(report) => self.members.set_health(now.tick, report),
            Input::QuorumWithoutThisNode(has_quorum) => {
                self.has_quorum_without_this_node = has_quorum;
                self.update_policy(now.tick);
            }
            Input::Dialing(is_dialing) => self.set_dialing(now.tick, is_dialing),
            Input::Linked { address, peer } => self.linked(now, &address, peer),
            Input::Unlinked { address, vacant } => self.unlinked(now, &address, vacant),
            Input::Peer {
                address,
                from,
                message,
            } => self.receive_message(now, &address, from, Some(message)),
            Input::Receiving { address, from } => self.receive_message(now, &address, from, None),
            Input::State(id) => {
                let state = self.distro.state(now.tick, &id, &self.registry);
                return Ok(Reply::State(state));
            }
            Input::Learn(state) => self.apply_forwarded_result(now, &state)?,
            Input::Leave => self.leave(now),

            // The disk of this node.
            Input::Restore { at, states } => self.restore(now, at, states),
            Input::ReadJournal { all } => {
                if let Some(batch) = self.journal_batch(now, all) {
                    return Ok(Reply::JournalBatch(batch));
                }
            }
            Input::CeilingStored(ceiling) => self.ceiling_stored(now, ceiling),

            // Load, ports and settings.
            Input::Port(port, state) => {
                self.ports.set(port, state);
                self.update_policy(now.tick);
            }
            Input::QueueDelay(delay) => {
                self.beats.queue_delay = delay;
                self.push.queue_delay = delay;
            }
            Input::Quotas(quotas) => {
                self.reader.configs.write().quotas = quotas.clone();
                self.registry.set_quotas(quotas);
            }
            Input::Switch(switch) => self.update_switches(|switches| switches.set(switch)),
        }
        Ok(Reply::Done)
    }

    /// Does a bounded part of the timed work, and appends what the runtime must send or do to
    /// `out`. Call it again at [`Node::next_deadline`].
    pub fn poll(&mut self, now: Now, out: &mut Vec<Output>) {
        self.detect_pause(now);
        let elapsed = self.pause.record_run(now.tick);

        // Expiry comes before the pushes, so that lists do not show silent instances for longer.
        if self.registry.next_due().is_some_and(|due| due <= now.tick) {
            self.change(now, Cause::Client, Registry::expire);
        }
        if self.beats.next_due().is_some_and(|due| due <= now.tick) {
            self.expire_silent(now);
        }
        self.end_reused_leases(now);
        self.apply_suspicions(now);
        self.expire_unpolled(now);
        self.remove_dead_proxied_clients(now);

        self.poll_cluster(now, elapsed, out);
        self.push_fuzzy_updates(now, out);
        if self.probes.next_due().is_some_and(|due| due <= now.tick) {
            self.poll_probes(now, out);
        }

        // Schedule the refreshes: pushes that are due although the list is unchanged.
        self.push.refresh_some(now.tick, |subscribed_at| {
            self.members.may_have_come_from_absent(subscribed_at)
        });
        self.push.poll(now, &self.registry, &self.clock, out);
        self.trace_push_events(now);
    }

    /// When [`Node::poll`] has something to do. None if it waits for inputs only.
    pub fn next_deadline(&self) -> Option<Tick> {
        let deadlines = [
            self.registry.next_due(),
            self.beats.next_due(),
            (!self.pending_suspicions.is_empty()).then_some(Tick(0)),
            self.polling.next_due(),
            self.address_reuse.next_due(),
            self.push.next_due(),
            self.probes.next_due(),
            self.status_sync.next_due(),
            self.fuzzy_updates_due(),
            self.proxy_outages.next_due(),
            self.members.registration_wait.end(),
            self.cluster_due(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// The hybrid time, in milliseconds since the Unix epoch: a wall clock that never goes back,
    /// and follows the fastest clock of the cluster.
    pub fn time(&self, now: Now) -> Millis {
        self.clock.lock().now(now)
    }

    /// The time of the steady clock at a tick. All nodes share that clock, and order writes by it.
    pub fn steady_time(&self, now: Tick) -> SteadyTime {
        self.members.clock.at(now)
    }

    /// The handle through which any thread reads this node without its lock.
    pub fn reader(&self) -> &Arc<Reader> {
        &self.reader
    }

    /// Passes the events of the push engine to the flight recorder, such as that all subscribers
    /// have acknowledged a change.
    fn trace_push_events(&mut self, now: Now) {
        for (service, event) in self.push.take_events() {
            // An ack changes nothing in the registry, whose time is still that of its last change.
            self.registry
                .advance(now.tick, HybridTime::at(self.time(now)));
            self.registry.trace_push(service, event);
        }
    }

    /// Whether the flight recorder has entries that [`Node::take_trace`] has not taken yet.
    pub fn has_trace(&self) -> bool {
        self.registry.has_trace()
    }

    /// Moves the new entries for the flight recorder into `entries`, which must be empty. Returns
    /// how many entries were dropped since the last call.
    pub fn take_trace(&mut self, entries: &mut Vec<TraceEntry>) -> u64 {
        self.registry.take_trace(entries)
    }

    /// The current gauges and counters, for metrics.
    pub fn stats(&self) -> Stats {
        let configs = self.reader.configs();
        Stats {
            size: self.registry.size(),
            configs: configs.len(),
            config_bytes: configs.bytes(),
            pushes: self.push.counts(),
            pending_pushes: self.push.pending(),
            health: self.beats.counts(),
            probes: self.probes.counts(),
            distro: self.distro.counts(&self.members),
            copies: self.distro.replica_count(),
            changes: self.changes,
            longest_hold: Duration::ZERO,
            total_hold: Duration::ZERO,
        }
    }

    /// A snapshot of the main gauges of each namespace. It takes constant time.
    pub fn namespace_stats(&self) -> NamespaceStats {
        NamespaceStats {
            sizes: self.registry.namespace_sizes.clone(),
            configs: self.reader.configs().counts,
        }
    }

    /// A snapshot of what counts against the engine's limits.
    pub fn quota_stats(&self) -> QuotaStats {
        QuotaStats {
            quotas: self.registry.quota.limits.clone(),
            instances: self.registry.quota.counts.clone(),
            configs: self.reader.configs().quota_usage,
            client_limit: self.registry.client_limit(),
            patterns: self.fuzzy_watches.largest_user(),
            client_patterns: self
                .fuzzy_watches
                .largest_client()
                .map(|(client, count)| (self.registry.client(client).id.clone(), count)),
        }
    }

    /// Panics if a part of the node, such as the push engine or Distro, contradicts itself or the
    /// registry. This is a check for tests, and it reads all data.
    pub fn assert_invariants(&self) {
        self.registry.assert_invariants();
        self.push.assert_invariants(&self.registry);
        self.fuzzy_watches.assert_invariants();
        self.beats.assert_invariants(&self.registry);
        self.probes.assert_invariants(&self.registry);
        self.assert_polling_invariants();
        self.distro.assert_invariants(&self.registry);
        self.members.assert_invariants();
    }

    /// Runs `change` on the registry, and passes the resulting events to the push engine, Distro,
    /// heartbeats, probes and watches. Every change goes through here, so no part can miss one.
    /// `cause` decides the new version, and whether the change is replicated.
    fn change<T>(&mut self, now: Now, cause: Cause, change: impl FnOnce(&mut Registry) -> T) -> T {
        let is_local = !cause.is_replicated();
        self.begin_change(now, cause);
        let result = change(&mut self.registry);
        self.finish_change(now, is_local);
        result
    }

    /// Gives the registry the time and the cause of its next change.
    fn begin_change(&mut self, now: Now, cause: Cause) {
        // Only a starting node gets health statuses before their instances.
        if !self.is_starting() {
            self.status_sync.early.clear();
        }

        let revision = self.clock.lock().issue(now, HybridTime::default());
        self.registry.advance(now.tick, revision);
        self.registry.set_cause(cause);
    }

    /// Passes on what the registry has changed. If the change `is_local`, no other node knows of it
    /// yet, so Distro must send it.
    fn finish_change(&mut self, now: Now, is_local: bool) {
        // The registry restores an earlier cause when it continues the removal of a client.
        let cause = self.registry.cause().clone();
        let changes = self.registry.take_changes();

        let mut published = Vec::new();
        for change in changes.events {
            self.dispatch_change(now, change);
            if is_local {
                self.replicate_change(now, change, &cause);
            }
            // A health status may have arrived before the publication that it is about.
            if let Change::ClientChanged { service, client } = change
                && !self.status_sync.early.is_empty()
            {
                published.push((service, client));
            }
        }
        // Watchers are also woken if only the history of a service changed, which needs no push.
        if self.reader.is_watched() {
            self.outputs
                .extend(changes.unpushed.into_iter().map(Output::ServiceChanged));
        }

        // These steps may change the registry again, so they wait until all events are passed on.
        for (service, client) in published {
            self.apply_early_statuses(now, service, client);
        }
        // Start the leases of the disconnected clients that have only publications left.
        for client in changes.orphaned {
            self.detach(client);
        }
        // A change that a heartbeat caused does not count as a write of the client.
        let by_client = is_local && cause != Cause::Heard;
        self.hand_over_ended_publications(now, changes.ended, &cause, by_client);

        self.trace_push_events(now);
    }

    /// Tells the push engine, the watches and the health checks of one event of the registry.
    fn dispatch_change(&mut self, now: Now, change: Change) {
        self.changes[change.discriminant() as usize] += 1;
        self.push.handle_change(now.tick, change, &self.registry);

        match change {
            Change::ServiceChanged(service) if self.reader.is_watched() => {
                let key = self.registry.service(service).key.clone();
                self.outputs.push(Output::ServiceChanged(key));
            }
            Change::ServiceAppeared(service) | Change::ServiceDisappeared(service) => {
                self.fuzzy_watches
                    .changed(|| WatchedName::Service(self.registry.service(service).key.clone()));
            }
            Change::ClientUnsubscribed { service, client } => {
                self.polling.remove((service, client));
            }
            Change::ClientDeregistered { service, client } => {
                self.probes.forget((service, client));
                self.beats.forget(service, client);
                self.evacuator.forget_beats(service, client);
            }
            Change::ClientChanged { service, client } => {
                self.probes.update_schedule(
                    now.tick,
                    self.time(now),
                    (service, client),
                    &self.registry,
                );
            }
            _ => {}
        }
    }

    /// The time for the version of the current write. A forwarded write counts from when the first
    /// node received it.
    fn write_time(&self, now: Now) -> SteadyTime {
        self.forwarded_write_time
            .unwrap_or(self.steady_time(now.tick))
    }

    /// If the event wrote or removed a publication, gives it a new version, and schedules it for
    /// all members.
    fn replicate_change(&mut self, now: Now, change: Change, cause: &Cause) {
        let clock = &self.clock;
        let node = self.members.cluster().this.node;
        let written_at = self.write_time(now);
        let next_version = |before: Version| match cause {
            Cause::Silence(_) => before.after_timeout(node),
            Cause::Heard | Cause::Unanswered | Cause::Answered => {
                before.after_heartbeat(clock.lock().issue(now, before.heard), node)
            }
            _ => before.after_write(written_at, clock.lock().issue(now, before.heard), node),
        };

        match change {
            Change::ClientChanged { service, client } => self.distro.record_write(
                now.tick,
                (service, client),
                &self.registry,
                &mut self.members,
                next_version,
            ),
            Change::ClientDeregistered { service, client } => self.distro.record_removal(
                now.tick,
                (service, client),
                &mut self.members,
                cause,
                next_version,
            ),
            _ => {}
        }
    }
}
