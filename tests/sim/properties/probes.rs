//! Property 10: each database is probed once per interval, others take over when a node dies, and
//! all members come to show whether it works.

use crate::{
    databases::{self, DATABASES, INTERVAL},
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    network::OVERTAKEN,
    oracle::RECOVERY,
    properties::{Views, follow_one_clock, settles},
    world::World,
};

/// A probe begins a little later if a node is busy, and the clocks of nodes differ a little.
const SLACK: Micros = SECOND / 2;
/// How soon after the death of a node the others probe its databases.
const TAKE_OVER: Micros = 10 * SECOND;
/// The longest pause between two probes, also when a node returns: it leaves out a probe that
/// another node may have made.
const PAUSE: Micros = 3 * INTERVAL;

/// A host probes a database.
pub fn probed(world: &mut World, host: usize, port: u16) {
    observe(world);
    let now = world.now;
    let Some((before, by)) = world.databases.probed[usize::from(port - 1)].replace((now, host))
    else {
        return;
    };
    // The times of probes follow the hybrid clock, which jumps when all nodes have restarted.
    let have_all_restarted = world.oracle.began.iter().all(|began| *began > before);
    let exemptions = [
        (Exemption::ProberUnsettled, !nodes_agree(world)),
        (Exemption::ProbesRescheduled, have_all_restarted),
    ];
    // Nodes count whole milliseconds.
    if now - before + SLACK + MILLI < INTERVAL && !world.try_exemptions(&exemptions) {
        let pause = (now - before) as f64 / SECOND as f64;
        world.fail(
            "probes",
            format!("host {host} checks database {port} {pause:.3} s after host {by}"),
        );
    }
}

/// Notes what makes nodes disagree on who is responsible.
fn observe(world: &mut World) {
    let hosts = 0..world.hosts.len();
    let mut has_bad_link = false;
    for a in hosts.clone() {
        for b in hosts.clone().filter(|b| *b != a) {
            has_bad_link |= world.network.is_cut(a, b) || world.network.link(a, b).slowed > 0;
        }
    }

    // A paused node does not recover from lost messages, and does not follow the clock of a node
    // that restarts.
    let is_recovering = world.plan.wild || world.now - world.databases.disrupted_at < RECOVERY;
    let mut paused = world.hosts.iter().filter(|host| host.paused > 0);
    let is_delayed = paused.any(|host| {
        is_recovering
            || world
                .oracle
                .began
                .iter()
                .any(|began| *began + RECOVERY > host.paused_at)
    });

    // A host that is added after the death of another one never knew that one, and does not confirm
    // its death.
    let mut dead = hosts
        .clone()
        .filter(|host| world.oracle.members[*host])
        .filter_map(|host| world.databases.down_since[host]);
    let is_unconfirmed = dead.any(|since| world.hosts.iter().any(|host| host.members_at > since));

    if is_delayed || is_unconfirmed || has_bad_link || world.hosts.iter().any(|host| host.away > 0)
    {
        world.databases.disrupted_at = world.now;
    }

    for host in hosts {
        let runs = world.hosts[host].process.is_some() && world.hosts[host].paused == 0;
        let since = &mut world.databases.down_since[host];
        if !runs {
            since.get_or_insert(world.now);
        } else if since.is_some() {
            *since = None;
            world.databases.returned_at = world.now;
        }
    }
}

/// Whether all nodes had the time to follow the fastest clock, and to hear each other.
fn nodes_agree(world: &World) -> bool {
    let disrupted_at = world.oracle.clocks_set_at.max(world.databases.disrupted_at);
    world.now - disrupted_at > settles(world) && follow_one_clock(world)
}

pub fn check(world: &mut World, views: &Views, at_end: bool) {
    observe(world);
    let has_quorum = views
        .serving()
        .any(|(host, _)| world.oracle.has_majority(host, world.now));
    let is_settled = has_quorum && nodes_agree(world);
    for port in 1..=DATABASES {
        let last = world.databases.probed[usize::from(port - 1)];
        if is_settled && let Some(what) = is_forgotten(world, last) {
            world.fail(
                "probes",
                format!("database {port} {what}, last was {last:?}"),
            );
            return;
        }
        if last.is_some_and(|(at, _)| world.now > at + PAUSE) {
            world.exemption(Exemption::ProberUnsettled);
        }
    }
    if at_end {
        converged(world, views);
    }
}

/// Whether a database should have been probed since it last was.
fn is_forgotten(world: &World, last: Option<(Micros, usize)>) -> Option<&'static str> {
    let calm_since = world.oracle.disturbed_at;
    let (at, by) = last.unwrap_or_default();
    if let Some(down) = world.databases.down_since[by] {
        // Nothing else happened since this host died, and the others had the time to reconnect
        // before.
        let is_alone = calm_since <= down + SECOND && world.databases.returned_at + RECOVERY < down;
        // Its last sign of life may arrive after its death.
        let last_contact = down + if world.plan.wild { OVERTAKEN } else { 0 };
        // Only a majority can know of a death, and after a cut it must first connect again.
        let known = last_contact.max(world.databases.disrupted_at + RECOVERY);
        return (is_alone && world.now > known + TAKE_OVER && at <= down)
            .then_some("is not taken over");
    }
    (world.now > calm_since.max(at) + PAUSE).then_some("is not checked any more")
}

fn converged(world: &mut World, views: &Views) {
    let members: Vec<usize> = views
        .serving()
        .map(|(host, _)| host)
        .filter(|host| world.oracle.members[*host])
        .collect();
    for host in members {
        for (port, healthy) in world.hosts[host].databases() {
            if healthy != databases::works(&world.plan, port, world.now) {
                world.fail(
                    "probes",
                    format!("host {host} shows database {port} as healthy: {healthy}"),
                );
            }
        }
    }
}
