//! The faults that can be injected.
//!
//! Faults of one group happen one after the other. The groups run at the same time, so a node may
//! be killed while the network is cut.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

/// The length of the long faults. It outlasts every default lease.
pub(crate) const LONG_FAULT: Duration = Duration::from_secs(75);
/// The `non_voter_timeout` of local nodes. It is shorter than the default, so that a run can wait
/// for it, but outlasts the faults from which a node returns.
pub(crate) const NON_VOTER_TIMEOUT: Duration = Duration::from_secs(90);
/// Runs of this `--duration` or more get long faults without asking for them.
pub(crate) const LONG_RUN: Duration = Duration::from_secs(5 * 60);
/// The largest jump of a clock, in seconds.
pub(crate) const LARGEST_JUMP: usize = 600;

/// A fault with all that is needed to repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct TargetedFault {
    pub kind: FaultKind,
    /// Counts from 0. A fault of several nodes hits this one and those after it.
    #[serde(skip)]
    pub node: usize,
    /// By how many seconds the clock jumps. 0 for other faults.
    #[serde(skip)]
    pub jump: i64,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultKind {
    /// Kill a node that is not the leader, and start it again.
    KillFollower,
    /// Kill the leader, and start it again.
    KillLeader,
    /// Kill a majority of the voters at once, and start them again.
    KillMajority,
    /// Kill all nodes at once, and start them again.
    KillAll,
    /// Kill all non-voters and one voter, check that writes go on, and start them again. Needs
    /// --non-voters.
    KillNonVoters,
    /// Stop and start one node after the other. Needs --server.
    RollingRestart,
    /// Stop a node with SIGTERM, and start it again.
    Terminate,
    /// Pause a node with SIGSTOP for some seconds.
    Pause,
    /// Pause a node for so long that the Java SDK leaves it.
    Freeze,
    /// Let a node run for 15 ms of every 100, as under the CPU limit of a container.
    CpuLimit,
    /// Reset all connections of a proxy between clients and nodes.
    ProxyReset,
    /// Ask all clients to move to another node.
    MoveClients,
    /// Kill a node, and start it again much later.
    SlowRestart,
    /// Kill a node, and start it again when every lease has ended.
    LongOutage,
    /// Pause a node until every lease has ended.
    LongFreeze,
    /// Cut a node off from all others until every lease has ended. Its clients must move in time.
    LongCutOff,
    /// Lose the machine of a voter for good. It must stay a member until a new machine replaces it.
    LostVoter,
    /// Lose the machine of a non-voter for good. The cluster must remove it. Needs --non-voters.
    LostNonVoter,
    /// Start a copy of a node's data directory at another address. It must not serve, or disturb
    /// the others.
    CopiedDirectory,
    /// Kill a node, remove its data, and start it again. It must come back as a new member.
    EmptiedDisk,
    /// Set the clock of a node up to ten minutes forward or back.
    ClockJump,
    /// Let writes to the log of a node fail as if the disk were full.
    FullDisk,
    /// Let fsync fail for the log of a node.
    FailingSync,
    /// Let fsync hang at a follower. It must stay current, forward writes, and recover without a
    /// restart.
    HangingDisk,
    /// Let fsync hang at the leader. Another node must take over.
    HangingLeaderDisk,
    /// Let each fsync of all nodes take 300 ms longer, and restart the leader. Writes must resume.
    SlowDisks,
    /// Stop a follower, and flip a bit in one of its Raft files. It must have all data or report
    /// the damage.
    DamagedFile,
    /// Give a follower an older copy of its data directory. It must come back as a new member.
    RolledBackDisk,
    /// Cut a node off from all others.
    CutOff,
    /// Cut the leader off from all others.
    CutOffLeader,
    /// Cut the link between the leader and one follower. All nodes must take writes.
    BrokenLink,
    /// Let no node connect to the leader, whose own connections work. All nodes must take writes.
    BlockedPort,
    /// Split the nodes into a larger and a smaller part that cannot reach each other.
    Halves,
    /// Hold back all that one node sends, while it still receives.
    OneWay,
    /// Delay everything between nodes.
    Delay,
    /// Delay some of the data between nodes, as if packets were lost and sent again.
    Loss,
    /// Limit the bandwidth of one node.
    SlowLink,
    /// Limit all links to 2 Mbit/s, with 100 ms of delay.
    BandwidthLimit,
    /// Connect many clients at once, and disconnect them again.
    ConnectionStorm,
    /// Subscribe with a client that does not read its pushes.
    SlowSubscriber,
    /// Keep 19,200 registrations in flight at one node.
    Flood,
    /// Send invalid requests and messages.
    HostileClient,
    /// Restart a node with this binary, and let it lead. Needs --previous.
    Upgrade,
    /// Restart a node with the binary of --previous, and let it lead.
    Rollback,
}

/// Faults of one group happen one after the other. The groups run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultGroup {
    /// Faults of processes, clocks and disks, and those of the network that a dead node would turn
    /// into another fault.
    Processes,
    /// Faults of the network between nodes.
    Network,
    /// Clients that behave badly.
    Clients,
}

impl FaultGroup {
    pub(crate) const ALL: [Self; 3] = [Self::Processes, Self::Network, Self::Clients];
}

impl FaultKind {
    pub(crate) fn group(self) -> FaultGroup {
        match self {
            Self::KillFollower
            | Self::KillLeader
            | Self::KillMajority
            | Self::KillAll
            | Self::KillNonVoters
            | Self::Terminate
            | Self::Upgrade
            | Self::Rollback
            | Self::Freeze
            | Self::CpuLimit
            | Self::ProxyReset
            | Self::MoveClients
            | Self::Pause
            | Self::RollingRestart
            | Self::LongOutage
            | Self::LongFreeze
            | Self::LongCutOff
            | Self::LostVoter
            | Self::LostNonVoter
            | Self::CopiedDirectory
            | Self::HangingDisk
            | Self::HangingLeaderDisk
            | Self::SlowDisks
            | Self::BrokenLink
            | Self::BlockedPort
            | Self::SlowRestart
            | Self::EmptiedDisk
            | Self::ClockJump
            | Self::FullDisk
            | Self::DamagedFile
            | Self::RolledBackDisk
            | Self::FailingSync => FaultGroup::Processes,
            Self::CutOff
            | Self::CutOffLeader
            | Self::Halves
            | Self::OneWay
            | Self::Delay
            | Self::Loss
            | Self::BandwidthLimit
            | Self::SlowLink => FaultGroup::Network,
            Self::ConnectionStorm | Self::SlowSubscriber | Self::Flood | Self::HostileClient => {
                FaultGroup::Clients
            }
        }
    }

    /// How often the fault is injected, compared with the rarest faults of its group.
    pub(crate) fn frequency(self) -> usize {
        match self {
            Self::KillFollower
            | Self::KillLeader
            | Self::Terminate
            | Self::Pause
            | Self::Upgrade
            | Self::Rollback => 3,
            Self::CutOff
            | Self::OneWay
            | Self::ConnectionStorm
            | Self::EmptiedDisk
            | Self::SlowRestart => 2,
            _ => 1,
        }
    }

    /// Whether the fault is aimed at a chosen node, which its entry in `--schedule` must then name.
    /// False for faults that hit all nodes.
    pub(crate) fn has_node(self) -> bool {
        !matches!(
            self,
            Self::KillAll
                | Self::RollingRestart
                | Self::ProxyReset
                | Self::MoveClients
                | Self::Delay
                | Self::Loss
                | Self::BandwidthLimit
        )
    }

    /// Whether the fault outlasts every lease.
    pub(crate) fn is_long(self) -> bool {
        matches!(
            self,
            Self::LongOutage
                | Self::LongFreeze
                | Self::LongCutOff
                | Self::LostVoter
                | Self::LostNonVoter
        )
    }

    /// Whether the fault must not overlap with a fault of the network:
    ///
    /// - No quorum survives a disk that lies while other voters are away.
    /// - A node that is cut off cannot tell the reset of its only proxied connection from a dead
    ///   client.
    /// - The last two voters need each other to commit a write.
    /// - A second fault would start the leases anew that a long fault is meant to outlast.
    /// - The health verdict must show this fault alone.
    pub(crate) fn needs_network_lock(self) -> bool {
        self.group() == FaultGroup::Network
            || self.changes_files()
            || matches!(self, Self::ProxyReset | Self::KillNonVoters)
            || self.is_long()
            || self.checks_verdict()
    }

    /// About how long the fault and its repair take, to announce the length of a run.
    pub(crate) fn typical_length(self) -> Duration {
        let seconds = match self {
            Self::LostVoter => 120,
            Self::LostNonVoter => 140,
            _ if self.is_long() => LONG_FAULT.as_secs(),
            Self::CopiedDirectory => 42,
            Self::Freeze => 22,
            Self::HangingDisk | Self::HangingLeaderDisk => 18,
            Self::SlowDisks | Self::BrokenLink | Self::BlockedPort => 15,
            Self::SlowRestart | Self::FullDisk | Self::FailingSync => 14,
            Self::ProxyReset => 10,
            Self::CpuLimit | Self::Flood | Self::SlowSubscriber | Self::RolledBackDisk => 8,
            _ if self.group() == FaultGroup::Network => 8,
            Self::Pause | Self::ClockJump => 6,
            Self::EmptiedDisk | Self::MoveClients | Self::Upgrade | Self::Rollback => 5,
            _ => 3,
        };
        Duration::from_secs(seconds)
    }

    /// Whether the fault makes a disk lose or change what it has acknowledged.
    fn changes_files(self) -> bool {
        matches!(self, Self::DamagedFile | Self::RolledBackDisk)
    }

    /// Whether the fault begins with a healthy verdict.
    pub(crate) fn checks_verdict(self) -> bool {
        matches!(
            self,
            Self::LostVoter
                | Self::LostNonVoter
                | Self::CopiedDirectory
                | Self::HangingDisk
                | Self::HangingLeaderDisk
                | Self::SlowDisks
                | Self::BrokenLink
                | Self::BlockedPort
        )
    }

    /// Whether the fault needs a cluster with non-voters.
    pub(crate) fn needs_non_voters(self) -> bool {
        matches!(self, Self::KillNonVoters | Self::LostNonVoter)
    }

    /// Whether the fault needs the binary of another release.
    pub(crate) fn needs_previous(self) -> bool {
        matches!(self, Self::Upgrade | Self::Rollback)
    }

    /// Whether the fault needs the preloaded library of `shim/mod.rs`.
    pub(crate) fn needs_shim(self) -> bool {
        matches!(
            self,
            Self::ClockJump
                | Self::FullDisk
                | Self::FailingSync
                | Self::SlowDisks
                | Self::HangingDisk
                | Self::HangingLeaderDisk
        )
    }
}

/// The name on the command line and in reports.
pub(crate) fn name(of: &impl ValueEnum) -> String {
    of.to_possible_value()
        .map_or_else(String::new, |value| value.get_name().to_owned())
}

/// The sentence in the doc comment of a value, for reports.
pub(crate) fn describe(of: &impl ValueEnum) -> String {
    let value = of.to_possible_value().unwrap_or_default();
    value.get_help().cloned().unwrap_or_default().to_string()
}
