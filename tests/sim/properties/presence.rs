//! Property 4, second half: an instance stays in all lists while its client is connected to a
//! living node that the others hear, and while a client that lost its node may still register
//! again. New instances appear.

use std::collections::{BTreeMap, BTreeSet};

use roster_engine::node::Input;
use roster_model::ClientId;

use crate::{
    client::{Client, Content, Held, Link, entries},
    event::{List, MILLI, Micros, SECOND},
    exemption::Exemption,
    host::{DUTY_PERIOD, Entry},
    oracle::RECOVERY,
    properties::{Expiry, Views, last_news, settles, suspected},
    publication,
    world::World,
};

/// The instances that were shown by each host. They must stay.
#[derive(Debug, Default)]
pub struct Presence(BTreeMap<(usize, u8, usize), Shown>);

#[derive(Debug)]
struct Shown {
    connection: u64,
    owner: usize,
    revision: u32,
    /// The number of the process that showed it.
    incarnation: u32,
    /// How many disks the owner's host had lost before.
    wipes: usize,
    /// The number of the owner's process, and whether that ran for long enough to put the instance
    /// into its journal.
    stored: (u32, bool),
    /// When the owner was last heard. The next process of its host only counts if it has the
    /// instance from the journal.
    last_contact: Micros,
    /// The end of the claim, once that is known.
    expiry: Option<Expiry>,
}

impl Shown {
    /// Ends the claim at `expiry`, unless it ends earlier.
    fn limit(&mut self, expiry: Expiry) {
        if self.expiry.is_none_or(|known| expiry.at < known.at) {
            self.expiry = Some(expiry);
        }
    }

    /// Why the instance may be missing now, if it may.
    fn exemption(&self, now: Micros) -> Option<Exemption> {
        let expiry = self.expiry?;
        (expiry.at <= now).then_some(expiry.exemption)
    }
}

impl Presence {
    /// A connection that has registered `services` ends. Its instances have replaced those of the
    /// client's earlier connections, so these need not stay longer, even if their node has not yet
    /// noticed that the client has left.
    pub(super) fn limit_predecessors(
        &mut self,
        client: usize,
        connection: u64,
        services: &BTreeSet<u8>,
        expiry: Expiry,
    ) {
        for ((publisher, service, _), shown) in &mut self.0 {
            if *publisher == client && shown.connection < connection && services.contains(service) {
                shown.limit(expiry);
            }
        }
    }

    pub fn check(&mut self, world: &mut World, views: &Views) {
        let Self(claims) = self;
        claims.retain(|(client, service, host), shown| {
            update_claim(world, *client, *service, *host, shown)
        });
        let mut failure: Option<(usize, u8, usize, String)> = None;
        for (host, views) in views.serving() {
            for (service, view) in views.iter().enumerate() {
                for client in 0..world.clients.len() {
                    let key = (client, service as u8, host);
                    if let Some(what) = check_instance(world, claims, key, view) {
                        let what =
                            format!("host {host}, service {service}, client {client}: {what}");
                        failure.get_or_insert((client, service as u8, host, what));
                    }
                }
            }
        }
        if let Some((client, service, host, what)) = failure {
            let known = known(world, client, service, host);
            world.fail("presence", format!("{what}; the node knows {known}"));
        }
    }
}

/// What a node knows about the connections of a client. This is part of the failure message.
fn known(world: &mut World, client: usize, service: u8, host: usize) -> String {
    let connections = world
        .oracle
        .connections
        .iter()
        .filter(|(_, connection)| connection.client == client);
    let ids: Vec<ClientId> = connections.map(|(id, _)| id.clone()).collect();
    let states = ids.into_iter().map(|id| {
        format!(
            "{:?}",
            world.hosts[host].take(world.now, Input::State(publication(&id, service)))
        )
    });
    states.collect::<Vec<_>>().join("; ")
}

/// Ends a claim whose lease has run out. Returns false if the claim is obsolete: the client wants
/// something else, or `continuity` judges the case, as after a restart or a closed connection.
fn update_claim(world: &World, client: usize, service: u8, host: usize, shown: &mut Shown) -> bool {
    let owner = &world.hosts[shown.owner];
    let (incarnation, is_stored) = shown.stored;
    if owner.wiped.len() == shown.wipes && (owner.incarnation == incarnation || is_stored) {
        shown.last_contact = last_news(world, shown.owner, host);
    }

    let publisher = &world.clients[client];
    let wanted = publisher
        .publishes
        .get(&service)
        .and_then(|publishing| publishing.wanted.as_ref());
    let unchanged =
        publisher.alive && wanted.is_some_and(|wanted| wanted.revision == shown.revision);
    if !unchanged || world.hosts[host].incarnation != shown.incarnation {
        return false;
    }

    let lease = publisher.kind.lease();
    // Nodes count whole milliseconds.
    let mut lease_end = shown.last_contact + lease - MILLI;
    let has_session = owner
        .process
        .as_ref()
        .is_some_and(|process| process.sessions.contains_key(&shown.connection));
    if !has_session {
        match publisher.orphaned {
            Some((connection, at)) if connection == shown.connection => {
                lease_end = lease_end.min(at + lease - SLACK);
            }
            _ => return false,
        }
    }

    if world.now >= lease_end {
        shown.limit(Expiry {
            at: lease_end,
            exemption: Exemption::LeaseRanOut,
        });
    }
    true
}

pub fn shows(view: &[Entry], client: usize, content: &Content) -> bool {
    content.addresses(client).all(|(ip, port)| {
        view.iter()
            .any(|entry| entry.address.0 == ip && entry.address.1 == port)
    })
}

fn at_own_address(entry: &Entry, client: usize, content: &Content) -> bool {
    content
        .addresses(client)
        .any(|(ip, port)| entry.address.0 == ip && entry.address.1 == port)
}

/// Describes why `view` must have the instances of a client, if it lacks them. If it has them,
/// records the claim that they stay.
fn check_instance(
    world: &World,
    claims: &mut BTreeMap<(usize, u8, usize), Shown>,
    (client, service, host): (usize, u8, usize),
    view: &[Entry],
) -> Option<String> {
    let publisher = &world.clients[client];
    let publishing = publisher.publishes.get(&service)?;
    let wanted = publishing.wanted.as_ref().filter(|_| publisher.alive)?;
    let shown = shows(view, client, wanted);
    if !shown && let Some(claim) = claims.remove(&(client, service, host)) {
        let exemption = claim.exemption(world.now);
        if !exemption.is_some_and(|exemption| world.exemption(exemption)) {
            return Some(format!("{claim:?} vanished"));
        }
    }

    // Only a confirmed revision must appear.
    let (revision, at) = publishing
        .confirmed
        .filter(|(revision, _)| *revision == wanted.revision)?;
    if publisher.kind.beats() {
        if shown || world.now - at <= settles(world) {
            return None;
        }
        let quiet_since = world
            .oracle
            .disturbed_at
            .max(at)
            .max(publisher.unsteady_until);
        let calm = world.oracle.is_whole()
            && world.oracle.members[host]
            && world.now.saturating_sub(quiet_since) > 40 * SECOND;
        if world.try_exemptions(&[(Exemption::HttpClientUnsettled, !calm)]) {
            return None;
        }
        return Some(format!("revision {revision} beats and is not shown"));
    }

    // A connected client's own revision starts or renews the claim.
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
    let own = |entry: &Entry| entry.client == session.id && entry.revision == revision;
    if shown && view.iter().any(own) {
        let was_stored = claims
            .get(&(client, service, host))
            .filter(|old| old.exemption(world.now).is_none())
            .is_some_and(|old| old.connection == connection && old.stored.1);
        let is_stored =
            was_stored || (world.hosts[owner].paused == 0 && at + 2 * DUTY_PERIOD < world.now);
        let claim = Shown {
            connection,
            owner,
            revision,
            incarnation: world.hosts[host].incarnation,
            wipes: world.hosts[owner].wiped.len(),
            stored: (world.hosts[owner].incarnation, is_stored),
            last_contact: last_news(world, owner, host),
            expiry: None,
        };
        claims.insert((client, service, host), claim);
        return None;
    }

    check_overdue(world, publisher, wanted, at, (owner, host), view)
}

/// Describes why the content that `owner` has confirmed at the time `at` should be in the view of
/// `host` by now. `None` if it is there, or may still be on its way.
fn check_overdue(
    world: &World,
    publisher: &Client,
    wanted: &Content,
    at: Micros,
    (owner, host): (usize, usize),
    view: &[Entry],
) -> Option<String> {
    let client = publisher.number;
    let revision = wanted.revision;
    let shown = shows(view, client, wanted);
    if !shown
        && is_known_by_another(world, owner, host, at, publisher.kind.lease())
        && !world.try_exemptions(&[(Exemption::LostMessages, world.plan.wild)])
    {
        return Some(format!(
            "revision {revision} is at host {owner}, and another could tell this node since it \
             began"
        ));
    }

    let age = world.now - at;
    let well = world.oracle.well(owner, host, world.now);
    let is_due = owner == host || age > settles(world);
    let had_path = well.is_some_and(|well| owner == host || well > settles(world));
    // A registration on an earlier connection may have a later time, if the clock of its node was
    // wrong. It hides this one until its lease ends.
    let same = |entry: &Entry| entry.revision == revision && at_own_address(entry, client, wanted);
    let is_current = shown && view.iter().any(same);
    let exemptions = [
        (Exemption::SharedAddress, shown && wanted.shared),
        (Exemption::OwnerUnreachable, !had_path),
    ];
    if is_due && !is_current && !world.try_exemptions(&exemptions) {
        return Some(format!(
            "revision {revision}, confirmed {} ms ago at host {owner}, is not shown",
            age / 1_000
        ));
    }

    // A node that has just started to serve has everything that existed before it started.
    let began = world.oracle.began[host];
    let before = well.is_some()
        && at + settles(world) < began
        && world.oracle.reachable_since(owner, host) + settles(world) < began;
    (before && !shown && !world.try_exemptions(&[(Exemption::LostMessages, world.plan.wild)]))
        .then(|| format!("revision {revision} was there before this node began, at host {owner}"))
}

/// How long a node keeps the publications of a node that it does not hear itself, unless most
/// voters miss it too.
const ALONE: Micros = 170 * SECOND;

/// Whether another node had the publication before this one started, and has been connected to both
/// since. Then this node does not serve without it.
fn is_known_by_another(
    world: &World,
    owner: usize,
    host: usize,
    at: Micros,
    lease: Micros,
) -> bool {
    let (oracle, settles) = (&world.oracle, settles(world));
    let began = oracle.began[host];
    let reached = |by: usize, from: usize| oracle.reachable_since(by, from) + settles < began;
    let others = (0..world.hosts.len()).filter(|other| ![owner, host].contains(other));
    let mut between = others.filter(|other| {
        reached(owner, *other)
            && reached(*other, owner)
            && reached(*other, host)
            && oracle.began[*other] + settles < began
    });
    // It may have started with a list of members from before the owner was added.
    let knew_owner = world.hosts[host].knows(owner) && world.hosts[host].members_at < began;
    let missing = oracle.voters().filter(|member| {
        *member != owner && oracle.reachable_since(owner, *member) + RECOVERY > began
    });
    let kept = if missing.count() * 2 > oracle.voters().count() {
        lease
    } else {
        ALONE
    };
    knew_owner && at + settles < began && world.now < began + kept && between.next().is_some()
}

/// The lease starts when the node leaves. The client loses its connection a little later.
pub const SLACK: Micros = 2 * SECOND;

/// During a rolling restart, no subscriber loses an instance whose client answers, and registers
/// again in time.
pub fn kept_by_subscriber(
    world: &mut World,
    (subscriber, host): (usize, usize),
    list: &List,
    before: Option<&Held>,
) {
    let Some(before) = before else { return };
    let now_there = entries(&list.hosts);
    let there = |entries: &[(String, u16, u32)], address: &(String, u16)| {
        entries
            .iter()
            .any(|(ip, port, _)| (ip, port) == (&address.0, &address.1))
    };

    let lost = world
        .clients
        .iter()
        .filter(|client| client.alive && client.unsteady_until < world.now)
        .find_map(|client| {
            let publishing = client.publishes.get(&list.service)?;
            // Addresses that no node has acknowledged yet may be in an old list, from an earlier
            // registration.
            let is_registered = |content: &&Content| {
                publishing
                    .stood
                    .is_some_and(|stood| stood.0 >= content.held_since)
            };
            let content = publishing.wanted.as_ref().filter(is_registered)?;
            let lost = |address: &(String, u16)| {
                there(&before.entries, address) && !there(&now_there, address)
            };
            let address = content.addresses(client.number).find(lost)?;
            if may_be_suspected(world, client, list.service, content)
                || world
                    .try_exemptions(&[(Exemption::LeaseRanOut, has_missed_lease(world, client))])
            {
                return None;
            }
            Some((client.number, address))
        });

    if let Some((client, address)) = lost {
        let what = format!(
            "client {subscriber} at host {host}: the list of service {} loses {address:?}",
            list.service
        );
        world.fail("presence", format!("{what} of client {client}"));
    }
}

/// Whether a list may lack this `content` of a client because of a suspicion. Any provider of the
/// service may have the newest registration of a shared address.
fn may_be_suspected(world: &World, client: &Client, service: u8, content: &Content) -> bool {
    world.oracle.connections.values().any(|connection| {
        (connection.client == client.number || content.shared)
            && connection.services.contains(&service)
            && suspected::may_be_left_out(world, connection)
    })
}

/// Whether a client has lost its node, and has not registered again within its lease.
fn has_missed_lease(world: &World, client: &Client) -> bool {
    let is_over = client
        .bereft_at
        .is_some_and(|at| world.now >= at + client.kind.lease() - SLACK);
    is_over && !client.all_confirmed()
}
