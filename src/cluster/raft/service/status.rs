//! What this node says of itself to nodes that bootstrap, join or cross-check their data.

use roster_store::state::{
    applied::SharedAppliedState,
    checkpoint::{Checkpoint, Comparison},
};
use roster_wire::{
    peer::{decode_node, encode_node},
    proto::raft as proto,
};
use tokio::time::Instant;
use tonic::Status;

use crate::raft::{
    error::NotRunning,
    group::Group,
    node::{LocalNode, RunningRaft},
    supervisor::{Event, Supervisor},
};

/// Answers the status request of the node at the main address `caller`.
pub(super) fn describe(
    group: &Group,
    caller: &str,
    request: &proto::StatusRequest,
) -> Result<proto::StatusAnswer, Status> {
    let (node, profile) = (&group.node, &group.node.profile);
    let mut answer = proto::StatusAnswer {
        initial_members: profile
            .initial_members()
            .iter()
            .map(ToString::to_string)
            .collect(),
        node: Some(encode_node(profile.disk_id)),
        newest_version: profile.settings.newest_version.0,
        non_voter: profile.bootstrap.suffrage.is_non_voter(),
        address: profile.address.to_string(),
        has_key: profile.has_key(),
        lacks_key: profile.lacks_key(),
        ..proto::StatusAnswer::default()
    };
    describe_contacts(node, caller, request, &mut answer);

    match node.running() {
        Err(cause @ NotRunning::Starting) => {
            return Err(Status::unavailable(cause.to_string()));
        }
        // The node is new, is stopping, or is about to read its data again. In doubt it claims
        // to have data, so that nobody treats it as empty.
        Err(NotRunning::Joining(_) | NotRunning::ChangingIdentity | NotRunning::Stopping) => {
            answer.has_data = profile.identity_file().is_used().unwrap_or(true);
        }
        // There are files in the directory, whatever their state.
        Err(NotRunning::Failed(_) | NotRunning::Fenced(_) | NotRunning::Removed) => {
            answer.has_data = true;
        }
        Ok(running) => {
            describe_member(node, &running, &mut answer);
            if let Some(route) = group.router.relay_route(&running) {
                answer.relays_to = route.address.into();
            }
        }
    }

    let offered = group.replica.offered_state().ok();
    answer.offers_state_as = offered.as_ref().map(|(identity, _)| identity.encode());
    let shared = match node.running() {
        Ok(running) => Some(running.shared.clone()),
        Err(_) => offered.map(|(_, shared)| shared),
    };
    if let Some(shared) = shared {
        describe_state(&shared, request, &mut answer);
    }
    Ok(answer)
}

/// Fills in the part of a status that only a node with a running Raft has.
fn describe_member(node: &LocalNode, running: &RunningRaft, answer: &mut proto::StatusAnswer) {
    answer.identity = Some(running.identity.encode());
    answer.has_data = running.log.has_data();

    answer.is_leaderless = !running.is_led();
    answer.sync_latency = running.log.sync_latency().recent_peak().as_millis() as u64;
    if let Some((_, address)) = running.leader() {
        answer.leader = address.into();
    }

    for (member, millis) in node.inspect(Supervisor::silences).0 {
        answer.silences.push(proto::Silence { member, millis });
    }

    // Members and evictions come from one state, or an eviction could look like a removal.
    let applied = running.shared.current();
    let evicted = applied.state.evicted_members();
    answer.evicted = evicted.iter().map(|member| member.id).collect();
    let committed = &applied.meta.last_membership;
    answer.members_at = committed.log_id().map_or(0, |at| at.index);
    for (id, member) in committed.nodes() {
        answer.members.push(*id);
        answer.addresses.push(member.to_string());
    }
}

/// Fills in the applied state, and compares it with that of the caller.
fn describe_state(
    shared: &SharedAppliedState,
    request: &proto::StatusRequest,
    answer: &mut proto::StatusAnswer,
) {
    answer.applied = Some(shared.checkpoint().encode());
    answer.is_ahead_of_store = shared.is_ahead_of_store();
    answer.version = shared.version().0;

    if let Some(theirs) = request.applied {
        let comparison = shared.compare(Checkpoint::decode(theirs));
        answer.contradicts = comparison == Comparison::Different;
        answer.confirms = comparison == Comparison::Equal;
    }
}

/// Records a caller from outside of the group, and fills in the part of a status that decides
/// between groups.
fn describe_contacts(
    node: &LocalNode,
    caller: &str,
    request: &proto::StatusRequest,
    answer: &mut proto::StatusAnswer,
) {
    let caller_group = request.group.map(|id| decode_node(id).0);
    if let Some(group) = caller_group {
        node.note(Event::Called {
            address: caller.into(),
            group,
            invites: request.invites,
        });
    }

    let running = node.running().ok();
    let own_group = running.as_ref().map(|running| running.identity.group);
    let knows_other_groups = node.inspect(|supervisor| {
        let foreign = supervisor.foreign_nodes();
        let callers = foreign.callers(Instant::now(), own_group);
        answer.callers = callers.into_keys().map(Into::into).collect();
        answer.has_quorum = foreign.had_quorum;
        !foreign.addresses().is_empty()
    });
    answer.has_quorum |= running.is_some_and(|running| running.is_led());

    // Counting instances takes the lock of the engine, which the regular checks of members avoid.
    if caller_group != own_group || knows_other_groups {
        let usage = node.usage();
        answer.has_user_data = node.inspect(|it| it.foreign_nodes().has_user_data(&usage));
    }
}
