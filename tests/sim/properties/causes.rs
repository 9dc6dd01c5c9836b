//! The cause that a node records for a removal is true, and it is the last thing that happened to
//! the client's newest connection. Only a node that could not observe the end may not know it.

use std::collections::{BTreeMap, BTreeSet};

use roster_engine::node::{Input, WriteOperation};
use roster_model::{Address, Cause, ClientId, CloseReason, Event, EventKind, NodeId};

use crate::{SERVICES, SHARED_IP, service_number, world::World};

/// What clients really did.
#[derive(Default)]
pub struct ClientActions {
    closed: BTreeMap<ClientId, CloseReason>,
    registrations: BTreeMap<(ClientId, u8), u32>,
    deregistered: BTreeSet<(ClientId, u8)>,
}

impl ClientActions {
    /// Records an input that a node is about to get.
    pub fn observe(&mut self, input: &Input) {
        match input {
            Input::Disconnect(client, reason) => {
                self.closed.insert(client.clone(), *reason);
            }
            Input::Write(write) | Input::Forwarded { write, .. }
                if SERVICES.contains(&write.service.name.as_str()) =>
            {
                let publication = (write.client.clone(), service_number(&write.service));
                match write.what {
                    WriteOperation::Deregister => drop(self.deregistered.insert(publication)),
                    WriteOperation::Beat(None) => {}
                    _ => *self.registrations.entry(publication).or_default() += 1,
                }
            }
            _ => {}
        }
    }
}

/// The end of a registration, as the node `witness` has recorded it.
#[derive(Clone, Copy)]
struct Removal<'a> {
    witness: NodeId,
    client: &'a ClientId,
    service: u8,
    address: &'a Address,
}

pub fn check(world: &mut World) {
    let mut witnesses = world.hosts.iter().enumerate().flat_map(|(number, host)| {
        let records = host.wiped.iter().cloned().chain([host.witness()]);
        records.map(move |records| (number, records))
    });
    let failure = witnesses.find_map(|(host, records)| {
        let error = check_records(world, records.node, &records.events).err()?;
        Some(format!("host {host} {error}"))
    });
    if let Some(failure) = failure {
        world.fail("causes", failure);
    }
}

/// Replays the records of one node.
fn check_records(world: &World, witness: NodeId, events: &[Event]) -> Result<(), String> {
    // The clients of each instance, and whether each has outlived a later connection of its process.
    let mut registered = BTreeMap::<(u8, &Address), BTreeMap<&ClientId, bool>>::new();
    for event in events {
        if event.kind == EventKind::Started {
            registered.clear();
        }
        let (Some(key), Some(address)) = (&event.service, &event.address) else {
            continue;
        };
        if !SERVICES.contains(&key.name.as_str()) {
            continue;
        }
        let service = service_number(key);
        let clients = registered.entry((service, address)).or_default();

        match &event.kind {
            EventKind::Registered { client, .. } | EventKind::Changed { client, .. } => {
                clients.insert(client, false);
            }
            EventKind::Ended { client, cause, .. } => {
                let removal = Removal {
                    witness,
                    client,
                    service,
                    address,
                };
                let what = format!(
                    "says that {client} left {} at {address:?} for {cause:?}",
                    key.name
                );
                if !is_true(world, removal, cause) {
                    return Err(format!("{what}, which did not happen"));
                }

                let has_outlived = clients.remove(client) == Some(true);
                if has_outlived && clients.is_empty() && is_cleanup(cause) {
                    return Err(format!("{what}, although it saw a later connection end"));
                }

                // Only the newest connection counts. A process that has merely dropped this address
                // from its batch has not ended.
                if !successors(world, client).any(|later| clients.contains_key(later)) {
                    let has_ended = !matches!(cause.original(), Cause::Instead | Cause::Replaced);
                    for (other, has_outlived) in clients {
                        if successors(world, other).any(|later| later == client) {
                            *has_outlived = has_ended;
                        }
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether a cause only says why a leftover registration was removed.
fn is_cleanup(cause: &Cause) -> bool {
    match cause {
        Cause::Reported(_, Some(cause)) => is_cleanup(cause),
        _ => *cause == Cause::Replaced || cause.is_lease_over(),
    }
}

/// The connections that the process of `client` opened after that one.
fn successors<'a>(world: &'a World, client: &ClientId) -> impl Iterator<Item = &'a ClientId> {
    let earlier = world.oracle.connections.get(client);
    let connections = world.oracle.connections.iter();
    connections.filter_map(move |(id, other)| {
        let earlier = earlier?;
        (other.client == earlier.client && other.number > earlier.number).then_some(id)
    })
}

fn is_true(world: &World, removal: Removal<'_>, cause: &Cause) -> bool {
    let Removal {
        witness,
        client,
        service,
        address,
    } = removal;
    let actions = &world.actions;
    let connection = world.oracle.connections.get(client);
    let publication = (client.clone(), service);
    let registrations = |client: &ClientId| {
        let count = actions.registrations.get(&(client.clone(), service));
        count.copied().unwrap_or(0)
    };
    let has_reconnected = || successors(world, client).next().is_some();

    match cause {
        Cause::Reported(_, Some(cause)) => is_true(world, removal, cause),
        Cause::SuccessorEnded(Some(cause)) => successors(world, client)
            .any(|client| is_true(world, Removal { client, ..removal }, cause)),
        Cause::Replaced => successors(world, client).any(|later| registrations(later) > 0),
        Cause::SuccessorEnded(None) => has_reconnected(),

        Cause::Client | Cause::Request(_) => actions.deregistered.contains(&publication),
        Cause::Instead => client.origin().is_some() || registrations(client) > 1,
        Cause::Closed(reason) | Cause::ReconnectLeaseOver(reason) => {
            match actions.closed.get(client) {
                // The node must guess whether the client or the proxy has died.
                Some(CloseReason::ProxiedTransportBroke) => {
                    matches!(
                        reason,
                        CloseReason::TransportBroke | CloseReason::ProxyOutage
                    )
                }
                real => real == Some(reason),
            }
        }
        Cause::Silence(_) => client.is_address(),
        Cause::Origin(origin) => client.origin() == Some(origin.as_str()),
        Cause::AddressReused => address.ip == SHARED_IP,
        Cause::LeaseOver(node) => connection.is_none_or(|connection| {
            // The client's own node has observed the end, unless it was paused or has restarted.
            let was_observed = witness == *node
                && connection.close_reason.is_some()
                && connection.closed_in_pause.is_none()
                && world.hosts[connection.host].incarnation == 1;
            connection.owner.node == *node && !was_observed
        }),
        Cause::Reported(_, None) | Cause::Unknown => connection.is_none_or(|connection| {
            connection.owner.node != witness || world.hosts[connection.host].incarnation > 1
        }),
        Cause::Heard
        | Cause::Committed(_)
        | Cause::Loaded
        | Cause::Unanswered
        | Cause::Answered
        | Cause::SuspicionLimit => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::Kind,
        controls::{START, one_provider, one_provider_among},
        event::SECOND,
        plan::{Act, Fault, Plan},
        script::{act, fault, publish},
    };

    /// A provider moves because its node restarts, and exits while its old registration has a lease.
    fn exit_after_restart() -> World {
        let (mut plan, host) = one_provider(Kind::Java);
        fault(&mut plan, START, SECOND, Fault::Crash { host });
        act(&mut plan, START + 7 * SECOND, 0, Act::Quit);
        run(&plan)
    }

    fn run(plan: &Plan) -> World {
        let mut world = World::new(plan);
        world.run();
        assert_eq!(world.failure, None);
        world
    }

    fn last_cause(events: &mut [Event]) -> &mut Cause {
        let mut causes = events.iter_mut().filter_map(|event| match &mut event.kind {
            EventKind::Ended { cause, .. } => Some(cause),
            _ => None,
        });
        causes.next_back().expect("a removal")
    }

    #[track_caller]
    fn assert_all_blame_the_exit(mut world: World) {
        let mut has_leftover = false;
        for host in &mut world.hosts {
            let cause = last_cause(&mut host.recorded);
            has_leftover |= cause.is_of_predecessor();
            assert_eq!(
                cause.original(),
                &Cause::Closed(CloseReason::TransportEnded)
            );
        }
        assert!(has_leftover, "the earlier registration ends last");
    }

    #[test]
    fn all_nodes_blame_the_end_of_the_newest_connection() {
        assert_all_blame_the_exit(exit_after_restart());
    }

    /// The node notices only later that the first connection is dead.
    #[test]
    fn a_silent_former_connection_does_not_hide_the_end_of_the_newest_one() {
        let (mut plan, _) = one_provider(Kind::Go);
        act(&mut plan, START, 0, Act::Blip);
        act(&mut plan, START + 15 * SECOND, 0, Act::Quit);
        assert_all_blame_the_exit(run(&plan));
    }

    /// Without a quorum, the lease of the first registration begins only when its node is back.
    #[test]
    fn a_late_lease_does_not_hide_the_end_of_the_newest_connection() {
        let (mut plan, host) = one_provider_among(2, Kind::Java);
        plan.heal_at += 60 * SECOND;
        plan.ends_at += 60 * SECOND;
        fault(&mut plan, START, 90 * SECOND, Fault::Crash { host });
        act(&mut plan, START + 10 * SECOND, 0, Act::Die);

        let mut world = run(&plan);
        let cause = last_cause(&mut world.hosts[1 - host].recorded);
        assert_eq!(
            cause.original(),
            &Cause::ReconnectLeaseOver(CloseReason::Silent)
        );
    }

    /// The registration of the first connection is left over during all of this.
    #[test]
    fn an_exit_is_not_blamed_for_what_the_restarted_provider_drops_later() {
        let (mut plan, _) = one_provider(Kind::Go);
        let acts = [
            publish(0, &[80, 82]),
            Act::Blip,
            Act::Quit,
            Act::Begin,
            publish(0, &[80, 82]),
            publish(0, &[80]),
        ];
        for (seconds, what) in [0, 1, 16, 17, 18, 20].into_iter().zip(acts) {
            act(&mut plan, START + seconds * SECOND, 0, what);
        }

        for host in &mut run(&plan).hosts {
            let is_dropped = |address: &Address| address.port == 82;
            host.recorded
                .retain(|event| event.address.as_ref().is_some_and(is_dropped));
            let cause = last_cause(&mut host.recorded).original();
            assert_eq!(cause, &Cause::ReconnectLeaseOver(CloseReason::Silent));
        }
    }

    #[test]
    fn a_wrong_cause_fails() {
        let mut world = exit_after_restart();
        let host = world
            .oracle
            .connections
            .values()
            .find(|connection| connection.ended.is_some());
        let host = host.expect("the newest connection").host;

        for wrong in [
            Cause::Replaced,
            Cause::Client,
            Cause::Closed(CloseReason::TransportEnded),
            Cause::after_successor(&Cause::Closed(CloseReason::Silent)),
        ] {
            *last_cause(&mut world.hosts[host].recorded) = wrong.clone();
            check(&mut world);
            let failure = world.failure.take();
            assert!(
                failure.is_some_and(|text| text.starts_with("causes")),
                "{wrong:?}"
            );
        }
    }
}
