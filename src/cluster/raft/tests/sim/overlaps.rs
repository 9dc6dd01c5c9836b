//! Faults that overlap: the second and the third begin before the first is repaired.
//!
//! The group may have no quorum meanwhile. But the invariants and the promises to the callers hold,
//! and the group is whole again after the last repair.

use std::time::Duration;

use strum::VariantArray;
use tokio_util::sync::DropGuard;

use super::{faults::JOINED, run::Run};

/// Number of faults that overlap.
const AT_ONCE: usize = 3;

/// A fault that lasts until it is repaired.
#[derive(Clone, Copy, Debug, VariantArray)]
enum FaultKind {
    Crashed,
    Wiped,
    Parted,
    Mute,
    Deaf,
    SlowNetwork,
    SlowDisk,
    DiskHangs,
    DiskFull,
}

/// A fault that is not repaired yet.
struct OpenFault {
    kind: FaultKind,
    node: usize,
    /// The run of the node's process in which the fault began.
    incarnation: u64,
    hang: Option<DropGuard>,
}

impl Run {
    /// Overlaps faults twice: at different nodes, and then at a single one.
    pub(super) fn overlap_faults(&mut self) {
        let nodes = self.draw(self.members());
        let in_effect = self.overlap(nodes);
        assert_eq!(in_effect, AT_ONCE, "all faults were in effect together");

        // Here a fault may end another one, as a power cut ends the hang of a disk.
        let node = if self.cluster.chance.percent(50) {
            self.leader()
        } else {
            nodes[0]
        };
        self.overlap([node; AT_ONCE]);
    }

    /// Gives each node a fault of another kind, repairs them in a random order, and waits for the
    /// group to recover. Returns how many faults were in effect just before the first repair.
    fn overlap(&mut self, nodes: [usize; AT_ONCE]) -> usize {
        let kinds = self.draw(FaultKind::VARIANTS.to_vec());
        let mut open = Vec::new();
        for (kind, node) in kinds.into_iter().zip(nodes) {
            open.push(self.inject(kind, node));
            self.pause(50, 1_500);
        }
        let in_effect = open.iter().filter(|fault| self.is_in_effect(fault)).count();

        for fault in self.draw(open) {
            self.repair(fault);
            self.pause(50, 1_500);
        }

        let took = self.whole(JOINED);
        self.cluster.trace.note(&format!("whole after {took:?}"));
        self.all_write();
        in_effect
    }

    /// Draws different ones of the `choices`, in a random order.
    fn draw<T>(&mut self, mut choices: Vec<T>) -> [T; AT_ONCE] {
        std::array::from_fn(|_| choices.swap_remove(self.cluster.chance.index(choices.len())))
    }

    fn inject(&mut self, kind: FaultKind, node: usize) -> OpenFault {
        let name = self.cluster.name(node);
        self.cluster
            .trace
            .note(&format!("fault: {kind:?} at {name}"));
        let others = self.cluster.others(node);
        let machine = self.cluster.machines[node].clone();

        let mut hang = None;
        match kind {
            FaultKind::Crashed => self.crash(node),
            FaultKind::Wiped => {
                self.cluster.cut_power(node);
                machine.lock().wipe();
            }
            FaultKind::Parted => self.cluster.part(&[node], &others),
            FaultKind::Mute => self.cluster.part_one_way(&[node], &others),
            FaultKind::Deaf => self.cluster.part_one_way(&others, &[node]),
            FaultKind::SlowNetwork => {
                let latency = self.time(40, 150);
                self.cluster.slow_network(Some(latency));
            }
            FaultKind::SlowDisk => machine.lock().disk.slow_down(self.time(50, 700)),
            FaultKind::DiskHangs => hang = Some(machine.lock().disk.hang()),
            FaultKind::DiskFull => machine.lock().disk.fill(),
        }

        let incarnation = machine.lock().incarnations;
        OpenFault {
            kind,
            node,
            incarnation,
            hang,
        }
    }

    /// Whether a fault acts on its node now.
    fn is_in_effect(&self, fault: &OpenFault) -> bool {
        let seen = &self.cluster.seen[fault.node];
        match fault.kind {
            FaultKind::Crashed | FaultKind::Wiped => seen.part == "down",
            FaultKind::Parted
            | FaultKind::Mute
            | FaultKind::Deaf
            | FaultKind::SlowNetwork
            | FaultKind::SlowDisk
            | FaultKind::DiskHangs
            | FaultKind::DiskFull => seen.incarnation == fault.incarnation,
        }
    }

    fn repair(
        &mut self,
        OpenFault {
            kind, node, hang, ..
        }: OpenFault,
    ) {
        let name = self.cluster.name(node);
        self.cluster
            .trace
            .note(&format!("repair: {kind:?} at {name}"));

        match kind {
            FaultKind::Crashed | FaultKind::Wiped => {
                // The repair of another fault may have started it already.
                if self.cluster.seen[node].part == "down" {
                    self.cluster.start_process(node);
                }
            }
            FaultKind::DiskFull => {
                // Only a restart makes a node use its store again.
                self.cluster.cut_power(node);
                self.cluster.start_process(node);
            }
            FaultKind::Parted | FaultKind::Mute | FaultKind::Deaf => {
                self.cluster.mend(&[node], &self.cluster.others(node));
            }
            FaultKind::SlowNetwork => self.cluster.slow_network(None),
            FaultKind::SlowDisk => {
                let machine = self.cluster.machines[node].lock();
                machine.disk.slow_down(Duration::from_millis(1));
            }
            FaultKind::DiskHangs => drop(hang),
        }
    }
}
