//! Property 7: soon after the last change, each subscriber has the list that its node shows,
//! whatever was lost or delayed.

use std::collections::BTreeMap;

use bytes::Bytes;
use roster_engine::registry::Selection;
use roster_model::{Cause, EventKind, Millis};

use crate::{
    client::Link,
    event::{Micros, SECOND},
    exemption::Exemption,
    properties::can_follow,
    service,
    world::World,
};

/// The longest pause of a node between two attempts, and the duration of an attempt.
const SOON: Micros = 45 * SECOND;

/// A subscriber only counts as late if it is late for this time.
const LASTING: Micros = 3 * SECOND;

#[derive(Debug, Default)]
pub struct Pushed {
    /// The list of each service on each node, and since when it is shown.
    shown: BTreeMap<(usize, u8), (u32, Bytes, Micros)>,
    /// The late subscribers, with their lists, and since when they are late.
    late: BTreeMap<(usize, u8, Millis), Micros>,
}

impl Pushed {
    pub fn check(&mut self, world: &mut World) {
        let now = world.now;
        for host in 0..world.hosts.len() {
            for of in 0..world.plan.services {
                let Some(hosts) = shown(world, host, of) else {
                    self.shown.remove(&(host, of));
                    continue;
                };
                let incarnation = world.hosts[host].incarnation;
                let (known, last, since) = self
                    .shown
                    .entry((host, of))
                    .or_insert_with(|| (incarnation, hosts.clone(), now));
                if *last != hosts || *known != incarnation {
                    (*known, *last, *since) = (incarnation, hosts, now);
                }
            }
        }
        let late = self.late(world);
        let before = std::mem::take(&mut self.late);
        self.late = late
            .keys()
            .map(|key| (*key, before.get(key).copied().unwrap_or(now)))
            .collect();
        // A list that changes and changes back between two checks looks unchanged.
        let lasting = self.late.iter().find(|(_, since)| now - **since >= LASTING);
        if let Some(what) = lasting.and_then(|(key, _)| late.get(key)) {
            world.fail("pushed", what.clone());
        }
    }

    /// The subscribers whose list differs from one that has been shown for a while.
    fn late(&self, world: &World) -> BTreeMap<(usize, u8, Millis), String> {
        let mut all = BTreeMap::new();
        for client in &world.clients {
            let Link::Open { host, .. } = client.link else {
                continue;
            };
            let knows = |connection| {
                world.hosts[host]
                    .process
                    .as_ref()
                    .is_some_and(|process| process.sessions.contains_key(&connection))
            };
            if !client.connection().is_some_and(knows) {
                continue;
            }
            let was_mute = client
                .answering_since()
                .is_none_or(|since| world.now - since <= SOON);

            for (service, subscribing) in &client.subscribes {
                let Some((_, hosts, since)) = self.shown.get(&(host, *service)) else {
                    continue;
                };
                let (Some(confirmed), Some(held)) = (subscribing.confirmed, &subscribing.held)
                else {
                    continue;
                };
                if world.now - confirmed.max(*since) <= SOON || held.hosts == *hosts {
                    continue;
                }
                // It ignores lists of a node that cannot follow the clock of its last one.
                let is_foreign = held.host != host || !world.hosts[host].wiped.is_empty();
                let is_out_of_reach =
                    is_foreign && (held.is_out_of_reach || !can_follow(world, held.stamp));
                let shown = String::from_utf8_lossy(hosts);
                let is_withheld = !shown.contains(r#""healthy":true"#)
                    && world.oracle.was_cut_off(host, world.now - SOON)
                    && has_timed_out(world, host, *service);
                if world.try_exemptions(&[
                    (Exemption::ClockOutOfReach, is_out_of_reach),
                    (Exemption::SubscriberMute, was_mute),
                    (Exemption::EmptyListWithheld, is_withheld),
                ]) {
                    continue;
                }

                let number = client.number;
                let text = String::from_utf8_lossy(&held.hosts);
                let what = format!(
                    "client {number} at host {host} holds of service {service}\n{text} and \
                     not\n{shown}"
                );
                all.insert((number, *service, held.stamp), what);
            }
        }
        all
    }
}

/// Whether the last instance of a service that a host removed or marked had timed out.
fn has_timed_out(world: &World, host: usize, of: u8) -> bool {
    let key = service(of);
    let events = world.hosts[host].recorded.iter().rev();
    events
        .filter(|event| event.service.as_deref() == Some(&key))
        .find_map(|event| match &event.kind {
            EventKind::Ended { cause, .. } | EventKind::Health { cause, .. } => Some(cause),
            _ => None,
        })
        .is_some_and(Cause::is_timeout)
}

fn shown(world: &mut World, host: usize, of: u8) -> Option<Bytes> {
    if world.hosts[host].paused > 0 {
        return None;
    }
    let now = world.hosts[host].now(world.now);
    let list =
        world.hosts[host]
            .reader()?
            .query(now, &service(of), Selection::default(), usize::MAX);
    list.ok().map(|list| list.hosts)
}
