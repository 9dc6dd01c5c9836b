//! Takes memory back from callers that hold more than their share.
//!
//! Rejecting their new work is not enough. Unauthenticated callers share one limit with every SDK
//! that has only just connected, and the share of a user shrinks when others need memory.

use std::{cmp::Reverse, collections::HashMap, sync::Arc, time::Duration};

use roster_model::{CloseReason, Millis, Tick};
use strum::VariantArray;

use super::{Connection, Connections, ledger::MemoryClass};
use crate::{Level, QuotaKey, metrics::names};

/// The pause between two rounds, in which closed connections free their memory.
const PAUSE: Duration = Duration::from_millis(20);
const WARNING_PAUSE_MILLIS: Millis = 60_000;

impl Connections {
    /// Sheds connections and requests whenever a caller exceeds a limit. Never completes.
    pub async fn shed_load(self: Arc<Self>) {
        let mut quiet_until = Tick::default();
        loop {
            self.budget.shortage.notified().await;
            let now = self.runtime().clock().tick();
            if now >= quiet_until && self.warn_of_shortage() {
                quiet_until = now + WARNING_PAUSE_MILLIS;
            }

            self.shed_unauthenticated();
            for &class in MemoryClass::VARIANTS {
                self.shed_largest_holder(class);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Logs who is closest to its limit, because a burst may be over when an operator looks.
    /// Returns false if nobody is close.
    fn warn_of_shortage(&self) -> bool {
        let levels = MemoryClass::VARIANTS
            .iter()
            .map(|&class| self.memory_level(class));
        let levels = levels.chain([self.unauthenticated_level()]).flatten();
        let near = levels.filter(|level| excess(level.used, level.limit) > 0);
        let Some(Level {
            holder,
            used,
            limit,
        }) = near.max_by_key(|level| level.used)
        else {
            return false;
        };
        tracing::warn!(
            ?holder,
            used,
            limit,
            "a caller has reached its share of max_inflight_bytes"
        );
        true
    }

    fn shed_unauthenticated(&self) {
        let (held, limit) = self.budget.ledger.lock().unauthenticated_level();
        if held <= limit {
            return;
        }

        let now = self.runtime().clock().tick();
        let is_unauthenticated = |caller: &QuotaKey| matches!(caller, QuotaKey::Anonymous(_));
        let mut candidates = Vec::new();
        for connection in self.transports() {
            let held = connection.memory.state.lock().held_by(is_unauthenticated);
            if held.sum() == 0 {
                continue;
            }
            if self.is_provider(&connection) {
                self.shed_connection(&connection);
            } else {
                let address = QuotaKey::Anonymous(connection.peer.ip().into());
                let age = now.since(connection.accepted);
                candidates.push((address, held.sum(), age, connection));
            }
        }

        // Only memory that closing frees counts. New connections must not pay for the rest.
        let closable = candidates.iter().map(|(_, bytes, ..)| bytes).sum();
        self.shed(order_unauthenticated(candidates), excess(closable, limit));
    }

    fn shed_largest_holder(&self, class: MemoryClass) {
        let Some(Level {
            holder,
            used: held,
            limit,
        }) = self.memory_level(class)
        else {
            return;
        };
        // Rejections keep a holder near its limit, and disturb it less. Only idle connections are
        // worth closing before that.
        let to_free = match class {
            MemoryClass::Connections => excess(held, limit),
            // The limit for new streams falls with each connection. Open streams may stay for as
            // long as both fit.
            MemoryClass::Streams => {
                let (held, share) = self.budget.ledger.lock().long_lived_level(&holder);
                held.saturating_sub(share)
            }
            MemoryClass::Requests if held > limit + limit / 8 => excess(held, limit),
            MemoryClass::Requests => 0,
        };
        if to_free == 0 {
            return;
        }

        let mut candidates = Vec::new();
        for connection in self.transports() {
            let is_client = connection.is_registered();
            let state = connection.memory.state.lock();
            let held = state.held_by(|caller| *caller == holder);
            let is_idle =
                !is_client && state.charged.sum() == state.charged[MemoryClass::Connections];
            let bytes = match class {
                MemoryClass::Connections if is_idle => held[class],
                MemoryClass::Streams if is_idle || held[class] > 0 => held.long_lived(),
                MemoryClass::Requests => held[class],
                MemoryClass::Connections | MemoryClass::Streams => 0,
            };
            if bytes > 0 {
                candidates.push((is_idle, bytes, connection.clone()));
            }
        }
        candidates.sort_by_key(|(is_idle, bytes, connection)| {
            (Reverse((*is_idle, *bytes)), connection.accepted)
        });

        // If the memory is in work that cannot be shed, the holder's ordinary requests must stay.
        let sheddable: usize = candidates.iter().map(|(_, bytes, _)| bytes).sum();
        let most = sheddable.saturating_sub(self.settings().node_budget / 16);
        let candidates = candidates
            .into_iter()
            .map(|(_, bytes, connection)| (bytes, connection));
        self.shed(candidates.collect(), to_free.min(most));
    }

    /// Sheds the first `candidates`, each with its bytes, until `excess` bytes are free.
    fn shed(&self, candidates: Vec<(usize, Arc<Connection>)>, mut excess: usize) {
        for (bytes, connection) in candidates {
            if excess == 0 {
                return;
            }
            excess = excess.saturating_sub(bytes);
            self.shed_connection(&connection);
        }
    }

    /// Closes a connection. If it has registered instances, only ends its unfinished requests.
    fn shed_connection(&self, connection: &Connection) {
        self.runtime()
            .meter()
            .counter(names::SHED_CONNECTIONS, &[])
            .increment(1);
        if self.is_provider(connection) {
            connection.memory.shed_requests();
        } else {
            self.close(connection, CloseReason::MemoryLimit);
        }
    }

    fn is_provider(&self, connection: &Connection) -> bool {
        let views = self.runtime().reader().views();
        views.count_publications(connection.id()) > 0
    }
}

/// The bytes to shed. That leaves an eighth of the limit free, so that rounds are rare.
fn excess(held: usize, limit: usize) -> usize {
    held.saturating_sub(limit - limit / 8)
}

/// Orders connections for shedding. Each is given with its address, its bytes and its age.
///
/// Addresses are cut back to the same level. Within an address, those go first that have held the
/// most memory for the longest time. So a starting SDK comes last, even behind a shared proxy.
fn order_unauthenticated<T>(mut connections: Vec<(QuotaKey, usize, u64, T)>) -> Vec<(usize, T)> {
    connections.sort_by_key(|(_, bytes, age, _)| *bytes as u64 * (age + 1));

    let mut levels = HashMap::<QuotaKey, usize>::new();
    let mut ranked = Vec::new();
    for (address, bytes, _, connection) in connections {
        let level = levels.entry(address).or_default();
        *level += bytes;
        ranked.push((*level, (bytes, connection)));
    }
    ranked.sort_by_key(|(level, _)| Reverse(*level));
    ranked.into_iter().map(|(_, entry)| entry).collect()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn a_new_connection_outlasts_the_old_and_the_large_ones_of_its_address() {
        let at = |host| QuotaKey::Anonymous(IpAddr::from([10, 0, 0, host]).into());
        let order = order_unauthenticated(vec![
            (at(1), 56, 10, "starting"),
            (at(1), 40, 5_000, "idle"),
            (at(1), 9_000, 5, "flooding"),
            (at(2), 40, 60_000, "elsewhere"),
        ]);
        let order = Vec::from_iter(order.into_iter().map(|(_, name)| name));
        assert_eq!(order, ["idle", "flooding", "starting", "elsewhere"]);
    }
}
