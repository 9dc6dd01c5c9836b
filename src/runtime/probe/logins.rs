//! Remembers failed MySQL logins, so that probes do not repeat them at their full rate.
//!
//! MySQL's connection-control plugin delays each failed login a second longer than the one before,
//! and the connection stays in use meanwhile. Frequent failures would take all connections.

use std::{collections::HashMap, time::Duration};

use compact_str::CompactString;
use roster_model::{Fingerprint, Probe};
use tokio::time::Instant;

use crate::probe::{error::ProbeError, mysql::MysqlLogin};

/// The bounds of the pause after a failed login.
const MIN_PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(3_600);
/// A server that takes this long to deny a login delays it on purpose. It is the plugin's minimum.
const THROTTLED: Duration = Duration::from_secs(1);
/// A record is dropped after this time without a login. It is above the longest probe interval.
const RETENTION: Duration = Duration::from_secs(3 * 3_600);

/// A server, and a hash of the credentials. So a corrected password is tried at once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Account(CompactString, u16, u64);

impl Account {
    pub(super) fn new(probe: &Probe, login: Option<&MysqlLogin<'_>>) -> Self {
        let mut credentials = Fingerprint::default();
        if let Some(login) = login {
            credentials.text(login.user);
            credentials.text(login.password);
        }
        Self(probe.ip.clone(), probe.port, credentials.finish())
    }
}

/// What the earlier logins to an account have shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LoginRecord {
    /// Whether the server accepts logins only over TLS.
    pub(super) needs_tls: bool,
    /// The last login, if it has failed.
    pub(super) failure: Option<FailedLogin>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailedLogin {
    /// What the probe reported. A check without a user passes although its login fails.
    verdict: Result<(), ProbeError>,
    retry_at: Instant,
    /// Since when the server has delayed each login.
    throttled_since: Option<Instant>,
}

impl LoginRecord {
    /// The verdict of the last login, as long as that must not be repeated.
    pub(super) fn verdict_during_pause(&self, now: Instant) -> Option<Result<(), ProbeError>> {
        let failure = self.failure.as_ref()?;
        (now < failure.retry_at).then(|| failure.verdict.clone())
    }

    /// Notes a login that has failed after `took`. While the server delays logins, the pause is a
    /// quarter of the time for which it has done so.
    pub(super) fn fail(&mut self, now: Instant, took: Duration, verdict: Result<(), ProbeError>) {
        let earlier = self.failure.take().and_then(|last| last.throttled_since);
        let throttled_since = (took >= THROTTLED).then(|| earlier.unwrap_or(now));
        let throttled_for = throttled_since.map_or(Duration::ZERO, |since| now - since);

        self.failure = Some(FailedLogin {
            verdict,
            retry_at: now + (throttled_for / 4).clamp(MIN_PAUSE, MAX_PAUSE),
            throttled_since,
        });
    }
}

/// The records of all accounts that have one, each with the time of its last login.
#[derive(Debug, Default)]
pub(super) struct LoginRecords(HashMap<Account, (LoginRecord, Instant)>);

impl LoginRecords {
    pub(super) fn get(&self, account: &Account) -> LoginRecord {
        let stored = self.0.get(account).map(|(record, _)| record.clone());
        stored.unwrap_or_default()
    }

    pub(super) fn set(&mut self, now: Instant, account: Account, record: LoginRecord) {
        if record == LoginRecord::default() {
            self.0.remove(&account);
            return;
        }

        // Old records make room before the table grows.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, (_, at)| now - *at < RETENTION);
        }
        self.0.insert(account, (record, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of logins in `length`, with a probe every second. `delay` is how long the server
    /// takes to deny the login with this number.
    fn logins_in(length: Duration, delay: fn(u64) -> Duration) -> u64 {
        let start = Instant::now();
        let mut record = LoginRecord::default();
        let mut logins = 0;
        for second in 0..length.as_secs() {
            let now = start + Duration::from_secs(second);
            if record.verdict_during_pause(now).is_none() {
                logins += 1;
                record.fail(now, delay(logins), Ok(()));
            }
        }
        logins
    }

    #[test]
    fn a_server_that_delays_logins_gets_ever_fewer() {
        let day = Duration::from_secs(86_400);
        let prompt = |_| Duration::from_millis(5);
        let delayed = |number: u64| Duration::from_secs(number.saturating_sub(3));

        assert_eq!(logins_in(day, prompt), 2 * 60 * 24);
        assert!((40..60).contains(&logins_in(day, delayed)));
    }
}
