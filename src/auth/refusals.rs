//! Remembers which requests were refused, so that an operator sees which clients lack a permission.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::acl::{AccessTarget, Account, OperationId};
use roster_model::{Millis, Now, Tick};
use serde_json::{Value, json};

use crate::{AuthError, audit::AuditEntry};

/// The maximum number of different refusals that are remembered.
const MAX_REFUSALS: usize = 1_000;
/// A refusal that repeats is logged once in this time.
const LOG_PAUSE: Millis = 60_000;

/// Refused requests of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Why they were refused.
    pub why: AuthError,
    /// What was asked for.
    pub operation: OperationId,
    /// What it was for.
    pub target: String,
    /// Address of the client.
    pub from: IpAddr,
    /// Whether a person sent all of them, with a browser or the command line.
    pub is_interactive: bool,
    /// How many there were.
    pub count: u64,
    /// Wall clock time of the last one, in milliseconds since 1970.
    pub last: Millis,
    last_tick: Tick,
    logged_at: Tick,
    /// How many of them are in the audit trail.
    audited_count: u64,
}

impl Refusal {
    fn log(&self) {
        tracing::warn!(
            from = %self.from,
            operation = self.operation.name(),
            target = self.target,
            count = self.count,
            // As a text, so that the log escapes what came from the caller.
            reason = self.why.to_string(),
            "a client has no permission"
        );
    }
}

/// From where, which operation, for what, and why.
type RefusalKey = (IpAddr, &'static str, String, String);

#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<RefusalKey, Refusal>>);

/// The user who was denied. `None` if the request was refused for another reason than a missing
/// permission.
fn denied_user(why: &AuthError) -> Option<Account> {
    if let AuthError::Denied(user) = why {
        Some(user.clone())
    } else {
        None
    }
}

/// Frees one place in the full table: forgets the oldest refusal of the caller that has the most,
/// so that one caller cannot push out the refusals of others. Returns the address and the user of
/// that caller.
fn make_room(table: &mut BTreeMap<RefusalKey, Refusal>) -> Option<(IpAddr, Option<Account>)> {
    let mut callers = BTreeMap::new();
    for (kind, refusal) in &*table {
        let age = Reverse((refusal.last_tick, kind));
        let (count, oldest) = callers
            .entry((refusal.from, denied_user(&refusal.why)))
            .or_insert((0, age));
        *count += 1;
        *oldest = age.max(*oldest);
    }
    let (caller, (_, Reverse((_, oldest)))) = callers.into_iter().max_by_key(|(_, rank)| *rank)?;
    table.remove(&oldest.clone());
    Some(caller)
}

impl Refusals {
    /// Counts a refused request together with equal earlier ones, for operators and the audit
    /// trail. Logs it the first time, and then at most once a minute. If the table is full, an old
    /// refusal is forgotten, and the new refusals of the caller that has filled the table are not
    /// logged at first.
    pub(super) fn note(
        &self,
        now: Now,
        why: &AuthError,
        operation: OperationId,
        target: &AccessTarget,
        from: IpAddr,
        is_interactive: bool,
    ) {
        let target = target.to_string();
        let key = (from, operation.name(), target.clone(), why.to_string());
        let mut table = self.0.lock();
        let is_new = !table.contains_key(&key);

        // A caller that fills the table with ever new refusals must not fill the log, too.
        let mut is_flooding = false;
        if is_new && table.len() >= MAX_REFUSALS {
            let heaviest_caller = make_room(&mut table);
            is_flooding = heaviest_caller == Some((from, denied_user(why)));
        }

        let refusal = table.entry(key).or_insert_with(|| Refusal {
            why: why.clone(),
            operation,
            target,
            from,
            is_interactive,
            count: 0,
            last: now.wall,
            last_tick: now.tick,
            logged_at: now.tick,
            audited_count: 0,
        });
        refusal.count += 1;
        refusal.last = now.wall;
        refusal.last_tick = now.tick;
        // It counts as interactive only if a person sent every one of these requests.
        refusal.is_interactive &= is_interactive;

        let is_reminder_due = now.tick.since(refusal.logged_at) >= LOG_PAUSE;
        let is_first_report_due = is_new && !is_flooding;
        if is_first_report_due || is_reminder_due {
            refusal.logged_at = now.tick;
            // Log a copy, so that other requests do not wait for the lock meanwhile.
            let copy = refusal.clone();
            drop(table);
            copy.log();
        }
    }

    /// Returns the refusals that are not in the audit trail yet, each with its count since the last
    /// call, and marks them as audited.
    pub(super) fn take_unaudited(&self) -> Vec<Refusal> {
        let mut unaudited = Vec::new();
        for refusal in self.0.lock().values_mut() {
            if refusal.count > refusal.audited_count {
                let count = refusal.count - refusal.audited_count;
                refusal.audited_count = refusal.count;
                unaudited.push(Refusal {
                    count,
                    ..refusal.clone()
                });
            }
        }
        unaudited
    }

    /// All remembered refusals, the newest first.
    pub(super) fn all(&self) -> Vec<Refusal> {
        let mut refusals: Vec<Refusal> = self.0.lock().values().cloned().collect();
        refusals.sort_by_key(|refusal| Reverse(refusal.last_tick));
        refusals
    }
}

impl From<&Refusal> for AuditEntry {
    fn from(refusal: &Refusal) -> Self {
        let user = denied_user(&refusal.why);
        Self {
            id: None,
            at: refusal.last,
            user: user.as_ref().map(|user| user.name().clone()),
            display_name: user.as_ref().and_then(Account::display_name),
            from: refusal.from,
            agent: CompactString::default(),
            operation: refusal.operation.name().into(),
            namespace: namespace_in(&refusal.target).map(Into::into),
            target: refusal.target.as_str().into(),
            request: json!({"refused": refusal.why.to_string()}),
            before: Value::Null,
            after: Value::Null,
            status: 403,
            count: refusal.count,
        }
    }
}

/// The namespace in a target that names services or configs. Other targets begin with a word and a
/// space, such as `user bob`.
fn namespace_in(target: &str) -> Option<&str> {
    let (namespace, _) = target.split_once(':')?;
    (!namespace.contains(' ')).then_some(namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_refusals_are_counted_and_their_number_is_bounded() {
        let refusals = Refusals::default();
        let now = Now {
            tick: Tick(5),
            wall: 7,
        };
        let note = |from: [u8; 4]| {
            refusals.note(
                now,
                &AuthError::NoLogin,
                OperationId::ListInstances,
                &AccessTarget::Server,
                from.into(),
                false,
            );
        };

        note([10, 0, 0, 1]);
        note([10, 0, 0, 1]);
        let counts =
            |all: Vec<Refusal>| all.iter().map(|refusal| refusal.count).collect::<Vec<_>>();
        assert_eq!(
            (counts(refusals.all()), counts(refusals.take_unaudited())),
            (vec![2], vec![2])
        );

        note([10, 0, 0, 1]);
        assert_eq!(
            (
                counts(refusals.take_unaudited()),
                counts(refusals.take_unaudited())
            ),
            (vec![1], vec![])
        );

        for host in 0..MAX_REFUSALS as u16 + 10 {
            let [high, low] = host.to_be_bytes();
            note([10, 1, high, low]);
        }
        assert_eq!(refusals.all().len(), MAX_REFUSALS);
    }

    #[test]
    fn one_caller_hides_neither_earlier_nor_later_refusals() {
        let refusals = Refusals::default();
        let note = |at: u64, host: u8| {
            let (now, target) = (
                Now {
                    tick: Tick(at),
                    wall: at,
                },
                AccessTarget::Account(at.to_string().into()),
            );
            refusals.note(
                now,
                &AuthError::NoLogin,
                OperationId::Login,
                &target,
                [127, 0, 0, host].into(),
                false,
            );
        };
        note(0, 1);
        (1..=1_005).for_each(|at| note(at, 2));
        note(2_000, 3);
        let times: Vec<Millis> = refusals.all().iter().map(|refusal| refusal.last).collect();
        assert_eq!(
            (times[0], times[1], times[MAX_REFUSALS - 1]),
            (2_000, 1_005, 0)
        );
    }
}
