//! While a client holds on to an instance, a node that has shown it keeps showing it, and never
//! shows an older revision again.
//!
//! This follows the client from one connection to the next. It is checked after each change of a
//! node, because a subscriber is also told of a gap of one millisecond.

use std::collections::BTreeMap;

use roster_model::CloseReason;

use crate::{
    client::{Client, Link, Publishing},
    event::{Micros, SECOND},
    exemption::Exemption,
    forwarding::address_id,
    host::{DUTY_PERIOD, Entry, Host, Session},
    plan::Theme,
    properties::{
        Expiry, last_news,
        presence::{SLACK, shows},
        settles,
    },
    world::World,
};

/// An HTTP client is removed after 30 s without a heartbeat. Its last one may be some seconds older
/// than a fault.
const BEAT_LEASE: Micros = 20 * SECOND;

/// A host, a service and a client.
type Key = (usize, u8, usize);

#[derive(Debug, Default)]
pub struct Continuity {
    /// What was shown, and must stay.
    claims: BTreeMap<Key, Claim>,
    /// The claims that bind no more. Their exemptions count only if the instances do vanish.
    waived: BTreeMap<Key, Claim>,
}

#[derive(Clone, Copy, Debug)]
struct Claim {
    /// The number of the process that showed it.
    incarnation: u32,
    held_since: u32,
    /// When it was first and last shown.
    since: Micros,
    seen: Micros,
    revision: u32,
    /// Until when it must stay without further news of the client.
    until: Micros,
    /// The same for the host that has had the least news.
    everywhere_until: Micros,
    /// Why the instance may be missing once the claim has ended.
    exemption: Exemption,
}

/// Checks what a host shows.
pub fn check(world: &mut World, host: usize) {
    if world.hosts[host].paused > 0 || !world.hosts[host].serves() {
        return;
    }
    for service in 0..world.plan.services {
        let view = world.hosts[host].view(service);
        for client in 0..world.clients.len() {
            let key = (host, service, client);
            let before = take_binding_claim(world, key, &view);
            match follow(world, key, before, &view) {
                Ok(claim) => world
                    .properties
                    .continuity
                    .claims
                    .extend(claim.map(|claim| (key, claim))),
                Err(property) => {
                    world.fail(
                        property,
                        format!(
                            "host {host}, service {service}, client {client}: {before:?}, {view:?}"
                        ),
                    );
                }
            }
        }
    }
}

/// Removes the claim to an instance, and returns it if the host must still show the instance.
/// Otherwise counts the exemption if the instance has vanished.
fn take_binding_claim(world: &mut World, key: Key, view: &[Entry]) -> Option<Claim> {
    let (host, service, client) = key;
    let mut waived = world.properties.continuity.waived.remove(&key);
    let claim = world.properties.continuity.claims.remove(&key);
    let wanted = world.clients[client]
        .publishes
        .get(&service)?
        .wanted
        .as_ref()?;
    let is_wanted = |claim: &Claim| claim.held_since == wanted.held_since;

    if let Some(mut claim) = claim.filter(is_wanted) {
        if world.now < claim.until {
            if claim.incarnation == world.hosts[host].incarnation
                || outlives_restart(world, key, &claim)
            {
                return Some(claim);
            }
            claim.exemption = Exemption::NodeRestarted;
        }
        waived = Some(claim);
    }

    let waived = waived.filter(is_wanted)?;
    if shows(view, client, wanted) {
        world.properties.continuity.waived.insert(key, waived);
    } else if !world.exemption(waived.exemption) {
        return Some(waived);
    }
    None
}

/// The claim that follows from a view, or the name of the broken promise.
fn follow(
    world: &World,
    (host, service, client): Key,
    before: Option<Claim>,
    view: &[Entry],
) -> Result<Option<Claim>, &'static str> {
    let wanted = world.clients[client]
        .publishes
        .get(&service)
        .and_then(|publishing| publishing.wanted.as_ref());
    let Some(wanted) = wanted else {
        return Ok(None);
    };
    let incarnation = world.hosts[host].incarnation;
    let held_since = wanted.held_since;

    // While an earlier claim stands, the instance must be there.
    if before.is_some() && !shows(view, client, wanted) {
        return Err("nothing-vanishes");
    }

    // From now on, a new process only has the leases that others told it.
    let before = before.filter(|claim| claim.incarnation == incarnation);
    let (ip, port) = wanted.addresses(client).next().expect("it has an address");
    let entry = view
        .iter()
        .find(|entry| entry.address.0 == ip && entry.address.1 == port);
    let Some(entry) = entry.filter(|entry| is_of(world, client, entry)) else {
        return Ok(before);
    };
    if let Some(claim) = before
        && entry.revision < claim.revision
    {
        let connection = world.oracle.connections.get(&entry.client);
        let is_concurrent = are_concurrent(world, client, [entry.revision, claim.revision]);
        let is_clock_split = connection.is_some_and(|connection| connection.is_clock_split);
        if !world.try_exemptions(&[
            (Exemption::ConcurrentWrites, is_concurrent),
            (Exemption::SteadyClockSplit, is_clock_split),
        ]) {
            return Err("never-back");
        }
    }

    // The instance is shown, which extends the claim.
    let renewed = |host| {
        lease_end(world, (host, service, client), entry).filter(|_| entry.revision >= held_since)
    };
    let Some(until) = renewed(host).max(before.map(|claim| claim.until)) else {
        return Ok(None);
    };
    let everywhere = (0..world.hosts.len()).map(renewed).min().flatten();
    let everywhere_until = everywhere
        .max(before.map(|claim| claim.everywhere_until))
        .unwrap_or(0);
    let since = before.map_or(world.now, |claim| claim.since);
    let exemption = match before {
        Some(claim) if claim.until == until => claim.exemption,
        _ => Exemption::LeaseRanOut,
    };
    Ok(Some(Claim {
        incarnation,
        held_since,
        since,
        seen: world.now,
        revision: entry.revision,
        until,
        everywhere_until,
        exemption,
    }))
}

/// As in `roster chaos`, the next process of a host must begin with an instance that there was time
/// to store. And as there, no other host may die before it serves. Without its disk it needs a copy
/// at a third host, because it may not hear the owner.
fn outlives_restart(world: &World, (host, service, client): Key, claim: &Claim) -> bool {
    let began = world.oracle.began[host];
    let is_stored =
        claim.since + 2 * DUTY_PERIOD < claim.seen && world.now < claim.everywhere_until;
    let has_shown = |other: &usize| {
        world
            .properties
            .continuity
            .claims
            .contains_key(&(*other, service, client))
    };
    let has_copy = world.oracle.wiped_at < Some(claim.seen)
        || (0..world.hosts.len()).filter(has_shown).count() > 1;
    world.plan.theme == Theme::Handover && is_stored && has_copy && world.oracle.killed_at < began
}

/// Whether two hosts took these writes over HTTP within the delay of a message. No clock can order
/// them (`docs/design/distro.md`).
pub fn are_concurrent(world: &World, client: usize, revisions: [u32; 2]) -> bool {
    let [Some(older), Some(newer)] =
        revisions.map(|revision| world.oracle.writes.get(&(client, revision)))
    else {
        return false;
    };
    older.0 != newer.0 && (older.1..older.1 + SECOND / 2).contains(&newer.1)
}

fn is_of(world: &World, client: usize, entry: &Entry) -> bool {
    match world.oracle.connections.get(&entry.client) {
        Some(connection) => connection.client == client,
        None => entry.client == address_id(client),
    }
}

/// One lease after the last moment at which the host could know that the client lives. `None` for a
/// former connection.
fn lease_end(world: &World, (host, service, client): Key, entry: &Entry) -> Option<Micros> {
    let publisher = &world.clients[client];
    let in_touch = |other| last_news(world, other, host);
    if publisher.kind.beats() {
        let beaten = publisher.publishes.get(&service)?.beaten?;
        return Some(
            (0..world.hosts.len())
                .map(in_touch)
                .fold(beaten, Micros::min)
                + BEAT_LEASE,
        );
    }

    let Link::Open {
        connection,
        host: owner,
        ..
    } = publisher.link
    else {
        return None;
    };
    let session = world.hosts[owner]
        .process
        .as_ref()?
        .sessions
        .get(&connection)?;
    if session.id != entry.client {
        return None;
    }

    if world.plan.promises_no_gap(publisher.kind) {
        return Some(Micros::MAX);
    }
    Some(in_touch(owner) + publisher.kind.lease() - SLACK)
}

/// A host notices the end of a connection. That limits the claims to the instances which were
/// registered over this connection, and to no others.
pub fn closing(
    world: &mut World,
    host: usize,
    connection: u64,
    reason: CloseReason,
    session: &Session,
) {
    let Some(expiry) = expiry_after_close(world, host, reason, session.client) else {
        return;
    };
    let services = &world.oracle.connections[&session.id].services;
    world
        .properties
        .presence
        .limit_predecessors(session.client, connection, services, expiry);
    let kind = world.clients[session.client].kind;
    if world.plan.promises_no_gap(kind) && expiry.exemption == Exemption::LeaseRanOut {
        return;
    }

    for ((_, service, client), claim) in &mut world.properties.continuity.claims {
        if *client != session.client || !services.contains(service) {
            continue;
        }
        claim.everywhere_until = claim.everywhere_until.min(expiry.at);
        if expiry.at < claim.until {
            claim.until = expiry.at;
            claim.exemption = expiry.exemption;
        }
    }
}

/// From when the instances of a living client may be missing, after its connection has ended now.
/// `None` if this end is no reason to remove them.
fn expiry_after_close(
    world: &World,
    host: usize,
    reason: CloseReason,
    client: usize,
) -> Option<Expiry> {
    // A node without other members does not notice its pauses. It may have got its first member at
    // the end of one.
    let was_alone = world.hosts[host].is_alone() || world.hosts[host].alone_until == world.now;
    // An SDK that connects twice keeps a running lease. It gets none if its instance was missing.
    let was_missing = |((at, _, of), claim): (&Key, &Claim)| {
        (*at, *of) == (host, client) && world.now < claim.since + SECOND
    };
    let claims = &world.properties.continuity.claims;
    let (lease, exemption) = match reason {
        CloseReason::StreamEnded if claims.iter().any(was_missing) => {
            (0, Exemption::ConnectedTwice)
        }
        CloseReason::ProxiedTransportBroke if world.oracle.outage_providers < 2 => {
            (0, Exemption::LoneReset)
        }
        CloseReason::ProxiedTransportBroke if !world.oracle.outage_witnesses.contains(&host) => {
            (0, Exemption::LateOutageReport)
        }
        CloseReason::TransportEnded if was_alone => (0, Exemption::SingleNodePaused),
        CloseReason::TransportEnded => return None,
        _ => (
            world.clients[client].kind.reconnect_lease() - SLACK,
            Exemption::LeaseRanOut,
        ),
    };
    Some(Expiry {
        at: world.now + lease,
        exemption,
    })
}

/// Notes which hosts must recognize a restart of the proxy: those that lose two providers. The
/// others depend on reports, which arrive in time only over a fast network without faults.
pub fn proxy_restarts(world: &mut World) {
    let is_known = |one: &Publishing| {
        one.wanted.is_some()
            && one.confirmed.is_some()
            && one.answered.is_some_and(|at| at + SECOND < world.now)
    };
    let providers = world
        .clients
        .iter()
        .filter(|client| client.publishes.values().any(is_known));
    let is_open = |client: &&Client| {
        client
            .host()
            .zip(client.connection())
            .is_some_and(|(host, connection)| {
                world.hosts[host].paused == 0
                    && world.hosts[host]
                        .process
                        .as_ref()
                        .is_some_and(|process| process.sessions.contains_key(&connection))
            })
    };
    let hosts: Vec<usize> = providers.filter(is_open).filter_map(Client::host).collect();

    let reports_arrive = world.network.is_fast()
        && world.oracle.is_whole()
        && world.now > world.oracle.disturbed_at.max(world.oracle.last_partition) + settles(world);
    let knows_two = |host: &usize| {
        hosts
            .iter()
            .filter(|other| reports_arrive || *other == host)
            .count()
            > 1
    };
    world.oracle.outage_witnesses = (0..world.hosts.len()).filter(knows_two).collect();
    world.oracle.outage_providers = hosts.len();
}

/// A process or a disk is gone. Usually only the disk of its owner has an instance. If that disk is
/// lost, the others need time to notice and to store the instance. If none of them serves until
/// then, no copy is left.
pub fn host_lost(world: &mut World) {
    let was_wiped = world
        .oracle
        .wiped_at
        .is_some_and(|at| world.now < at + 2 * DUTY_PERIOD);
    if was_wiped && !world.hosts.iter().any(Host::serves) {
        let Continuity { claims, waived } = &mut world.properties.continuity;
        for claim in claims.values_mut() {
            claim.exemption = Exemption::DiskLost;
        }
        waived.append(claims);
    }
}
