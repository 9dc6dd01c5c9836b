//! Remembers which requests were rejected, so that an operator sees which clients lack a
//! permission.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
    net::{IpAddr, Ipv4Addr},
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::acl::{AccessTarget, Account, OperationId};
use roster_model::{Millis, Now, Tick};
use serde_json::{Value, json};

use crate::{
    AuthError,
    audit::{AuditEntry, USER_EXISTS},
};

/// The maximum number of different rejections that are remembered.
const MAX_REJECTIONS: usize = 1_000;
/// The target of the rejections that were merged to make room.
const OTHER_TARGETS: &str = "other targets";
/// A rejection that repeats is logged once in this time.
const LOG_PAUSE: Millis = 60_000;

/// Rejected requests of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Why they were rejected.
    pub why: AuthError,
    /// What was asked for.
    pub operation: OperationId,
    /// What it was for.
    pub target: String,
    /// Address of the client. Unspecified if rejections from several were merged.
    pub from: IpAddr,
    /// Whether a person sent all of them, with a browser or the command line.
    pub is_interactive: bool,
    /// Whether they were failed logins of a user that exists.
    pub is_guess: bool,
    /// How many there were.
    pub count: u64,
    /// Wall clock time of the last one, in milliseconds since 1970.
    pub last: Millis,
    last_tick: Tick,
    logged_at: Tick,
    /// How many of them are in the audit log.
    audited_count: u64,
}

impl Rejection {
    /// Whether an application tried to register an instance.
    fn is_registration(&self) -> bool {
        use OperationId::{BeatInstance, RegisterInstance, RegisterOrBeatInstance};

        matches!(
            self.operation,
            RegisterInstance | RegisterOrBeatInstance | BeatInstance
        ) && !self.is_interactive
    }

    /// The service for which an application tried to register an instance, if it did.
    pub(super) fn registered_service(&self) -> Option<roster_model::ServiceKey> {
        if !self.is_registration() {
            return None;
        }
        let (namespace, rest) = self.target.split_once(':')?;
        let prefix = roster_model::ResourceKind::Services.prefix();
        let (group, name) = rest.split_once(format!(":{prefix}").as_str())?;
        roster_model::ServiceKey::new(namespace, group, name).ok()
    }

    /// One request, rejected at `now`.
    pub(super) fn new(
        now: Now,
        why: &AuthError,
        operation: OperationId,
        target: &AccessTarget,
        from: IpAddr,
    ) -> Self {
        Self {
            why: why.clone(),
            operation,
            target: target.to_string(),
            from,
            is_interactive: false,
            is_guess: false,
            count: 1,
            last: now.wall,
            last_tick: now.tick,
            logged_at: now.tick,
            audited_count: 0,
        }
    }

    /// Counts the requests of `other` too.
    fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.audited_count += other.audited_count;
        self.last = self.last.max(other.last);
        self.last_tick = self.last_tick.max(other.last_tick);
        // It counts as interactive only if a person sent every one of these requests.
        self.is_interactive &= other.is_interactive;
        self.is_guess |= other.is_guess;
        if self.from != other.from {
            self.from = Ipv4Addr::UNSPECIFIED.into();
        }
    }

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
type RejectionKey = (IpAddr, &'static str, String, String);

#[derive(Default)]
pub(super) struct Rejections(Mutex<RejectionTable>);

#[derive(Default)]
struct RejectionTable {
    recent: BTreeMap<RejectionKey, Rejection>,
    /// Those that had to leave `recent`, by operation and target. Only guesses keep their target,
    /// so there is one entry for each operation and for each user.
    merged: BTreeMap<(&'static str, String), Rejection>,
}

/// The user who was denied. `None` if the request was rejected for another reason than a missing
/// permission.
fn denied_user(why: &AuthError) -> Option<Account> {
    if let AuthError::Denied(user) = why {
        Some(user.clone())
    } else {
        None
    }
}

impl RejectionTable {
    /// Frees one place in the full table: merges the oldest rejection of the caller that has the
    /// most, so that one caller cannot push out the rejections of others. Returns the address and
    /// the user of that caller.
    fn make_room(&mut self) -> Option<(IpAddr, Option<Account>)> {
        let mut callers = BTreeMap::new();
        for (kind, rejection) in &self.recent {
            let age = Reverse((rejection.last_tick, kind));
            let (count, oldest) = callers
                .entry((rejection.from, denied_user(&rejection.why)))
                .or_insert((0, age));
            *count += 1;
            *oldest = age.max(*oldest);
        }
        let (caller, (_, Reverse((_, oldest)))) =
            callers.into_iter().max_by_key(|(_, rank)| *rank)?;

        let mut rejection = self.recent.remove(&oldest.clone())?;
        if !rejection.is_guess {
            rejection.target = OTHER_TARGETS.to_owned();
        }
        match self
            .merged
            .entry((rejection.operation.name(), rejection.target.clone()))
        {
            Entry::Vacant(entry) => drop(entry.insert(rejection)),
            Entry::Occupied(entry) => {
                let merged = entry.into_mut();
                // The records must not blame one user for the requests of others.
                if denied_user(&merged.why) != denied_user(&rejection.why) {
                    merged.why = AuthError::NoLogin;
                }
                merged.add(&rejection);
            }
        }
        Some(caller)
    }
}

impl Rejections {
    /// Counts a rejected request together with equal earlier ones, for operators and the audit
    /// log. Logs it the first time, and then at most once a minute. The new rejections of a
    /// caller that has filled the table are not logged at first, unless they are guesses.
    pub(super) fn note(&self, new: Rejection) {
        let key = (
            new.from,
            new.operation.name(),
            new.target.clone(),
            new.why.to_string(),
        );
        let mut table = self.0.lock();

        let to_log = if let Some(rejection) = table.recent.get_mut(&key) {
            rejection.add(&new);
            let is_reminder_due = new.last_tick.since(rejection.logged_at) >= LOG_PAUSE;
            is_reminder_due.then(|| {
                rejection.logged_at = new.last_tick;
                rejection.clone()
            })
        } else {
            // A caller that fills the table with ever new rejections must not fill the log, too.
            let is_flooding = table.recent.len() >= MAX_REJECTIONS
                && table.make_room() == Some((new.from, denied_user(&new.why)));
            table.recent.insert(key, new.clone());
            (!is_flooding || new.is_guess).then_some(new)
        };

        // Other requests do not wait for the log.
        drop(table);
        if let Some(rejection) = to_log {
            rejection.log();
        }
    }

    /// Returns the rejections that are not in the audit log yet, each with its count since the
    /// last call, and marks them as audited.
    pub(super) fn take_unaudited(&self) -> Vec<Rejection> {
        let mut unaudited = Vec::new();
        let RejectionTable { recent, merged } = &mut *self.0.lock();
        for rejection in recent.values_mut().chain(merged.values_mut()) {
            if rejection.count > rejection.audited_count {
                let count = rejection.count - rejection.audited_count;
                rejection.audited_count = rejection.count;
                unaudited.push(Rejection {
                    count,
                    ..rejection.clone()
                });
            }
        }
        unaudited
    }

    /// The remembered rejections of applications that tried to register an instance at `target`.
    pub(super) fn of_registrations(&self, target: &AccessTarget) -> Vec<Rejection> {
        let target = target.to_string();
        let table = self.0.lock();
        let matching = table
            .recent
            .values()
            .filter(|rejection| rejection.is_registration() && rejection.target == target);
        matching.cloned().collect()
    }

    /// All remembered rejections, the newest first.
    pub(super) fn all(&self) -> Vec<Rejection> {
        let table = self.0.lock();
        let mut rejections =
            Vec::from_iter(table.recent.values().chain(table.merged.values()).cloned());
        drop(table);
        rejections.sort_by_key(|rejection| Reverse(rejection.last_tick));
        rejections
    }
}

impl From<&Rejection> for AuditEntry {
    fn from(rejection: &Rejection) -> Self {
        let user = denied_user(&rejection.why);
        let mut request = json!({"reason": rejection.why.to_string()});
        if rejection.is_guess {
            request[USER_EXISTS] = true.into();
        }
        Self {
            id: None,
            at: rejection.last,
            user: user.as_ref().map(|user| user.name().clone()),
            display_name: user.as_ref().and_then(Account::display_name),
            from: rejection.from,
            agent: CompactString::default(),
            operation: rejection.operation.name().into(),
            namespace: namespace_in(&rejection.target).map(Into::into),
            target: rejection.target.as_str().into(),
            request,
            before: Value::Null,
            after: Value::Null,
            status: 403,
            count: rejection.count,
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

    fn failed_login(at: u64, user: &str, host: u8) -> Rejection {
        let now = Now {
            tick: Tick(at),
            wall: at,
        };
        let (target, from) = (AccessTarget::Account(user.into()), [127, 0, 0, host].into());
        Rejection {
            is_guess: user == "nacos",
            ..Rejection::new(now, &AuthError::NoLogin, OperationId::Login, &target, from)
        }
    }

    fn counts(rejections: &[Rejection]) -> Vec<u64> {
        rejections.iter().map(|rejection| rejection.count).collect()
    }

    #[test]
    fn repeated_rejections_are_counted_and_audited_once() {
        let rejections = Rejections::default();
        rejections.note(failed_login(1, "ann", 1));
        rejections.note(failed_login(2, "ann", 1));
        assert_eq!(counts(&rejections.all()), [2]);
        assert_eq!(counts(&rejections.take_unaudited()), [2]);

        rejections.note(failed_login(3, "ann", 1));
        assert_eq!(counts(&rejections.take_unaudited()), [1]);
        assert!(rejections.take_unaudited().is_empty());
    }

    #[test]
    fn one_caller_hides_neither_earlier_nor_later_rejections() {
        let rejections = Rejections::default();
        rejections.note(failed_login(0, "early", 1));
        for at in 1..=1_005 {
            rejections.note(failed_login(at, &at.to_string(), 2));
        }
        rejections.note(failed_login(2_000, "late", 3));

        let times = Vec::from_iter(rejections.all().iter().map(|rejection| rejection.last));
        assert_eq!(times.len(), MAX_REJECTIONS + 1);
        assert_eq!(
            (times[0], times[1], times[MAX_REJECTIONS]),
            (2_000, 1_005, 0)
        );
    }

    #[test]
    fn a_flood_loses_no_count_and_hides_no_guess() {
        let rejections = Rejections::default();
        for at in 0..1_220 {
            let user = if at < 20 {
                "nacos".to_owned()
            } else {
                at.to_string()
            };
            rejections.note(failed_login(at, &user, 1));
        }

        let mut audited = rejections.take_unaudited();
        assert_eq!(counts(&audited).iter().sum::<u64>(), 1_220);
        audited.retain(|rejection| rejection.target == "user nacos");
        assert_eq!(counts(&audited), [20]);
        assert_eq!(audited[0].from, IpAddr::from([127, 0, 0, 1]));
    }
}
