//! Until when a node may list the instance of a dead client.
//!
//! The times are those of `docs/concepts/guarantees.md` and `docs/design/liveness.md`. They are not
//! read from the settings of the nodes, so that a wrong default fails too. Each exemption has a
//! condition, and a later deadline of its own.

use roster_model::CloseReason;

use crate::{
    client::Kind,
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    host::Entry,
    oracle::{Connection, MEMBERSHIP_DELAY, RECOVERY},
    properties::settles,
    world::World,
};

/// What each deadline allows for messages and timers.
pub const MARGIN: Micros = 5 * SECOND;
/// The silence after which the others miss a node.
const DETECTION: Micros = 2 * SECOND;
/// How long a node keeps the instances of a silent member if no majority confirms its death.
const WITHOUT_QUORUM: Micros = 180 * SECOND;
/// How long a node may need to close the connection of a client that has fallen silent.
const SILENCE_NOTICED: Micros = 28 * SECOND;
/// How long a node waits for a second broken connection behind a proxy.
const PROXY_WAIT: Micros = 250 * MILLI;

/// The silence after which the instance of an HTTP client is unhealthy, and is removed.
const UNHEALTHY_AFTER: Micros = 15 * SECOND;
const REMOVED_AFTER: Micros = 30 * SECOND;
/// What replaces both while a member is silent, or most are down.
const HEARTBEAT_LEASE: Micros = 65 * SECOND;
/// For how long after the last heartbeat faults may restart the timeouts.
const RESTARTS_END: Micros = 135 * SECOND;
/// How long the nodes may need after a fault to agree on the owner of an HTTP client.
const TAKEOVER: Micros = 15 * SECOND;

/// A row of the table of worst cases in `docs/concepts/guarantees.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumIter)]
pub enum WorstCase {
    /// The provider freezes or loses its host.
    ClientLost,
    /// The provider dies with its node.
    NodeLost,
    /// The same, and another of five members falls silent before the lease ends.
    MemberMissed,
    /// The provider dies with its node, and no majority confirms that.
    NoQuorum,
    /// The provider dies with a lease, and the node is cut off. Counts from the start of the lease.
    CutOff,
    /// The same, but the cut ends. Counts from that end.
    CutEnded,
}

impl WorstCase {
    /// For how long a dead provider may be listed, without [`MARGIN`].
    pub fn bound(self, kind: Kind) -> Micros {
        match self {
            Self::ClientLost => SILENCE_NOTICED + kind.reconnect_lease(),
            Self::NodeLost => DETECTION + kind.lease(),
            Self::MemberMissed => DETECTION + 2 * kind.lease(),
            Self::NoQuorum => DETECTION + WITHOUT_QUORUM,
            Self::CutOff => kind.lease() + WITHOUT_QUORUM,
            Self::CutEnded => kind.lease(),
        }
    }
}

/// The documented stay of the instances of a connection that has ended.
struct Hold {
    length: Micros,
    until: Micros,
}

impl Hold {
    fn after(world: &World, connection: &Connection, end: Micros) -> Self {
        let kind = world.clients[connection.client].kind;
        let node_down_lease = WorstCase::NodeLost.bound(kind);
        let length = match connection.close_reason {
            None => node_down_lease,
            Some(CloseReason::TransportEnded) => 0,
            Some(CloseReason::ProxiedTransportBroke) if count_resets(world) == 1 => PROXY_WAIT,
            Some(CloseReason::Moved) if connection.is_evacuated => kind.lease(),
            Some(_) => kind.reconnect_lease(),
        };

        let until = end + length;
        match connection.closed_in_pause {
            Some(paused_at) => Self {
                length: node_down_lease,
                until: until.max(paused_at + node_down_lease),
            },
            None => Self { length, until },
        }
    }
}

/// How many connections the proxy has reset in this run. Old ones count too, because a paused node
/// reads their reports late.
fn count_resets(world: &World) -> usize {
    let connections = world.oracle.connections.values();
    connections
        .filter(|other| other.close_reason == Some(CloseReason::ProxiedTransportBroke))
        .count()
}

/// By how much `host` is late if it still lists an instance of a connection that ended, or lost its
/// node, at `end`. `None` if it is in time or exempt.
pub fn overdue_after_connection(
    world: &World,
    host: usize,
    connection: &Connection,
    end: Micros,
) -> Option<Micros> {
    let (now, oracle, owner) = (world.now, &world.oracle, connection.host);
    let hold = Hold::after(world, connection, end);
    let late = now.checked_sub(hold.until + MARGIN)?;

    // What has happened since the end of the connection?
    let has_restarted = oracle.began[owner] >= end;
    let was_paused = connection.closed_in_pause.is_some();
    let is_node_lost = connection.close_reason.is_none();
    // The next process of the owner is a member like any other.
    let missed_next_owner =
        has_restarted && oracle.last_disrupted(host, owner) > oracle.began[owner];
    let missed_member = missed_next_owner
        || (0..world.hosts.len())
            .any(|other| other != owner && oracle.had_trouble(host, other, end));
    // A node that resumes may lose its members for a moment, until its streams are open again.
    let resumes = (0..world.hosts.len())
        .filter(|other| world.hosts[*other].paused_at > oracle.began[*other])
        .filter_map(|other| Some(now - oracle.well(other, other, now)?));
    let last_loss = (0..world.hosts.len())
        .map(|other| oracle.last_disrupted(host, other))
        .chain(resumes)
        .fold(0, Micros::max);
    let last_abandoned = (0..world.hosts.len())
        .filter_map(|other| world.network.link(other, host).abandoned_at)
        .max();
    let missed_owner = oracle.had_trouble(host, owner, end);
    let has_other_fault = has_other_fault(world, host, owner, end);
    let missed_close = !is_node_lost
        && missed_owner
        && (!was_paused || has_restarted || oracle.well(owner, owner, now).is_none());
    // A majority that returns after the owner has restarted no longer misses it.
    let lacks_witnesses = !world.has_witnesses(host, end)
        || (has_restarted && oracle.was_cut_off(host, oracle.began[owner]));
    let is_unconfirmed = oracle.trouble(host, owner, now).is_some() && lacks_witnesses;
    let kind = world.clients[connection.client].kind;
    // A node that is cut off extends all leases, and passes that on with their states.
    let last_cut = now.saturating_sub(WorstCase::CutEnded.bound(kind));
    let is_cut_off = oracle.was_cut_off(host, now) && oracle.well(host, host, now).is_some();
    let passes_extension_on = |other: usize| other == owner || oracle.began[host] >= end;
    let was_evacuating = (0..world.hosts.len())
        .filter(|other| *other == host || passes_extension_on(*other))
        .any(|other| oracle.was_evacuating(other, last_cut));
    // Without a majority to confirm the loss of the owner, no lease begins.
    let has_lease_begun = !(is_node_lost && is_unconfirmed)
        || oracle.cut_off_since[host] > end
        || oracle.began[host] >= end;

    // A lease that a fault has delayed begins when the nodes have reconnected, at the latest.
    let recovered = end.max(oracle.disturbed_at) + RECOVERY;
    let margin = if world.plan.wild {
        settles(world)
    } else {
        MARGIN
    };
    let before = |deadline: Micros| now <= deadline + margin;
    let was_lost_recently = |at: Micros| {
        !missed_member
            && hold.length > 0
            && before(at.min(hold.until) + WorstCase::NodeLost.bound(kind))
    };

    let is_exempt = world.try_exemptions(&[
        (
            Exemption::LostMessages,
            world.plan.wild && before(hold.until),
        ),
        (
            Exemption::LeaseExtended,
            missed_member && hold.length > 0 && before(hold.until.min(recovered) + kind.lease()),
        ),
        // The client may first turn to a member that was lost shortly before its lease began.
        (Exemption::MemberRecentlyLost, was_lost_recently(last_loss)),
        (
            Exemption::StreamRecentlyLost,
            !was_lost_recently(last_loss) && last_abandoned.is_some_and(was_lost_recently),
        ),
        (
            Exemption::LeaseBeganLate,
            has_other_fault && hold.length > 0 && before(recovered + hold.length),
        ),
        (
            Exemption::OwnerUnreachable,
            missed_close && before(recovered + WorstCase::NodeLost.bound(kind)),
        ),
        (
            Exemption::NoQuorum,
            is_unconfirmed && before(recovered + WITHOUT_QUORUM),
        ),
        (
            Exemption::CutOff,
            hold.length > 0
                && has_lease_begun
                && (is_cut_off || was_evacuating)
                && before(recovered + WorstCase::CutOff.bound(kind)),
        ),
    ]);
    (!is_exempt).then_some(late)
}

/// Whether a fault since `end`, other than the loss of `owner`, may have delayed the lease at
/// `host`: a partition, a later pause, the loss of the quorum, or the return of another node.
fn has_other_fault(world: &World, host: usize, owner: usize, end: Micros) -> bool {
    let oracle = &world.oracle;
    let needs_owner = oracle.voters().count() < 3;
    // A third node that only falls silent extends the lease, and does not delay it.
    let is_only_silent = |other: usize| {
        other != host
            && oracle.well(other, other, world.now).is_none()
            && oracle.began[other] < end
            && oracle.last_quorum_loss + RECOVERY < end
    };
    let lost_node = (0..world.hosts.len()).any(|other| {
        (other != owner || needs_owner)
            && oracle.had_trouble(other, other, end)
            && !is_only_silent(other)
    });
    lost_node || was_partitioned(world, end) || world.hosts[owner].paused_at > end
}

/// Whether hosts were apart, or still reconnecting, at any time since `moment`.
fn was_partitioned(world: &World, moment: Micros) -> bool {
    world.oracle.last_partition + MEMBERSHIP_DELAY + RECOVERY > moment
}

/// By how much `host` is late if it still shows `entry`, whose last heartbeat was at `last`. `None`
/// if it is in time or exempt.
pub fn overdue_after_heartbeat(
    world: &World,
    host: usize,
    entry: &Entry,
    last: Micros,
) -> Option<Micros> {
    let (now, oracle) = (world.now, &world.oracle);
    let timeout = if entry.healthy {
        UNHEALTHY_AFTER
    } else {
        REMOVED_AFTER
    };
    let late = now.checked_sub(last + timeout + MARGIN)?;

    // A node that was killed refuses connections, and so does not count as silent.
    let was_silent = was_partitioned(world, last) || oracle.last_pause + RECOVERY > last;
    let missed_member = (0..world.hosts.len()).any(|other| oracle.had_trouble(host, other, last));
    let is_unconfirmed = missed_member && !world.has_witnesses(host, last);

    let were_most_down = oracle.last_minority + RECOVERY > last;

    // The fixed end does not count the time in which a node is paused or lacks a quorum.
    let had_quorum = !was_silent && oracle.last_quorum_loss + RECOVERY <= last;
    if had_quorum && !world.plan.wild && now > last + RESTARTS_END + timeout + MARGIN {
        return Some(late);
    }

    let taken_over = last.max(oracle.disturbed_at) + TAKEOVER;
    let within = |limit: Micros| now <= taken_over + limit + MARGIN;
    let is_exempt = world.try_exemptions(&[
        (
            Exemption::HeartbeatLease,
            (was_silent || were_most_down) && within(HEARTBEAT_LEASE),
        ),
        (Exemption::HttpTakeover, missed_member && within(timeout)),
        (
            Exemption::LostMessages,
            world.plan.wild && within(HEARTBEAT_LEASE),
        ),
        (
            Exemption::NoQuorum,
            is_unconfirmed && within(WITHOUT_QUORUM + timeout),
        ),
        (
            Exemption::HeartbeatLeaseAlone,
            is_unconfirmed
                && (was_silent || were_most_down)
                && within(WITHOUT_QUORUM + HEARTBEAT_LEASE),
        ),
    ]);
    (!is_exempt).then_some(late)
}
