//! Each fence is reached through its real cause, outlasts other faults, and ends only by its
//! remedy. The invariants fail at any fence that a scenario does not expect.

use std::{thread, time::Duration};

use roster_engine::serving::{DataState, Fence};
use roster_store::{memory::MemoryDisk, state::applied::AppliedState};
use strum::VariantArray;

use super::{
    cluster::Cluster,
    faults::is_whole,
    machine::address,
    non_voters::started,
    requests::{Answer, Request},
};
use crate::raft::{
    MemberChange, backups::offline::found_new_group, directory::identity::IdentityFile,
};

const ALL: [usize; 3] = [0, 1, 2];
const BOUND: Duration = Duration::from_secs(30);
/// Enough for two cross-checks, and for a node without a leader to become stale.
const SETTLED: Duration = Duration::from_secs(7);
/// Longer than a node remembers a silent foreign node.
const LONG_CUT: Duration = Duration::from_secs(40);
/// The service that all members have before a scenario begins.
const SERVICE: u64 = 1;

/// Three voters that all have [`SERVICE`], in their roles at that moment.
struct Scene {
    cluster: Cluster,
    leader: usize,
    follower: usize,
    third: usize,
}

/// What a cause has led to.
struct Finding {
    fenced: usize,
    /// The nodes that must go on serving.
    healthy: Vec<usize>,
    /// Removes the cause, and waits for the fence to end. None if the directory is of no use any
    /// more.
    remedy: Option<fn(&mut Scene)>,
}

/// A fault on top of a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
enum Overlap {
    Cut,
    PowerCut,
    OwnStoreFails,
    OtherStoresFail,
}

impl Scene {
    fn new() -> Self {
        let cluster = started();
        let leader = cluster.leader().expect("was elected");
        let mut scene = Self {
            cluster,
            leader,
            follower: (leader + 1) % 3,
            third: (leader + 2) % 3,
        };
        scene.make_everywhere(SERVICE);
        scene
    }

    /// Gives a node the cause for a fence, and waits until it has found that.
    fn reach(&mut self, fence: Fence) -> Finding {
        let finding = match fence {
            Fence::Removed => self.remove(),
            Fence::RolledBack => self.roll_back(),
            Fence::WrongAddress => self.copy_to_another_address(),
            Fence::OtherGroup => self.recover_another_group(),
            Fence::Diverged => self.diverge(),
            Fence::StatesDiffer => self.diverge_without_a_third_voter(),
            Fence::Unreadable => self.lose_store_and_leader(),
        };

        self.cluster.expect_fence(finding.fenced, fence);
        self.wait_for_fence(finding.fenced, fence);
        finding
    }

    fn remove(&mut self) -> Finding {
        self.cluster.expect_fence(self.follower, Fence::Removed);
        let removal = MemberChange::Remove(address(&self.cluster.name(self.follower)).into());
        let answer = self.cluster.ask(self.leader, Request::Members(removal));
        assert_eq!(answer, Some(Answer::Done));

        Finding {
            fenced: self.follower,
            healthy: vec![self.leader, self.third],
            remedy: None,
        }
    }

    fn roll_back(&mut self) -> Finding {
        let machine = self.cluster.machines[self.follower].clone();
        self.cluster.kill(self.follower);
        let image = machine.lock().image();
        self.cluster.start(self.follower);
        self.make_everywhere(SERVICE + 1);

        self.cluster.kill(self.follower);
        machine.lock().restore(image);
        self.cluster.start(self.follower);

        Finding {
            fenced: self.follower,
            healthy: vec![self.leader, self.third],
            remedy: Some(|scene| {
                let node = scene.follower;
                scene.cluster.kill(node);
                scene.cluster.machines[node].lock().prepare_rejoin();
                scene.cluster.start(node);
                scene
                    .cluster
                    .until("it votes again", BOUND, |cluster| is_whole(cluster, &ALL));
                scene.assert_serves(node, SERVICE + 1);
            }),
        }
    }

    fn copy_to_another_address(&mut self) -> Finding {
        self.cluster.kill(self.follower);
        let image = self.cluster.machines[self.follower].lock().image();
        self.cluster.start(self.follower);

        let seeds = self.cluster.machines[self.follower].lock().seeds.clone();
        let copy = self.cluster.join(seeds);
        self.cluster.machines[copy].lock().restore(image);

        Finding {
            fenced: copy,
            healthy: ALL.into(),
            remedy: None,
        }
    }

    /// An operator takes the group for lost, and recovers one node while another still runs.
    fn recover_another_group(&mut self) -> Finding {
        self.cluster.kill(self.leader);
        self.cluster.kill(self.third);

        let mut machine = self.cluster.machines[self.leader].lock();
        machine.has_own_history = true;
        let (dir, address) = (machine.dir(), address(&machine.name));
        let identity = IdentityFile::new(&dir).load().expect("is intact");
        machine.edit_store(async |store| {
            let identity = identity.expect("it was a member");
            let end = store.log().meta().last().expect("it has a log");
            found_new_group(&dir, store, identity, end, &address)
                .await
                .expect("is recovered");
        });
        drop(machine);
        self.cluster.start(self.leader);

        Finding {
            fenced: self.follower,
            healthy: vec![self.leader],
            remedy: Some(|scene| {
                // The old group has a quorum again, and then yields to no other.
                scene.cluster.start(scene.third);
                scene.assert_serves(scene.follower, SERVICE);
                scene.assert_serves(scene.third, SERVICE);
            }),
        }
    }

    fn diverge(&mut self) -> Finding {
        self.stop_with_a_lost_change(self.follower);
        self.cluster.start(self.follower);

        Finding {
            fenced: self.follower,
            healthy: vec![self.leader, self.third],
            remedy: None,
        }
    }

    /// The node with the wrong state even leads, so nothing but the fence holds it back.
    fn diverge_without_a_third_voter(&mut self) -> Finding {
        let (wrong, right) = (self.follower, self.leader);
        self.stop_with_a_lost_change(wrong);
        self.cluster.kill(self.third);
        self.cluster.expect_fence(right, Fence::StatesDiffer);
        self.cluster.start(wrong);
        self.wait_for_fence(right, Fence::StatesDiffer);

        let transfer = MemberChange::Transfer(Some(address(&self.cluster.name(wrong)).into()));
        self.cluster
            .until("one of the two leads", BOUND, |cluster| {
                is_whole(cluster, &[wrong, right])
            });
        let answer = self.cluster.ask(right, Request::Members(transfer));
        assert_eq!(answer, Some(Answer::Done));
        self.cluster.until("it is current", BOUND, |cluster| {
            cluster.seen[wrong].data == Some(DataState::Current)
        });

        Finding {
            fenced: wrong,
            healthy: Vec::new(),
            remedy: Some(|scene| {
                let (wrong, right) = (scene.follower, scene.leader);
                scene.cluster.expect_fence(wrong, Fence::Diverged);
                scene.cluster.start(scene.third);
                scene.cluster.until("the quorum decides", BOUND, |cluster| {
                    assert!(!cluster.seen[wrong].serves, "{:#?}", cluster.seen);
                    cluster.seen[wrong].fences == [Fence::Diverged]
                });
                scene.assert_serves(right, SERVICE + 1);
                scene.assert_serves(scene.third, SERVICE + 1);
            }),
        }
    }

    fn lose_store_and_leader(&mut self) -> Finding {
        self.cluster.kill(self.leader);
        self.cluster.kill(self.follower);
        self.cluster.machines[self.follower].lock().disk = MemoryDisk::default();
        self.cluster.start(self.follower);

        Finding {
            fenced: self.follower,
            healthy: vec![self.third],
            remedy: Some(|scene| {
                scene.cluster.start(scene.leader);
                scene.assert_serves(scene.follower, SERVICE);
                assert_eq!(scene.cluster.seen[scene.follower].part, "broken");
            }),
        }
    }

    /// Stops a node, and leaves it a state that lacks a change which its log says is applied.
    fn stop_with_a_lost_change(&mut self, node: usize) {
        let state = self.cluster.applied_state(node).state;
        self.make_everywhere(SERVICE + 1);
        let meta = self.cluster.applied_state(node).meta;
        self.cluster.kill(node);

        let mut machine = self.cluster.machines[node].lock();
        machine.write_snapshot(AppliedState { state, meta });
        machine.has_own_history = true;
        // It may hear of one voter's state before that of the other.
        machine.expected_fences.insert(Fence::StatesDiffer);
    }

    /// Registers an instance in a service, and waits until all voters serve and have stored it.
    fn make_everywhere(&mut self, service: u64) {
        let answer = self.cluster.ask(self.leader, Request::Make(service));
        assert_eq!(answer, Some(Answer::Done));

        let index = self.cluster.applied_state(self.leader).index();
        self.cluster.until("all have it", BOUND, |cluster| {
            cluster
                .seen
                .iter()
                .all(|seen| seen.serves && seen.applied >= index)
        });
        // A follower may apply an entry before its own disk has it.
        self.cluster.pass(Duration::from_millis(500));
    }

    fn wait_for_fence(&mut self, node: usize, fence: Fence) {
        self.cluster.until("the node is fenced", BOUND, |cluster| {
            cluster
                .seen
                .get(node)
                .is_some_and(|seen| seen.fences.contains(&fence))
        });
    }

    fn assert_stays_fenced(&mut self, node: usize, fence: Fence, time: Duration) {
        self.cluster
            .throughout("the node is fenced", time, |cluster| {
                cluster.seen[node].fences.contains(&fence) && !cluster.seen[node].serves
            });
    }

    /// Waits until a node serves, and checks that it knows the instance of a service.
    fn assert_serves(&mut self, node: usize, service: u64) {
        self.cluster.until("the node serves", BOUND, |cluster| {
            cluster.seen[node].serves
        });
        let answer = self.cluster.ask(node, Request::Count(service));
        assert_eq!(answer, Some(Answer::Seen(Some(1))));
    }

    /// Fills the disks of those of the `nodes` on which Raft runs, and waits until it has stopped.
    fn fail_stores(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.cluster.machines[*node].lock().disk.fill();
        }
        self.cluster.until("Raft has stopped", BOUND, |cluster| {
            nodes
                .iter()
                .all(|node| cluster.seen[*node].part != "member")
        });
    }

    fn overlap(&mut self, node: usize, fence: Fence, overlap: Overlap) {
        let others = self.cluster.others(node);
        match overlap {
            Overlap::Cut => {
                self.cluster.part(&[node], &others);
                self.assert_stays_fenced(node, fence, LONG_CUT);
                self.cluster.mend(&[node], &others);
            }
            Overlap::PowerCut => {
                self.cluster.cut_power(node);
                self.cluster.start(node);
                self.cluster
                    .until("the node is fenced again", BOUND, |cluster| {
                        assert!(!cluster.seen[node].serves, "{:#?}", cluster.seen);
                        cluster.seen[node].fences.contains(&fence)
                    });
            }
            Overlap::OwnStoreFails => self.fail_stores(&[node]),
            Overlap::OtherStoresFail => self.fail_stores(&others),
        }
        self.assert_stays_fenced(node, fence, SETTLED);
    }
}

/// Reaches a fence, adds a fault if there is one, and ends the fence if it has a remedy.
fn check(fence: Fence, overlap: Option<Overlap>) {
    let mut scene = Scene::new();
    let finding = scene.reach(fence);

    scene.assert_stays_fenced(finding.fenced, fence, SETTLED);
    assert_eq!(scene.cluster.seen[finding.fenced].fences, [fence]);
    for node in finding.healthy {
        scene.assert_serves(node, SERVICE);
    }

    if let Some(overlap) = overlap {
        scene.overlap(finding.fenced, fence, overlap);
    }

    // The remedies need working stores.
    if let (Some(remedy), None | Some(Overlap::Cut | Overlap::PowerCut)) = (finding.remedy, overlap)
    {
        remedy(&mut scene);
    }
}

#[test]
fn a_removed_node_is_fenced() {
    check(Fence::Removed, None);
}

#[test]
fn a_rolled_back_node_is_fenced_until_it_joins_as_a_new_member() {
    check(Fence::RolledBack, None);
}

#[test]
fn a_copy_of_a_directory_is_fenced_and_its_original_is_not() {
    check(Fence::WrongAddress, None);
}

#[test]
fn a_member_yields_to_a_recovered_group_until_its_own_has_a_quorum() {
    check(Fence::OtherGroup, None);
}

#[test]
fn a_node_that_differs_from_the_quorum_is_fenced() {
    check(Fence::Diverged, None);
}

#[test]
fn two_voters_that_differ_are_fenced_until_the_third_decides() {
    check(Fence::StatesDiffer, None);
}

#[test]
fn a_node_without_a_store_is_fenced_until_it_finds_a_leader() {
    check(Fence::Unreadable, None);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn slow_no_other_fault_ends_a_fence() {
    let mut failed = Vec::new();
    for &fence in Fence::VARIANTS {
        for &overlap in Overlap::VARIANTS {
            // A restart is the remedy of this fence.
            if (fence, overlap) == (Fence::RolledBack, Overlap::PowerCut) {
                continue;
            }

            // On a thread of its own, so that a panic does not hide the later cases.
            println!("case {fence:?} with {overlap:?}");
            if thread::spawn(move || check(fence, Some(overlap)))
                .join()
                .is_err()
            {
                failed.push((fence, overlap));
            }
        }
    }

    assert!(failed.is_empty(), "these cases fail: {failed:?}");
}
