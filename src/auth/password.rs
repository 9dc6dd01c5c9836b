//! Hashes and checks passwords.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use argon2::{
    Argon2,
    password_hash::{PasswordHasher, PasswordVerifier, phc::PasswordHash},
};
use compact_str::CompactString;
use futures_util::future::{BoxFuture, FutureExt, Shared, TryFutureExt};
use parking_lot::Mutex;
use ring::hmac;
use roster_model::limits;
use roster_runtime::{
    FairPermit, FairQueue, KeyedLock, QuotaKey,
    admission::Admission,
    metrics::{Meter, names},
};
use thiserror::Error;
use tokio::time::{Instant, timeout, timeout_at};

/// Longest password, in bytes. Nacos has the same limit, because bcrypt ignores all further bytes.
pub const PASSWORD_BYTES: usize = 72;
/// The maximum number of checked passwords that are remembered.
const MAX_CACHED_CHECKS: usize = 10_000;
/// Shortest password that the console and the command line set, in characters. The API of Nacos
/// accepts any.
pub const PASSWORD_CHARACTERS: usize = 8;
/// How long a check waits for its permit.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
/// Checked for unknown users, so that the time of the answer does not tell whether a user exists.
/// Nobody knows the password.
const DUMMY_HASH: &str = "$argon2id$v=19$m=19456,t=2,\
                          p=1$c29tZXNhbHRmb3Jub2JvZHk$0000000000000000000000000000000000000000000";

/// A password cannot be hashed or checked now.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PasswordError {
    /// Too many passwords are being checked.
    #[error("too many concurrent logins; try again in a moment")]
    Busy,
    /// The password is empty or too long.
    #[error("a password must have 1 to {PASSWORD_BYTES} bytes")]
    Length,
    /// The new password is too easy to guess.
    #[error("a new password must have at least {PASSWORD_CHARACTERS} characters")]
    Short,
    /// The system has no random numbers, or no thread for the work.
    #[error("cannot hash the password: {0}")]
    System(String),
}

impl From<getrandom::Error> for PasswordError {
    fn from(error: getrandom::Error) -> Self {
        Self::System(error.to_string())
    }
}

/// Rejects a new password that has fewer than 8 characters, or is too long to be hashed. Roster's
/// own API and commands check this; the Nacos API accepts shorter passwords.
pub fn check_new_password(password: &str) -> Result<(), PasswordError> {
    if password.chars().count() < PASSWORD_CHARACTERS {
        Err(PasswordError::Short)
    } else if password.len() > PASSWORD_BYTES {
        Err(PasswordError::Length)
    } else {
        Ok(())
    }
}

/// Identifies a login and the hash that it was checked against.
type LoginDigest = [u8; 32];

/// A check that has started. Any number of callers can wait for its result.
type Check = Shared<BoxFuture<'static, Result<bool, PasswordError>>>;

/// Checks passwords, and remembers the results. The Node SDK sends its password with each request,
/// and a check takes tens of milliseconds of CPU time.
///
/// A result never expires, because its key includes the stored hash. So a user who has logged in
/// once never waits behind a flood of wrong logins, even if that comes from the same proxy.
pub(crate) struct Passwords {
    /// A random key for the fingerprints. So the memory of this process contains no password that
    /// can be guessed offline.
    key: hmac::Key,
    checked: Arc<Mutex<HashMap<LoginDigest, bool>>>,
    /// The check that started last. It may still be running.
    latest: Mutex<Option<(LoginDigest, Check)>>,
    /// One password is checked at a time. Addresses are scheduled fairly, and so are the user names
    /// within an address.
    queue: FairQueue,
    admission: Arc<Admission>,
    meter: Meter,
    names: KeyedLock<(IpAddr, CompactString)>,
}

impl Passwords {
    /// Creates a checker with an empty cache. `key` is a random secret from which the cache keys
    /// are derived.
    pub(crate) fn new(key: &[u8], admission: Arc<Admission>, meter: Meter) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        Self {
            key,
            admission,
            meter,
            checked: Arc::default(),
            latest: Mutex::default(),
            queue: FairQueue::default(),
            names: KeyedLock::default(),
        }
    }

    /// Whether `password` matches `hash`. `None` stands for an unknown user, whose check takes just
    /// as long and fails.
    ///
    /// Results are cached, and other checks run one at a time because hashing is slow. Fails with
    /// `Busy` if the permit is not granted in time, unless the same login is being checked.
    pub(crate) async fn check(
        &self,
        from: IpAddr,
        user: &str,
        password: &str,
        hash: Option<&str>,
    ) -> Result<bool, PasswordError> {
        if password.len() > PASSWORD_BYTES || user.len() > limits::ACCOUNT_NAME {
            return Ok(false);
        }
        let fingerprint = self.fingerprint([hash.unwrap_or(DUMMY_HASH), user, password]);
        if let Some(is_right) = self.known_result(&fingerprint).await {
            return Ok(is_right);
        }

        // After a restart many clients send the same password at the same time. One check is enough
        // for all of them, so each looks for a result again when it leaves a queue, even by a
        // timeout. The first queue has the logins with this name from this address.
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let name = timeout_at(deadline, self.names.lock((from, user.into()))).await;
        if let Some(is_right) = self.known_result(&fingerprint).await {
            return Ok(is_right);
        }
        let _name = name.map_err(|_| self.throttled())?;

        // The second queue has all addresses.
        let quota_key = QuotaKey::Anonymous(from.into());
        let permit = timeout_at(deadline, self.queue.acquire(quota_key)).await;
        if let Some(is_right) = self.known_result(&fingerprint).await {
            return Ok(is_right);
        }

        self.hash_and_compare(
            permit.map_err(|_| self.throttled())?,
            fingerprint,
            password,
            hash,
        )
        .await
    }

    /// Counts a check that has not got its permit in time, and returns its error.
    fn throttled(&self) -> PasswordError {
        self.meter
            .counter(names::REJECTED_MESSAGES, &[("budget", "passwords")])
            .increment(1);
        PasswordError::Busy
    }

    /// The slow part of [`Self::check`]: compares on a blocking thread, and caches the result.
    fn hash_and_compare(
        &self,
        permit: FairPermit,
        fingerprint: LoginDigest,
        password: &str,
        hash: Option<&str>,
    ) -> Check {
        let user_exists = hash.is_some();
        let hash = hash.unwrap_or(DUMMY_HASH).to_owned();
        let password = password.to_owned();
        let admission = self.admission.clone();
        let checked = self.checked.clone();

        // Locked before the check starts. Otherwise it could end, and the next one be overwritten.
        let mut latest = self.latest.lock();
        let check = off_thread(move || {
            // The hash comes first, so that an unknown user takes just as long.
            let began = Instant::now();
            let is_right = matches_hash(&password, &hash) && user_exists;

            // Cache the result before the permit is released, and even if the caller has gone, so
            // that nobody repeats this check.
            remember(&mut checked.lock(), fingerprint, is_right);

            // Right passwords need no throttle: there is only one for each user, and it is
            // remembered.
            if !is_right {
                throttle(&admission, permit, began.elapsed());
            }
            is_right
        });
        let check = check.boxed().shared();
        *latest = Some((fingerprint, check.clone()));
        check
    }

    /// Hashes a new password on a blocking thread, when the quota key `by` has its permit. Fails
    /// with `Busy` if the permit is not granted in time, and with `Length` if the password is empty
    /// or too long.
    pub(crate) fn hash<'a>(
        &'a self,
        by: QuotaKey,
        password: &'a str,
    ) -> BoxFuture<'a, Result<String, PasswordError>> {
        Box::pin(async move {
            let password = password.to_owned();
            let permit = timeout(QUEUE_TIMEOUT, self.queue.acquire(by))
                .await
                .map_err(|_| self.throttled())?;
            let admission = self.admission.clone();
            off_thread(move || {
                let began = Instant::now();
                let hash = hash_password(&password);
                throttle(&admission, permit, began.elapsed());
                hash
            })
            .await?
        })
    }

    /// The cache key for a stored hash, a user and a password. It is an HMAC, so that the cache
    /// contains no password.
    fn fingerprint(&self, parts: [&str; 3]) -> LoginDigest {
        let mut context = hmac::Context::with_key(&self.key);
        for part in parts {
            context.update(&part.len().to_le_bytes());
            context.update(part.as_bytes());
        }
        let tag = context.sign();
        std::array::from_fn(|at| tag.as_ref()[at])
    }

    /// The result of an earlier check of this login. Waits if that check is still running.
    async fn known_result(&self, fingerprint: &LoginDigest) -> Option<bool> {
        let cached = || self.checked.lock().get(fingerprint).copied();
        if let Some(is_right) = cached() {
            return Some(is_right);
        }
        let latest = self.latest.lock().clone();
        match latest {
            Some((login, check)) if login == *fingerprint => check.await.ok(),
            // The check may have ended, and another one begun, since the cache was read.
            _ => cached(),
        }
    }
}

/// Caches the result of a check. A full cache first forgets the wrong passwords, and then all.
fn remember(cache: &mut HashMap<LoginDigest, bool>, fingerprint: LoginDigest, is_right: bool) {
    if cache.len() >= MAX_CACHED_CHECKS {
        cache.retain(|_, is_right| *is_right);
    }
    if cache.len() >= MAX_CACHED_CHECKS {
        cache.clear();
    }
    cache.insert(fingerprint, is_right);
}

/// Releases the permit to hash, after work that `took` this long. If the node is saturated, a
/// background task keeps the permit for three times as long, because hashing competes with the
/// worker threads. That pause is at most half of [`QUEUE_TIMEOUT`], so that one wrong password does
/// not make the next caller time out.
fn throttle(admission: &Admission, permit: FairPermit, took: Duration) {
    if admission.is_saturated() {
        tokio::spawn(async move {
            tokio::time::sleep((took * 3).min(QUEUE_TIMEOUT / 2)).await;
            drop(permit);
        });
    }
}

/// Starts a hash function on a blocking thread. `work` owns the [`FairPermit`], so the permit lasts
/// even if the caller stops waiting.
fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, PasswordError>> {
    tokio::task::spawn_blocking(work).map_err(|panic| PasswordError::System(panic.to_string()))
}

/// Hashes a password with Argon2 and a random salt, which blocks for tens of milliseconds. Fails if
/// the password is empty or too long.
pub(crate) fn hash_password(password: &str) -> Result<String, PasswordError> {
    if password.is_empty() || password.len() > PASSWORD_BYTES {
        return Err(PasswordError::Length);
    }
    let hashed = Argon2::default().hash_password(password.as_bytes());
    hashed
        .map(|hash| hash.to_string())
        .map_err(|error| PasswordError::System(error.to_string()))
}

/// Whether `password` matches the stored `hash`, which is from Argon2 or, for users from Nacos,
/// from bcrypt. False for a malformed hash. Blocks for tens of milliseconds.
pub(crate) fn matches_hash(password: &str, hash: &str) -> bool {
    if hash.starts_with("$2") {
        return bcrypt::verify(password, hash).unwrap_or_default();
    }
    PasswordHash::new(hash).is_ok_and(|hash| {
        Argon2::default()
            .verify_password(password.as_bytes(), &hash)
            .is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// The paused clock stands still while a password is checked, so nobody times out.
    #[tokio::test(start_paused = true)]
    async fn wrong_logins_do_not_keep_other_addresses_and_names_waiting() {
        for (from, name) in [(IpAddr::from([127, 0, 0, 2]), "ann"), (HERE, "bob")] {
            let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
            let guess = async |number: u8| {
                passwords
                    .check(HERE, "ann", &number.to_string(), None)
                    .await
            };
            tokio::select! {
                biased;
                _ = futures_util::future::join_all((0..10).map(guess)) => {
                    panic!("{name} waited for all guesses")
                }
                _ = passwords.check(from, name, "pass", None) => {}
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_that_has_just_been_checked_does_not_wait_for_a_permit() {
        let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
        let hash = hash_password("pass").expect("hashed");
        let login = || passwords.check(HERE, "ann", "pass", Some(&hash));
        // Another caller gets the permit after the first login, and keeps it.
        let other = passwords.queue.acquire(QuotaKey::Address(HERE.into()));
        let began = Instant::now();
        let (first, second, _permit) = tokio::join!(login(), login(), other);
        assert_eq!(
            (first, second, began.elapsed()),
            (Ok(true), Ok(true), Duration::ZERO)
        );
    }

    #[tokio::test]
    async fn a_password_has_its_own_hash_only() {
        let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
        let hash = passwords
            .hash(QuotaKey::Address(HERE.into()), "pass")
            .await
            .expect("hashed");
        // The second time the result is remembered.
        for _ in 0..2 {
            assert_eq!(
                passwords.check(HERE, "ann", "pass", Some(&hash)).await,
                Ok(true)
            );
            assert_eq!(
                passwords.check(HERE, "ann", "Pass", Some(&hash)).await,
                Ok(false)
            );
            assert_eq!(passwords.check(HERE, "ann", "pass", None).await, Ok(false));
        }
        assert_eq!(passwords.checked.lock().len(), 3);
        let other = passwords
            .hash(QuotaKey::Address(HERE.into()), "pass")
            .await
            .expect("hashed");
        assert_ne!(hash, other, "each hash has its own salt");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_with_the_same_password_share_a_check_that_outlasts_the_queue_timeout() {
        let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
        let hash = hash_password("pass").expect("hashed");
        let login = |number: u8| {
            let from = IpAddr::from([127, 0, 0, number % 3]);
            passwords.check(from, "ann", "pass", Some(&hash))
        };

        // All logins are queued before the first one gets the permit.
        let permit = passwords
            .queue
            .acquire(QuotaKey::Address(HERE.into()))
            .await;
        let mut logins = futures_util::future::join_all((0..30).map(login));
        assert!((&mut logins).now_or_never().is_none());
        drop(permit);

        let (results, ()) = tokio::join!(biased; logins, tokio::time::advance(2 * QUEUE_TIMEOUT));
        assert_eq!(results, vec![Ok(true); 30]);
    }

    #[tokio::test]
    async fn the_hashes_of_nacos_are_accepted() {
        // The hash of `nacos` in the database that Nacos comes with.
        let hash = "$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu";
        let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
        assert_eq!(
            passwords.check(HERE, "ann", "nacos", Some(hash)).await,
            Ok(true)
        );
        assert_eq!(
            passwords.check(HERE, "ann", "nacos1", Some(hash)).await,
            Ok(false)
        );
    }

    #[tokio::test]
    async fn a_password_has_a_length_that_both_algorithms_accept() {
        let passwords = Passwords::new(&[1; 32], Arc::default(), Meter::default());
        assert_eq!(
            passwords.hash(QuotaKey::Address(HERE.into()), "").await,
            Err(PasswordError::Length)
        );
        assert_eq!(
            passwords
                .hash(QuotaKey::Address(HERE.into()), &"x".repeat(73))
                .await,
            Err(PasswordError::Length)
        );
        assert!(
            PasswordHash::new(DUMMY_HASH).is_ok(),
            "checking it takes as long as any other"
        );
    }
}
