//! Bootstrap: a new node forms a group with the other initial members, or joins an existing group.
//!
//! Promises that nodes which start together bootstrap only one group. The first of them by address
//! bootstraps it, and only after each other one has said that it has no data and was started with
//! the same addresses. A node that finds an existing group asks to join it instead.
//! `formation.rs` has these rules.
//!
//! A member id belongs to one data directory. A node whose directory was emptied gets a new id,
//! because it may have forgotten its votes.

use std::{collections::BTreeMap, time::Duration};

use compact_str::CompactString;
use futures_util::future::join_all;
use openraft::errors::{InitializeError, RaftError};
use roster_model::{
    AuditedRequest, ClusterVersion, Millis, NodeId, Suffrage, limits::OPERATION_TIMEOUT,
};
use roster_net::is_refused;
use roster_runtime::random_bits;
use roster_store::{
    blocking::off_thread,
    state::checkpoint::{Checkpoint, Comparison},
    types::RaftMember,
};
use roster_wire::{
    peer::{MessageError, decode_node},
    proto::{raft as proto, raft::change_answer},
    raft::encode,
};
use tokio::{
    task::JoinError,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    peer::HANDSHAKE_TIMEOUT,
    raft::{
        GroupExit,
        error::NotRunning,
        group::{Group, RunningRaft},
        members::{
            foreign_nodes::ANNOUNCE_INTERVAL,
            formation::{Caller, Decision, EmptyNode, GroupFacts, SeedState},
            identity::MemberIdentity,
            membership::{ANSWER_MARGIN, MemberChangeError},
        },
        transport::client_pool::ClientPool,
    },
};

/// Pause before the first retry. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long the founder of a group of several nodes listens for a node that has data.
const FOUNDING_DELAY: Duration = ANNOUNCE_INTERVAL.saturating_mul(2);

/// Why a node may not join. It follows the name of that node.
pub(crate) const NEEDS_KEY: &str = "has no key, and would store the data of an encrypted cluster \
                                    in the clear; set encryption_key_file there";

/// What another node says of itself.
pub(crate) struct NodeStatus {
    pub(crate) address: CompactString,
    /// None if it belongs to no group.
    pub(crate) identity: Option<MemberIdentity>,
    pub(crate) has_data: bool,
    /// The nodes that it is to bootstrap a group with.
    initial_members: Vec<String>,
    /// Main address of the leader. Empty if the node knows none.
    pub(crate) leader: String,
    /// Whether it has lost contact with that leader, or as the leader with a quorum.
    pub(crate) is_leaderless: bool,
    /// The longest recent wait for a sync of its disk.
    pub(crate) sync_latency: Duration,
    pub(crate) disk_id: NodeId,
    /// Whether it was started to join as a voter.
    pub(crate) suffrage: Suffrage,
    /// Ids of the members, and the index of the log entry that set them.
    pub(crate) members: Vec<u64>,
    pub(crate) members_at: u64,
    /// The main addresses of these members.
    pub(crate) addresses: Vec<String>,
    /// The newest cluster version that it understands.
    pub(crate) newest_version: ClusterVersion,
    /// The cluster version that it has applied.
    pub(crate) version: ClusterVersion,
    /// Its applied state, and what its history says of the checkpoint in the request.
    pub(crate) applied: Checkpoint,
    pub(crate) comparison: Comparison,
    /// Whether that state is ahead of its store.
    pub(crate) is_ahead_of_store: bool,
    /// The main address that it advertises.
    pub(crate) advertised: String,
    has_quorum: bool,
    has_user_data: bool,
    /// The nodes with data of another group that have lately called it.
    pub(crate) callers: Vec<String>,
    /// The ids of the evicted non-voters.
    pub(crate) evicted: Vec<u64>,
    /// For how long no member has reached each non-voter, by its id.
    pub(crate) silences: BTreeMap<u64, Millis>,
    has_key: bool,
    /// Whether it must stay out of a cluster that encrypts its data.
    pub(crate) lacks_key: bool,
    /// Its identity, if read replicas may copy its applied state. Raft need not run there.
    pub(crate) offers_state_as: Option<MemberIdentity>,
    /// Main address of the leader to which it would pass requests on. Empty if it cannot be a
    /// relay.
    pub(crate) relays_to: String,
}

impl NodeStatus {
    /// The id of its group, if raft runs there.
    pub(crate) fn group(&self) -> Option<u128> {
        self.identity.map(|identity| identity.group)
    }

    /// What it says of its group, if raft runs there with data.
    pub(crate) fn facts(&self) -> Option<GroupFacts> {
        if !self.has_data {
            return None;
        }
        Some(GroupFacts {
            id: self.group()?,
            has_quorum: self.has_quorum,
            has_user_data: self.has_user_data,
        })
    }

    /// What this answer means to a node without data at `own_address`.
    fn as_seed(&self, own_address: &str) -> SeedState<'_> {
        match self.facts() {
            Some(group) => SeedState::Member {
                group,
                lists_this_node: self.addresses.iter().any(|address| address == own_address),
            },
            None if self.has_data => SeedState::Stopped,
            None => SeedState::Empty(&self.initial_members),
        }
    }

    /// Whether raft runs there as this member.
    pub(crate) fn is_member(&self, group: u128, id: u64) -> bool {
        self.identity == Some(MemberIdentity { group, id })
    }
}

/// Why another node has not told its status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("{}", .0.message())]
    Transport(#[from] tonic::Status),
    #[error("no answer in time")]
    Timeout,
    #[error(transparent)]
    Malformed(#[from] MessageError),
}

/// Why a node does not take the identity that a member assigns to it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityRejection {
    #[error("another node is at this address now")]
    OtherNode,
    #[error("this node is already another member")]
    OtherMember,
    #[error("this node was removed; it needs a new data directory to join again")]
    Removed,
    #[error(transparent)]
    NotRunning(NotRunning),
    #[error(transparent)]
    Panic(#[from] JoinError),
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
    pub(crate) async fn bootstrap_or_join(&self) {
        let mut pause = FIRST_PAUSE;
        let mut logged = String::new();
        let mut has_listened = self.initial_members().len() == 1;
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
                        tracing::info!(
                            reason = why,
                            "this node is not a member of a raft group yet"
                        );
                        logged.clone_from(&why);
                    }
                    if running.is_none() {
                        self.set_participation(Err(NotRunning::Joining(why)));
                    }
                }
                BootstrapStep::Join(at) => self.ask_to_join(&at).await,
                BootstrapStep::Bootstrap(_) if running.is_none() && !has_listened => {
                    sleep(FOUNDING_DELAY).await;
                    has_listened = true;
                    continue;
                }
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
    async fn ask_seeds(&self) -> (Vec<NodeStatus>, Vec<(CompactString, StatusError)>) {
        let others = self
            .bootstrap
            .seeds
            .iter()
            .filter(|seed| **seed != self.address());
        let (answers, silent) = self.ask_all(others.cloned().collect()).await;
        // The server stops a node that is too old.
        let _ = answers
            .iter()
            .try_for_each(|other| self.check_binary(other.version));
        (answers, silent)
    }

    /// Asks the seeds for their status, and decides whether this node joins an existing group,
    /// bootstraps a new group, or waits.
    async fn next_step(&self, running: Option<&RunningRaft>) -> BootstrapStep {
        let (mut answers, silent) = self.ask_seeds().await;

        // Right after the start, openraft does not know yet whether this node votes.
        if running.is_some_and(RunningRaft::has_data) {
            return BootstrapStep::Wait("this node is waiting for a Raft leader".into());
        }

        let mut callers = self.foreign_nodes.lock().callers(None);
        for other in answers.iter().filter(|other| !other.has_data) {
            for address in &other.callers {
                callers.entry(address.into()).or_insert(false);
            }
        }
        // A caller may have been emptied since.
        let address = self.address();
        callers.remove(&address);
        for other in &answers {
            callers.remove(&other.address);
        }

        // Of several seeds in one group the last is chosen, so those with a leader go to the end.
        answers.sort_by_key(|other| !other.is_leaderless);
        let answering = answers
            .iter()
            .map(|other| (other.address.as_str(), other.as_seed(&address)));
        let silent: Vec<_> = silent
            .into_iter()
            .map(|(seed, error)| (seed, error.to_string()))
            .collect();
        let silent = silent
            .iter()
            .map(|(seed, why)| (seed.as_str(), SeedState::Silent(why)));
        let initial_members: Vec<String> = self
            .initial_members()
            .iter()
            .map(ToString::to_string)
            .collect();
        let node = EmptyNode {
            address: &address,
            initial_members: &initial_members,
            seeds: answering.chain(silent).collect(),
            callers: callers
                .iter()
                .map(|(address, &invites)| Caller { address, invites })
                .collect(),
        };

        if self.lacks_key() && answers.iter().any(|other| other.has_key) {
            return BootstrapStep::Wait(format!("this node {NEEDS_KEY}"));
        }
        match node.decide() {
            Ok(Decision::Found) => self.plan_bootstrap(&answers),
            Ok(Decision::Join(at)) => match answers.iter().find(|other| other.address == at) {
                Some(member) => plan_join(member, running),
                // A recovered node has invited this one. It is the only voter, so it leads.
                None => BootstrapStep::Join(at.into()),
            },
            Err(reason) => BootstrapStep::Wait(reason.to_string()),
        }
    }

    /// Lists the members of a new group: this node, and those that gave the `answers`.
    fn plan_bootstrap(&self, answers: &[NodeStatus]) -> BootstrapStep {
        if self.bootstrap.accepts_published_secret {
            self.diagnosis.request_exit(GroupExit::PublishedSecret);
            return BootstrapStep::Wait("the peer secret is not secret".into());
        }

        let is_encrypted = self.has_key() || answers.iter().any(|other| other.has_key);
        if is_encrypted && let Some(other) = answers.iter().find(|other| other.lacks_key) {
            return BootstrapStep::Wait(format!("{} {NEEDS_KEY}", other.address));
        }

        // The members are numbered in the order of their addresses.
        let mut members = vec![RaftMember::voter(self.address(), self.disk_id)];
        for other in answers {
            members.push(RaftMember::voter(other.address.clone(), other.disk_id));
        }
        members.sort_unstable_by(|a, b| a.address.cmp(&b.address));
        BootstrapStep::Bootstrap((1..).zip(members).collect())
    }

    /// Asks the node at `address` for its Raft status, on a new connection.
    pub(crate) async fn fetch_status(&self, address: &str) -> Result<NodeStatus, StatusError> {
        let mut client = self.clients.connect(address)?;
        let answered = timeout(
            HANDSHAKE_TIMEOUT,
            client.status(proto::StatusRequest::default()),
        )
        .await;
        let answer = answered.map_err(|_| StatusError::Timeout)??;
        decode_status(address.into(), answer.into_inner())
    }

    /// Asks the node at `address` for its Raft status, on a pooled connection.
    pub(crate) async fn ask(&self, address: &str) -> Result<NodeStatus, StatusError> {
        Self::send_status_request(&self.clients, address, proto::StatusRequest::default()).await
    }

    /// Like [`Self::ask`], but with a request that may introduce this node, or have its checkpoint.
    pub(crate) async fn send_status_request(
        pool: &ClientPool,
        address: &str,
        request: proto::StatusRequest,
    ) -> Result<NodeStatus, StatusError> {
        let answer = pool
            .hedged(
                address,
                |mut client| async move { client.status(request).await },
            )
            .await;
        decode_status(address.into(), answer?)
    }

    /// Asks the nodes at `addresses` concurrently for their Raft status. Returns the answers, and
    /// the address and error of each node that gave none.
    pub(crate) async fn ask_all(
        &self,
        addresses: Vec<CompactString>,
    ) -> (Vec<NodeStatus>, Vec<(CompactString, StatusError)>) {
        let results = join_all(addresses.iter().map(|address| self.ask(address))).await;
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (address, result) in addresses.into_iter().zip(results) {
            match result {
                Ok(status) => answers.push(status),
                Err(error) => silent.push((address, error)),
            }
        }
        (answers, silent)
    }

    /// Asks the node at the address `at` to add this node to its group. A failure is logged and
    /// shown in the status; the caller retries.
    pub(crate) async fn ask_to_join(&self, at: &str) {
        // Until the next election, the others may name the dead leader that this node replaces.
        if at == self.address() {
            return;
        }

        let join = proto::Join {
            address: self.address().to_string(),
        };
        let change = proto::change_request::Change::Join(join);
        if let Err(why) = self
            .request_change(at, change, None, Instant::now() + OPERATION_TIMEOUT)
            .await
        {
            tracing::info!(peer = at, reason = %why, "this node could not join the group yet");
            if let Err(NotRunning::Joining(_)) = self.running() {
                let why = format!("this node cannot join at {at}: {why}");
                self.set_participation(Err(NotRunning::Joining(why)));
            }
        }
    }

    /// Asks the node at the address `at`, which must be the leader, to change the members, without
    /// retrying. Returns the id of the affected member. After an `Unknown` error, such as a
    /// timeout, the change may still be made.
    pub(crate) async fn request_change(
        &self,
        at: &str,
        change: proto::change_request::Change,
        audited: Option<&AuditedRequest>,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let mut client = self
            .clients
            .connect(at)
            .map_err(|status| MemberChangeError::unavailable(status.message()))?;

        // The leader must give up first, so that its answer still arrives.
        let time_limit = deadline
            .saturating_duration_since(Instant::now())
            .saturating_sub(ANSWER_MARGIN);
        let request = proto::ChangeRequest {
            change: Some(change),
            timeout: time_limit.as_millis() as u64,
            audited_request: audited.map(encode),
        };

        let answer = match timeout_at(deadline, client.change(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) if is_refused(&status) => {
                return Err(MemberChangeError::NotListening(at.into()));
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
            Some(change_answer::Result::Refused(why)) => Err(MemberChangeError::Unavailable(why)),
            Some(change_answer::Result::Conflict(why)) => Err(MemberChangeError::Conflict(why)),
            Some(change_answer::Result::NoMember(address)) => {
                Err(MemberChangeError::NoMember(address))
            }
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
    /// for rejecting if `disk_id` is not this node's, or if the node is starting, broken, removed,
    /// or has data as another member. An error of the disk is only logged, because the sender
    /// repeats the request.
    pub(crate) async fn accept_identity(
        &self,
        disk_id: NodeId,
        identity: MemberIdentity,
    ) -> Result<(), IdentityRejection> {
        if disk_id != self.disk_id {
            return Err(IdentityRejection::OtherNode);
        }

        match self.running() {
            Ok(running) if running.identity == identity => return Ok(()),
            Ok(running) if running.has_data() => return Err(IdentityRejection::OtherMember),
            Ok(_) | Err(NotRunning::Joining(_) | NotRunning::ChangingIdentity) => {}
            Err(NotRunning::Removed) => return Err(IdentityRejection::Removed),
            Err(cause) => return Err(IdentityRejection::NotRunning(cause)),
        }

        // The caller may give up while the disk works. Then the identity would be stored, and raft
        // would never hear of it.
        let group = self.arc();
        Ok(tokio::spawn(async move { group.store_identity(identity).await }).await?)
    }

    /// Writes this node's identity to disk and, if it has changed, makes Raft start anew with it.
    /// Rejects if the node has data as another member. Rejections and errors are only logged.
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

/// Decides whether and where this node asks to join the group of `member`.
fn plan_join(member: &NodeStatus, running: Option<&RunningRaft>) -> BootstrapStep {
    if let Some(running) = running
        && member.group() == Some(running.identity.group)
    {
        return BootstrapStep::Wait(
            "this node was added to the group and waits for the leader".into(),
        );
    }

    // Ask the leader if one is known. But a single member may have stored an address that only its
    // own machine reaches, so it is asked at the address where it has just answered.
    if member.leader.is_empty() || member.members.len() == 1 {
        BootstrapStep::Join(member.address.clone())
    } else {
        BootstrapStep::Join(member.leader.as_str().into())
    }
}

fn decode_status(
    address: CompactString,
    answer: proto::StatusAnswer,
) -> Result<NodeStatus, StatusError> {
    let decode = |identity| MemberIdentity::decode(Some(identity));
    let identity = answer.identity.map(decode).transpose()?;
    let offers_state_as = answer.offers_state_as.map(decode).transpose()?;
    let node = answer
        .node
        .ok_or(MessageError::Missing("the id of the node"))?;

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
        version: ClusterVersion(answer.version),
        is_leaderless: answer.is_leaderless,
        sync_latency: Duration::from_millis(answer.sync_latency),
        applied: answer.applied.map(Checkpoint::decode).unwrap_or_default(),
        comparison: match (answer.contradicts, answer.confirms) {
            (true, _) => Comparison::Different,
            (false, true) => Comparison::Equal,
            (false, false) => Comparison::Unknown,
        },
        is_ahead_of_store: answer.is_ahead_of_store,
        advertised: answer.address,
        has_quorum: answer.has_quorum,
        has_user_data: answer.has_user_data,
        callers: answer.callers,
        evicted: answer.evicted,
        silences: answer
            .silences
            .iter()
            .map(|silence| (silence.member, silence.millis))
            .collect(),
        has_key: answer.has_key,
        lacks_key: answer.lacks_key,
        offers_state_as,
        relays_to: answer.relays_to,
    })
}
