//! Tokens: JWTs as Nacos issues them, signed with the keys that all nodes share.

use std::{collections::HashMap, sync::Arc};

use compact_str::CompactString;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, errors::ErrorKind};
use parking_lot::Mutex;
use roster_engine::acl::{Account, Session};
use roster_model::{Millis, TokenId, TokenKeys};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::jwt_crypto;

/// How long a token is valid, in seconds. Nacos has the same default.
pub const LIFETIME: u64 = 18_000;
/// The lifetime that clients are told, in seconds. It is shorter than [`LIFETIME`], so that they
/// log in more often and recover sooner after a change of the key. `docs/reference/clients.md`
/// describes how SDKs recover with a login.
pub const ANNOUNCED_LIFETIME: u64 = 1_800;
/// The shortest key that Nacos accepts, in bytes.
pub const KEY_BYTES: usize = 32;

/// Limit for the number of cached tokens.
const MAX_CACHED_TOKENS: usize = 10_000;
/// The cache is emptied after this time, because clients replace their tokens long before those
/// expire. A token that is still in use is checked once more.
const CACHE_MILLIS: Millis = 10 * 60_000;
/// Longer tokens are not cached.
const REMEMBERED_BYTES: usize = 4_096;

/// Why a token is rejected, in the words of Nacos.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TokenError {
    /// It cannot be read, its signature is wrong, or it was revoked.
    #[error("token invalid!")]
    Invalid,
    /// It was valid once.
    #[error("token expired!")]
    Expired,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    /// Name of the user.
    sub: CompactString,
    /// See [`Account::display_name`].
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<CompactString>,
    /// The end, in seconds since 1970.
    exp: u64,
    /// See [`Session::password`].
    pwd: Option<u64>,
    /// See [`TokenId::nonce`].
    #[serde(default)]
    sid: u64,
    /// [`TokenId::expires`] of the provider's token for which this one was exchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    sid_expires: Option<Millis>,
    /// [`Session::issued`] of an external identity, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    auth_time: Option<u64>,
    /// The roles of an external identity. A local user has none here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    roles: Vec<CompactString>,
}

/// Signs a JWT for the user of `session` with the current key. It is valid until `expires`, in
/// milliseconds since 1970. `nonce` distinguishes it from the user's other tokens.
pub(crate) fn issue(
    keys: &TokenKeys,
    session: &Session,
    nonce: u64,
    expires: Millis,
) -> Result<String, TokenError> {
    jwt_crypto::install();
    let claims = Claims {
        sub: session.user.name().clone(),
        name: session.user.display_name(),
        exp: expires / 1_000,
        pwd: session.password,
        sid: nonce,
        sid_expires: session.token.map(|(exchanged, _)| exchanged.expires),
        auth_time: session.user.is_external().then_some(session.issued / 1_000),
        roles: session.user.external_roles(),
    };

    // Nacos derives the algorithm from the length of the key, too.
    let algorithm = match keys.current.len() {
        64.. => Algorithm::HS512,
        48.. => Algorithm::HS384,
        _ => Algorithm::HS256,
    };
    let key = EncodingKey::from_secret(&keys.current);
    jsonwebtoken::encode(&Header::new(algorithm), &claims, &key).map_err(|_| TokenError::Invalid)
}

/// Remembers valid tokens, because clients send theirs with each request. A check costs as much as
/// a fifth of a registration.
pub(super) struct VerifiedTokens<K>(Mutex<TokenCache<K>>);

/// Valid tokens, each with its session and its end.
struct TokenCache<K> {
    /// The keys with which they were checked.
    keys: Option<Arc<K>>,
    sessions: HashMap<String, (Session, Millis)>,
    /// When `sessions` was last emptied because of its size or age, by the wall clock.
    emptied_at: Millis,
}

impl<K> TokenCache<K> {
    fn is_for(&self, keys: &Arc<K>) -> bool {
        self.keys.as_ref().is_some_and(|own| Arc::ptr_eq(own, keys))
    }

    /// Looks up a token that has not expired. Starts afresh if the keys have changed.
    fn get(&mut self, keys: &Arc<K>, token: &str, now: Millis) -> Option<(Session, Millis)> {
        if !self.is_for(keys) {
            self.keys = Some(keys.clone());
            self.sessions = HashMap::new();
        }
        self.sessions
            .get(token)
            .filter(|(_, until)| *until > now)
            .cloned()
    }

    /// Remembers a token that was verified with `keys`, unless the keys have changed meanwhile.
    fn insert(&mut self, keys: &Arc<K>, token: &str, verified: &(Session, Millis), now: Millis) {
        // The clock may have been set back.
        let is_old = now.abs_diff(self.emptied_at) >= CACHE_MILLIS;
        if is_old || self.sessions.len() >= MAX_CACHED_TOKENS {
            self.sessions.clear();
            self.emptied_at = now;
        }

        if token.len() <= REMEMBERED_BYTES && self.is_for(keys) {
            self.sessions.insert(token.to_owned(), verified.clone());
        }
    }
}

impl<K> Default for VerifiedTokens<K> {
    fn default() -> Self {
        Self(Mutex::new(TokenCache {
            keys: None,
            sessions: HashMap::new(),
            emptied_at: 0,
        }))
    }
}

impl<K> VerifiedTokens<K> {
    /// Returns the session of a token and its end, as `check` finds them with `keys`. A valid token
    /// is cached, at most until it expires or the keys change. The caller must still check whether
    /// the session was revoked.
    pub(super) fn verify<E>(
        &self,
        keys: &Arc<K>,
        token: &str,
        now: Millis,
        check: impl FnOnce() -> Result<(Session, Millis), E>,
    ) -> Result<(Session, Millis), E> {
        let cached = self.0.lock().get(keys, token, now);
        if let Some(verified) = cached {
            return Ok(verified);
        }

        // The check runs without the lock, so that it delays no other request.
        let verified = check()?;
        self.0.lock().insert(keys, token, &verified, now);
        Ok(verified)
    }
}

/// Checks the signature and the expiry of a token, with the current key and the earlier keys that
/// are still valid. Returns its session, and the wall clock time until which this result holds.
pub fn verify(keys: &TokenKeys, token: &str, now: Millis) -> Result<(Session, Millis), TokenError> {
    jwt_crypto::install();
    let mut validation = Validation::new(Algorithm::HS256);
    validation.algorithms = vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512];
    // The time is an argument here, and `jsonwebtoken` would read the clock.
    validation.validate_exp = false;

    for (key, key_valid_until) in valid_keys(keys, now) {
        let secret = DecodingKey::from_secret(key);
        let claims = match jsonwebtoken::decode::<Claims>(token, &secret, &validation) {
            Ok(verified) => verified.claims,
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => continue,
            Err(_) => return Err(TokenError::Invalid),
        };

        let expires = claims.exp.saturating_mul(1_000);
        if expires <= now {
            return Err(TokenError::Expired);
        }

        let issued = match claims.auth_time {
            Some(seconds) => seconds.saturating_mul(1_000),
            None => assumed_issue_time(expires),
        };
        let id = TokenId {
            expires: claims.sid_expires.unwrap_or(expires),
            nonce: claims.sid,
        };
        let session = Session {
            user: Account::new(claims.sub, claims.roles).with_display_name(claims.name),
            password: claims.pwd,
            token: Some((id, Session::fingerprint(key))),
            issued,
            expires,
        };
        return Ok((session, expires.min(key_valid_until)));
    }
    Err(TokenError::Invalid)
}

/// When a token counts as issued that names only its end.
pub(crate) fn assumed_issue_time(expires: Millis) -> Millis {
    expires.saturating_sub(LIFETIME * 1_000)
}

/// The keys whose tokens are accepted at `now`, each with the time when that ends. The current key
/// comes first, and has no end.
fn valid_keys(keys: &TokenKeys, now: Millis) -> impl Iterator<Item = (&[u8], Millis)> {
    let current_key = (&*keys.current, Millis::MAX);
    let earlier_keys = keys
        .previous
        .iter()
        .filter(move |(_, until)| *until > now)
        .map(|(key, until)| (&**key, *until));
    std::iter::once(current_key).chain(earlier_keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = 1_700_000_000_000;

    fn keys(current: &[u8], previous: &[(&[u8], Millis)]) -> Arc<TokenKeys> {
        let previous = previous
            .iter()
            .map(|(key, until)| ((*key).into(), *until))
            .collect();
        Arc::new(TokenKeys {
            current: current.into(),
            previous,
            ..TokenKeys::default()
        })
    }

    fn issue(keys: &TokenKeys, user: &str, now: Millis) -> Result<String, TokenError> {
        super::issue(
            keys,
            &Session {
                user: Account::Local(user.into()),
                password: Some(1),
                token: None,
                issued: 0,
                expires: Millis::MAX,
            },
            2,
            now + LIFETIME * 1_000,
        )
    }

    fn verify(keys: &TokenKeys, token: &str, now: Millis) -> Result<CompactString, TokenError> {
        super::verify(keys, token, now).map(|(session, _)| session.user.name().clone())
    }

    #[test]
    fn a_token_names_its_user_until_it_expires() {
        for length in [32, 48, 64] {
            let keys = keys(&vec![7; length], &[]);
            let token = issue(&keys, "ann", NOW).expect("issued");
            assert_eq!(verify(&keys, &token, NOW).as_deref(), Ok("ann"));
            assert_eq!(
                verify(&keys, &token, NOW + LIFETIME * 1_000),
                Err(TokenError::Expired)
            );
        }
    }

    #[test]
    fn a_token_of_nacos_is_accepted() {
        // Nacos 2.5.1 issued it (`golden/http`, case `auth-login/login--v1-auth-login-form`).
        let token = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJuYWNvcyIsImV4cCI6MTc5NTI3MTI1M30.\
                     BxKRV0LldRAQ1AecadIaKje07ohlcmxGy29G5CjfcA0";
        let keys = keys(b"ThisIsMyCustomSecretKey01234567890123456789", &[]);
        assert_eq!(
            verify(&keys, token, 1_795_271_252_000).as_deref(),
            Ok("nacos")
        );
        assert_eq!(
            verify(&keys, token, 1_795_271_253_000),
            Err(TokenError::Expired)
        );
    }

    #[test]
    fn a_remembered_token_is_rejected_when_it_or_its_key_ends() {
        let (old, tokens) = (keys(&[1; 32], &[]), VerifiedTokens::default());
        let token = issue(&old, "ann", NOW).expect("issued");
        let replaced = keys(&[2; 32], &[(&[1; 32], NOW + 10)]);
        for (keys, now, expected) in [
            (&old, NOW, Ok("ann")),
            (&old, NOW + 1, Ok("ann")),
            (&old, NOW + LIFETIME * 1_000, Err(TokenError::Expired)),
            (&replaced, NOW, Ok("ann")),
            (&replaced, NOW + 9, Ok("ann")),
            (&replaced, NOW + 10, Err(TokenError::Invalid)),
            (&keys(&[2; 32], &[]), NOW, Err(TokenError::Invalid)),
        ] {
            assert_eq!(
                tokens
                    .verify(keys, &token, now, || super::verify(keys, &token, now))
                    .map(|(session, _)| session.user.name().clone()),
                expected.map(CompactString::from),
                "{now}"
            );
        }
    }

    #[test]
    fn the_cache_has_only_recent_tokens() {
        let keys = keys(&[1; 32], &[]);
        let tokens = VerifiedTokens::default();
        for (user, now, cached) in [
            ("ann", NOW, 1),
            ("bob", NOW + CACHE_MILLIS - 1, 2),
            ("eve", NOW + CACHE_MILLIS, 1),
            ("joe", NOW + CACHE_MILLIS + 1, 2),
            // The clock is set back.
            ("kim", NOW, 1),
        ] {
            let token = issue(&keys, user, now).expect("issued");
            let check = || super::verify(&keys, &token, now);
            tokens.verify(&keys, &token, now, check).expect("valid");
            assert_eq!(tokens.0.lock().sessions.len(), cached, "{user}");
        }
    }

    #[test]
    fn earlier_keys_count_until_their_end() {
        let old = keys(&[1; 32], &[]);
        let token = issue(&old, "ann", NOW).expect("issued");
        let new = keys(&[2; 32], &[(&[1; 32], NOW + 10)]);
        assert_eq!(verify(&new, &token, NOW).as_deref(), Ok("ann"));
        assert_eq!(verify(&new, &token, NOW + 10), Err(TokenError::Invalid));
    }

    #[test]
    fn broken_tokens_are_invalid() {
        let keys = keys(&[1; 32], &[]);
        let token = issue(&keys, "ann", NOW).expect("issued");
        let (signed, _) = token.rsplit_once('.').expect("three parts");
        // {"alg":"none"}
        let none = format!(
            "eyJhbGciOiJub25lIn0.{}.",
            token.split('.').nth(1).expect("claims")
        );
        for broken in [
            "",
            "abc",
            "a.b.c",
            &format!("{signed}."),
            &format!("{signed}.AAAA"),
            &none,
            &token[1..],
        ] {
            assert_eq!(
                verify(&keys, broken, NOW),
                Err(TokenError::Invalid),
                "{broken}"
            );
        }
    }
}
