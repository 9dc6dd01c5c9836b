//! Property 4 for restarts: a node that returns with its disk shows the instances that it
//! owned, until the leases of their clients end. Nobody gets an empty list because nodes were
//! restarted.

use crate::{
    client::Client,
    event::{Micros, SECOND},
    exemption::Exemption,
    host::Entry,
    properties::Views,
    world::World,
};

/// Changes may be this old before they are stored.
const KEPT: Micros = 6 * SECOND;

pub fn check(world: &mut World, views: &Views) {
    for (host, views) in views.serving() {
        for (service, view) in views.iter().enumerate() {
            let missing = world.clients.iter().find_map(|client| {
                let address = missing_address(world, client, host, service as u8, view)?;
                Some((client.number, address))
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

/// An address that a client published on this host, and that `view` lacks without an exemption
/// after the host's restart.
fn missing_address(
    world: &World,
    client: &Client,
    host: usize,
    service: u8,
    view: &[Entry],
) -> Option<(String, u16)> {
    let (now, oracle) = (world.now, &world.oracle);
    let (_, left_at) = client
        .orphaned
        .filter(|(_, at)| client.bereft_at == Some(*at))?;
    let connection = oracle
        .connections
        .values()
        .find(|one| one.client == client.number && one.orphaned == Some(left_at))?;

    // The host has restarted, the lease still runs, and the client has changed nothing.
    let began = oracle.began[host];
    let publishing = client.publishes.get(&service)?;
    let wanted = publishing.wanted.as_ref()?;
    let ((revision, at), answered) = (publishing.stood?, publishing.answered?);
    let is_due =
        connection.host == host && began > left_at && now + KEPT < left_at + client.kind.lease();
    let is_unchanged = client.alive
        && revision == wanted.revision
        && client.unsteady_until < left_at
        && answered <= left_at;
    if !is_due || !is_unchanged {
        return None;
    }
    let missing = wanted.addresses(client.number).find(|(ip, port)| {
        !view
            .iter()
            .any(|entry| entry.address.0 == *ip && entry.address.1 == *port)
    })?;

    let has_disk = connection.owner.node == world.hosts[host].disk.node;
    let clocks = oracle.clocks_set_at == 0 || oracle.clocks_set_at + 60 * SECOND < left_at;

    // The others had taken the host for dead, so its instances were removed before it ended.
    let others = (0..world.hosts.len()).filter(|other| *other != host);
    let was_reachable = |other: &usize| {
        oracle
            .trouble_past(host, *other, left_at, now)
            .is_none_or(|trouble| trouble < client.kind.lease())
    };
    let was_reachable = others.clone().filter(was_reachable).count() * 2 >= others.count();

    let is_exempt = world.try_exemptions(&[
        (Exemption::DiskLost, !has_disk),
        (Exemption::NotYetStored, at.max(answered) + KEPT >= left_at),
        (Exemption::LeaseRanOut, !was_reachable),
        (Exemption::ClockJumped, !clocks),
    ]);
    (!is_exempt).then_some(missing)
}
