//! The admin password that the guides use as a placeholder, and that everybody can look up.

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_model::FIRST_ADMIN;
use tokio::task::spawn_blocking;

use crate::{AuthMode, Authorizer, password::matches_hash};

/// The spellings in the guides, and in the example settings.
const EXAMPLES: [&str; 2] = ["change-me", "change me"];

/// Whether a password is the placeholder of the documentation.
pub(crate) fn is_example_password(password: &str) -> bool {
    EXAMPLES.contains(&password)
}

/// Finds out whether the first admin has that password.
#[derive(Default)]
pub struct ExamplePasswordCheck {
    /// The last hash that was checked, and the result. Hashing is slow on purpose.
    last: Mutex<Option<(CompactString, bool)>>,
}

impl ExamplePasswordCheck {
    /// Whether anybody can log in as the first admin with it.
    pub async fn is_in_use(&self, authorizer: &Authorizer) -> bool {
        let hash = match authorizer.rules().password(FIRST_ADMIN) {
            Some(hash) if authorizer.mode() == AuthMode::On => CompactString::from(hash),
            _ => return false,
        };
        if let Some((checked, is_example)) = &*self.last.lock()
            && *checked == hash
        {
            return *is_example;
        }

        let copy = hash.clone();
        let check = move || EXAMPLES.iter().any(|example| matches_hash(example, &copy));
        let is_example = spawn_blocking(check).await.unwrap_or_default();
        *self.last.lock() = Some((hash, is_example));
        is_example
    }
}
