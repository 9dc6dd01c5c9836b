//! When the tests check the invariants of a node. A check costs far more than a step of the node,
//! so plain `cargo test` checks only a sample of the steps of a long test.

use crate::{node::Node, test_support::is_thorough};

/// So many steps at the start of a test are all checked.
const FIRST_STEPS: u64 = 200;
/// One of so many later steps is checked. A prime, so that all nodes of a cluster get their turns.
const SAMPLING_PERIOD: u64 = 53;

/// Counts the steps of a test: its inputs and polls.
#[derive(Default)]
pub(super) struct InvariantChecker {
    steps: u64,
}

impl InvariantChecker {
    pub(super) fn after_step(&mut self, node: &Node) {
        self.steps += 1;

        let is_sampled = self.steps <= FIRST_STEPS || self.steps.is_multiple_of(SAMPLING_PERIOD);
        if is_sampled || is_thorough() {
            node.assert_invariants();
        }
    }
}
