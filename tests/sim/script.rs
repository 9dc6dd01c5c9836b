//! Creates the actions of a plan.

use roster_engine::node::NodeSettings;
use roster_engine_test_support::Chance;

use crate::{
    event::{MILLI, Micros, SECOND},
    plan::{Act, Action, DAY_MILLIS, Deed, Fault, Plan, Theme},
};

/// Faults start when the cluster runs and has clients.
pub const FAULTS_FROM: Micros = 20 * SECOND;
const CLIENTS_FROM: Micros = 5 * SECOND;
/// Longer than any run.
const FOR_EVER: Micros = 100_000 * SECOND;
/// One of so many consecutive seeds has the theme [`Theme::Outage`].
pub const OUTAGE_EVERY: u64 = 10;
/// Longer than the 3 minutes that a node waits without a quorum, plus the longest lease.
const OUTAGE: Micros = 280 * SECOND;

pub fn write(plan: &mut Plan, chance: &mut Chance) {
    for client in 0..plan.clients.len() {
        write_client(plan, client, chance);
    }
    match plan.theme {
        Theme::Calm => {}
        Theme::Everyday => write_everyday(plan, chance),
        Theme::Pair => unreachable!("`pairs.rs` writes these plans"),
        Theme::Rolling => write_rolling(plan, chance),
        Theme::Blackout => write_blackout(plan, chance),
        Theme::Sleep => write_sleep(plan, chance),
        Theme::Outage => write_outage(plan, chance),
        Theme::Handover => write_handover(plan, chance),
        Theme::Storm | Theme::Cuts | Theme::Clocks => write_faults(plan, chance),
    }
    write_membership(plan, &mut Chance::new(plan.seed, 4));
    write_reborn(plan, &mut Chance::new(plan.seed, 5));
    write_reconnects(plan, &mut Chance::new(plan.seed, 8));
    write_freezes(plan, &mut Chance::new(plan.seed, 20));
    plan.actions.sort_by_key(|action| action.at);
}

/// The start of a client, and up to seven later actions.
fn write_client(plan: &mut Plan, client: usize, chance: &mut Chance) {
    let begins = chance.within(CLIENTS_FROM, FAULTS_FROM - 2 * SECOND);
    act(plan, begins, client, Act::Begin);
    for service in 0..plan.services {
        if chance.percent(60) {
            let publish = random_publish(service, chance);
            act(plan, begins + chance.below(SECOND), client, publish);
        }
        if chance.percent(50) {
            let at = begins + chance.below(SECOND);
            act(plan, at, client, Act::Subscribe { service });
        }
    }
    if plan.theme == Theme::Handover && chance.percent(70) {
        act(plan, FAULTS_FROM, client, Act::KeepUpdating);
    }

    for _ in 0..chance.below(8) {
        let at = chance.within(begins, plan.heal_at);
        let service = chance.below(plan.services.into()) as u8;
        let what = match chance.below(100) {
            0..35 => random_publish(service, chance),
            35..50 => Act::Withdraw { service },
            50..60 => Act::Subscribe { service },
            60..65 => Act::Unsubscribe { service },
            65..72 => Act::Quit,
            72..78 => Act::Die,
            78..86 if plan.theme != Theme::Everyday => Act::Blip,
            78..92 => Act::Mute(chance.percent(50)),
            _ => Act::Roam(chance.percent(70)),
        };
        let ends = matches!(what, Act::Quit | Act::Die);
        act(plan, at, client, what);

        // Half of the programs that end are started again.
        if ends && chance.percent(50) {
            let again = at + chance.within(SECOND, 30 * SECOND);
            act(plan, again, client, Act::Begin);
            let publish = random_publish(service, chance);
            act(plan, again + chance.below(SECOND), client, publish);
        }
    }

    act(plan, plan.heal_at, client, Act::Mute(false));
}

fn random_publish(service: u8, chance: &mut Chance) -> Act {
    let ports = match chance.below(10) {
        0 => vec![81, 82, 83],
        1 => vec![80, 82],
        _ => vec![80],
    };
    Act::Publish {
        service,
        ports,
        shared: chance.percent(10),
    }
}

pub fn act(plan: &mut Plan, at: Micros, client: usize, act: Act) {
    plan.actions.push(Action {
        at,
        deed: Deed::Act { client, act },
    });
}

pub fn fault(plan: &mut Plan, at: Micros, lasts: Micros, fault: Fault) {
    plan.actions.push(Action {
        at,
        deed: Deed::Fault { lasts, fault },
    });
}

/// Restarts the hosts one after the other, sometimes in several rounds.
fn write_rolling(plan: &mut Plan, chance: &mut Chance) {
    let mut at = FAULTS_FROM;
    for turn in 0..plan.skews.len() * chance.within(1, 2) as usize {
        let lasts = chance.within(4 * SECOND, 12 * SECOND);
        fault(
            plan,
            at,
            lasts,
            Fault::Stop {
                host: turn % plan.skews.len(),
            },
        );
        at += lasts + chance.within(8 * SECOND, 20 * SECOND);
    }
    plan.heal_at = plan.heal_at.max(at);
}

/// Three faults. Each begins when all clients have recovered from the last one.
fn write_everyday(plan: &mut Plan, chance: &mut Chance) {
    let mut at = FAULTS_FROM + chance.below(5 * SECOND);
    for _ in 0..3 {
        let (host, lasts) = (
            chance.index(plan.skews.len()),
            chance.within(2 * SECOND, 70 * SECOND),
        );
        match chance.below(8) {
            0 | 1 => fault(plan, at, lasts, Fault::Pause { host }),
            2 => fault(plan, at, lasts, Fault::Crash { host }),
            3 => fault(plan, at, lasts, Fault::Stop { host }),
            4 => fault(plan, at, 0, Fault::ProxyRestart),
            5 | 6 => fault(plan, at, lasts, Fault::Split { set: 1 << host }),
            _ => (0..plan.clients.len()).for_each(|client| act(plan, at, client, Act::Move)),
        }
        at += lasts.max(50 * SECOND) + 15 * SECOND;
    }
    plan.heal_at = plan.heal_at.max(at);
}

/// The proxy restarts and clients are moved, in the middle of other faults.
fn write_reconnects(plan: &mut Plan, chance: &mut Chance) {
    if !matches!(plan.theme, Theme::Storm | Theme::Cuts | Theme::Handover) {
        return;
    }
    for _ in 0..chance.below(4) {
        let (at, client) = (
            chance.within(FAULTS_FROM, plan.heal_at),
            chance.index(plan.clients.len()),
        );
        if chance.percent(30) {
            fault(plan, at, 0, Fault::ProxyRestart);
        } else {
            act(plan, at, client, Act::Move);
        }
    }
}

/// Clients with a connection freeze, but not for so long that their node closes it. [`Act::Die`]
/// stands for the longer freezes.
fn write_freezes(plan: &mut Plan, chance: &mut Chance) {
    // There no client may miss its lease.
    if plan.theme == Theme::Everyday {
        return;
    }
    for client in 0..plan.clients.len() {
        if plan.clients[client].beats() || chance.percent(60) {
            continue;
        }
        let mut at = chance.within(FAULTS_FROM, plan.heal_at);
        for _ in 0..chance.within(1, 3) {
            let lasts = [2, 5, 10, 18][chance.index(4)] * SECOND;
            if at + lasts < plan.heal_at {
                act(plan, at, client, Act::Freeze(lasts));
            }
            at += lasts + chance.within(SECOND, 20 * SECOND);
        }
    }
}

fn write_blackout(plan: &mut Plan, chance: &mut Chance) {
    let orderly = chance.percent(40);
    let at = chance.within(FAULTS_FROM + 7 * SECOND, plan.heal_at - 10 * SECOND);
    for host in 0..plan.skews.len() {
        let (at, lasts) = (
            at + chance.below(500 * MILLI),
            chance.within(4 * SECOND, 10 * SECOND),
        );
        fault(
            plan,
            at,
            lasts,
            if orderly {
                Fault::Stop { host }
            } else {
                Fault::Crash { host }
            },
        );
    }
}

fn write_sleep(plan: &mut Plan, chance: &mut Chance) {
    let host = chance.index(plan.skews.len());
    let lasts = [60, 200, 700, 3_600][chance.index(4)] * SECOND;
    fault(plan, FAULTS_FROM, lasts, Fault::Pause { host });
    plan.heal_at = plan.heal_at.max(FAULTS_FROM + lasts + 5 * SECOND);
}

/// The kinds of faults take turns, so that any 60 consecutive seeds have all of them.
fn write_outage(plan: &mut Plan, chance: &mut Chance) {
    let hosts = plan.skews.len();
    let host = chance.index(hosts);
    let at = FAULTS_FROM + chance.below(20 * SECOND);
    let cuts = (0..hosts)
        .filter(|to| *to != host)
        .map(|to| Fault::Cut { from: host, to });
    let faults = match plan.seed / OUTAGE_EVERY % 6 {
        0 => crashes(host, 1, hosts),
        1 => crashes(host, hosts / 2 + 1, hosts),
        2 => vec![Fault::Pause { host }],
        3 => vec![Fault::Split { set: 1 << host }],
        4 => cuts.take(1).collect(),
        _ => cuts.collect(),
    };
    for what in faults {
        fault(plan, at, OUTAGE, what);
    }

    let victim = chance.index(plan.clients.len());
    act(plan, at + chance.below(3 * SECOND), victim, Act::Die);
    plan.heal_at = plan.heal_at.max(at + OUTAGE);
}

/// Nothing that a host sends arrives.
pub fn one_way(plan: &mut Plan, at: Micros, lasts: Micros, from: usize) {
    for to in (0..plan.skews.len()).filter(|to| *to != from) {
        fault(plan, at, lasts, Fault::Cut { from, to });
    }
}

/// One short cut after the other, and at the same time one fault of processes after the other.
fn write_handover(plan: &mut Plan, chance: &mut Chance) {
    let latest = plan.heal_at - 12 * SECOND;
    write_short_cuts(plan, latest, chance);
    write_process_faults(plan, latest, chance);
}

fn write_short_cuts(plan: &mut Plan, latest: Micros, chance: &mut Chance) {
    let hosts = plan.skews.len();
    let mut at = FAULTS_FROM + chance.below(5 * SECOND);
    while at < latest {
        let host = chance.index(hosts);
        let lasts = chance.within(3 * SECOND, 10 * SECOND);
        match chance.below(5) {
            0 | 1 => fault(plan, at, lasts, Fault::Split { set: 1 << host }),
            2 => {
                let set = 1 << host | 1 << ((host + 1) % hosts);
                fault(plan, at, lasts, Fault::Split { set });
            }
            _ => one_way(plan, at, lasts, host),
        }
        at += lasts + chance.within(SECOND, 15 * SECOND);
    }
}

/// The crashes of `count` consecutive hosts.
fn crashes(first: usize, count: usize, hosts: usize) -> Vec<Fault> {
    (first..first + count)
        .map(|host| Fault::Crash { host: host % hosts })
        .collect()
}

fn write_process_faults(plan: &mut Plan, latest: Micros, chance: &mut Chance) {
    let hosts = plan.skews.len();
    let mut at = FAULTS_FROM + chance.below(5 * SECOND);
    while at < latest {
        let host = chance.index(hosts);
        let mut lasts = chance.within(500 * MILLI, 3 * SECOND);
        let faults = match chance.below(12) {
            0..4 => crashes(host, 1, hosts),
            4 => crashes(host, hosts / 2 + 1, hosts),
            5 => crashes(host, hosts, hosts),
            6 => vec![Fault::Wipe { host }],
            7 => {
                lasts += 2 * SECOND;
                vec![Fault::Stop { host }]
            }
            8 => {
                let by = chance.below(1_200_000) as i64 - 600_000;
                vec![Fault::Jump { host, by }]
            }
            _ => {
                lasts = chance.within(4 * SECOND, 12 * SECOND);
                vec![Fault::Pause { host }]
            }
        };

        for what in faults {
            fault(plan, at, lasts, what);
        }
        at += lasts + chance.within(2 * SECOND, 8 * SECOND);
    }
}

fn write_faults(plan: &mut Plan, chance: &mut Chance) {
    for _ in 0..chance.within(1, 7) {
        let at = chance.within(FAULTS_FROM, plan.heal_at - SECOND);
        let lasts = match chance.below(10) {
            0..4 => chance.within(100 * MILLI, 4 * SECOND),
            4..8 => chance.within(4 * SECOND, 25 * SECOND),
            _ => chance.within(25 * SECOND, 100 * SECOND),
        };
        let lasts = lasts.min(plan.heal_at - at);
        let what = draw(plan, chance);
        fault(plan, at, lasts, what);
    }
    if plan.theme == Theme::Clocks && chance.percent(50) {
        // The host whose clock is furthest ahead dies, and does not return before the end.
        let fastest = (0..plan.skews.len())
            .max_by_key(|host| plan.skews[*host])
            .expect("there are hosts");
        fault(
            plan,
            FAULTS_FROM,
            plan.heal_at - FAULTS_FROM,
            Fault::Crash { host: fastest },
        );
    }
}

fn draw(plan: &Plan, chance: &mut Chance) -> Fault {
    let hosts = plan.skews.len();
    let host = chance.index(hosts);
    let other = (host + 1 + chance.index(hosts.max(2) - 1)) % hosts;

    // A theme reaches only its own part of the table below.
    let roll = match plan.theme {
        Theme::Cuts => chance.within(50, 89),
        Theme::Clocks => [0, 5, 25, 95][chance.index(4)],
        _ => chance.below(100),
    };
    match roll {
        0..18 => Fault::Crash { host },
        18..24 => Fault::Wipe { host },
        24..38 => Fault::Pause { host },
        38..50 => Fault::Stop { host },
        50..62 if hosts > 1 => Fault::Cut {
            from: host,
            to: other,
        },
        62..78 if hosts > 1 => Fault::Split {
            set: chance.within(1, (1 << hosts) - 2) as u32,
        },
        78..84 if hosts > 1 => Fault::Slow {
            a: host,
            b: other,
            by: chance.within(20 * MILLI, 600 * MILLI),
        },
        84..90 if hosts > 1 => Fault::Break {
            from: host,
            to: other,
        },
        _ => {
            let furthest = if plan.theme == Theme::Clocks {
                [25_000, DAY_MILLIS][chance.index(2)]
            } else {
                5_000
            };
            Fault::Jump {
                host,
                by: chance.below(2 * furthest) as i64 - furthest as i64,
            }
        }
    }
}

/// A host restarts while it cannot reach one of the others, or any of them.
fn write_reborn(plan: &mut Plan, chance: &mut Chance) {
    let hosts = plan.skews.len();
    if hosts < 3 || !matches!(plan.theme, Theme::Storm | Theme::Cuts) || !chance.percent(40) {
        return;
    }

    let host = chance.index(hosts);
    let other = (host + 1 + chance.index(hosts - 1)) % hosts;
    let gone = chance.within(FAULTS_FROM, plan.heal_at - 20 * SECOND);
    let lasts = chance.within(2 * SECOND, 8 * SECOND);
    let ends = gone + lasts;
    let what = if chance.percent(50) {
        Fault::Crash { host }
    } else {
        Fault::Stop { host }
    };
    fault(plan, gone, lasts, what);

    // Before the host ends, or while it is down.
    let cut = gone + chance.below(lasts) - chance.below(10 * SECOND);
    let mut until = (ends + chance.within(SECOND, 60 * SECOND)).min(plan.heal_at);
    // A node that gets no relay still waits for `startup_sync_timeout`. Only a longer cut shows
    // that it then serves without the data.
    if Chance::new(plan.seed, 9).percent(30) {
        until = ends + NodeSettings::DEFAULT.startup_sync_timeout * MILLI + 10 * SECOND;
        plan.heal_at = plan.heal_at.max(until);
    }

    let lasts = until - cut;
    let outgoing = Fault::Cut {
        from: host,
        to: other,
    };
    let incoming = Fault::Cut {
        from: other,
        to: host,
    };
    match chance.below(10) {
        0 | 1 => fault(plan, cut, lasts, Fault::Split { set: 1 << host }),
        2 => fault(plan, cut, lasts, Fault::Split { set: 1 << other }),
        3 => fault(plan, cut, lasts, Fault::Pause { host: other }),
        4 => fault(plan, cut, lasts, incoming),
        _ => {
            fault(plan, cut, lasts, outgoing);
            fault(plan, cut, lasts, incoming);
        }
    }
}

/// Some hosts are not members for a while: from the start until they join, or from some moment to
/// the end. Other faults may hit them meanwhile.
fn write_membership(plan: &mut Plan, chance: &mut Chance) {
    let hosts = plan.skews.len();
    if hosts < 2 || matches!(plan.theme, Theme::Handover | Theme::Everyday) || !chance.percent(25) {
        return;
    }
    let first = chance.index(hosts);
    write_away(plan, first, chance);
    if hosts > 2 && plan.theme != Theme::Rolling && chance.percent(30) {
        write_away(plan, (first + 1 + chance.index(hosts - 1)) % hosts, chance);
    }
}

fn write_away(plan: &mut Plan, host: usize, chance: &mut Chance) {
    let orderly = matches!(plan.theme, Theme::Calm | Theme::Rolling);
    let latest = plan.heal_at - 10 * SECOND;
    let gone = chance.within(FAULTS_FROM, latest - 5 * SECOND);
    // A host that returns is added before it runs.
    let back = chance.within(gone + SECOND, latest);
    let runs = back + chance.within(4 * SECOND, 8 * SECOND);
    let returns = chance.percent(60);
    let span = |from: Micros, until: Micros| {
        if returns {
            until.saturating_sub(from)
        } else {
            FOR_EVER
        }
    };
    let after = [0, SECOND, 10 * SECOND][chance.index(3)] + chance.below(2 * SECOND);
    let notified = chance.percent(50);
    let away = Fault::Away { host, notified };

    match chance.below(if orderly { 2 } else { 6 }) {
        // The host joins late.
        0 => {
            fault(plan, 0, back, away);
            fault(plan, 0, runs, Fault::Crash { host });
        }
        // It stops, and is then removed.
        1 => {
            fault(plan, gone, span(gone, runs), Fault::Stop { host });
            let removed = gone + 2 * SECOND + after;
            fault(plan, removed, span(removed, back), away);
        }
        // It dies, and is then removed.
        2 => {
            let what = if chance.percent(50) {
                Fault::Crash { host }
            } else {
                Fault::Wipe { host }
            };
            fault(plan, gone, span(gone, runs), what);
            fault(plan, gone + after, span(gone + after, back), away);
        }
        // It is removed, and then ends.
        3 => {
            fault(plan, gone, span(gone, back), away);
            let what = if chance.percent(50) {
                Fault::Crash { host }
            } else {
                Fault::Stop { host }
            };
            fault(plan, gone + after, span(gone + after, runs), what);
        }
        // It is removed and added again while it runs.
        _ => fault(plan, gone, back - gone, away),
    }
}

/// Publishes instances at the client's own address.
pub fn publish(service: u8, ports: &[u16]) -> Act {
    Act::Publish {
        service,
        ports: ports.to_vec(),
        shared: false,
    }
}
