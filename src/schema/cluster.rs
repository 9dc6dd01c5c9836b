//! The nodes of the cluster, and the Raft group.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_model::{Millis, ProblemKind, RaftPart, RaftRole, Suffrage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterHealth, ValueKind, open_enum};

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The verdict, and the health of each member.
    pub health: ClusterHealth,
    /// The node that was asked.
    pub local_node: LocalNodeStatus,
    /// The other members. Unstable: any release may change their details.
    pub peers: Vec<PeerNodeStatus>,
    /// The Raft group. Unstable: any release may change it.
    pub raft: RaftGroupStatus,
}

impl ClusterStatus {
    /// The role of the member at `address`. `leader` is the working leader, from the health.
    pub fn role_of(&self, address: &str, leader: Option<&str>) -> MemberRole {
        let peer = self.peers.iter().find(|peer| peer.address == address);
        let suffrage = peer.map_or(self.local_node.suffrage, |peer| peer.suffrage);
        let last_elected = self
            .raft
            .member
            .as_ref()
            .and_then(|raft| raft.leader.as_deref());

        if leader == Some(address) {
            MemberRole::Leader
        } else if suffrage == MemberSuffrage::NonVoter {
            MemberRole::NonVoter
        } else if last_elected == Some(address) {
            MemberRole::FormerLeader
        } else {
            MemberRole::Follower
        }
    }
}

/// The role of a member, as the commands and the console name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum MemberRole {
    /// It leads, and a quorum follows it.
    Leader,
    /// It has won the last known election, but has lost its quorum or its disk, or has died.
    #[strum(serialize = "former leader")]
    FormerLeader,
    /// Any other voter.
    Follower,
    /// It is meant to stay without a vote.
    NonVoter,
}

/// Whether a member counts toward a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MemberSuffrage {
    /// It votes.
    #[default]
    Voter,
    /// It is meant to vote, and will do so when it has caught up.
    Learner,
    /// It is meant to stay without a vote.
    NonVoter,
}

impl From<Suffrage> for MemberSuffrage {
    fn from(suffrage: Suffrage) -> Self {
        match suffrage {
            Suffrage::Voter => Self::Voter,
            Suffrage::NonVoter => Self::NonVoter,
        }
    }
}

/// Where a node is between its start and its stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodePhase {
    /// It loads the instances of the other nodes, and rejects clients.
    Starting,
    /// It serves clients.
    Serving,
    /// It is about to stop.
    Stopping,
}

/// What a node's failure detector says about another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PeerState {
    /// Its heartbeats arrive.
    Up,
    /// Its heartbeats do not arrive at this node, but a majority may still get them.
    Suspect,
    /// A majority of the voters no longer gets its heartbeats.
    Down,
}

/// The node that was asked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalNodeStatus {
    /// The id of its data directory.
    pub id: String,
    /// Identifies this run of the node. Each restart gets a higher number.
    pub incarnation: u64,
    /// Its main address.
    pub address: CompactString,
    /// Whether it serves clients.
    pub phase: NodePhase,
    /// Whether it is meant to vote. Only the members of the Raft group show learners.
    pub suffrage: MemberSuffrage,
    /// The newest cluster version that it understands.
    pub max_cluster_version: Option<u32>,
}

/// Another member, as the node that was asked sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PeerNodeStatus {
    /// Its main address.
    pub address: CompactString,
    /// The id of its data directory. Null if it was never heard.
    pub id: Option<String>,
    /// Identifies its current run. Null if it was never heard.
    pub incarnation: Option<u64>,
    /// Whether it is up.
    pub state: PeerState,
    /// Whether it serves clients.
    pub phase: NodePhase,
    /// Whether it is meant to vote. Only the members of the Raft group show learners.
    pub suffrage: MemberSuffrage,
    /// Whether its clock differs much from that of the node that was asked.
    pub clock_skewed: bool,
    /// Whether a stream to it is open.
    pub connected: bool,
    /// The milliseconds since its last message. Null if it was never heard.
    pub last_contact_millis: Option<Millis>,
    /// The number of publications that it owns.
    pub owned_publications: usize,
    /// The number of changes that it has not acknowledged yet.
    pub pending_changes: usize,
    /// The milliseconds since it last confirmed that it has all publications of the node that was
    /// asked.
    pub outbound_sync_age_millis: Option<Millis>,
    /// The milliseconds since the node that was asked last confirmed that it has all publications
    /// of this member.
    pub inbound_sync_age_millis: Option<Millis>,
}

/// How a node takes part in the Raft group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftGroupStatus {
    /// `waiting`, `member`, `broken` or `removed`.
    #[schemars(schema_with = "open_enum::<RaftPart>")]
    pub state: RaftPart,
    /// Why the node is not a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// What the node has found wrong.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<RaftProblem>,
    /// What the node knows as a member. It is missing otherwise.
    #[serde(flatten)]
    pub member: Option<RaftMemberStatus>,
}

/// A problem that a node has found by itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftProblem {
    /// A word for programs, such as `no-quorum`.
    #[schemars(schema_with = "open_enum::<ProblemKind>")]
    pub kind: ProblemKind,
    /// What is wrong, and what to do.
    pub message: String,
}

/// What a member of the Raft group knows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftMemberStatus {
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id of this member.
    pub member_id: u64,
    /// `leader`, `follower`, `candidate`, `non-voter`, or `learner` while the node joins.
    #[schemars(schema_with = "open_enum::<RaftRole>")]
    pub role: RaftRole,
    /// The newest term that it knows.
    pub term: u64,
    /// The main address of the leader that it knows. That node may be dead.
    pub leader: Option<String>,
    /// Only on the leader: the milliseconds since a quorum last confirmed it.
    pub last_quorum_ack_millis: Option<Millis>,
    /// The milliseconds since it last accepted a message of a leader.
    pub last_leader_contact_millis: Option<Millis>,
    /// The index of its last log entry.
    pub last_log_index: Option<u64>,
    /// The index of the last entry that it knows to be committed.
    pub commit_index: Option<u64>,
    /// The index of the last entry that it has applied.
    pub applied_index: Option<u64>,
    /// The index of the last entry in its newest snapshot.
    pub snapshot_index: Option<u64>,
    /// The index of the last entry that it has deleted from its log.
    pub purged_index: Option<u64>,
    /// The hash of the applied state, in hexadecimal.
    pub state_hash: String,
    /// The number of keys in the applied state.
    pub keys: usize,
    /// The cluster version.
    pub cluster_version: Option<u32>,
    /// All members, including non-voters.
    pub members: Vec<RaftMemberEntry>,
}

/// A member of the Raft group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftMemberEntry {
    /// The id of the member.
    pub member_id: u64,
    /// Its main address.
    pub address: String,
    /// The id of its Raft store. It is not the `id` of its node.
    pub store_id: String,
    /// Whether it votes.
    pub suffrage: MemberSuffrage,
    /// Only on the leader: the index of the last log entry that this member has.
    pub match_index: Option<u64>,
}

/// What the nodes say about themselves.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeList {
    /// The report of each node that has answered.
    pub nodes: Vec<NodeReport>,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// Its main address.
    pub address: CompactString,
    /// The number of its gRPC connections of clients.
    pub connections: u64,
    /// The share of its machine's processors that is in use, from 0 to 1.
    pub host_cpu_ratio: f64,
    /// The load average of its machine in the last minute.
    pub host_load1: f64,
    /// The version of Roster that it runs.
    pub release: Option<String>,
    /// The number of instances in its lists, which is the same on all nodes that are up to date.
    /// Null while it counts them.
    pub instance_count: Option<u64>,
    /// The memory of its process, if the operating system tells.
    pub resident_bytes: Option<u64>,
    /// The index of the last Raft log entry that it has applied.
    pub applied_index: Option<u64>,
    /// The main addresses of the members whose heartbeats it does not get.
    pub unreachable: Vec<String>,
    /// With which keys its data is encrypted.
    pub encryption: Option<EncryptionReport>,
}

/// With which keys the data of a node is encrypted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionReport {
    /// The id of its primary key. Null if encryption is off.
    pub key: Option<String>,
    /// Its directories that have another key, each with the id of that key, or null if it is not
    /// encrypted.
    pub old_data: BTreeMap<String, Option<String>>,
    /// Why it could not start again with its key file as that is now. Null if it could.
    pub key_file_error: Option<String>,
}

/// Names a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberRequest {
    /// The main address of the node.
    #[schemars(example = &"127.0.0.1:1")]
    pub address: CompactString,
}

/// Makes another node the Raft leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TransferRequest {
    /// The main address of the new leader. Default: any other voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"127.0.0.1:1")]
    pub address: Option<CompactString>,
}

/// Confirms a change of the members or of the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberResponse {
    /// The Raft id of the member that the change was about.
    pub member_id: u64,
}

/// Confirms that an upgrade is finished.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeResponse {
    /// The cluster version now.
    pub cluster_version: u64,
}

/// The result of a rebalancing of connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceReport {
    /// Whether no node has more than 5 % above the average now.
    pub balanced: bool,
    /// The gRPC connections by the main address of their node, before the first round.
    pub connections_before: BTreeMap<CompactString, u64>,
    /// The same after the last round.
    pub connections_after: BTreeMap<CompactString, u64>,
}

/// Compares values of a backup with the cluster, and may restore them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreNamespaceRequest {
    /// The namespace that all values belong to.
    #[schemars(example = &"public")]
    pub namespace: String,
    /// The values: a MessagePack list in Base64.
    #[schemars(example = &"kA==")]
    #[schemars(extend("writeOnly" = true))]
    pub content: String,
    /// Also replaces the values that differ. Without it, only missing values are created.
    #[serde(default)]
    pub overwrite: bool,
    /// A random number that all requests of one restore share. Reverting one of them, or this
    /// number, reverts the configs of them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changeset_id: Option<u64>,
    /// Writes the values. Without it, they are only compared.
    #[serde(default)]
    pub apply: bool,
}

/// What a restore has done, or would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreNamespaceResponse {
    /// The result for each value.
    pub values: Vec<RestoredValue>,
}

/// What a restore does with one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RestoreAction {
    /// The cluster lacks the value.
    Create,
    /// The cluster has another value, and `overwrite` is set.
    Replace,
    /// The cluster has another value, which stays, or the value is a gray release that is not
    /// running.
    Skip,
    /// The cluster has the same value.
    Keep,
}

/// The result of a restore for one value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredValue {
    /// What kind of value it is.
    pub kind: ValueKind,
    /// Its kind and its name, such as `config DEFAULT_GROUP:orders.yaml`.
    pub name: String,
    /// What was done, or would be done.
    pub action: RestoreAction,
    /// Why the value is skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_message: Option<String>,
    /// Why the action has failed, or would fail.
    pub error: Option<String>,
}
