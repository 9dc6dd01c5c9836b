//! Keeps a restored or recovered cluster from writing to the origins of its predecessor.
//!
//! It may be a rehearsal beside the real cluster, and its data is old in any case. An origin keeps
//! the label of the cluster that added it, and a new Raft group has another label. So an inherited
//! origin is recognized without any record of the restore.

use std::sync::{Arc, OnceLock};

use compact_str::{CompactString, format_compact};
use roster_cluster::raft::{Consensus, GroupError};
use roster_model::{CommittedKey, CommittedValue, Origin, Proposal, Switch};

/// The switch with the label of the cluster in which an operator last resumed the exports.
const RESUMED_IN: &str = "exportsResumedIn";

/// Decides whether this cluster may write to an origin.
pub struct ExportGate {
    group: Arc<dyn Consensus>,
    /// A node stays in one group while it runs, and may leave Raft before it stops.
    label: OnceLock<CompactString>,
}

impl ExportGate {
    pub(crate) fn new(group: Arc<dyn Consensus>) -> Self {
        Self {
            group,
            label: OnceLock::new(),
        }
    }

    /// The origin label of this cluster, derived from the id of its Raft group. Exports and
    /// requests carry the label, so that the cluster recognizes them when they come back. Fails if
    /// this node has not been a member since its start.
    pub(crate) fn label(&self) -> Result<&CompactString, GroupError> {
        if let Some(label) = self.label.get() {
            return Ok(label);
        }

        let status = self.group.status();
        let member = status.member.ok_or(GroupError::Unavailable(status.why))?;
        let label = format_compact!("roster-{:08x}", member.group as u32);
        Ok(self.label.get_or_init(|| label))
    }

    /// Whether this node knows that its cluster has added `origin`, or may write to it all the same.
    pub(crate) fn is_open(&self, origin: &Origin) -> bool {
        self.label()
            .is_ok_and(|label| origin.mark == *label || self.was_resumed_in(label))
    }

    /// Whether the cluster would write to `origin`, but waits for an operator.
    pub fn is_paused(&self, origin: &Origin) -> bool {
        let exports = match origin.migration() {
            Some(migration) => !migration.read_only,
            None => origin.name == Origin::KUBERNETES,
        };
        exports && self.label().is_ok() && !self.is_open(origin)
    }

    /// The change that lets this cluster write to all origins that it has inherited.
    pub fn resumption(&self) -> Result<Proposal, GroupError> {
        Ok(Proposal::Switch(Switch {
            name: RESUMED_IN.into(),
            value: self.label()?.as_str().into(),
        }))
    }

    fn was_resumed_in(&self, label: &str) -> bool {
        let key = CommittedKey::Switch(RESUMED_IN.into());
        let stored = self.group.state().ok().and_then(|state| state.get(&key));
        matches!(stored, Some(CommittedValue::Switch(switch)) if switch.value == label)
    }
}
