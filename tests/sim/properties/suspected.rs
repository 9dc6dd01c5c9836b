//! Failure detection of gRPC providers: one that answers is healthy, and one that has frozen is
//! unhealthy within seconds, and then left out of the lists of clients. Suspicion never takes out
//! more than half of a list.
//!
//! The times are those of `docs/concepts/guarantees.md`, and are not read from the nodes.

use roster_engine::registry::Selection;

use crate::{
    client::{Kind, entries},
    event::{Micros, SECOND},
    exemption::Exemption,
    host::Entry,
    oracle::{Connection, HARMLESS_PAUSE},
    properties::{Views, settles},
    service,
    world::World,
};

const UNHEALTHY_WITHIN: Micros = 12 * SECOND;
const HEALTHY_WITHIN: Micros = SECOND;
/// How long after the end of a silence a list without the provider may arrive. Its subscriber may
/// be frozen for 18 s.
const LIST_DELAY: Micros = 20 * SECOND;

pub fn check(world: &mut World, views: &Views) {
    for (host, views) in views.serving() {
        for (of, view) in (0..).zip(views) {
            let wrong =
                check_list(world, host, view).or_else(|| check_client_list(world, host, of, view));
            if let Some(what) = wrong {
                world.fail("suspected", format!("host {host}, service {of}: {what}"));
            }
        }
    }
}

/// Providers over gRPC become unhealthy in no other way than by suspicion.
fn is_ejected(entry: &Entry) -> bool {
    !entry.healthy && !entry.client.is_address()
}

/// Checks that the list for clients lacks the ejected instances, and no others.
fn check_client_list(world: &World, host: usize, of: u8, view: &[Entry]) -> Option<String> {
    if !view.iter().any(is_ejected) {
        return None;
    }
    let now = world.hosts[host].now(world.now);
    let reader = world.hosts[host].reader()?;
    let list = reader.query(now, &service(of), Selection::default(), usize::MAX);
    let listed = entries(&list.ok()?.hosts);

    let actual = listed.iter().map(|(ip, port, _)| (ip.as_str(), *port));
    let expected = view
        .iter()
        .filter(|entry| !is_ejected(entry))
        .map(|entry| (entry.address.0.as_str(), entry.address.1));
    (!actual.eq(expected)).then(|| format!("clients get {listed:?} of {view:?}"))
}

/// Whether a list that arrives now may lack the instances of a connection because of its silence.
/// The suspicion of a connection that has ended lasts through its lease.
pub fn may_be_left_out(world: &World, connection: &Connection) -> bool {
    let is_silent = connection
        .silent_since
        .is_some_and(|since| connection.last_silent - since > HARMLESS_PAUSE);
    let has_just_recovered = connection
        .recovered
        .is_some_and(|at| world.now <= at + settles(world) + LIST_DELAY);
    is_silent || has_just_recovered
}

fn check_list(world: &World, host: usize, view: &[Entry]) -> Option<String> {
    let healthy = view.iter().filter(|entry| entry.healthy).count();
    let ejected = view.iter().filter(|entry| is_ejected(entry)).count();
    let limit = (healthy + ejected) / 2;
    if ejected > limit {
        return Some(format!("more than half are taken out: {view:?}"));
    }

    view.iter().find_map(|entry| {
        let connection = world.oracle.connections.get(&entry.client)?;
        let is_wrong = if entry.healthy {
            is_wrongly_healthy(world, host, connection, ejected == limit)
        } else {
            is_wrongly_unhealthy(world, host, connection)
        };
        is_wrong.then(|| format!("{entry:?} has the wrong health: {connection:?}"))
    })
}

/// How long a verdict may need from the node of a connection to `host`.
fn replication_delay(world: &World, host: usize, connection: &Connection) -> Micros {
    if host == connection.host {
        0
    } else if world.network.is_fast() && !world.plan.wild {
        SECOND
    } else {
        settles(world)
    }
}

/// Whether a fault may have delayed the verdicts about a connection since `moment`.
fn was_disturbed(world: &World, host: usize, connection: &Connection, moment: Micros) -> bool {
    let oracle = &world.oracle;
    oracle.had_trouble(host, connection.host, moment)
        || oracle.had_trouble(connection.host, connection.host, moment)
        || (host != connection.host && oracle.disturbed_at + settles(world) > moment)
}

fn is_wrongly_unhealthy(world: &World, host: usize, connection: &Connection) -> bool {
    if connection
        .silent_since
        .is_some_and(|since| world.now - since > HARMLESS_PAUSE)
    {
        return false;
    }
    // No fault of any node justifies the suspicion of a client that has always answered.
    let Some(recovered) = connection.recovered else {
        return true;
    };

    let deadline = recovered + HEALTHY_WITHIN + replication_delay(world, host, connection);
    let was_disturbed = was_disturbed(world, host, connection, recovered);
    world.now > deadline && !world.try_exemptions(&[(Exemption::OwnerUnreachable, was_disturbed)])
}

fn is_wrongly_healthy(
    world: &World,
    host: usize,
    connection: &Connection,
    is_at_limit: bool,
) -> bool {
    let Some(since) = connection.silent_since else {
        return false;
    };
    let kind = world.clients[connection.client].kind;
    let is_asked = matches!(kind, Kind::Java | Kind::Go | Kind::Python | Kind::Rust);
    let verdict_due = since + UNHEALTHY_WITHIN;
    // If the connection ends before that, its lease applies.
    let ended_early = connection
        .ended
        .or(connection.orphaned)
        .is_some_and(|end| end <= verdict_due);
    if !is_asked
        || ended_early
        || world.now <= verdict_due + replication_delay(world, host, connection)
    {
        return false;
    }

    let silent_neighbours = world.oracle.connections.values().filter(|other| {
        other.owner == connection.owner && other.last_silent + UNHEALTHY_WITHIN > since
    });
    !world.try_exemptions(&[
        (Exemption::SuspicionLimit, is_at_limit),
        (Exemption::SuspicionDamped, connection.recovered.is_some()),
        (Exemption::SilentTogether, silent_neighbours.count() > 1),
        (
            Exemption::OwnerUnreachable,
            was_disturbed(world, host, connection, since),
        ),
    ])
}
