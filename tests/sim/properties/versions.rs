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
    oracle::Connection,
    publication,
    world::World,
};

/// The newest version of each publication in one run of a host, since when it is, and whether it is
/// a removal.
#[derive(Debug, Default)]
pub struct Versions {
    newest: BTreeMap<(usize, u32, PublicationId), (Version, Micros, bool)>,
    /// Those of them that the host has forgotten since.
    forgotten: BTreeSet<(usize, u32, PublicationId)>,
    looked: Micros,
}

/// How long a removed publication is remembered.
const REMEMBERED: Micros = limits::TOMBSTONE_MILLIS * MILLI;

impl Versions {
    pub fn look(&mut self, world: &mut World) {
        let looked = std::mem::replace(&mut self.looked, world.now);
        let recent = |connection: &Connection| {
            let end = connection.ended.or(connection.orphaned);
            end.is_none_or(|end| world.now - end < 60 * SECOND)
        };
        let sessions = world
            .oracle
            .connections
            .iter()
            .filter(|(_, connection)| recent(connection));
        let mut ids: Vec<(ClientId, Option<Connection>)> = sessions
            .map(|(id, connection)| (id.clone(), Some(connection.clone())))
            .collect();
        let beating = world.clients.iter().filter(|client| client.kind.beats());
        ids.extend(beating.map(|client| (crate::forwarding::address_id(client.number), None)));
        let services = 0..SERVICES.len() as u8;
        let each = |(client, connection): (ClientId, Option<Connection>)| {
            services
                .clone()
                .map(move |service| (publication(&client, service), connection.clone()))
        };
        for (id, connection) in ids.into_iter().flat_map(each) {
            let states: Vec<_> = (0..world.hosts.len())
                .map(|host| state(world, host, &id))
                .collect();
            let owner = connection.and_then(|connection| {
                let process = world.hosts[connection.host].process.as_ref()?;
                let same = process.node.cluster().this == connection.owner;
                states[connection.host].as_ref().filter(|_| same)
            });
            for (host, state) in states.iter().enumerate() {
                let key = (host, world.hosts[host].incarnation, id.clone());
                // A node without members keeps no tombstones. It may have got members since the
                // last check.
                let was_alone = world.hosts[host].alone_until > looked;
                let Some(state) = state else {
                    let forgotten = self
                        .newest
                        .get(&key)
                        .is_some_and(|(_, since, _)| world.now - since >= REMEMBERED);
                    if forgotten || was_alone || world.hosts[host].is_alone() {
                        self.newest.remove(&key);
                    } else if self
                        .newest
                        .get(&key)
                        .is_some_and(|(_, _, was_gone)| *was_gone)
                    {
                        self.forgotten.insert(key);
                    }
                    continue;
                };
                // An owner that has forgotten a removal makes up a version for it. Then both say
                // that the publication is gone.
                let agrees = |owner: &PublicationState| {
                    owner.ended == Some(roster_model::Cause::Unknown) && state.publication.is_none()
                };
                if owner.is_some_and(|owner| state.version > owner.version && !agrees(owner)) {
                    world.fail(
                        "versions",
                        format!("host {host} has {state:?}, its owner {owner:?}"),
                    );
                }
                // A host that has forgotten a removal may hear of an older one. An older
                // registration would be a ghost.
                let is_older = self
                    .newest
                    .get(&key)
                    .is_some_and(|(last, ..)| *last > state.version);
                if is_older && state.publication.is_none() && self.forgotten.contains(&key) {
                    continue;
                }
                self.forgotten.remove(&key);
                let (last, since, was_gone) =
                    self.newest
                        .entry(key)
                        .or_insert((state.version, world.now, false));
                let is_made_up =
                    std::mem::replace(was_gone, state.publication.is_none()) && agrees(state);
                if *last > state.version && !is_made_up && !was_alone {
                    world.fail(
                        "versions",
                        format!("host {host} had {last:?} and has {state:?}"),
                    );
                }
                if *last != state.version {
                    (*last, *since) = (state.version, world.now);
                }
            }
        }
    }
}

fn state(world: &mut World, host: usize, id: &PublicationId) -> Option<Arc<PublicationState>> {
    match world.hosts[host].take(world.now, Input::State(id.clone()))? {
        Ok(Reply::State(state)) => state,
        _ => None,
    }
}
