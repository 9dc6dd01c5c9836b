//! Records what callers asked and were told, and checks that it is linearizable: there must be one
//! order of all operations that explains every answer.
//!
//! Each register (for example a persistent instance) is checked on its own. If the outcome of a
//! write is unknown, it may take effect at any later time. A read without an answer is ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use parking_lot::Mutex;
use todc_utils::{
    linearizability::{
        WGLChecker,
        history::{Action, History},
    },
    specifications::Specification,
};

/// An operation on a register. A read contains its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOperation {
    /// Writes this value.
    Put(u64),
    /// Removes the value.
    Delete,
    /// A read that returned this value, or found none.
    Read(Option<u64>),
}

/// Contains a version, or nothing.
struct RegisterModel;

impl Specification for RegisterModel {
    type State = Option<u64>;
    type Operation = RegisterOperation;

    fn init() -> Self::State {
        None
    }

    /// Returns whether `operation` is possible in `state`, and the state after it. Only a read can
    /// be impossible: it must have seen the current value.
    fn apply(operation: &RegisterOperation, state: &Self::State) -> (bool, Self::State) {
        match operation {
            RegisterOperation::Put(version) => (true, Some(*version)),
            RegisterOperation::Delete => (true, None),
            RegisterOperation::Read(seen) => (seen == state, *state),
        }
    }
}

/// The calls and answers of one register, each with its caller.
type RegisterHistory = Vec<(usize, Action<RegisterOperation>)>;

/// The calls and answers of all registers, in the order in which they happened.
pub struct Histories<K> {
    actions: Mutex<BTreeMap<K, RegisterHistory>>,
    callers: AtomicUsize,
}

impl<K> Default for Histories<K> {
    fn default() -> Self {
        Self {
            actions: Mutex::default(),
            callers: AtomicUsize::new(0),
        }
    }
}

impl<K: Copy + Ord> Histories<K> {
    /// Allocates the id of a new caller. A caller whose call gets no answer cannot make another
    /// one, so take a new id then.
    pub fn caller(&self) -> usize {
        self.callers.fetch_add(1, Relaxed)
    }

    /// Records that `caller` starts `operation` on the register `key`. Call this before the request
    /// is sent, because the check relies on the order of the records.
    pub fn called(&self, key: K, caller: usize, operation: RegisterOperation) {
        self.actions
            .lock()
            .entry(key)
            .or_default()
            .push((caller, Action::Call(operation)));
    }

    /// Records the answer to the last call of a caller.
    pub fn answered(&self, key: K, caller: usize, operation: RegisterOperation) {
        self.actions
            .lock()
            .entry(key)
            .or_default()
            .push((caller, Action::Response(operation)));
    }

    /// Removes the last call of a caller. To be used when it certainly had no effect. Panics if the
    /// caller has made no call on this register.
    pub fn take_back(&self, key: K, caller: usize) {
        let mut all = self.actions.lock();
        let actions = all.entry(key).or_default();
        let call = actions
            .iter()
            .rposition(|(known, _)| *known == caller)
            .expect("the caller made a call");
        actions.remove(call);
    }

    /// The keys of all registers on which a call was recorded.
    pub(crate) fn keys(&self) -> BTreeSet<K> {
        self.actions.lock().keys().copied().collect()
    }

    /// Checks the history of each register for linearizability. Returns the approximate number of
    /// operations of each register, and the registers that fail the check, each with its history as
    /// text. This may block the thread for a long time.
    pub fn check(&self) -> (BTreeMap<K, usize>, Vec<(K, String)>) {
        let histories = self.actions.lock().clone();
        let mut counts = BTreeMap::new();
        let mut broken = Vec::new();
        for (key, actions) in histories {
            counts.insert(key, actions.len() / 2);
            if !is_linearizable(&actions) {
                broken.push((key, format!("{actions:?}")));
            }
        }
        (counts, broken)
    }
}

/// Whether some order of the operations, consistent with their real-time order, explains all
/// answers of one register.
fn is_linearizable(actions: &RegisterHistory) -> bool {
    let actions = close_open_calls(actions.clone());
    actions.is_empty()
        || WGLChecker::<RegisterModel>::is_linearizable(History::from_actions(actions))
}

/// Prepares a history for the checker, which needs an answer to every call. A write without an
/// answer is answered at the end, because it may take effect at any later time. A read without an
/// answer is removed.
fn close_open_calls(mut actions: RegisterHistory) -> RegisterHistory {
    // For each caller that still waits, the index of its call.
    let mut unanswered: BTreeMap<usize, usize> = BTreeMap::new();
    for (index, (caller, action)) in actions.iter().enumerate() {
        match action {
            Action::Call(_) => unanswered.insert(*caller, index),
            Action::Response(_) => unanswered.remove(caller),
        };
    }
    let mut indices: Vec<usize> = unanswered.into_values().collect();
    indices.sort_unstable();

    // Backwards, because removing a call changes the indices of those after it.
    for index in indices.into_iter().rev() {
        if let (caller, Action::Call(operation)) = actions[index]
            && !matches!(operation, RegisterOperation::Read(_))
        {
            actions.push((caller, Action::Response(operation)));
        } else {
            actions.remove(index);
        }
    }
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_is_found_and_an_unknown_outcome_is_allowed() {
        let check =
            |actions: &[(usize, Action<RegisterOperation>)]| is_linearizable(&actions.to_vec());
        let whole = |caller, operation| {
            [
                (caller, Action::Call(operation)),
                (caller, Action::Response(operation)),
            ]
        };
        let acknowledged = whole(0, RegisterOperation::Put(1));
        let lost = whole(1, RegisterOperation::Read(None));
        let found = whole(1, RegisterOperation::Read(Some(1)));
        assert!(
            !check(&[&acknowledged[..], &lost].concat()),
            "an acknowledged write must be visible"
        );
        assert!(check(&[&acknowledged[..], &found].concat()));
        let open = [(0, Action::Call(RegisterOperation::Put(1)))];
        assert!(
            check(&[&open[..], &lost].concat()) && check(&[&open[..], &found].concat()),
            "either outcome is possible"
        );
        let silent = [(0, Action::Call(RegisterOperation::Read(None)))];
        assert!(
            !check(&[&acknowledged[..], &silent, &lost].concat()),
            "a read without an answer changes nothing"
        );
        let again = whole(2, RegisterOperation::Read(None));
        assert!(
            !check(&[&open[..], &found, &again].concat()),
            "a write that was read stays"
        );
        assert!(check(&silent));
    }
}
