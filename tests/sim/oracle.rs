//! The facts of a run, without the state of nodes: when clients were connected and how that ended,
//! and when two hosts could not work together.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{ClientId, CloseReason, Incarnation};

use crate::event::{Micros, SECOND};

/// How long two hosts may need to reconnect when the path works again: a hanging attempt, a pause,
/// and another attempt.
pub const RECOVERY: Micros = 7 * SECOND;
/// After this time a starting node serves, even if it has reached no other node.
const STARTUP_SYNC_TIMEOUT: Micros = 55 * SECOND;

/// How long a host may need to get a new list of members, and how much later another one may get
/// it.
pub const MEMBERSHIP_DELAY: Micros = 3 * SECOND;

/// A pause of a client that must change nothing: 2 s, plus the error of observing it in scans.
pub const HARMLESS_PAUSE: Micros = 2 * SECOND + SECOND / 4;

#[derive(Debug)]
pub struct Oracle {
    pub connections: BTreeMap<ClientId, Connection>,
    hosts: usize,
    /// The first so many hosts vote.
    voters: usize,
    pub members: Vec<bool>,
    /// When each host was last removed, and when it was added again.
    removals: Vec<Option<(Micros, Option<Micros>)>>,
    pairs: Vec<Pair>,
    /// When each pair was last unreachable: the first host did not run, or the path was cut.
    unreachable: Vec<Micros>,
    /// When a fault last started or ended.
    pub disturbed_at: Micros,
    /// The last moment at which a path was cut, or a host was not a member.
    pub last_partition: Micros,
    /// The last moment at which a host was paused.
    pub last_pause: Micros,
    /// The last moment at which more than half of the hosts did not serve.
    pub last_minority: Micros,
    /// The last moment at which no majority of the voters served.
    pub last_quorum_loss: Micros,
    /// How many providers lost their connections in the last restart of the proxy.
    pub outage_providers: usize,
    /// The hosts that must have recognized the last restart of the proxy.
    pub outage_witnesses: Vec<usize>,
    /// How often nodes have asked a client to try another node.
    pub move_requests: usize,
    /// The hosts that have begun an evacuation in this run.
    pub evacuators: BTreeSet<usize>,
    /// For each host, the last moment at which most voters were out of its reach.
    cut_off_at: Vec<Option<Micros>>,
    /// For each host, when that last began.
    pub cut_off_since: Vec<Micros>,
    /// When a process last ended.
    pub killed_at: Micros,
    /// When a disk was last lost.
    pub wiped_at: Option<Micros>,
    /// When a clock was last changed.
    pub clocks_set_at: Micros,
    /// Whether a host has begun to serve with a steady clock of its own, and a fault has lasted since.
    is_clock_split: bool,
    /// When the process of each host started.
    pub began: Vec<Micros>,
    /// When a node last accepted a heartbeat, by client and service.
    pub beats: BTreeMap<(usize, u8), Micros>,
    /// Where and when each revision of an HTTP client was last written, by client and revision.
    pub writes: BTreeMap<(usize, u32), (usize, Micros)>,
}

#[derive(Clone, Debug)]
pub struct Connection {
    /// Connections are numbered in the order in which they were opened.
    pub number: usize,
    pub client: usize,
    pub host: usize,
    pub owner: Incarnation,
    /// When its node noticed its end.
    pub ended: Option<Micros>,
    /// When its node died or left, or lost it in a way that leaves a lease.
    pub orphaned: Option<Micros>,
    /// Why it ended, if its node noticed that.
    pub close_reason: Option<CloseReason>,
    /// When the pause of its node began, if the node found it closed afterwards.
    pub closed_in_pause: Option<Micros>,
    /// Whether a node that was cut off asked the client to move.
    pub is_evacuated: bool,
    /// [`Oracle::is_clock_split`] when it was opened.
    pub is_clock_split: bool,
    /// The services that were ever registered over it.
    pub services: BTreeSet<u8>,
    /// The services of its [`Oracle::unreported_twins`] that other nodes still had at that time.
    pub twin_services: Vec<u8>,
    /// Since when its client cannot answer, because it is frozen or dead, or has left.
    pub silent_since: Option<Micros>,
    /// The last moment at which that was so.
    pub last_silent: Micros,
    /// When the last silence ended that was longer than [`HARMLESS_PAUSE`].
    pub recovered: Option<Micros>,
}

/// The relation between two hosts. They work together if both run and serve, and hear each other.
#[derive(Clone, Copy, Debug)]
struct Pair {
    disrupted_since: Option<Micros>,
    /// Since when they have worked together. During a fault: since when they had.
    well_since: Micros,
    /// When the current fault started, or the last one if it ended a short time ago.
    trouble_from: Micros,
    /// The start of the last disruption, even if the pair had not yet recovered from the one before.
    last_disrupted: Micros,
}

impl Oracle {
    pub fn new(hosts: usize, voters: usize) -> Self {
        Self {
            connections: BTreeMap::new(),
            hosts,
            voters,
            members: vec![true; hosts],
            removals: vec![None; hosts],
            pairs: vec![
                Pair {
                    disrupted_since: Some(0),
                    well_since: 0,
                    trouble_from: 0,
                    last_disrupted: 0,
                };
                hosts * hosts
            ],
            unreachable: vec![0; hosts * hosts],
            disturbed_at: 0,
            last_partition: 0,
            last_pause: 0,
            last_minority: 0,
            last_quorum_loss: 0,
            outage_providers: 0,
            outage_witnesses: Vec::new(),
            move_requests: 0,
            evacuators: BTreeSet::new(),
            cut_off_at: vec![None; hosts],
            cut_off_since: vec![0; hosts],
            killed_at: 0,
            wiped_at: None,
            clocks_set_at: 0,
            is_clock_split: false,
            began: vec![0; hosts],
            beats: BTreeMap::new(),
            writes: BTreeMap::new(),
        }
    }

    pub fn opened(&mut self, id: ClientId, client: usize, (host, owner): (usize, Incarnation)) {
        self.connections.insert(
            id,
            Connection {
                number: self.connections.len(),
                client,
                host,
                owner,
                ended: None,
                orphaned: None,
                close_reason: None,
                closed_in_pause: None,
                is_evacuated: false,
                is_clock_split: self.is_clock_split,
                services: BTreeSet::new(),
                twin_services: Vec::new(),
                silent_since: None,
                last_silent: 0,
                recovered: None,
            },
        );
    }

    /// Stores whether the client of an open connection could answer now.
    pub fn observe_answers(&mut self, id: &ClientId, answers: bool, now: Micros) {
        let connection = self.connections.get_mut(id).expect("it was opened");
        if !answers {
            connection.silent_since.get_or_insert(now);
            connection.last_silent = now;
        } else if connection
            .silent_since
            .take()
            .is_some_and(|since| now - since > HARMLESS_PAUSE)
        {
            connection.recovered = Some(now);
        }
    }

    pub fn registered(&mut self, id: &ClientId, service: u8) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.services.insert(service);
        }
    }

    /// A node notices the end of a connection. `pause` is when the node's last pause began, if it
    /// has not heard the client since.
    pub fn closed(
        &mut self,
        id: &ClientId,
        reason: CloseReason,
        pause: Option<Micros>,
        now: Micros,
    ) {
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        connection.close_reason = Some(reason);
        connection.closed_in_pause = pause;

        // A client that ended during the pause looks exactly like one that moved.
        if pause.is_some() || reason != CloseReason::TransportEnded {
            connection.orphaned = Some(now);
        } else {
            connection.ended = Some(now);
        }
    }

    pub fn orphaned(&mut self, id: &ClientId, now: Micros) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.orphaned = Some(now);
        }
    }

    /// Other connections between the same client and node. They ended while that node had trouble
    /// with all others.
    pub fn unreported_twins(
        &self,
        of: &Connection,
        now: Micros,
    ) -> impl Iterator<Item = &ClientId> {
        let others = (0..self.hosts).filter(|other| *other != of.host);
        let alone = others
            .map(|other| self.trouble(other, of.host, now).unwrap_or(0))
            .min()
            .unwrap_or(0);
        let same = self
            .connections
            .iter()
            .filter(|(_, other)| (other.client, other.owner) == (of.client, of.owner));
        same.filter(move |(_, other)| other.ended.is_some_and(|at| now - at < alone))
            .map(|(id, _)| id)
    }

    pub fn beaten(&mut self, client: usize, service: u8, now: Micros) {
        self.beats.insert((client, service), now);
    }

    pub fn started(&mut self, host: usize, now: Micros) {
        self.began[host] = now;
        self.disturbed(now);
    }

    pub fn disturbed(&mut self, now: Micros) {
        self.disturbed_at = now;
    }

    pub fn removed(&mut self, host: usize, now: Micros) {
        self.removals[host] = Some((now, None));
    }

    pub fn added(&mut self, host: usize, now: Micros) {
        if let Some((_, until)) = &mut self.removals[host] {
            *until = Some(now);
        }
    }

    /// When a host was removed. `None` again when all members had the time to reconnect to it.
    pub fn removed_at(&self, host: usize, now: Micros) -> Option<Micros> {
        let (at, until) = self.removals[host]?;
        until
            .is_none_or(|until| now < until + MEMBERSHIP_DELAY + RECOVERY)
            .then_some(at)
    }

    /// Stores which hosts are unreachable now.
    pub fn observe_paths(&mut self, now: Micros, unreachable: impl Fn(usize, usize) -> bool) {
        for (index, last) in self.unreachable.iter_mut().enumerate() {
            if unreachable(index / self.hosts, index % self.hosts) {
                *last = now;
            }
        }
    }

    /// Since when a host runs and can be reached from another one.
    pub fn reachable_since(&self, host: usize, from: usize) -> Micros {
        self.unreachable[host * self.hosts + from]
    }

    /// Stores which pairs do not work together now.
    pub fn observe(&mut self, now: Micros, is_disrupted: impl Fn(usize, usize) -> bool) {
        // A host that has just started may not have reached the others yet.
        let is_down = |host: &usize| is_disrupted(*host, *host) || now < self.began[*host] + SECOND;
        if 2 * (0..self.hosts).filter(is_down).count() > self.hosts {
            self.last_minority = now;
        }
        if 2 * (0..self.voters).filter(is_down).count() >= self.voters {
            self.last_quorum_loss = now;
        }

        for a in 0..self.hosts {
            for b in 0..self.hosts {
                let pair = &mut self.pairs[a * self.hosts + b];
                match (pair.disrupted_since, is_disrupted(a, b)) {
                    (None, true) => {
                        pair.disrupted_since = Some(now);
                        pair.last_disrupted = now;
                        if now - pair.well_since > RECOVERY {
                            pair.trouble_from = now;
                        }
                    }
                    (Some(_), false) => (pair.disrupted_since, pair.well_since) = (None, now),
                    _ => continue,
                }
                self.disturbed_at = now;
            }
        }

        let serves_alone = |host: usize| {
            let is_apart_since_start = |other: usize| {
                let since = self.pairs[host * self.hosts + other].disrupted_since;
                other == host || since.is_some_and(|since| since <= self.began[host])
            };
            !is_disrupted(host, host)
                && now > self.began[host] + STARTUP_SYNC_TIMEOUT
                && (0..self.hosts).all(is_apart_since_start)
        };
        self.is_clock_split =
            !self.is_whole() && (self.is_clock_split || (0..self.hosts).any(serves_alone));

        for host in 0..self.hosts {
            // A host that is cut off may still count the voters that were removed meanwhile.
            let lost = (0..self.voters)
                .filter(|voter| *voter != host && self.trouble(host, *voter, now).is_some());
            if 2 * lost.count() > self.voters().count() {
                if !self.was_cut_off(host, now) {
                    self.cut_off_since[host] = now;
                }
                self.cut_off_at[host] = Some(now);
            }
        }
    }

    /// Whether most voters were out of the reach of a host at `moment` or later. The facts are
    /// observed once a second.
    pub fn was_cut_off(&self, host: usize, moment: Micros) -> bool {
        self.cut_off_at[host].is_some_and(|at| at + SECOND >= moment)
    }

    /// Whether a host may have been evacuating at `moment` or later. A host that was only paused or
    /// down was out of reach too, but has begun no evacuation.
    pub fn was_evacuating(&self, host: usize, moment: Micros) -> bool {
        self.evacuators.contains(&host) && self.was_cut_off(host, moment)
    }

    /// For how long a pair has not worked together. The time to reconnect counts too.
    pub fn trouble(&self, a: usize, b: usize, now: Micros) -> Option<Micros> {
        let pair = self.pairs[a * self.hosts + b];
        let lasts = pair.disrupted_since.is_some() || now - pair.well_since < RECOVERY;
        lasts.then(|| now - pair.trouble_from)
    }

    /// Whether a pair has not worked together, or was reconnecting, at any time since `moment`.
    pub fn had_trouble(&self, a: usize, b: usize, moment: Micros) -> bool {
        let pair = self.pairs[a * self.hosts + b];
        pair.disrupted_since.is_some() || pair.well_since + RECOVERY > moment
    }

    /// The duration of the last fault of a pair, if it ended after `moment`.
    pub fn trouble_past(&self, a: usize, b: usize, moment: Micros, now: Micros) -> Option<Micros> {
        let pair = self.pairs[a * self.hosts + b];
        let end = if pair.disrupted_since.is_some() {
            now
        } else {
            pair.well_since
        };
        (end > moment).then(|| end - pair.trouble_from)
    }

    /// When a pair last stopped working together, however briefly it had worked.
    pub fn last_disrupted(&self, a: usize, b: usize) -> Micros {
        self.pairs[a * self.hosts + b].last_disrupted
    }

    /// When the current or last fault of a pair started.
    pub fn trouble_from(&self, a: usize, b: usize) -> Micros {
        self.pairs[a * self.hosts + b].trouble_from
    }

    /// For how long a pair has worked together. `None` if it does not.
    pub fn well(&self, a: usize, b: usize, now: Micros) -> Option<Micros> {
        let pair = self.pairs[a * self.hosts + b];
        pair.disrupted_since
            .is_none()
            .then(|| now - pair.well_since)
    }

    pub fn is_whole(&self) -> bool {
        let is_well = |(index, pair): (usize, &Pair)| {
            let among = self.members[index / self.hosts] && self.members[index % self.hosts];
            !among || pair.disrupted_since.is_none()
        };
        self.pairs.iter().enumerate().all(is_well)
    }

    /// For how long a pair has worked together, or had before the current fault.
    pub fn was_well(&self, a: usize, b: usize, now: Micros) -> Micros {
        let pair = self.pairs[a * self.hosts + b];
        pair.disrupted_since
            .unwrap_or(now)
            .saturating_sub(pair.well_since)
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.voters).filter(|host| self.members[*host])
    }

    /// Whether a majority of the voters works with this host. Voters that started after `gone` do
    /// not count, because they never knew the host that was gone by then.
    pub fn has_majority(&self, host: usize, gone: Micros) -> bool {
        let works = |other: &usize| {
            self.pairs[host * self.hosts + other]
                .disrupted_since
                .is_none()
        };
        let with = self
            .voters()
            .filter(works)
            .filter(|other| self.began[*other] < gone);
        self.members[host] && with.count() * 2 > self.voters().count()
    }
}
