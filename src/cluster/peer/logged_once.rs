//! Remembers what was logged, so that a node that retries forever is logged once.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// The maximum number of different messages that are remembered.
const LOGGED: usize = 64;

/// The messages that were logged.
#[derive(Default)]
pub(super) struct LoggedOnce(Mutex<BTreeSet<String>>);

impl LoggedOnce {
    /// Remembers a message, and returns true if the caller should log it because it is new. After
    /// [`LOGGED`] different messages it returns false for all, until [`Self::forget`].
    pub(super) fn is_new(&self, what: &str) -> bool {
        let mut logged = self.0.lock();
        logged.len() < LOGGED && logged.insert(what.to_owned())
    }

    /// Forgets all logged messages, so that each is logged again if it recurs. Call it when the
    /// connection works again.
    pub(super) fn forget(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_remembered_messages_is_bounded() {
        let logged = LoggedOnce::default();
        assert!(logged.is_new("a") && !logged.is_new("a"));
        assert_eq!(
            (0..1_000)
                .filter(|number| logged.is_new(&number.to_string()))
                .count(),
            LOGGED - 1
        );
        logged.forget();
        assert!(logged.is_new("a"));
    }
}
