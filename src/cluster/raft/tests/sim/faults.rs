//! Single faults, each with its own promises. The cluster must recover before the next one.
//! `overlaps.rs` has faults that happen together.

use std::time::Duration;

use roster_engine::serving::Fence;

use super::{
    cluster::Cluster,
    machine::address,
    requests::{ANCHOR, Answer, Request},
    run::Run,
    sockets::Block,
};
use crate::{peer::HANDSHAKE_TIMEOUT, raft::MemberChange};

/// The longest time without writes after a leader died: its lease ends (1 s), then the election
/// timeout (0.65 to 1 s) passes, twice if the votes are split.
const FAILOVER: Duration = Duration::from_millis(3_300);
/// How long the members may take to recover from a fault. Broken connections are closed after 6 s.
const WHOLE: Duration = Duration::from_secs(15);
/// How long a transfer of leadership may take.
const TRANSFERRED: Duration = Duration::from_millis(1_000);
/// Number of power cuts in a row. Each can only lose what was written in the last milliseconds.
const POWER_CUTS: usize = 2;
/// How long a node may take to become a voter.
pub(super) const JOINED: Duration = Duration::from_secs(40);

/// Injects a fault and repairs it. It gets the leader and a random member.
pub(super) type Fault = fn(&mut Run, usize, usize);

/// All kinds of faults, with their names.
pub(super) const FAULT_KINDS: [(&str, Fault); 18] = [
    ("LeaderKilled", |run, leader, _| run.leader_killed(leader)),
    ("PowerCutOfAll", |run, _, _| run.power_cut_of_all()),
    ("LeaderParted", |run, leader, _| run.parted(leader)),
    ("Wiped", |run, _, any| run.wiped(any)),
    ("Transfer", |run, _, any| run.transfer(any)),
    ("LeaderSilent", |run, leader, _| run.leader_silent(leader)),
    ("Away", |run, _, any| run.away(any)),
    ("Joins", |run, _, _| run.joins()),
    ("OneWay", |run, _, any| run.one_way(any)),
    ("SlowDisk", |run, _, any| run.slow_disk(any)),
    ("MinorityParted", |run, _, any| run.parted(any)),
    ("Removed", Run::removed),
    ("Held", |run, leader, _| run.held(leader)),
    ("SlowNetwork", |run, _, _| run.slow_network()),
    ("ClocksJump", |run, leader, _| run.clocks_jump(leader)),
    ("LeaderDiskHangs", |run, leader, _| run.disk_hangs(leader)),
    ("DiskHangs", |run, _, any| run.disk_hangs(any)),
    ("LinksBlocked", |run, _, _| run.links_blocked()),
];

impl Run {
    /// Returns when the fault was repaired.
    pub(super) fn break_by(&mut self, (name, fault): (&str, Fault)) -> Duration {
        self.cluster.trace.note(&format!("fault: {name}"));
        let (leader, any) = (self.leader(), self.random_member());
        fault(self, leader, any);
        let repaired = self.cluster.trace.now();
        let took = self.whole(WHOLE);
        self.cluster.trace.note(&format!("whole after {took:?}"));
        repaired
    }

    /// A partition may heal during the pre-vote. All nodes then still name the old leader, although
    /// the election will depose it. Only a write shows that it has stayed, so without one the
    /// cluster gets the rest of its time to recover.
    pub(super) fn finish_election(&mut self, repaired: Duration) {
        if self.cluster.leader().is_none() && self.callers.first_write_after(repaired).is_none() {
            let passed = self.cluster.trace.now() - repaired;
            let took = self.whole(WHOLE.saturating_sub(passed));
            self.cluster.trace.note(&format!("elected after {took:?}"));
        }
    }

    pub(super) fn time(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.cluster.chance.within(low, high))
    }

    /// Lets a random number of milliseconds pass.
    pub(super) fn pause(&mut self, low: u64, high: u64) {
        let time = self.time(low, high);
        self.cluster.pass(time);
    }

    /// The followers see closed connections, and the leader's machine rejects new ones.
    fn leader_killed(&mut self, leader: usize) {
        self.crash(leader);
        self.cluster.refuse_connections(leader);
        self.restart_after_failover(leader);
    }

    /// The followers see no closed connections, so only their timeouts tell them.
    fn leader_silent(&mut self, leader: usize) {
        self.cluster.part(&[leader], &self.cluster.others(leader));
        self.crash(leader);
        self.restart_after_failover(leader);
    }

    /// Ends the process of a node, more often than not by a power cut.
    pub(super) fn crash(&mut self, node: usize) {
        if self.cluster.chance.percent(70) {
            self.cluster.cut_power(node);
        } else {
            self.cluster.kill(node);
        }
    }

    /// Waits for the first write after the leader has died, and then starts that node again.
    fn restart_after_failover(&mut self, leader: usize) {
        let died = self.cluster.trace.now();
        let callers = self.callers.clone();
        let took = self
            .cluster
            .until("a write after the leader's death", FAILOVER, |_| {
                callers.first_write_after(died).is_some()
            });
        self.cluster
            .trace
            .note(&format!("a write {took:?} after the death of the leader"));

        self.pause(0, 800);
        self.cluster.start(leader);
    }

    fn power_cut_of_all(&mut self) {
        for _ in 0..POWER_CUTS {
            let all = self.members();
            // The nodes lose power up to a millisecond apart.
            for node in &all {
                self.cluster.cut_power(*node);
                self.pause(0, 1);
            }
            for node in all {
                self.pause(0, 200);
                self.cluster.start(node);
            }
            self.whole(WHOLE);
            self.pause(50, 300);
        }
    }

    fn parted(&mut self, node: usize) {
        let others = self.cluster.others(node);
        self.cluster.part(&[node], &others);
        self.pause(300, 2_500);
        self.cluster.mend(&[node], &others);
    }

    fn one_way(&mut self, node: usize) {
        let others = self.cluster.others(node);
        if self.cluster.chance.percent(50) {
            self.cluster.part_one_way(&[node], &others);
        } else {
            self.cluster.part_one_way(&others, &[node]);
        }
        self.pause(300, 2_500);
        self.cluster.mend(&[node], &others);
    }

    /// Firewalls block a third of the links, long enough for relays and for a deposition.
    fn links_blocked(&mut self) {
        for from in self.members() {
            for to in self.cluster.others(from) {
                if self.cluster.chance.percent(33) {
                    let block = [Block::Drop, Block::Reset][self.cluster.chance.index(2)];
                    self.cluster.block(from, to, Some(block));
                }
            }
        }
        self.pause(2_000, 8_000);
        self.cluster.unblock_all();
    }

    fn slow_network(&mut self) {
        let latency = self.time(40, 150);
        self.cluster.slow_network(Some(latency));
        self.pause(800, 1_500);
        self.cluster.slow_network(None);
    }

    fn slow_disk(&mut self, node: usize) {
        let slowness = self.time(50, 700);
        let disk = self.cluster.machines[node].lock().disk.clone();
        disk.slow_down(slowness);
        self.pause(600, 1_500);
        if self.cluster.chance.percent(50) {
            self.cluster.cut_power(node);
            self.cluster.start(node);
        }
        let disk = self.cluster.machines[node].lock().disk.clone();
        disk.slow_down(Duration::from_millis(1));
    }

    /// All members must take writes meanwhile. Sometimes the power fails soon after the disk has
    /// returned, when the store is somewhere between its old state and the one that the node shows.
    fn disk_hangs(&mut self, node: usize) {
        let hang = self.cluster.machines[node].lock().disk.hang();
        self.all_write();
        self.pause(0, 2_000);

        drop(hang);
        if self.cluster.chance.percent(50) {
            self.pause(0, 1_000);
            self.cluster.cut_power(node);
            self.cluster.start(node);
        }
    }

    /// Delays all messages of a node. None is lost.
    fn held(&mut self, node: usize) {
        let others = self.cluster.others(node);
        self.cluster
            .each_pair(&[node], &others, |a, b| self.cluster.sim.hold(a, b));
        self.pause(200, 1_500);
        self.cluster
            .each_pair(&[node], &others, |a, b| self.cluster.sim.release(a, b));
    }

    fn transfer(&mut self, to: usize) {
        let address = address(&self.cluster.name(to)).to_string();
        let began = self.cluster.trace.now();
        self.change(&MemberChange::Transfer(Some(address)));
        self.cluster.until(
            "it was asked to lead",
            Duration::from_millis(100),
            |cluster| cluster.leader() == Some(to),
        );
        let took = self.cluster.trace.now() - began;
        assert!(took < TRANSFERRED, "leadership moved within {took:?}");
        self.cluster
            .trace
            .note(&format!("leadership moved within {took:?}"));
    }

    /// Stops a node until the log of the leader no longer has the entries that the node lacks.
    fn away(&mut self, node: usize) {
        let lacks = self.cluster.seen[node].applied;
        self.cluster.cut_power(node);
        let purged = |cluster: &Cluster| {
            cluster
                .leader()
                .is_some_and(|leader| cluster.seen[leader].purged > lacks)
        };
        // The callers need most of 30 s for a batch to purge. Then the leader waits for its request
        // to the stopped node to fail.
        self.cluster.until(
            "the leader's log begins behind it",
            Duration::from_secs(30) + HANDSHAKE_TIMEOUT,
            purged,
        );
        let (leader, service) = (self.leader(), self.cluster.chance.below(1_000_000));
        assert_eq!(
            self.cluster.ask(leader, Request::Make(service)),
            Some(Answer::Done)
        );
        self.cluster.start(node);
        self.makes_no_guess(node, service);
        let caught_up = |cluster: &Cluster| cluster.seen[node].applied > lacks;
        self.cluster.until("it takes a snapshot", WHOLE, caught_up);
    }

    /// A node that just started must not say that a service does not exist which it only has not
    /// heard of yet.
    fn makes_no_guess(&mut self, node: usize, service: u64) {
        let began = self.cluster.trace.now();
        loop {
            match self.cluster.ask(node, Request::Count(service)) {
                Some(Answer::Seen(count)) => {
                    return assert_eq!(count, Some(1), "the instance was there before");
                }
                Some(Answer::NotDone(_)) | None => self.cluster.step(),
                Some(other) => panic!("a question is answered or rejected, and not {other:?}"),
            }
            assert!(
                self.cluster.trace.now() - began < WHOLE,
                "a leader is there"
            );
        }
    }

    fn joins(&mut self) {
        let seeds = self
            .members()
            .into_iter()
            .map(|node| address(&self.cluster.name(node)))
            .collect();
        let voters = |cluster: &Cluster| {
            cluster
                .leader()
                .map_or(0, |leader| cluster.seen[leader].voters)
        };
        let before = voters(&self.cluster);
        let node = self.cluster.join(seeds);
        self.callers.set_machines(&self.cluster.machines);
        self.cluster
            .until("it has a vote", JOINED, |cluster| voters(cluster) > before);
        assert!(
            self.cluster.seen[node].last > 0,
            "a node without data has a vote"
        );
        // The leader dies between the two entries of the change. The next one must finish it.
        let leader = self.leader();
        self.cluster
            .until("it hears of its vote", JOINED, |cluster| {
                cluster.seen[node].voters > before
            });
        self.cluster.kill(leader);
        self.cluster.start(leader);
        self.becomes_voter(node);
        let is_joint = self.cluster.seen[node].joint;
        self.cluster
            .trace
            .note(&format!("the configuration is joint: {is_joint}"));
        self.whole(WHOLE);
    }

    fn becomes_voter(&mut self, node: usize) {
        let took = self.cluster.until("joins", JOINED, |cluster| {
            cluster.seen.get(node).is_some_and(|seen| seen.votes)
        });
        self.cluster.trace.note(&format!("joined after {took:?}"));
    }

    fn removed(&mut self, leader: usize, any: usize) {
        if self.members().len() < 4 {
            self.joins();
        }
        let node = if self.cluster.chance.percent(50) {
            leader
        } else {
            any
        };
        let address = address(&self.cluster.name(node)).to_string();
        self.cluster.expect_fence(node, Fence::Removed);
        self.change(&MemberChange::Remove(address));
        self.gone.push(node);
        self.cluster
            .until("the removed one knows", WHOLE, |cluster| {
                cluster.seen[node].part == "removed"
            });
    }

    fn wiped(&mut self, node: usize) {
        let before = self.cluster.seen[node].id;
        self.cluster.cut_power(node);
        self.cluster.machines[node].lock().wipe();
        self.cluster.start(node);
        self.becomes_voter(node);
        assert_ne!(self.cluster.seen[node].id, before, "it is another member");
    }

    /// The clock of the leader jumps, then that of another node. All nodes must still take writes.
    fn clocks_jump(&mut self, leader: usize) {
        self.all_write();
        for node in [leader, self.random_member()] {
            let machine = self.cluster.machines[node].clone();
            self.cluster.set_clock(&machine.lock());
            for member in self.members() {
                let answer = self.cluster.ask(member, Request::Put(ANCHOR, 1));
                assert_eq!(
                    answer,
                    Some(Answer::Done),
                    "{} takes writes",
                    self.cluster.name(member)
                );
            }
        }
    }

    /// Changes the members. Tries again while another change is under way, such as that of a node
    /// that has just joined.
    fn change(&mut self, change: &MemberChange) {
        let began = self.cluster.trace.now();
        loop {
            let node = self.random_member();
            match self
                .cluster
                .ask(node, Request::Members(change.clone()))
                .expect("the node runs")
            {
                Answer::Done => return,
                Answer::NotDone(why) if why.contains("already in progress") => {}
                other => panic!("there is no fault, but the answer is {other:?}"),
            }
            assert!(
                self.cluster.trace.now() - began < WHOLE,
                "members are being changed for too long"
            );
        }
    }

    fn random_member(&mut self) -> usize {
        let members = self.members();
        members[self.cluster.chance.index(members.len())]
    }
}

/// Whether all these nodes are voters and follow the same leader.
pub(super) fn is_whole(cluster: &Cluster, members: &[usize]) -> bool {
    let all = || members.iter().filter_map(|node| cluster.seen.get(*node));
    let Some(first) = all().next() else {
        return false;
    };
    let same = |seen: &super::invariants::NodeState| {
        seen.part == "member"
            && seen.votes
            && !seen.joint
            && seen.leader.is_some()
            && seen.leader == first.leader
            && seen.term == first.term
    };
    all().count() == members.len() && all().all(same) && cluster.leader().is_some()
}
