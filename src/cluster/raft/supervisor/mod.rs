//! Decides what a node does in Raft: whether it founds or joins a group, serves, yields, fences
//! itself, deposes its leader, or reads ahead (`docs/design/membership.md`).
//!
//! Like the engine, the supervisor has no I/O and no clock. [`Supervisor::observe`] takes what has
//! happened, [`Supervisor::poll`] returns what to do, and [`Supervisor::standing`] derives what the
//! node is from what it has found. The driver does the rest.
//!
//! - `messages.rs` lists the events and the actions, and `facts.rs` what is read from openraft.
//! - `peers.rs` is the table of what other nodes have said.
//! - `standing.rs` turns findings into fences, problems and exits.
//! - `joining.rs`, `formation.rs` and `foreign_nodes.rs` choose a group.
//! - `member.rs` holds the rules of a running Raft: `recovery.rs`, `cross_check.rs`, `failover.rs`,
//!   `backoff.rs`, `read_ahead.rs`, `silences.rs` and `duties.rs`.

mod agenda;
mod backoff;
mod cross_check;
mod duties;
mod facts;
mod failover;
mod foreign_nodes;
pub(super) mod formation;
mod joining;
mod lag;
mod member;
mod messages;
mod peers;
mod read_ahead;
mod recovery;
mod silences;
mod standing;
mod suspicion;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use compact_str::CompactString;
use roster_engine::serving::{DataState, RaftFacts};
use roster_model::{BinaryTooOld, ClusterVersion, StoreState, Suffrage};
use roster_store::types::{RaftMember, StoredMembership, Vote};
use tokio::time::Instant;

pub use self::standing::GroupExit;
use self::{
    agenda::Agenda,
    cross_check::Verdict,
    foreign_nodes::ForeignNodes,
    joining::{Joining, Step},
    lag::LagTracker,
    member::{CHECK_INTERVAL, Member},
    peers::PeerTable,
    silences::Silences,
    standing::Findings,
};
pub(super) use self::{
    duties::Duty,
    facts::{AppliedFacts, LEADERLESS_AFTER, MemberFacts, SyncTimes, Usage, is_quorum},
    failover::{CandidateRank, ProbeEnd},
    foreign_nodes::ANNOUNCE_INTERVAL,
    joining::NEEDS_KEY,
    messages::{
        Action, CommitPoint, Contradiction, Event, Finding, MemberEvent, Note, StoredMarks,
    },
    peers::{Answers, PeerStatus, Query},
    read_ahead::gets_entries_through_raft,
    standing::Standing,
    suspicion::{LATE, PROBE_TIMEOUT, ProbeResult},
};
use crate::raft::{
    error::{NotRunning, RaftFailure},
    settings::{Jitter, Profile},
};

/// Why a node sets its data aside.
const LOST_ENTRIES: &str =
    "this node is missing entries that it has acknowledged, so its data directory was rolled back";
const NEW_ADDRESS: &str = "this non-voter has a new address";

/// How far the driver has come with Raft.
enum Phase {
    /// It reads the directory for the first time.
    Loading,
    /// The directory has no identity, so Raft cannot run.
    Empty,
    Member(Box<Member>),
    /// It starts Raft with a new identity.
    Reloading,
    /// Raft does not run, and will not in this process.
    Left,
    /// Like `Left`, for a non-voter with a new address. It keeps asking whether it is replaceable.
    Moved {
        facts: Box<MemberFacts>,
        check_at: Instant,
    },
}

/// The decisions of one node.
pub(crate) struct Supervisor {
    profile: Arc<Profile>,
    agenda: Agenda,
    phase: Phase,
    /// Whether the directory has got an identity since the driver last read it.
    has_new_identity: bool,
    findings: Findings,
    peers: PeerTable,
    joining: Joining,
    foreign: ForeignNodes,
    lag: LagTracker,
    /// The newest members that this node knows.
    members: Option<Arc<StoredMembership>>,
}

impl Supervisor {
    pub(crate) fn new(now: Instant, profile: Arc<Profile>, jitter: Jitter) -> Self {
        let mut agenda = Agenda::new(now, jitter);
        agenda.perform(Action::Load { is_cleared: false });
        Self {
            profile,
            agenda,
            phase: Phase::Loading,
            has_new_identity: false,
            findings: Findings {
                data: DataState::CatchingUp,
                ..Findings::default()
            },
            peers: PeerTable::default(),
            joining: Joining::new(now),
            foreign: ForeignNodes::default(),
            lag: LagTracker::default(),
            members: None,
        }
    }

    /// Takes note of an event. What follows from it is due at [`Self::next_deadline`].
    pub(crate) fn observe(&mut self, now: Instant, event: Event) {
        self.agenda.now = now;
        // The frequent events lead to no action, or set their own deadline.
        if !matches!(
            event,
            Event::Raft(_)
                | Event::Progress { .. }
                | Event::Called { .. }
                | Event::Member(MemberEvent::Append { .. } | MemberEvent::LeaderSuspected)
                | Event::Fetched(_)
        ) {
            self.agenda.wake_at(now);
        }

        match event {
            Event::NoIdentity { is_retired } => {
                self.phase = Phase::Empty;
                self.findings.data = DataState::Missing;
                self.findings.is_removed = is_retired;
            }
            Event::Opened(marks) => self.take_marks(marks),
            Event::Started(facts) => self.start(*facts),
            Event::IdentityStored => self.has_new_identity = true,
            Event::Failed(failure) => self.fail(failure),
            Event::Stop => self.findings.is_stopping = true,

            Event::Raft(facts) => self.take_facts(*facts),
            Event::Member(event) => {
                if let Phase::Member(member) = &mut self.phase {
                    member.observe(&mut self.agenda, &self.profile, event);
                }
            }
            Event::Progress {
                at,
                applied,
                newest,
            } => {
                self.lag.observe(at, applied, newest);
                self.findings.is_stuck = self.lag.is_stuck(at);
            }
            Event::Contradicted(_) if self.has_left() || self.facts().is_none() => {}
            Event::Contradicted(Contradiction::OtherEntries) => self.diverge(),
            Event::Contradicted(Contradiction::LostEntries) => self.roll_back(LOST_ENTRIES),
            Event::RollbackRecorded(result) => self.end_rollback(result),
            Event::RestoreFinished => self.findings.is_restored = false,

            Event::Polled(answers, usage) => {
                self.peers.replace(answers);
                self.check_answers(&usage);
            }
            Event::Called {
                address,
                group,
                invites,
            } => {
                // An evicted non-voter still has the id of the group.
                let is_member = self.facts().is_some_and(|facts| {
                    facts.identity.group == group && facts.other_addresses().contains(&address)
                });
                if !is_member {
                    self.foreign.record_call(now, &address, group, invites);
                }
            }
            Event::AttemptEnded(reason) => self.joining.end_attempt(&mut self.agenda, reason),

            Event::Fetched(members) => {
                if self.facts().is_none() {
                    self.follow_members(members);
                }
            }
            Event::ReplicaCaughtUp => self.trust_replica(),
            Event::NoSource {
                group,
                has_quorum,
                foreign,
                usage,
            } => {
                let own = (group, has_quorum);
                let yields = self
                    .foreign
                    .compare_groups(now, own, &usage, foreign.iter());
                // Only catching up ends the fence of a node without Raft.
                if yields || !self.findings.yields {
                    self.findings.yields = yields;
                    self.findings.foreign = self.foreign.addresses();
                }
            }
            Event::ClusterVersion(version) => {
                self.check_binary(version);
            }
            Event::Removed => self.remove(),
            Event::CannotFollow => self.findings.is_unreadable = true,
        }
    }

    /// The actions that are due. The driver must perform them in order, and then poll again.
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<Action> {
        self.agenda.now = now;
        self.agenda.deadline = None;
        self.agenda.awaited_index = None;

        let has_left = self.has_left();
        if let Phase::Member(member) = &mut self.phase
            && !has_left
            && member.is_removed(&mut self.agenda)
        {
            self.remove();
        }

        if self.has_left() {
            self.leave_raft();
        } else if self.has_new_identity && matches!(self.phase, Phase::Empty | Phase::Member(_)) {
            // A start that is under way ends first, because it holds the store.
            self.reload();
        } else {
            self.poll_member();
            self.poll_joining();
        }

        let facts = self.phase.last_facts();
        self.peers.poll(&mut self.agenda, |peers| {
            self.foreign.contacts(now, &self.profile, facts, peers)
        });
        std::mem::take(&mut self.agenda.actions)
    }

    /// When the supervisor must be polled again, unless an event comes first.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.agenda.deadline
    }

    /// The supervisor must also be polled again when the registry shows this log entry.
    pub(crate) fn awaited_index(&self) -> Option<u64> {
        self.agenda.awaited_index
    }

    /// When the supervisor needs the facts of Raft next, even if the thread of Raft hangs.
    pub(crate) fn next_read_ahead_check(&self) -> Option<Instant> {
        Some(self.phase.member()?.read_ahead.check_at)
    }

    /// What this node is to its group.
    pub(crate) fn standing(&self) -> Standing {
        let (findings, address) = (&self.findings, &self.profile.address);
        let not_running = findings.exclusion(address).or_else(|| match self.phase {
            Phase::Loading => Some(NotRunning::Starting),
            Phase::Empty => Some(NotRunning::Joining(self.joining.reason.clone())),
            Phase::Member(_) if !self.has_new_identity => None,
            Phase::Member(_) | Phase::Reloading => Some(NotRunning::ChangingIdentity),
            Phase::Left | Phase::Moved { .. } => Some(NotRunning::Stopping),
        });
        let member = self.phase.member().filter(|_| not_running.is_none());

        Standing {
            serving: RaftFacts {
                data: findings.data,
                store: findings.store,
                fences: findings.fences(address),
                is_stuck: findings.is_stuck,
                awaits_leader: member.is_some_and(|member| member.recovery.awaits_leader),
                is_restored: findings.is_restored,
            },
            not_running,
            problems: findings.problems(address),
            exit: findings.exit(),
            members: self.members.clone(),
            foreign: findings.foreign.clone(),
            reads_ahead: member.is_some_and(|member| member.read_ahead.is_on()),
            is_store_behind: member.is_some_and(|member| member.read_ahead.is_store_behind),
            is_lagging: self.lag.is_lagging(),
        }
    }

    /// Whether this node supports a `candidate` that wants to replace the leader of `vote`. If so,
    /// that leader gets no vote from this node for a while.
    pub(crate) fn supports(&mut self, now: Instant, vote: Vote, candidate: CandidateRank) -> bool {
        let Phase::Member(member) = &mut self.phase else {
            return false;
        };
        let may_elect = member.may_elect();
        member
            .failover
            .supports(now, &member.facts, may_elect, vote, candidate)
    }

    /// Whether this node has just helped to depose the member `id`, and so must not vote for it.
    pub(crate) fn has_deposed(&self, now: Instant, id: u64) -> bool {
        let member = self.phase.member();
        member.is_some_and(|member| member.failover.has_deposed(now, id))
    }

    pub(crate) fn foreign_nodes(&self) -> &ForeignNodes {
        &self.foreign
    }

    pub(crate) fn silences(&self) -> Silences {
        let member = self.phase.member();
        member.map_or_else(Silences::default, |member| member.silences.clone())
    }

    /// The facts of Raft, while it runs.
    fn facts(&self) -> Option<&MemberFacts> {
        Some(&self.phase.member()?.facts)
    }

    /// Whether this node takes no part in Raft until its next start. Only the first reason counts.
    fn has_left(&self) -> bool {
        self.findings.exclusion(&self.profile.address).is_some()
    }
}

/// The start and the end of Raft.
impl Supervisor {
    fn take_marks(&mut self, marks: StoredMarks) {
        self.findings.is_restored = marks.is_restored;
        self.findings.is_diverged = marks.is_diverged;
        if marks.is_diverged {
            return;
        }

        self.findings.differing = marks.differing;
        self.foreign.had_instances = marks.is_in_use;
        if let Some(mut invited) = marks.former_members {
            invited.extend(self.profile.bootstrap.seeds.iter().cloned());
            self.foreign.invited = invited;
        }
        self.agenda.perform(Action::StartRaft);
    }

    fn start(&mut self, facts: MemberFacts) {
        self.findings.misplaced = find_member_elsewhere(&self.profile, &facts);
        if self.findings.misplaced.is_some() {
            // The member may still run, so this node must speak for it in neither Raft nor Distro.
            self.members = Some(Arc::default());
        } else {
            // The settings do not name the members that have joined later, such as non-voters.
            self.follow_members(facts.members.clone());

            if facts.applied.members.voter_ids().eq([facts.identity.id]) {
                self.agenda.perform(Action::Elect);
            }
            if self.findings.is_restored {
                self.agenda.perform(Action::AwaitRegistrations);
            }
        }
        self.phase = Phase::Member(Box::new(Member::new(self.agenda.now, facts)));
    }

    /// Starts Raft anew with the identity in the directory. Data is never cleared for that.
    fn reload(&mut self) {
        self.has_new_identity = false;
        let is_cleared = self.facts().is_some_and(|facts| !facts.has_data);
        if self.facts().is_some() {
            self.agenda.perform(Action::StopRaft);
        }
        self.agenda.perform(Action::Load { is_cleared });

        self.phase = Phase::Reloading;
        self.peers = PeerTable::default();
        self.joining.restart(self.agenda.now);
    }

    /// Stops Raft for good, and begins what the node does instead.
    fn leave_raft(&mut self) {
        let findings = &self.findings;
        let is_moved_non_voter = self.profile.bootstrap.suffrage.is_non_voter()
            && (findings.misplaced.as_ref()).is_some_and(|member| member.suffrage.is_non_voter());

        match std::mem::replace(&mut self.phase, Phase::Left) {
            Phase::Left => return,
            Phase::Moved { .. } if findings.rolled_back.is_some() => return,
            Phase::Moved { facts, check_at } => self.phase = Phase::Moved { facts, check_at },
            Phase::Member(member) => {
                self.agenda.perform(Action::StopRaft);
                self.peers = PeerTable::default();
                // A new non-voter changes no quorum, so it does no harm even if it is a copy.
                if is_moved_non_voter {
                    let (facts, check_at) = (Box::new(member.facts), self.agenda.now);
                    self.phase = Phase::Moved { facts, check_at };
                }
            }
            Phase::Loading | Phase::Empty | Phase::Reloading => {}
        }

        if let Phase::Moved { check_at, .. } = self.phase {
            self.peers.ask_at(&mut self.agenda, check_at);
        }
        if findings.store != StoreState::Writable {
            self.agenda.perform(Action::FollowAsReplica);
        }
    }

    /// Ends Raft because of a failure. Ephemeral instances are not affected.
    fn fail(&mut self, failure: RaftFailure) {
        if self.has_left() {
            return;
        }
        log_failure(&failure);

        let findings = &mut self.findings;
        let has_data = matches!(findings.data, DataState::Stale | DataState::Current);
        findings.is_unreadable = !has_data || !findings.fences(&self.profile.address).is_empty();
        findings.failure = Some(failure);
        findings.store = match self.phase {
            Phase::Member(_) => StoreState::Failed,
            _ => StoreState::FailedAtStart,
        };
    }

    fn remove(&mut self) {
        tracing::warn!("the group removed this node; it needs a new data directory to join again");
        self.findings.is_removed = true;
        self.agenda.perform(Action::Record(Finding::Removed));
    }

    fn diverge(&mut self) {
        self.findings.is_diverged = true;
        self.agenda.perform(Action::Record(Finding::Diverged));
    }

    /// Makes the node restart, set its data aside, and join as a new member.
    fn roll_back(&mut self, why: &'static str) {
        let Some(facts) = self.phase.last_facts() else {
            return;
        };
        let finding = Finding::RolledBack(facts.other_addresses());
        self.agenda.perform(Action::Record(finding));
        self.findings.rolled_back = Some(why);
    }

    /// The process ends only if its next start knows of the rollback.
    fn end_rollback(&mut self, recorded: std::io::Result<()>) {
        let why = self.findings.rolled_back.unwrap_or_default();
        match recorded {
            Ok(()) => {
                tracing::warn!("{why}; it restarts, keeps that copy, and joins as a new member");
                self.findings.is_rollback_recorded = true;
            }
            Err(cause) => {
                let failure = RaftFailure::Quarantine { why, cause };
                log_failure(&failure);
                self.findings.failure = Some(failure);
            }
        }
    }

    /// Trusts the data of a failed node again, because it has caught up as a read replica.
    ///
    /// Without Raft, the replica takes over its checks. Its source compares the states with each
    /// fetch, and a group with a leader has a quorum and yields to no other. A replica asks nobody
    /// else now, so it would not notice that a foreign node has left.
    fn trust_replica(&mut self) {
        let findings = &mut self.findings;
        findings.data = DataState::Current;
        findings.is_unreadable = false;
        findings.yields = false;
        findings.foreign.clear();
        findings.differing.clear();
        findings.lost_disks.clear();
    }

    /// Whether this binary understands the `version` of the cluster. If not, the process ends.
    fn check_binary(&mut self, version: ClusterVersion) -> bool {
        let too_old = BinaryTooOld::check(version, self.profile.settings.newest_version).err();
        self.findings.too_old = self.findings.too_old.or(too_old);
        too_old.is_none()
    }
}

/// The rules of a node that takes part in Raft, or is about to.
impl Supervisor {
    fn take_facts(&mut self, facts: MemberFacts) {
        if self.findings.misplaced.is_none() && self.facts().is_some() {
            // A read replica already knows later members than its store.
            let is_log_newer = facts.members.log_id() >= facts.applied.members.log_id();
            let newest = if is_log_newer {
                &facts.members
            } else {
                &facts.applied.members
            };
            self.follow_members(newest.clone());
        }

        let Phase::Member(member) = &mut self.phase else {
            return;
        };
        let now = self.agenda.now;
        if now >= member.read_ahead.check_at {
            let is_fenced = !self.findings.fences(&self.profile.address).is_empty();
            let is_leader_unusable = member.failover.is_leader_unusable(now);
            member
                .read_ahead
                .check(now, &facts, is_leader_unusable, is_fenced);
        }

        // An election can drop the entry that made this node a voter. It must then ask again.
        if member.facts.is_uncommitted_voter() && !facts.is_voter() {
            member.has_joined = false;
        }
        member.facts = facts;
    }

    fn follow_members(&mut self, members: Arc<StoredMembership>) {
        if members.nodes().next().is_some() {
            self.members = Some(members);
        }
    }

    fn poll_member(&mut self) {
        let Phase::Member(member) = &mut self.phase else {
            return;
        };
        let (agenda, profile, peers) = (&mut self.agenda, &*self.profile, &mut self.peers);
        let facts = &member.facts;

        if !member.has_joined && facts.has_data && facts.has_joined() {
            member.has_joined = true;
            agenda.perform(Action::Record(Finding::Joined));
        }

        let outsiders = self.foreign.outside_addresses(profile, Some(facts));
        let data = &mut self.findings.data;
        let recovery = &mut member.recovery;
        *data = recovery.poll(agenda, profile, facts, peers, !outsiders.is_empty(), *data);
        member.poll(agenda, profile, peers, *data);
    }

    fn poll_joining(&mut self) {
        let facts = match &self.phase {
            Phase::Empty => None,
            Phase::Member(member) if !member.has_joined => Some(&member.facts),
            _ => return,
        };

        if let Some(facts) = facts.filter(|facts| facts.has_data)
            && let Some((_, leader)) = &facts.leader
        {
            return self.joining.remind(&mut self.agenda, leader);
        }
        if !self.joining.is_step_due(&mut self.agenda, &mut self.peers) {
            return;
        }

        let callers = self.foreign.callers(self.agenda.now, None);
        let mut step = joining::next_step(&self.profile, facts, &self.peers, callers);
        if matches!(step, Step::Found(_)) && self.profile.bootstrap.accepts_published_secret {
            self.findings.would_publish_secret = true;
            step = Step::Wait("the peer secret is not secret".into());
        }
        let own_id = facts.map(|facts| facts.identity.id);
        self.joining
            .take(&mut self.agenda, &self.profile, own_id, step);

        let seeds = self.profile.bootstrap.seeds.iter();
        let versions = seeds.filter_map(|seed| Some(self.peers.get(seed)?.ok()?.version));
        if let Some(version) = versions.max() {
            self.check_binary(version);
        }
    }

    /// Judges the answers of a round.
    fn check_answers(&mut self, usage: &Usage) {
        let (now, address) = (self.agenda.now, &self.profile.address);
        let next_check = self.agenda.after_about(CHECK_INTERVAL);

        let has_left = self.has_left();
        let member = match &mut self.phase {
            Phase::Member(member) if !has_left => member,
            Phase::Moved { facts, check_at } => {
                *check_at = next_check;
                if cross_check::is_replaceable(facts, address, &self.peers) {
                    self.roll_back(NEW_ADDRESS);
                }
                return;
            }
            _ => return,
        };

        let (facts, peers) = (&member.facts, &self.peers);
        member.silences.count(facts, peers, now - member.checked_at);
        member.checked_at = now;

        // A member may have named a foreign node that has called it.
        let contacts = self
            .foreign
            .contacts(now, &self.profile, Some(facts), peers);
        let has_asked_all = contacts.iter().all(|it| peers.get(&it.address).is_some());
        member.check_at = if has_asked_all { next_check } else { now };

        match cross_check::judge_membership(facts, address, peers) {
            Verdict::Member => self.cross_check(usage),
            Verdict::Joining => {}
            Verdict::Unlisted(peer) => {
                let (version, leader) = (peer.version, CompactString::from(&peer.leader));
                if self.check_binary(version) && !leader.is_empty() {
                    tracing::info!("the group does not list this node; it asks to join again");
                    self.joining.attempt(&mut self.agenda, Action::Join(leader));
                }
            }
            Verdict::Replaced => self.roll_back(LOST_ENTRIES),
            Verdict::Removed => self.remove(),
        }
    }

    /// Compares the data and the group of a member with those of the nodes that have answered.
    fn cross_check(&mut self, usage: &Usage) {
        let Phase::Member(member) = &mut self.phase else {
            return;
        };
        let (facts, peers) = (&member.facts, &self.peers);
        let (agenda, findings, foreign) = (&mut self.agenda, &mut self.findings, &mut self.foreign);

        foreign.had_quorum = cross_check::has_quorum(facts, peers);
        let own = (facts.identity.group, foreign.had_quorum);
        findings.yields = foreign.compare_groups(agenda.now, own, usage, peers.answers());
        findings.foreign = foreign.addresses();
        findings.lost_disks = cross_check::find_lost_disks(facts, peers);
        member.announcements = foreign.announcements(&self.profile, facts, peers);

        // Otherwise a group without persistent data would look like a new one after an outage,
        // until its providers have registered again.
        if !usage.has_stored_data && !foreign.had_instances && foreign.has_user_data(usage) {
            foreign.had_instances = true;
            agenda.perform(Action::Remember(Note::InUse));
        }

        // The remaining nodes find the second voter among their peers, and a node that an operator
        // removes later must not be invited again.
        if !foreign.invited.is_empty() && facts.members.voter_ids().count() > 1 {
            foreign.invited.clear();
            agenda.perform(Action::Remember(Note::InvitationsEnded));
        }

        let states = cross_check::compare_states(facts, peers, member.checked, &findings.differing);
        member.checked = facts.applied.checkpoint;
        if states.differing != findings.differing {
            findings.differing.clone_from(&states.differing);
            agenda.perform(Action::Record(Finding::StatesDiffer(states.differing)));
        }
        if states.is_diverged {
            self.diverge();
        }
    }
}

impl Phase {
    fn member(&self) -> Option<&Member> {
        match self {
            Self::Member(member) => Some(member),
            _ => None,
        }
    }

    /// The last facts of Raft, while this node speaks to others as a member.
    fn last_facts(&self) -> Option<&MemberFacts> {
        match self {
            Self::Member(member) => Some(&member.facts),
            Self::Moved { facts, .. } => Some(facts),
            _ => None,
        }
    }
}

/// The member to which the data directory belongs, if this node may not act as that member because
/// it advertises another address.
fn find_member_elsewhere(profile: &Profile, facts: &MemberFacts) -> Option<RaftMember> {
    let member = match facts.own_record() {
        Some(member) => member.clone(),
        None => RaftMember {
            address: facts.applied.eviction.clone()?.address,
            node: profile.disk_id,
            suffrage: Suffrage::NonVoter,
        },
    };

    let others = facts.others().count();
    (!formation::may_act_as_member(&member.address, &profile.address, others)).then_some(member)
}

fn log_failure(failure: &RaftFailure) {
    tracing::error!(
        reason = failure.to_string(),
        "persistent instances can no longer be changed through this node; ephemeral instances are \
         not affected"
    );
}
