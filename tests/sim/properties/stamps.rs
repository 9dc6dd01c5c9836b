//! Property 8: the timestamps of a service's lists always grow for a subscriber, also when it
//! connects to another node. Otherwise its SDK would ignore the list.

use roster_model::Millis;

use crate::{
    event::MILLI,
    exemption::Exemption,
    properties::{can_follow, settles},
    world::World,
};

/// The SDK of a subscriber ignores a list of host `to`, because the one from host `from` has a
/// later timestamp.
pub fn dropped(
    world: &mut World,
    (from, to): (usize, usize),
    (held, stamp): (Millis, Millis),
    what: String,
) {
    let (now, oracle) = (world.now, &world.oracle);
    // This may happen if the nodes did not hear each other, or if a clock was just changed.
    let were_apart = oracle.was_well(from, to, now) <= settles(world)
        || oracle
            .trouble(from, to, now)
            .is_some_and(|trouble| trouble >= settles(world));
    let has_jumped = oracle.clocks_set_at > 0 && now - oracle.clocks_set_at <= settles(world);

    // A restart sets the clock ahead, too. The second host may not have heard the restarted one
    // yet.
    let is_unreachable = |other: usize| {
        oracle
            .trouble(other, to, now)
            .is_some_and(|trouble| oracle.began[other] + trouble > now)
    };
    let missed_restart = (0..world.hosts.len())
        .filter(|other| *other != to)
        .any(is_unreachable);

    // A node follows the clock of another one with the delay of a message. This client has moved
    // faster than that.
    let is_overtaking = from != to
        && stamp < held
        && (held - stamp) * MILLI < world.network.link(from, to).usual_delay();

    // With an emptied disk, and nobody to ask, a node starts from its wall clock.
    let is_alone =
        (0..world.hosts.len()).all(|other| other == to || world.hosts[other].process.is_none());
    let has_forgotten = is_alone && !world.hosts[to].wiped.is_empty();

    // A node that restarts has lost the lead of its clock. The first host may have died before it
    // was heard again.
    let never_reached = from != to
        && oracle.well(from, to, now).is_none()
        && oracle
            .trouble(from, to, now)
            .is_some_and(|trouble| oracle.began[to] + trouble > now);

    if !world.try_exemptions(&[
        (Exemption::ClockOutOfReach, !can_follow(world, held)),
        (Exemption::ClockForgotten, has_forgotten),
        (Exemption::SubscriberOvertook, is_overtaking),
        (Exemption::ClockJumped, has_jumped),
        (
            Exemption::ClockNotReceived,
            were_apart || never_reached || missed_restart,
        ),
    ]) {
        world.fail("stamps", what);
    }
}
