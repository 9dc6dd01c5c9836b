//! Divides `max_inflight_bytes` among the callers of a node. `docs/design/load.md` gives the reasons.
//!
//! As in a [`Quota`](crate::Quota), a caller gets three quarters of what the others leave. But the
//! classes have an order, so that a burst in a later one takes no room from an earlier one:
//!
//! 1. Connections and streams share seven eighths of the memory.
//! 2. Requests share what these leave.
//! 3. Unauthenticated callers together get what is left then.

use std::{
    collections::HashMap,
    ops::{Index, IndexMut},
};

use crate::{QuotaKey, fair_share::share};

/// What a client keeps open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray, strum::Display)]
pub enum MemoryClass {
    /// Connections with their buffers.
    #[strum(to_string = "connections")]
    Connections,
    /// Long polls, watches and xDS streams.
    #[strum(to_string = "long polls, watches and xDS streams")]
    Streams,
    /// Other requests, until their responses are sent.
    #[strum(to_string = "requests and responses in progress")]
    Requests,
}

/// Bytes for each [`MemoryClass`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage([usize; 3]);

impl Usage {
    /// So many `bytes` of one class, and none of the others.
    pub(super) fn of(class: MemoryClass, bytes: usize) -> Self {
        let mut usage = Self::default();
        usage[class] = bytes;
        usage
    }

    pub(super) fn sum(self) -> usize {
        self.0.iter().sum()
    }

    pub(super) fn long_lived(self) -> usize {
        self[MemoryClass::Connections] + self[MemoryClass::Streams]
    }

    pub(super) fn replace(&mut self, before: Self, after: Self) {
        for (index, bytes) in self.0.iter_mut().enumerate() {
            *bytes = *bytes + after.0[index] - before.0[index];
        }
    }
}

impl Index<MemoryClass> for Usage {
    type Output = usize;

    fn index(&self, class: MemoryClass) -> &usize {
        &self.0[class as usize]
    }
}

impl IndexMut<MemoryClass> for Usage {
    fn index_mut(&mut self, class: MemoryClass) -> &mut usize {
        &mut self.0[class as usize]
    }
}

/// Replaces a part of the usage of `caller`, and removes its entry if nothing is left.
pub(super) fn replace_usage(
    by_caller: &mut HashMap<QuotaKey, Usage>,
    caller: &QuotaKey,
    before: Usage,
    after: Usage,
) {
    let held = by_caller.entry(caller.clone()).or_default();
    held.replace(before, after);
    if held.sum() == 0 {
        by_caller.remove(caller);
    }
}

/// Who holds how much memory. All amounts are in bytes.
#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) capacity: usize,
    authenticated: Usage,
    unauthenticated: Usage,
    by_caller: HashMap<QuotaKey, Usage>,
}

impl Ledger {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            authenticated: Usage::default(),
            unauthenticated: Usage::default(),
            by_caller: HashMap::new(),
        }
    }

    /// Replaces a part of what `caller` holds. Checks no limit.
    pub(super) fn replace(&mut self, caller: &QuotaKey, before: Usage, after: Usage) {
        let total = match caller {
            QuotaKey::Anonymous(_) => &mut self.unauthenticated,
            _ => &mut self.authenticated,
        };
        total.replace(before, after);
        replace_usage(&mut self.by_caller, caller, before, after);
    }

    pub(super) fn held(&self, caller: &QuotaKey) -> Usage {
        self.by_caller.get(caller).copied().unwrap_or_default()
    }

    /// The most that `caller` may hold of a class.
    pub(super) fn limit(&self, caller: &QuotaKey, class: MemoryClass) -> usize {
        let own = self.held(caller);
        if let QuotaKey::Anonymous(_) = caller {
            let free = self.unauthenticated_capacity();
            let free = free.saturating_sub(self.unauthenticated.sum());
            return (own[class] + free).min(self.largest_message(caller, class));
        }

        let (_, long_lived) = self.long_lived_level(caller);
        match class {
            MemoryClass::Connections => long_lived.saturating_sub(own[MemoryClass::Streams]),
            // The rest is for further connections of the same user.
            MemoryClass::Streams => share(long_lived, own[MemoryClass::Connections]),
            MemoryClass::Requests => {
                // Others may hold memory that cannot be shed. Addresses are too many for a minimum.
                let is_user = matches!(caller, QuotaKey::User(_));
                let minimum = if is_user { self.capacity / 32 } else { 0 };
                share(self.capacity, self.authenticated.sum() - own[class]).max(minimum)
            }
        }
    }

    /// What an authenticated `caller` holds in connections and streams together, and its share.
    pub(super) fn long_lived_level(&self, caller: &QuotaKey) -> (usize, usize) {
        let own = self.held(caller).long_lived();
        let others = self.authenticated.long_lived() - own;
        (own, share(self.capacity - self.capacity / 8, others))
    }

    /// The most that one message counts with. So even a larger one passes on a quiet node.
    pub(super) fn largest_message(&self, caller: &QuotaKey, class: MemoryClass) -> usize {
        match (caller, class) {
            (QuotaKey::Anonymous(_), _) => self.capacity / 16,
            (_, MemoryClass::Requests) => self.capacity / 2,
            _ => self.capacity / 4,
        }
    }

    fn unauthenticated_capacity(&self) -> usize {
        let free = self.capacity.saturating_sub(self.authenticated.sum());
        free.max(self.capacity / 8)
    }

    /// What all unauthenticated callers hold, and the level above which they are shed.
    pub(super) fn unauthenticated_level(&self) -> (usize, usize) {
        let limit = share(self.unauthenticated_capacity(), 0);
        (self.unauthenticated.sum(), limit)
    }

    /// Whether unauthenticated callers exceed their shared limit.
    pub(super) fn is_unauthenticated_exceeded(&self) -> bool {
        let (held, limit) = self.unauthenticated_level();
        held > limit
    }

    /// What counts against the limit of `caller` for connections, streams and short messages, and
    /// that limit.
    pub(super) fn level(&self, caller: &QuotaKey, class: MemoryClass) -> (usize, usize) {
        match caller {
            QuotaKey::Anonymous(_) => self.unauthenticated_level(),
            _ => (self.held(caller)[class], self.limit(caller, class)),
        }
    }

    /// Whether `caller` is above that limit.
    pub(super) fn is_exceeded(&self, caller: &QuotaKey, class: MemoryClass) -> bool {
        let (held, limit) = self.level(caller, class);
        held > limit
    }

    /// The authenticated caller that holds the most of a class.
    pub(super) fn largest(&self, class: MemoryClass) -> Option<&QuotaKey> {
        let callers = self.by_caller.iter();
        let callers = callers.filter(|(caller, _)| !matches!(caller, QuotaKey::Anonymous(_)));
        let (caller, held) = callers.max_by_key(|(_, held)| held[class])?;
        (held[class] > 0).then_some(caller)
    }

    /// The address whose unauthenticated callers hold the most.
    pub(super) fn largest_unauthenticated(&self) -> Option<&QuotaKey> {
        let callers = self.by_caller.iter();
        let callers = callers.filter(|(caller, _)| matches!(caller, QuotaKey::Anonymous(_)));
        Some(callers.max_by_key(|(_, held)| held.sum())?.0)
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray;

    use super::{
        MemoryClass::{Connections, Requests, Streams},
        *,
    };
    use crate::Source;

    const STRANGER: fn() -> QuotaKey = || QuotaKey::Anonymous(Source::default());

    fn user(name: &str) -> QuotaKey {
        QuotaKey::User(name.into())
    }

    fn fill(ledger: &mut Ledger, caller: &QuotaKey, class: MemoryClass) {
        let (held, limit) = ledger.level(caller, class);
        let more = Usage::of(class, limit.saturating_sub(held));
        ledger.replace(caller, Usage::default(), more);
    }

    #[test]
    fn streams_leave_room_for_the_connections_and_requests_of_their_user() {
        let mut ledger = Ledger::new(512);
        fill(&mut ledger, &user("mesh"), Streams);
        assert_eq!(ledger.held(&user("mesh"))[Streams], 252);
        assert_eq!(ledger.limit(&user("mesh"), Connections), 84);
        assert_eq!(ledger.limit(&user("mesh"), Requests), 195);
    }

    #[test]
    fn no_number_of_users_takes_the_room_for_requests() {
        let mut ledger = Ledger::new(512);
        for number in 0..100 {
            fill(&mut ledger, &user(&number.to_string()), Streams);
            fill(&mut ledger, &user(&number.to_string()), Connections);
        }
        assert_eq!(ledger.limit(&user("0"), Requests), 48);
    }

    #[test]
    fn a_burst_of_requests_or_of_strangers_takes_no_room_from_connections() {
        let mut ledger = Ledger::new(512);
        fill(&mut ledger, &STRANGER(), Connections);
        assert_eq!(ledger.limit(&user("ann"), Requests), 384);

        fill(&mut ledger, &user("bob"), Requests);
        assert_eq!(ledger.limit(&user("ann"), Connections), 336);
        assert_eq!(ledger.unauthenticated_level(), (384, 96));
    }

    #[test]
    fn a_user_above_its_limit_leaves_the_others_a_minimum() {
        let mut ledger = Ledger::new(512);
        ledger.replace(&user("ann"), Usage::default(), Usage::of(Requests, 600));
        assert_eq!(ledger.limit(&user("bob"), Requests), 16);
    }

    #[test]
    fn a_caller_that_holds_nothing_is_forgotten() {
        let mut ledger = Ledger::new(512);
        for &class in MemoryClass::VARIANTS {
            ledger.replace(&user("ann"), Usage::default(), Usage::of(class, 7));
            assert_eq!(ledger.largest(class), Some(&user("ann")));
            ledger.replace(&user("ann"), Usage::of(class, 7), Usage::default());
        }
        assert!(ledger.by_caller.is_empty());
    }
}
