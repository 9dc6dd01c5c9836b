//! Property 4 for restarts: a node that returns soon with its disk shows the instances that it
//! owned, until the leases of their clients end. Nobody gets an empty list because nodes were
//! restarted.

use crate::{
    client::Client,
    event::{Micros, SECOND},
    properties::Views,
    world::World,
};

/// A node that was down for longer may return without these instances.
const SOON: Micros = 10 * SECOND;
/// Changes may be this old before they are stored.
const KEPT: Micros = 6 * SECOND;

pub fn check(world: &mut World, views: &Views) {
    for (host, views) in views.serving() {
        for (service, view) in views.iter().enumerate() {
            let missing = world.clients.iter().find_map(|client| {
                let content = restored(world, client, host, service as u8)?;
                let there = |(ip, port): &(String, u16)| {
                    view.iter()
                        .any(|one| (&*one.address.0, one.address.1) == (&**ip, *port))
                };
                content
                    .into_iter()
                    .find(|address| !there(address))
                    .map(|address| (client.number, address))
            });
            if let Some((client, address)) = missing {
                let what = format!(
                    "host {host}, service {service}: {address:?} of client {client} did not come \
                     back"
                );
                world.fail("restored", what);
                return;
            }
        }
    }
}

/// The addresses that a client published on this host, and that must be there after its restart.
fn restored(
    world: &World,
    client: &Client,
    host: usize,
    service: u8,
) -> Option<Vec<(String, u16)>> {
    let (now, oracle) = (world.now, &world.oracle);
    let (_, left_at) = client
        .orphaned
        .filter(|(_, at)| client.bereft_at == Some(*at))?;
    let connection = oracle
        .connections
        .values()
        .find(|one| one.client == client.number && one.orphaned == Some(left_at))?;

    // The same node has returned soon, and the lease still runs.
    let same = connection.host == host && connection.owner.node == world.hosts[host].disk.node;
    let began = oracle.began[host];
    let soon =
        began > left_at && began - left_at < SOON && now + KEPT < left_at + client.kind.lease();

    // There was time to store the instance.
    let publishing = client.publishes.get(&service)?;
    let wanted = publishing.wanted.as_ref()?;
    let ((revision, at), answered) = (publishing.stood?, publishing.answered?);
    let kept = revision == wanted.revision
        && at.max(answered) + KEPT < left_at
        && client.unsteady_until < left_at;
    let clocks = oracle.clocks_set_at == 0 || oracle.clocks_set_at + 60 * SECOND < left_at;
    // If a node was just removed, the leases of its clients started at that time.
    let member = oracle.removed_at(host, left_at).is_none();

    // The others had taken the host for dead, so its instances were removed before it ended.
    let others = (0..world.hosts.len()).filter(|other| *other != host);
    let was_reachable = |other: &usize| {
        oracle
            .trouble_past(host, *other, left_at, now)
            .is_none_or(|trouble| trouble < client.kind.lease())
    };
    let was_reachable = others.clone().filter(was_reachable).count() * 2 >= others.count();

    if !(client.alive && same && soon && kept && clocks && member && was_reachable) {
        return None;
    }
    Some(wanted.addresses(client.number).collect())
}
