//! Bootstrap: a new node forms a group with the other initial members, or joins an existing group.
//!
//! Promises that nodes which start together bootstrap only one group. The first of them by address
//! bootstraps it, and only after each other one has said that it has no data and was started with
//! the same addresses. A node that finds an existing group asks to join it instead.
//!
//! A member id belongs to one data directory. A node whose directory was emptied gets a new id,
//! because it may have forgotten its votes.

use std::{collections::BTreeMap, time::Duration};

use compact_str::CompactString;
use futures_util::future::join_all;
use openraft::errors::{InitializeError, RaftError};
use roster_model::{ClusterVersion, DataTooOld, NodeId, Suffrage, limits::OPERATION_TIMEOUT};
use roster_net::is_refused;
use roster_runtime::random_bits;
use roster_wire::{
    peer::decode_node,
    proto::{raft as proto, raft::change_answer},
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    peer::HANDSHAKE_TIMEOUT,
    raft::{
        blocking::off_thread,
        checkpoint::Checkpoint,
        group::{Group, Participation, RunningRaft, STARTING},
        identity::MemberIdentity,
        membership::{ANSWER_MARGIN, MemberChangeError},
        types::RaftMember,
    },
};

/// Pause before the first retry. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What another node says of itself.
pub(super) struct NodeStatus {
    pub(super) address: CompactString,
    /// None if it belongs to no group.
    pub(super) identity: Option<MemberIdentity>,
    pub(super) has_data: bool,
    /// The nodes that it is to bootstrap a group with.
    initial_members: Vec<String>,
    /// Main address of the leader. Empty if the node knows none.
    pub(super) leader: String,
    /// Whether it has lost contact with that leader, or as the leader with a quorum.
    pub(super) is_leaderless: bool,
    /// The longest recent wait for a sync of its disk.
    pub(super) sync_latency: Duration,
    pub(super) disk_id: NodeId,
    /// Whether it was started to join as a voter.
    pub(super) suffrage: Suffrage,
    /// Ids of the members, and the index of the log entry that set them.
    pub(super) members: Vec<u64>,
    pub(super) members_at: u64,
    /// The main addresses of these members.
    pub(super) addresses: Vec<String>,
    /// The newest cluster version that it understands, and the newest that its operator also
    /// allows.
    pub(super) newest_version: ClusterVersion,
    pub(super) allowed_version: ClusterVersion,
    /// The cluster version that it has applied.
    pub(super) version: ClusterVersion,
    /// Its applied state, and whether its history contradicts the checkpoint in the request.
    pub(super) applied: Checkpoint,
    pub(super) contradicts: bool,
}

impl NodeStatus {
    /// The id of its group, if raft runs there.
    pub(super) fn group(&self) -> Option<u128> {
        self.identity.map(|identity| identity.group)
    }

    /// Whether raft runs there as this member.
    pub(super) fn is_member(&self, group: u128, id: u64) -> bool {
        self.identity == Some(MemberIdentity { group, id })
    }
}

/// What a node that has not joined yet does next.
enum BootstrapStep {
    /// Try again later. The text says what is missing.
    Wait(String),
    /// Ask the node at this address to let this one join.
    Join(CompactString),
    /// Bootstrap a group of these members.
    Bootstrap(BTreeMap<u64, RaftMember>),
}

impl Group {
    /// Makes this node a member of a Raft group: joins an existing group, or founds one with the
    /// other initial members. Retries with backoff, and logs what it waits for. Returns only when
    /// this node has joined.
    pub(super) async fn bootstrap_or_join(&self) {
        let mut pause = FIRST_PAUSE;
        let mut logged = String::new();
        loop {
            let running = self.running().ok();
            if let Some(running) = &running
                && running.has_data()
            {
                if running.has_joined() {
                    return;
                }

                // The leader that added this node may have died before it made the node a voter.
                // So ask the current leader again.
                if let Some((_, leader)) = running.leader() {
                    sleep(LONGEST_PAUSE.mul_f64(self.jitter())).await;
                    if !running.has_joined() {
                        self.ask_to_join(&leader.address).await;
                    }
                    continue;
                }
            }

            match self.next_step(running.as_deref()).await {
                BootstrapStep::Wait(why) => {
                    if why != logged {
                        tracing::info!(why, "this node is not a member of a raft group yet");
                        logged.clone_from(&why);
                    }
                    if running.is_none() {
                        self.set_participation(Participation::Waiting(why));
                    }
                }
                BootstrapStep::Join(at) => self.ask_to_join(&at).await,
                BootstrapStep::Bootstrap(members) => {
                    self.bootstrap_group(running.as_deref(), members).await;
                }
            }

            sleep(pause.mul_f64(self.jitter())).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Asks the other seeds for their Raft status. Returns the answers, and the address and error
    /// of each seed that gave none. If their cluster version is too new for this binary, tells the
    /// server to stop.
    async fn ask_seeds(&self) -> (Vec<NodeStatus>, Vec<(CompactString, String)>) {
        let others = self
            .bootstrap
            .seeds
            .iter()
            .filter(|seed| **seed != self.address());
        let (answers, silent) = self.ask_all(others.cloned().collect(), None).await;
        // The server stops a node that is too old.
        let _ = answers
            .iter()
            .try_for_each(|other| self.check_binary(other.version));
        (answers, silent)
    }

    /// Asks the seeds for their status, and decides whether this node joins an existing group,
    /// bootstraps a new group, or waits.
    async fn next_step(&self, running: Option<&RunningRaft>) -> BootstrapStep {
        let (answers, silent) = self.ask_seeds().await;

        // If a group exists, join it. Of several, prefer the largest, and then one with a leader.
        let with_data = answers.iter().filter(|other| other.has_data);
        let in_largest_group =
            with_data.max_by_key(|other| (other.members.len(), !other.is_leaderless));
        if let Some(member) = in_largest_group {
            self.recovery.note_existing_group();
            return plan_join(member, &answers, running);
        }

        // Right after the start, openraft does not know yet whether this node votes.
        if running.is_some_and(RunningRaft::has_data) {
            return BootstrapStep::Wait(
                "this node has data of a group and waits for its leader".into(),
            );
        }

        if !self.bootstrap.is_initial_member {
            let seeds = self.bootstrap.seeds.join(", ");
            let mut reason = format!("none of {seeds} is a member of a group");
            if let Some((address, why)) = silent.first() {
                reason = format!("{reason}, and {address} does not answer: {why}");
            }
            return BootstrapStep::Wait(reason);
        }

        // A silent node may have a group already.
        if let Some((address, why)) = silent.first() {
            return BootstrapStep::Wait(format!(
                "all nodes must answer before they found a group, and {address} does not answer: \
                 {why}"
            ));
        }
        self.plan_bootstrap(answers)
    }

    /// Decides whether this node founds the group, after all other initial members have answered
    /// that they have no data.
    fn plan_bootstrap(&self, answers: Vec<NodeStatus>) -> BootstrapStep {
        let initial_members = self.initial_members();
        for other in &answers {
            if other.initial_members != initial_members {
                return BootstrapStep::Wait(format!(
                    "all nodes must be started with the same peers, and {} was started with {}",
                    other.address,
                    other.initial_members.join(", ")
                ));
            }
        }

        // All nodes have the same list, so they choose the same founder.
        let own_address = self.address();
        if let Some(founder) = initial_members.first()
            && *founder != own_address
        {
            return BootstrapStep::Wait(format!("{founder} bootstraps the group"));
        }

        // The members are numbered in the order of their addresses.
        let mut members = vec![RaftMember::voter(own_address, self.disk_id)];
        for other in answers {
            members.push(RaftMember::voter(other.address, other.disk_id));
        }
        members.sort_unstable_by(|a, b| a.address.cmp(&b.address));
        BootstrapStep::Bootstrap((1..).zip(members).collect())
    }

    /// Asks the node at `address` for its Raft status, on a new connection.
    pub(super) async fn fetch_status(&self, address: &str) -> Result<NodeStatus, String> {
        let mut client = self
            .clients
            .connect(address)
            .map_err(|status| status.message().to_owned())?;
        let answered = timeout(
            HANDSHAKE_TIMEOUT,
            client.status(proto::StatusRequest::default()),
        )
        .await;
        let answer = answered
            .map_err(|_| "no answer in time")?
            .map_err(|status| status.message().to_owned())?;
        decode_status(address.into(), answer.into_inner())
    }

    /// Asks the node at `address` for its Raft status, on a pooled connection. Only for the thread
    /// of Raft. The other node compares `applied` with its own history.
    pub(super) async fn ask(
        &self,
        address: &str,
        applied: Option<Checkpoint>,
    ) -> Result<NodeStatus, String> {
        let request = proto::StatusRequest {
            applied: applied.map(Checkpoint::encode),
        };
        let answer = self
            .control
            .hedged(
                address,
                |mut client| async move { client.status(request).await },
            )
            .await;
        decode_status(
            address.into(),
            answer.map_err(|status| status.message().to_owned())?,
        )
    }

    /// Asks the nodes at `addresses` concurrently for their Raft status; each compares `applied`
    /// with its own history. Returns the answers, and the address and error of each node that gave
    /// none. Only for the thread of Raft.
    pub(super) async fn ask_all(
        &self,
        addresses: Vec<CompactString>,
        applied: Option<Checkpoint>,
    ) -> (Vec<NodeStatus>, Vec<(CompactString, String)>) {
        let results = join_all(addresses.iter().map(|address| self.ask(address, applied))).await;
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (address, result) in addresses.into_iter().zip(results) {
            match result {
                Ok(status) => answers.push(status),
                Err(why) => silent.push((address, why)),
            }
        }
        (answers, silent)
    }

    /// Asks the node at the address `at` to add this node to its group. A failure is logged and
    /// shown in the status; the caller retries.
    async fn ask_to_join(&self, at: &str) {
        let join = proto::Join {
            address: self.address().to_string(),
        };
        let change = proto::change_request::Change::Join(join);
        if let Err(why) = self
            .request_change(at, change, Instant::now() + OPERATION_TIMEOUT)
            .await
        {
            tracing::info!(at, %why, "this node could not join the group yet");
            if matches!(self.participation(), Participation::Waiting(_)) {
                self.set_participation(Participation::Waiting(format!(
                    "this node cannot join at {at}: {why}"
                )));
            }
        }
    }

    /// Asks the node at the address `at`, which must be the leader, to change the members, without
    /// retrying. Returns the id of the affected member. After an `Unknown` error, such as a
    /// timeout, the change may still be made.
    pub(super) async fn request_change(
        &self,
        at: &str,
        change: proto::change_request::Change,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let mut client = self
            .clients
            .connect(at)
            .map_err(|status| status.message().to_owned())?;

        // The leader must give up first, so that its answer still arrives.
        let time_limit = deadline
            .saturating_duration_since(Instant::now())
            .saturating_sub(ANSWER_MARGIN);
        let request = proto::ChangeRequest {
            change: Some(change),
            timeout: time_limit.as_millis() as u64,
        };

        let answer = match timeout_at(deadline, client.change(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) if is_refused(&status) => {
                let why = format!("nothing listens at {at}");
                return Err(MemberChangeError::Refused(why));
            }
            Ok(Err(status)) => {
                let why = format!("{at}: {}", status.message());
                return Err(MemberChangeError::Unknown(why));
            }
            Err(_) => {
                let why = format!("{at} did not answer in time");
                return Err(MemberChangeError::Unknown(why));
            }
        };

        match answer.into_inner().result {
            Some(change_answer::Result::Done(id)) => Ok(id),
            Some(change_answer::Result::NotLeader(_)) => Err(MemberChangeError::NotLeader),
            Some(change_answer::Result::Refused(why)) => Err(why.into()),
            Some(change_answer::Result::Unknown(why)) => Err(MemberChangeError::Unknown(why)),
            None => Err(MemberChangeError::Unknown(format!(
                "the answer of {at} cannot be decoded"
            ))),
        }
    }

    /// Founds a Raft group of `members`, which must include this node. Needs two calls: the first
    /// stores an identity with a random group id, which starts Raft, and the second initializes
    /// Raft with the members. Failures are only logged.
    async fn bootstrap_group(
        &self,
        running: Option<&RunningRaft>,
        members: BTreeMap<u64, RaftMember>,
    ) {
        let own = members
            .iter()
            .find(|(_, member)| member.node == self.disk_id);
        let (id, _) = own.expect("this node is one of the members");

        // The first call: Raft does not run as this member yet.
        let Some(running) = running.filter(|running| running.identity.id == *id) else {
            match random_bits() {
                Ok(group) => self.store_identity(MemberIdentity { group, id: *id }).await,
                Err(error) => {
                    tracing::error!(%error, "cannot found a group without random numbers");
                }
            }
            return;
        };

        match running.raft.initialize(members).await {
            Ok(()) => tracing::info!("bootstrapped the raft group for persistent instances"),
            // Raft has data already. The next step sees that.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => tracing::error!(%error, "cannot found the group"),
        }
    }

    /// Stores the identity that a member of the group assigns to this new node. Returns the reason
    /// for refusing if `disk_id` is not this node's, or if the node is starting, broken, removed,
    /// or has data as another member. An error of the disk is only logged, because the sender
    /// repeats the request.
    pub(super) async fn accept_identity(
        &self,
        disk_id: NodeId,
        identity: MemberIdentity,
    ) -> Result<(), String> {
        if disk_id != self.disk_id {
            return Err("another node is at this address now".into());
        }

        match self.participation() {
            Participation::Running(running) if running.identity == identity => return Ok(()),
            Participation::Running(running) if running.has_data() => {
                return Err("this node is another member already".into());
            }
            Participation::Running(_) | Participation::Waiting(_) => {}
            Participation::Starting => return Err(STARTING.into()),
            Participation::Broken(why) => return Err(why),
            Participation::Removed => {
                return Err(
                    "this node was removed; it needs a new data directory to join again".into(),
                );
            }
        }

        // The caller may give up while the disk works. Then the identity would be stored, and raft
        // would never hear of it.
        let group = self.arc();
        tokio::spawn(async move { group.store_identity(identity).await })
            .await
            .map_err(|panic| panic.to_string())
    }

    /// Writes this node's identity to disk and, if it has changed, makes Raft start anew with it.
    /// Refuses if the node has data as another member. Refusals and errors are only logged.
    async fn store_identity(&self, identity: MemberIdentity) {
        let _storing = self.storing_identity.lock().await;
        if let Ok(running) = self.running()
            && running.identity != identity
            && running.has_data()
        {
            tracing::error!("this node has data of a group, so it does not become another member");
            return;
        }

        let file = self.identity_file();
        let has_changed = off_thread(move || {
            // The leader repeats the identity until raft runs.
            if file.load()? == Some(identity) {
                return Ok(false);
            }
            file.store(identity).map(|()| true)
        });

        match has_changed.await {
            Ok(Ok(true)) => self.identity_changed.notify_one(),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot store which member of the group this node is");
            }
            Err(panic) => {
                tracing::error!(%panic, "storing which member of the group this node is failed");
            }
        }
    }
}

/// Decides whether and where this node asks to join the group of `member`, which is the largest
/// among the `answers` of the seeds.
fn plan_join(
    member: &NodeStatus,
    answers: &[NodeStatus],
    running: Option<&RunningRaft>,
) -> BootstrapStep {
    if let Some(rival) = answers
        .iter()
        .find(|other| is_in_rival_group(other, member))
    {
        return BootstrapStep::Wait(format!(
            "{} and {} belong to different clusters; stop the nodes of the one that you do \
             not keep",
            member.address, rival.address
        ));
    }

    if let Some(running) = running
        && member.group() == Some(running.identity.group)
    {
        return BootstrapStep::Wait(
            "this node was added to the group and waits for the leader".into(),
        );
    }

    if let Err(why) = check_not_too_old(member) {
        return BootstrapStep::Wait(format!("cannot join {}: {why}", member.address));
    }

    // Ask the leader if one is known. But a single member may have stored an address that only its
    // own machine reaches, so it is asked at the address where it has just answered.
    if member.leader.is_empty() || member.members.len() == 1 {
        BootstrapStep::Join(member.address.clone())
    } else {
        BootstrapStep::Join(member.leader.as_str().into())
    }
}

/// Whether `other` is in a second group with as good a claim as that of `member`, the largest. Only
/// the operator knows then which data counts. A smaller group is ignored as a stray, provided that
/// the group of `member` has a leader.
fn is_in_rival_group(other: &NodeStatus, member: &NodeStatus) -> bool {
    let has_other_group =
        other.has_data && other.group().is_some() && other.group() != member.group();
    let is_as_large = other.members.len() == member.members.len();
    has_other_group && (member.is_leaderless || is_as_large)
}

/// Fails with the reason if the data or the binary of `member` is too old for this node.
fn check_not_too_old(member: &NodeStatus) -> Result<(), String> {
    // A node reports its version only while Raft runs there.
    if member.group().is_some() {
        DataTooOld::check(member.version).map_err(|error| error.to_string())?;
    }

    // The check above passes a group whose version was never raised, however old its binaries are.
    if member.newest_version < ClusterVersion::OLDEST {
        return Err(format!(
            "it understands only cluster versions up to {}, and this node needs at least {} \
             (docs/reference/compatibility.md)",
            member.newest_version,
            ClusterVersion::OLDEST
        ));
    }
    Ok(())
}

fn decode_status(
    address: CompactString,
    answer: proto::StatusAnswer,
) -> Result<NodeStatus, String> {
    let identity = answer
        .identity
        .map(|identity| MemberIdentity::decode(Some(identity)))
        .transpose()
        .map_err(|illegal| illegal.to_string())?;
    let node = answer.node.ok_or("the answer lacks the id of the node")?;

    Ok(NodeStatus {
        address,
        identity,
        has_data: answer.has_data,
        initial_members: answer.initial_members,
        leader: answer.leader,
        disk_id: decode_node(node),
        suffrage: Suffrage::from_non_voter(answer.non_voter),
        members: answer.members,
        members_at: answer.members_at,
        addresses: answer.addresses,
        newest_version: ClusterVersion(answer.newest_version),
        allowed_version: ClusterVersion(answer.allowed_version),
        version: ClusterVersion(answer.version),
        is_leaderless: answer.is_leaderless,
        sync_latency: Duration::from_millis(answer.sync_latency),
        applied: answer.applied.map(Checkpoint::decode).unwrap_or_default(),
        contradicts: answer.contradicts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "n1:8848";
    const TOO_OLD: ClusterVersion = ClusterVersion(ClusterVersion::OLDEST.0 - 1);

    /// The only member of a group whose data has `version`.
    fn member(version: ClusterVersion) -> NodeStatus {
        let answer = proto::StatusAnswer {
            identity: Some(MemberIdentity { group: 7, id: 1 }.encode()),
            node: Some(roster_wire::peer::encode_node(NodeId(1))),
            has_data: true,
            members: vec![1],
            version: version.0,
            newest_version: ClusterVersion::NEWEST.0,
            ..proto::StatusAnswer::default()
        };
        decode_status(ADDRESS.into(), answer).expect("a complete answer")
    }

    /// Where a new node asks to join if `member` is its only seed, or why it waits.
    fn join_address(member: &NodeStatus) -> Result<CompactString, String> {
        match plan_join(member, std::slice::from_ref(member), None) {
            BootstrapStep::Join(address) => Ok(address),
            BootstrapStep::Wait(why) => Err(why),
            BootstrapStep::Bootstrap(_) => panic!("a group exists already"),
        }
    }

    #[test]
    fn joins_a_new_group_and_one_with_a_supported_version() {
        for version in [ClusterVersion::FIRST, ClusterVersion::OLDEST] {
            assert_eq!(join_address(&member(version)), Ok(ADDRESS.into()));
        }
    }

    #[test]
    fn waits_if_the_data_of_the_group_is_too_old() {
        let error = DataTooOld::check(TOO_OLD).expect_err("too old");
        assert_eq!(
            join_address(&member(TOO_OLD)),
            Err(format!("cannot join {ADDRESS}: {error}"))
        );
    }

    #[test]
    fn waits_if_a_group_that_was_never_raised_has_old_binaries() {
        let mut member = member(ClusterVersion::FIRST);
        member.newest_version = TOO_OLD;

        let why = join_address(&member).expect_err("waits");
        assert!(why.contains(&format!("versions up to {TOO_OLD}")), "{why}");
    }

    #[test]
    fn ignores_the_missing_version_of_a_node_where_raft_does_not_run() {
        let mut member = member(ClusterVersion(0));
        member.identity = None;

        assert_eq!(join_address(&member), Ok(ADDRESS.into()));
    }
}
