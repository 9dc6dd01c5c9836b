//! How much work the tests do. Plain `cargo test` must be short, so slow tests try only a few of
//! their cases, and check their invariants less often. `make verify` sets `THOROUGH=1` for all.

use std::sync::LazyLock;

/// Whether the tests try all their cases, and check their invariants after each step.
#[allow(clippy::disallowed_methods, reason = "only tests read the variable")]
pub fn is_thorough() -> bool {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("THOROUGH").is_some_and(|value| value == "1"));
    *IS_SET
}

/// Chooses the cases of a slow test: `few` for plain `cargo test`, and `all` with `THOROUGH=1`.
pub fn few_or_all<T>(few: T, all: T) -> T {
    if is_thorough() { all } else { few }
}
