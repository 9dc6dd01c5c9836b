//! Property 4, first half: an instance is removed when its client has ended and the owner knows it,
//! or when its owner is down and the lease has ended.

use roster_model::ClientId;

use crate::{
    client::Link,
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    host::Entry,
    oracle::{Connection, RECOVERY},
    properties::{Views, deadlines, settles},
    service_number,
    world::World,
};

/// How long the others may need to confirm that a node is down.
const CONFIRMATION: Micros = 5 * SECOND;

pub fn check(world: &mut World, views: &Views) {
    for (host, views) in views.serving() {
        for (service, view) in views.iter().enumerate() {
            if let Some(what) = view
                .iter()
                .find_map(|entry| ghost(world, host, service as u8, entry))
            {
                world.fail("ghosts", format!("host {host}, service {service}: {what}"));
                return;
            }
        }
    }
}

impl World {
    /// A connection has lost its node. Notes for which services the other nodes still know a second
    /// one of its client.
    pub fn note_twins(&mut self, id: &ClientId) {
        let Some(connection) = self.oracle.connections.get(id) else {
            return;
        };
        let others = (0..self.hosts.len()).filter(|other| *other != connection.host);
        let readers: Vec<_> = others
            .filter_map(|other| self.hosts[other].reader())
            .collect();
        let replicas = |twin| {
            readers
                .iter()
                .filter_map(move |reader| reader.views().client(twin))
        };
        let known = self
            .oracle
            .unreported_twins(connection, self.now)
            .flat_map(replicas);
        let services = known
            .flat_map(|twin| twin.publishes)
            .map(|(service, _)| service_number(&service))
            .collect();
        self.oracle
            .connections
            .get_mut(id)
            .expect("just found")
            .twin_services = services;
    }
}

fn ghost(world: &World, host: usize, service: u8, entry: &Entry) -> Option<String> {
    if entry.client.is_address() {
        return beating_ghost(world, host, service, entry);
    }
    let Some(connection) = world.oracle.connections.get(&entry.client) else {
        return Some(format!("{entry:?} was never connected"));
    };
    match connection.ended.or(connection.orphaned) {
        None => withdrawn(world, host, service, entry, connection)
            .or_else(|| abandoned(world, host, entry, connection)),
        Some(end) => replaced(world, host, service, entry, connection)
            .or_else(|| ended(world, host, entry, connection, end)),
    }
}

/// A client lost its node, registered the same again, and deregistered it. The old instance came
/// back.
fn replaced(
    world: &World,
    host: usize,
    service: u8,
    entry: &Entry,
    connection: &Connection,
) -> Option<String> {
    let oracle = &world.oracle;
    let client = &world.clients[connection.client];
    let lost = connection.orphaned?;
    let publishing = client.publishes.get(&service)?;
    let Link::Open {
        host: owner,
        since: connected,
        ..
    } = client.link
    else {
        return None;
    };

    // The client has registered the same revision again, and then withdrawn it.
    let answered = publishing.answered?;
    let withdrawn = publishing.first_withdrawn?;
    let again = publishing.stood?.0 == entry.revision
        && lost < connected
        && connected < answered
        && answered < withdrawn;
    let done = again && publishing.wanted.is_none() && publishing.leftover.is_none();

    // By then the node of the client knew the old instance, and that it was lost.
    // If it had not heard the lost node for a while, a third one must first reconnect and tell it.
    let was_apart = oracle.trouble_from(owner, connection.host) + CONFIRMATION < lost;
    let known = (oracle.disturbed_at + if was_apart { RECOVERY } else { 0 })
        .max(lost + CONFIRMATION)
        < withdrawn
        && oracle.has_majority(owner, lost)
        && !world.network.is_cut(owner, connection.host);

    // A node that is lost with two connections of a program cannot say whether there were two
    // programs.
    let is_twin = |other: &&Connection| {
        (other.client, other.host) == (connection.client, connection.host)
            && other.orphaned.is_some_and(|at| at.abs_diff(lost) <= SECOND)
    };
    let is_single = oracle.connections.values().filter(is_twin).count() == 1
        && !connection.twin_services.contains(&service);

    // If the client comes after its lease, its node knows no predecessor. A host that was away
    // meanwhile lets its own lease run out.
    let could_end = host == owner || answered.min(oracle.disturbed_at) < lost + client.kind.lease();

    // The removal had a path to this host, directly or over a relay.
    let bound = if host == owner { 0 } else { settles(world) };
    let works = |a, b| {
        a == b
            || oracle
                .well(a, b, world.now)
                .is_some_and(|well| well > bound)
    };
    let could_hear = (0..world.hosts.len()).any(|relay| works(host, relay) && works(relay, owner));

    let exemptions = [
        (Exemption::OwnerUnreachable, !could_hear),
        (Exemption::TwinConnections, !is_single),
        (Exemption::PredecessorUnknown, !known),
        (Exemption::LeaseBeganLate, !could_end),
        (Exemption::ClockJumped, oracle.clocks_set_at != 0),
    ];
    let late =
        done && world.now - publishing.withdrawn? > bound && !world.try_exemptions(&exemptions);
    late.then(|| {
        format!(
            "{entry:?} was lost, registered again, and withdrawn {} µs ago",
            world.now - withdrawn
        )
    })
}

fn ended(
    world: &World,
    host: usize,
    entry: &Entry,
    connection: &Connection,
    end: Micros,
) -> Option<String> {
    let (now, oracle) = (world.now, &world.oracle);
    let owner_knows = connection.orphaned.is_none();
    if owner_knows && host == connection.host && now > end && oracle.began[host] < end {
        return Some(format!(
            "{entry:?} ended {} µs ago, at this node",
            now - end
        ));
    }

    let well = oracle
        .well(host, connection.host, now)
        .is_some_and(|well| well > now - end);
    if owner_knows && well && now - end > settles(world) {
        return Some(format!(
            "{entry:?} ended {} s ago, and nothing was in the way",
            (now - end) / SECOND
        ));
    }

    let late = deadlines::overdue_after_connection(world, host, connection, end)?;
    Some(format!(
        "{entry:?} is listed {} ms after its deadline: {connection:?}",
        late / MILLI
    ))
}

/// The client has died or left, and its node cannot notice that because it is paused.
fn abandoned(world: &World, host: usize, entry: &Entry, connection: &Connection) -> Option<String> {
    let owner = &world.hosts[connection.host];
    if owner.paused == 0 || world.clients[connection.client].host() == Some(connection.host) {
        return None;
    }
    let late = deadlines::overdue_after_connection(world, host, connection, owner.paused_at)?;
    Some(format!(
        "{entry:?} of a paused node is listed {} ms after its deadline",
        late / MILLI
    ))
}

/// A connected client shows an instance that it deregistered.
fn withdrawn(
    world: &World,
    host: usize,
    service: u8,
    entry: &Entry,
    connection: &Connection,
) -> Option<String> {
    let client = &world.clients[connection.client];
    let publishing = client.publishes.get(&service)?;
    let owner = &world.hosts[connection.host].process;
    let current = owner.as_ref()?.sessions.get(&client.connection()?)?;
    let done =
        publishing.wanted.is_none() && publishing.leftover.is_none() && current.id == entry.client;
    let since = publishing.withdrawn.filter(|_| done)?;
    let well = world.oracle.well(host, connection.host, world.now);
    let bound = if host == connection.host {
        0
    } else {
        settles(world)
    };
    let had_path = well.is_some_and(|well| well > bound || host == connection.host);
    let late = world.now - since > bound
        && !world.try_exemptions(&[(Exemption::OwnerUnreachable, !had_path)]);
    late.then(|| {
        format!(
            "{entry:?} was withdrawn {} s ago",
            (world.now - since) / SECOND
        )
    })
}

fn beating_ghost(world: &World, host: usize, service: u8, entry: &Entry) -> Option<String> {
    let client = (0..world.clients.len())
        .find(|client| crate::forwarding::address_id(*client) == entry.client);
    let Some(client) = client else {
        return Some(format!("{entry:?} is nobody's"));
    };
    let (now, publishing) = (world.now, world.clients[client].publishes.get(&service));
    if publishing.is_some_and(|publishing| publishing.wanted.is_some()) {
        return None;
    }

    let last = world
        .oracle
        .beats
        .get(&(client, service))
        .copied()
        .unwrap_or(0);
    // While a deregistration is on its way, the time is that of an earlier one.
    let withdrawn = publishing
        .filter(|one| one.leftover.is_none())
        .and_then(|publishing| publishing.withdrawn);
    let last = withdrawn.map_or(last, |withdrawn| last.min(withdrawn));

    let late = deadlines::overdue_after_heartbeat(world, host, entry, last)?;
    Some(format!(
        "{entry:?} beat {} s ago, and is listed {} ms after its deadline",
        (now - last) / SECOND,
        late / MILLI
    ))
}
