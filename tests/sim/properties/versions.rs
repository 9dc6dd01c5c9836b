//! Property 3: no copy is newer than the state of its owner, and a newer state is never replaced by
//! an older one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roster_engine::node::{Input, Reply};
use roster_model::{ClientId, PublicationId, PublicationState, Version, limits};

use crate::{
    SERVICES,
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    oracle::Connection,
    publication,
    world::World,
};

/// A host, the number of its process, and a publication.
type CopyKey = (usize, u32, PublicationId);

/// The newest version of each publication in one run of a host, since when it is, and whether it is
/// a removal.
#[derive(Debug, Default)]
pub struct Versions {
    newest: BTreeMap<CopyKey, (Version, Micros, bool)>,
    /// Those of them that the host has forgotten since.
    forgotten: BTreeSet<CopyKey>,
    last_check: Micros,
}

/// How long a removed publication is remembered.
const REMEMBERED: Micros = limits::TOMBSTONE_MILLIS * MILLI;

impl Versions {
    pub fn check(&mut self, world: &mut World) {
        let last_check = std::mem::replace(&mut self.last_check, world.now);
        for (client, connection) in recent_clients(world) {
            for service in 0..SERVICES.len() as u8 {
                let id = publication(&client, service);
                self.check_publication(world, &id, connection.as_ref(), last_check);
            }
        }
    }

    /// Compares the copy at each host with the state of the owner, and with the host's last copy.
    fn check_publication(
        &mut self,
        world: &mut World,
        id: &PublicationId,
        connection: Option<&Connection>,
        last_check: Micros,
    ) {
        let states: Vec<_> = (0..world.hosts.len())
            .map(|host| state(world, host, id))
            .collect();
        let mut owner = None;
        if let Some(connection) = connection
            && let Some(process) = &world.hosts[connection.host].process
            && process.node.cluster().this == connection.owner
        {
            owner = states[connection.host].as_ref();
        }

        for (host, state) in states.iter().enumerate() {
            let key = (host, world.hosts[host].incarnation, id.clone());
            // A node without members keeps no tombstones. Since the last check, it may have removed
            // the publication, got members, and got their older state.
            let was_alone = world.hosts[host].alone_until > last_check;
            if was_alone || (state.is_none() && world.hosts[host].is_alone()) {
                self.newest.remove(&key);
            }
            let Some(state) = state else {
                self.record_absence(world.now, key);
                continue;
            };

            // An owner that has forgotten a removal makes up a version for it. Then both say that
            // the publication is gone.
            if let Some(owner) = owner
                && state.version > owner.version
                && !world.try_exemptions(&[(
                    Exemption::ForgottenRemoval,
                    has_made_up_version(owner) && state.publication.is_none(),
                )])
            {
                world.fail(
                    "versions",
                    format!("host {host} has {state:?}, its owner {owner:?}"),
                );
            }

            if let Some(last) = self.record_state(world, key, state) {
                world.fail(
                    "versions",
                    format!("host {host} had {last:?} and has {state:?}"),
                );
            }
        }
    }

    /// Notes that a host has no state of a publication.
    fn record_absence(&mut self, now: Micros, key: CopyKey) {
        let Some(&(_, since, was_gone)) = self.newest.get(&key) else {
            return;
        };
        if now - since >= REMEMBERED {
            self.newest.remove(&key);
        } else if was_gone {
            self.forgotten.insert(key);
        }
    }

    /// Notes the state at a host. Returns the host's previous version if that was newer, and should
    /// not have been replaced.
    fn record_state(
        &mut self,
        world: &World,
        key: CopyKey,
        state: &PublicationState,
    ) -> Option<Version> {
        let now = world.now;
        let is_gone = state.publication.is_none();
        let previous = self.newest.get(&key).copied();
        let (last, since, was_gone) = previous.unwrap_or((state.version, now, false));
        let is_older = last > state.version;

        // A host that has forgotten a removal may hear of an older one. An older registration
        // would be a ghost.
        let is_older_removal = is_older && is_gone && self.forgotten.contains(&key);
        if world.try_exemptions(&[(Exemption::ForgottenRemoval, is_older_removal)]) {
            return None;
        }

        let since = if last == state.version { since } else { now };
        self.forgotten.remove(&key);
        self.newest.insert(key, (state.version, since, is_gone));

        let is_made_up = was_gone && is_gone && has_made_up_version(state);
        (is_older && !world.try_exemptions(&[(Exemption::ForgottenRemoval, is_made_up)]))
            .then_some(last)
    }
}

fn has_made_up_version(state: &PublicationState) -> bool {
    state.ended == Some(roster_model::Cause::Unknown)
}

/// The clients of the last minute with their connections, and all clients with heartbeats.
fn recent_clients(world: &World) -> Vec<(ClientId, Option<Connection>)> {
    let mut clients = Vec::new();
    for (id, connection) in &world.oracle.connections {
        let end = connection.ended.or(connection.orphaned);
        if end.is_none_or(|end| world.now - end < 60 * SECOND) {
            clients.push((id.clone(), Some(connection.clone())));
        }
    }
    for client in world.clients.iter().filter(|client| client.kind.beats()) {
        clients.push((crate::forwarding::address_id(client.number), None));
    }
    clients
}

fn state(world: &mut World, host: usize, id: &PublicationId) -> Option<Arc<PublicationState>> {
    match world.hosts[host].take(world.now, Input::State(id.clone()))? {
        Ok(Reply::State(state)) => state,
        _ => None,
    }
}
