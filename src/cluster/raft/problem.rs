//! What can be wrong with a member, and what its operator can do. The log, refusals, metrics and `roster doctor` all
//! use this.

use std::{fmt, path::PathBuf};

use compact_str::CompactString;
use roster_model::{Language, phrase};
use strum::{IntoStaticStr, VariantNames};

/// A problem that a node has found by itself. Causes come before their consequences. Lists have the main addresses of
/// nodes.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum GroupProblem {
    /// The data of this node differs from that of the majority. It has left Raft.
    Diverged,
    /// The data of these members differs from that of this node, and no majority decides who is right.
    StatesDiffer(Vec<CompactString>),
    /// These configured nodes belong to another group, and the group of this node has no majority of the configured
    /// nodes.
    SeparateCluster(Vec<CompactString>),
    /// These configured nodes belong to another group, but the group of this node has the majority.
    ForeignNodes(Vec<CompactString>),
    /// The group knows this node by another address than the one that it has.
    AddressChanged {
        /// The address in the membership.
        stored: CompactString,
        /// The address of this run.
        current: CompactString,
    },
    /// There is no leader, and these voters answer with a new data directory.
    LostDisks(Vec<CompactString>),
    /// The disk of the store has only so many free bytes.
    DiskNearlyFull(u64),
    /// There is no leader, because these voters do not take part.
    NoQuorum(Vec<CompactString>),
    /// This directory has data that was set aside.
    Quarantine(PathBuf),
}

impl GroupProblem {
    /// The kinds of all problems, in the order of the variants.
    pub const KINDS: &[&str] = Self::VARIANTS;

    /// The name of the variant in snake case, such as `no_quorum`, for metrics and other programs.
    pub fn kind(&self) -> &'static str {
        self.into()
    }

    /// Whether the node must not answer from its persistent data.
    pub fn stops_serving(&self) -> bool {
        matches!(self, Self::Diverged | Self::StatesDiffer(_) | Self::SeparateCluster(_))
    }

    /// Tells an operator in `language` what is wrong, without the advice.
    pub fn description(&self, language: Language) -> String {
        match self {
            Self::Diverged => phrase!(
                language,
                "the persistent data of this node differs from that of the majority, perhaps because a member was rolled back",
                "此节点的持久数据与多数节点不一致，可能是某个成员的数据被回滚了"
            ),
            Self::StatesDiffer(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(
                    language,
                    "the persistent data of this node differs from that of {nodes}",
                    "此节点的持久数据与 {nodes} 不一致"
                )
            }
            Self::SeparateCluster(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(
                    language,
                    "this node belongs to another cluster than {nodes}, because it was restored, recovered or started alone",
                    "此节点与 {nodes} 不属于同一个集群，因为它曾被单独还原、恢复或启动"
                )
            }
            Self::AddressChanged { stored, current } => phrase!(
                language,
                "the cluster has stored the address {stored} for the node that is at {current} now",
                "集群为现在位于 {current} 的节点保存的地址是 {stored}"
            ),
            Self::ForeignNodes(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(
                    language,
                    "these nodes answer as another cluster, because they were restored, recovered or started alone: {nodes}",
                    "这些节点属于另一个集群，因为它们曾被单独还原、恢复或启动：{nodes}"
                )
            }
            Self::LostDisks(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(
                    language,
                    "there is no quorum, and these members have lost their data directories: {nodes}",
                    "未达到法定人数，且这些成员丢失了数据目录：{nodes}"
                )
            }
            Self::DiskNearlyFull(bytes) => {
                let free = bytes >> 20;
                phrase!(
                    language,
                    "the disk of the data directory is nearly full: {free} MiB are free",
                    "数据目录所在的磁盘快满了：剩余 {free} MiB"
                )
            }
            Self::NoQuorum(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(
                    language,
                    "there is no quorum, because these members do not take part: {nodes}",
                    "未达到法定人数，因为这些成员没有参与：{nodes}"
                )
            }
            Self::Quarantine(path) => {
                let path = path.display();
                phrase!(
                    language,
                    "rolled-back or damaged data was set aside in {path}",
                    "被回滚或损坏的数据已移至 {path}"
                )
            }
        }
    }

    /// Tells an operator in `language` how to solve the problem. The advice never destroys data.
    pub fn advice(&self, language: Language) -> String {
        match self {
            Self::Diverged => phrase!(
                language,
                "Only this node may have some changes: save them with `roster cluster backup`. Then stop it, rename its data directory, and let it join again.",
                "某些变更可能只存在于此节点：请用 `roster cluster backup` 保存。然后停止它，重命名其数据目录，并让它重新加入。"
            ),
            Self::StatesDiffer(_) => phrase!(
                language,
                "Start all members, so that a majority decides. If there is none, back up each node, and use `roster cluster recover` on the right one.",
                "请启动所有成员，由多数节点决定。如果没有多数，请备份每个节点，并在正确的节点上使用 `roster cluster recover`。"
            ),
            Self::ForeignNodes(_) | Self::SeparateCluster(_) => phrase!(
                language,
                "Choose the cluster whose data you keep. Stop all other nodes. Then rename their data directories, and start them with `peers` or `join`. If you want separate clusters, correct `peers` or `join`.",
                "请选择要保留数据的集群。先停止所有其他节点，再重命名其数据目录，并用 `peers` 或 `join` 启动它们。如果确实需要多个集群，请更正 `peers` 或 `join`。"
            ),
            Self::AddressChanged { stored, current } => phrase!(
                language,
                "If other nodes can reach it at {stored}, start it with `--advertise {stored}`. If the other members have a leader, use `roster cluster remove {stored}` and let it join with a new data directory. Otherwise stop it and run `roster cluster recover --data DIR --advertise {current}`, on one node only.",
                "如果其他节点能通过 {stored} 访问它，请用 `--advertise {stored}` 启动。如果其他成员有主节点，请使用 `roster cluster remove {stored}`，再让它以新的数据目录加入。否则请停止它，并仅在一个节点上运行 `roster cluster recover --data DIR --advertise {current}`。"
            ),
            Self::LostDisks(_) => phrase!(
                language,
                "Start all members that have their data, and check that the disks of the others are mounted. If most disks are gone, use `roster cluster recover` on one node that has its data.",
                "请启动所有仍有数据的成员，并检查其他成员的磁盘是否已挂载。如果多数磁盘已丢失，请在一个仍有数据的节点上使用 `roster cluster recover`。"
            ),
            Self::DiskNearlyFull(_) => phrase!(
                language,
                "Free some space outside of the data directory. With a full disk, the node stops voting until it is restarted.",
                "请释放数据目录之外的空间。磁盘写满后，节点在重启前不再投票。"
            ),
            Self::NoQuorum(_) => phrase!(
                language,
                "Start them, or repair the network. Only if they are lost for good, use `roster cluster recover` on one remaining node.",
                "请启动它们或修复网络。只有在它们永久丢失时，才在一个剩余节点上使用 `roster cluster recover`。"
            ),
            Self::Quarantine(_) => phrase!(
                language,
                "The node does not need it. Move it to an archive when you have checked that no data is missing.",
                "节点不再需要它。确认没有数据丢失后，请将其移走归档。"
            ),
        }
    }
}

impl fmt::Display for GroupProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}. {}", self.description(Language::English), self.advice(Language::English))
    }
}
