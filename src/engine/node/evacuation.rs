//! Evacuation: a node moves its clients to other nodes, for as long as its serving policy says so
//! (`docs/design/liveness.md`).
//!
//! The hard case is a node that is cut off. The other nodes take it for dead, and remove its
//! instances when their leases end. So its providers must register there before that. But this node
//! may as well be the last one that runs. It therefore rejects no client, keeps the instances of
//! those that have left, and asks a client less and less often if it keeps returning.
//!
//! A node that knows a better one, or is outside the cluster, lets no client return.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use roster_model::{ClientId, Fingerprint, Millis, SdkProfile, ServiceKey, Tick};
use roster_wire::peer::{MemberState, Phase};

use crate::{
    node::{Node, Output, Reply},
    registry::{ClientNo, Registry, ServiceNo},
    serving::{Clients, ServingPolicy},
    task::DelayedTasks,
};

/// How long the node is cut off before the evacuation begins. After a cut of 5 s, the nodes have
/// reconnected by then. The shortest node lease leaves 12 s more for the moves.
const START_MILLIS: Millis = 8_000;
/// The same for a node that knows a better one. Two members that find that their data differs fence
/// themselves within this time of each other, and then neither is better.
const REDIRECT_START_MILLIS: Millis = 4_000;

/// The rate: [`MOVES_PER_BATCH`] clients in this time, or 1,000 a second.
const BATCH_MILLIS: Millis = 50;
const MOVES_PER_BATCH: usize = 50;
/// How many connections one batch sorts into providers and others.
const SCANNED_PER_BATCH: usize = 2_000;

/// The time for a new client to register. Many applications exit if that fails at their start.
const NEW_CLIENT_MILLIS: Millis = 3_000;
/// The pause after the first returns of a client, which may be the bad luck of a load balancer.
const FAST_RETRY_MILLIS: Millis = 1_000;
/// The pauses after further returns. The last one is repeated.
const BACKOFF_MILLIS: [Millis; 4] = [15_000, 60_000, 240_000, MAX_BACKOFF_MILLIS];
const MAX_BACKOFF_MILLIS: Millis = 300_000;
/// So many clients must have returned before their share says that there is no other node.
const MIN_RETURNS: usize = 32;
/// A node that reaches so many other members is part of a large minority. Its new clients mostly
/// come from those members, and would go round all of them before any saw them return.
const LARGE_MINORITY_PEERS: usize = 2;
/// For so long, even a large minority passes new clients on at once, to save their leases.
const URGENT_MILLIS: Millis = 20_000;
/// The most departures that are remembered.
const MAX_DEPARTURES: usize = 200_000;
/// At the slowest, one of so many heartbeats or long polls in a row is redirected.
const MAX_STREAK: u32 = 64;
/// How often a client renews its long poll for configs.
const LONG_POLL_MILLIS: Millis = 30_000;

/// The local connections, and whether they are being moved.
#[derive(Debug, Default)]
pub(super) struct Evacuator {
    /// The connections of Nacos clients, watchers and xDS clients.
    connections: BTreeSet<ClientId>,
    /// What the serving policy says of clients. `Accept` while the node stops.
    clients: Clients,
    /// Whether the node has accepted clients at any time since its start.
    has_served: bool,
    state: State,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Connected,
    /// The evacuation begins at this time.
    Waiting(Tick),
    Evacuating(Box<Evacuation>),
}

/// One evacuation. It lasts as long as its cause.
#[derive(Debug)]
struct Evacuation {
    began: Tick,
    is_in_large_minority: bool,
    next_batch: Tick,
    /// Where the scan of the connections from before the evacuation continues. None at its end.
    scan_from: Option<Bound<ClientId>>,
    /// When to ask each connection next.
    scheduled: DelayedTasks<ClientId, Evacuee>,
    /// The connections that publish nothing and were not asked yet. No lease runs for them, so they
    /// get the room that `scheduled` leaves in a batch.
    consumers: BTreeSet<ClientId>,
    departures: Departures,
    /// How many clients were asked, and how many of them returned, each counted once.
    asked: usize,
    returned: usize,
    beats: BTreeMap<(ServiceNo, ClientNo), Streak>,
    /// By the hash that identifies the sender.
    long_polls: BTreeMap<u64, Streak>,
}

/// A connection that is to be moved.
#[derive(Clone, Copy, Debug)]
struct Evacuee {
    /// Recognizes the client if it returns: [`roster_model::Attributes::program`], or a hash of
    /// the source address of a watcher.
    program: u64,
    /// None for a watcher.
    sdk: Option<&'static SdkProfile>,
    /// How often the program was asked to move, over this connection and earlier ones.
    attempts: u8,
    /// Whether it was asked over this connection.
    is_asked: bool,
}

impl Evacuee {
    fn new(id: &ClientId, registry: &Registry) -> Self {
        let (program, sdk) = if let Some(client) = registry.client_no(id) {
            let attributes = registry.client(client).attributes();
            (attributes.program(), Some(attributes.profile()))
        } else {
            let mut source = Fingerprint::default();
            source.text(id.host_port().0);
            (source.finish(), None)
        };

        Self {
            program,
            sdk,
            attempts: 0,
            is_asked: false,
        }
    }

    /// Whether the client may be sent away from a node that may be the last one.
    fn moves_reliably(&self) -> bool {
        self.sdk.is_none_or(|sdk| sdk.moves_reliably)
    }

    /// How many attempts follow the first one without a backoff.
    fn fast_retries(&self) -> u8 {
        match self.sdk {
            // An attempt costs a watcher a snapshot.
            None => 2,
            Some(_) => 6,
        }
    }

    /// Gives up the fast retries, and returns the pause before the next attempt. That is long
    /// enough for the SDK to register again.
    fn back_off(&mut self) -> Millis {
        let first_slow_attempt = self.fast_retries() + 1;
        self.attempts = self.attempts.max(first_slow_attempt);
        let step = usize::from(self.attempts - first_slow_attempt);
        let time_to_register = self.sdk.map_or(0, |sdk| sdk.reconnect_lease);
        BACKOFF_MILLIS[step.min(BACKOFF_MILLIS.len() - 1)].max(time_to_register)
    }
}

/// The attempts of the clients that have left, by [`Evacuee::program`]. One program may have
/// several connections.
#[derive(Debug, Default)]
struct Departures {
    attempts: BTreeMap<u64, Vec<u8>>,
    len: usize,
}

impl Departures {
    fn record(&mut self, evacuee: Evacuee) {
        // Nearly all of so many clients have found another node, and will never return.
        if self.len == MAX_DEPARTURES {
            *self = Self::default();
        }
        let attempts = self.attempts.entry(evacuee.program).or_default();
        attempts.push(evacuee.attempts);
        self.len += 1;
    }

    /// Forgets the last departure of a program, and returns its attempts.
    fn take(&mut self, program: u64) -> Option<u8> {
        let attempts = self.attempts.get_mut(&program)?;
        let last = attempts.pop();
        if attempts.is_empty() {
            self.attempts.remove(&program);
        }
        self.len -= 1;
        last
    }
}

/// The heartbeats of an instance, or the long polls of a client, that have come to this node with
/// none missing in between.
#[derive(Clone, Copy, Debug)]
struct Streak {
    last: Tick,
    count: u32,
}

impl Streak {
    /// The requests before the evacuation may have come here too, so one is counted already.
    fn new(now: Tick) -> Self {
        Self {
            last: now,
            count: 1,
        }
    }

    /// Records a request that its sender repeats at this `interval`. The reply sends the sender
    /// to another node after the second request in a row, the fourth, the eighth, and so on.
    fn record(&mut self, now: Tick, interval: Millis) -> Reply {
        let was_elsewhere = now.since(self.last) > interval.saturating_add(interval / 2);
        self.last = now;
        if was_elsewhere {
            self.count = 1;
            return Reply::Done;
        }

        self.count = self.count.wrapping_add(1);
        if self.count.is_power_of_two() || self.count.is_multiple_of(MAX_STREAK) {
            Reply::TryAnotherNode
        } else {
            Reply::Done
        }
    }
}

impl Evacuation {
    fn new(now: Tick) -> Self {
        Self {
            began: now,
            is_in_large_minority: false,
            next_batch: now,
            scan_from: Some(Bound::Unbounded),
            scheduled: DelayedTasks::default(),
            consumers: BTreeSet::new(),
            departures: Departures::default(),
            asked: 0,
            returned: 0,
            beats: BTreeMap::new(),
            long_polls: BTreeMap::new(),
        }
    }

    /// Schedules the move of a connection that has opened during the evacuation.
    fn admit(&mut self, now: Tick, id: ClientId, mut evacuee: Evacuee) {
        evacuee.attempts = self.departures.take(evacuee.program).unwrap_or(0);
        if evacuee.attempts == 1 {
            self.returned += 1;
        }

        // A load balancer that has other nodes would not send three quarters of the clients back.
        let do_most_return = self.returned >= MIN_RETURNS && 4 * self.returned >= 3 * self.asked;
        let mut pause = if evacuee.attempts == 0 {
            NEW_CLIENT_MILLIS
        } else if evacuee.attempts <= evacuee.fast_retries() && !do_most_return {
            FAST_RETRY_MILLIS
        } else {
            evacuee.back_off()
        };

        let age = now.since(self.began);
        if self.is_in_large_minority && age > URGENT_MILLIS {
            pause = pause.max(age.min(MAX_BACKOFF_MILLIS));
        }
        self.scheduled.add(id, evacuee, now + pause);
    }

    /// Sorts a batch of the connections from before the evacuation into providers and consumers.
    fn scan(&mut self, now: Tick, connections: &BTreeSet<ClientId>, registry: &Registry) {
        let Some(from) = self.scan_from.take() else {
            return;
        };

        let mut rest = connections.range::<ClientId, _>((from, Bound::Unbounded));
        for id in rest.by_ref().take(SCANNED_PER_BATCH) {
            if self.scheduled.get(id.clone()).is_some() {
                continue;
            }
            let is_provider = registry
                .client_no(id)
                .is_some_and(|client| registry.next_published(client, None).is_some());
            if is_provider {
                self.scheduled
                    .add(id.clone(), Evacuee::new(id, registry), now);
            } else {
                self.consumers.insert(id.clone());
            }
        }
        self.scan_from = rest.next().cloned().map(Bound::Included);
    }

    /// Takes the next connection that publishes nothing.
    fn pop_consumer(&mut self, registry: &Registry) -> Option<(ClientId, Evacuee)> {
        let id = self.consumers.pop_first()?;
        let evacuee = Evacuee::new(&id, registry);
        Some((id, evacuee))
    }

    /// Counts an attempt to move a connection, and schedules another one in case it stays.
    fn record_attempt(&mut self, now: Tick, id: ClientId, mut evacuee: Evacuee) {
        if evacuee.attempts == 0 {
            self.asked += 1;
        }
        evacuee.attempts = evacuee.attempts.saturating_add(1);
        // The departure counts from now, because SDKs may return before they close this connection.
        if !evacuee.is_asked {
            evacuee.is_asked = true;
            self.departures.record(evacuee);
        }

        let pause = evacuee.back_off();
        self.scheduled.add(id, evacuee, now + pause);
    }
}

impl Evacuator {
    /// Schedules, restarts or ends the evacuation after a change of the serving policy.
    pub(super) fn follow_policy(&mut self, now: Tick, policy: &ServingPolicy, phase: Phase) {
        // A node that stops closes its connections by itself, and one that is still catching up
        // after its start has no clients.
        self.has_served |= policy.check_new_client().is_ok();
        let clients = match phase {
            Phase::Serving if self.has_served => policy.clients,
            Phase::Serving | Phase::Loading | Phase::Leaving => Clients::Accept,
        };
        if clients == std::mem::replace(&mut self.clients, clients) {
            return;
        }

        let start = match clients {
            Clients::Accept | Clients::Defer => {
                self.state = State::Connected;
                return;
            }
            Clients::PreferOthers => now + START_MILLIS,
            Clients::Redirect => now + REDIRECT_START_MILLIS,
            Clients::Expel => now,
        };
        self.state = match self.state {
            State::Connected => State::Waiting(start),
            State::Waiting(earlier) => State::Waiting(start.min(earlier)),
            // With another cause, the clients that have stayed or returned are asked again.
            State::Evacuating(_) => State::Evacuating(Box::new(Evacuation::new(now))),
        };
    }

    /// Records a new connection. A Nacos client must be in the registry already.
    pub(super) fn connected(&mut self, now: Tick, id: ClientId, registry: &Registry) {
        if self.connections.insert(id.clone())
            && let State::Evacuating(evacuation) = &mut self.state
        {
            let evacuee = Evacuee::new(&id, registry);
            evacuation.admit(now, id, evacuee);
        }
    }

    /// Forgets a connection that has ended.
    pub(super) fn disconnected(&mut self, id: &ClientId) {
        self.connections.remove(id);
        let State::Evacuating(evacuation) = &mut self.state else {
            return;
        };

        evacuation.consumers.remove(id);
        // A client that reconnects by itself keeps its backoff.
        if let Some(evacuee) = evacuation.scheduled.remove(id.clone())
            && evacuee.attempts > 0
            && !evacuee.is_asked
        {
            evacuation.departures.record(evacuee);
        }
    }

    /// Forgets the heartbeats of a removed instance, whose numbers may be reused.
    pub(super) fn forget_beats(&mut self, service: ServiceNo, client: ClientNo) {
        if let State::Evacuating(evacuation) = &mut self.state {
            evacuation.beats.remove(&(service, client));
        }
    }

    /// Delays the start by a pause of this node, in which it could not have heard any member.
    pub(super) fn postpone(&mut self, by: Millis) {
        if let State::Waiting(start) = &mut self.state {
            *start = *start + by;
        }
    }

    /// Whether clients are being asked to move.
    pub(super) fn is_evacuating(&self) -> bool {
        matches!(self.state, State::Evacuating(_))
    }

    /// When the evacuation begins, or its next batch is due.
    pub(super) fn next_due(&self) -> Option<Tick> {
        match &self.state {
            State::Connected => None,
            State::Waiting(start) => Some(*start),
            State::Evacuating(evacuation) => {
                if evacuation.scan_from.is_some() || !evacuation.consumers.is_empty() {
                    return Some(evacuation.next_batch);
                }
                Some(evacuation.scheduled.next_due()?.max(evacuation.next_batch))
            }
        }
    }
}

impl Node {
    /// Begins or continues the evacuation, and appends the moves that are due to `out`.
    pub(super) fn poll_evacuation(&mut self, now: Tick, out: &mut Vec<Output>) {
        // Only across a cut does this node miss where its clients have registered again.
        let is_cut_off = self.loading.is_none() && self.cluster().is_cut_off();
        self.distro
            .note_cut(now, is_cut_off, self.evacuator.is_evacuating());

        self.evacuator.state = match std::mem::take(&mut self.evacuator.state) {
            State::Connected => State::Connected,
            State::Waiting(start) if now < start => State::Waiting(start),
            State::Waiting(_) => {
                out.push(Output::Evacuating);
                State::Evacuating(Box::new(Evacuation::new(now)))
            }
            State::Evacuating(mut evacuation) => {
                self.move_batch(now, &mut evacuation, out);
                State::Evacuating(evacuation)
            }
        };
    }

    fn move_batch(&mut self, now: Tick, evacuation: &mut Evacuation, out: &mut Vec<Output>) {
        if now < evacuation.next_batch {
            return;
        }
        evacuation.next_batch = now + BATCH_MILLIS;

        let peers = &self.cluster().peers;
        let reached = peers.iter().filter(|peer| peer.state == MemberState::Up);
        evacuation.is_in_large_minority = reached.count() >= LARGE_MINORITY_PEERS;
        evacuation.scan(now, &self.evacuator.connections, &self.registry);

        // Moves add to the load, so a saturated node makes only the first attempts of providers
        // and of new clients.
        let is_saturated = self.beats.queue_delay > 0;
        for _ in 0..MOVES_PER_BATCH {
            let mut next = evacuation.scheduled.pop_due(now);
            if next.is_none() && !is_saturated {
                next = evacuation.pop_consumer(&self.registry);
            }
            let Some((id, evacuee)) = next else { return };
            // If this node is the last one, such a client might not return to it in time.
            if self.evacuator.clients == Clients::PreferOthers && !evacuee.moves_reliably() {
                continue;
            }

            // After a pause, the end of an unverified connection may leave its instances no lease.
            let client = self.registry.client_no(&id);
            let is_unverified = client.is_some_and(|client| self.is_unverified(client));
            if is_unverified || (is_saturated && evacuee.attempts > 0) {
                evacuation
                    .scheduled
                    .add(id, evacuee, now + FAST_RETRY_MILLIS);
            } else {
                evacuation.record_attempt(now, id.clone(), evacuee);
                out.push(Output::Move(id));
            }
        }
    }

    /// Decides whether the sender of a heartbeat, which has been applied, should try another node.
    pub(super) fn beat_served(
        &mut self,
        now: Tick,
        client: &ClientId,
        service: &ServiceKey,
    ) -> Reply {
        let Some(key) = self.registry.numbers(service, client) else {
            return Reply::Done;
        };
        let Some(publisher) = self.registry.publisher(key.0, key.1) else {
            return Reply::Done;
        };
        let interval = match publisher.instances().first() {
            // With its own timeouts, the instance could expire while its client tries dead nodes.
            Some(instance) if !instance.has_own_timeouts() => self.beat_interval(instance),
            _ => return Reply::Done,
        };

        let State::Evacuating(evacuation) = &mut self.evacuator.state else {
            return Reply::Done;
        };
        let streak = evacuation.beats.entry(key).or_insert(Streak::new(now));
        streak.record(now, interval)
    }

    /// Decides whether the sender of a long poll for configs should try another node.
    pub(super) fn long_poll_arrived(&mut self, now: Tick, client: u64) -> Reply {
        let State::Evacuating(evacuation) = &mut self.evacuator.state else {
            return Reply::Done;
        };
        if evacuation.long_polls.len() == MAX_DEPARTURES {
            evacuation.long_polls.clear();
        }

        let streak = evacuation.long_polls.entry(client);
        streak
            .or_insert(Streak::new(now))
            .record(now, LONG_POLL_MILLIS)
    }
}
