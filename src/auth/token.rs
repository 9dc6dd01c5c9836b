//! Tokens: JWTs as Nacos issues them, signed with the keys that all nodes share.

use std::{
    collections::HashMap,
    sync::{Arc, Once},
};

use compact_str::CompactString;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation,
    crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils},
    errors::{Error, ErrorKind},
    signature::{self, Signer, Verifier},
};
use parking_lot::Mutex;
use ring::hmac;
use roster_engine::acl::Session;
use roster_model::{Millis, TokenId, TokenKeys};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// How long a token is valid, in seconds. Nacos has the same default.
pub const LIFETIME: u64 = 18_000;
/// The lifetime that clients are told, in seconds. It is shorter than [`LIFETIME`], so that they log in more often and
/// recover sooner after a change of the key. `docs/reference/clients.md` describes how SDKs recover with a login.
pub const ANNOUNCED_LIFETIME: u64 = 1_800;
/// The shortest key that Nacos accepts, in bytes.
pub const KEY_BYTES: usize = 32;

/// Limit for the number of cached tokens.
const MAX_CACHED_TOKENS: usize = 10_000;
/// Longer tokens are not cached.
const REMEMBERED_BYTES: usize = 1_024;

/// Why a token is refused, in the words of Nacos.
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
    /// The end, in seconds since 1970.
    exp: u64,
    /// See [`Session::password`].
    pwd: Option<u64>,
    /// See [`TokenId::nonce`].
    #[serde(default)]
    sid: u64,
}

/// Signs a JWT for the user of `session` with the current key. It is valid for `LIFETIME` seconds from `now`, the wall
/// clock time in milliseconds since 1970. `nonce` distinguishes it from the user's other tokens.
pub(crate) fn issue(keys: &TokenKeys, session: &Session, nonce: u64, now: Millis) -> Result<String, TokenError> {
    install_hmac();
    let claims = Claims { sub: session.user.clone(), exp: now / 1_000 + LIFETIME, pwd: session.password, sid: nonce };
    // Nacos derives the algorithm from the length of the key, too.
    let algorithm = match keys.current.len() {
        64.. => Algorithm::HS512,
        48.. => Algorithm::HS384,
        _ => Algorithm::HS256,
    };
    jsonwebtoken::encode(&Header::new(algorithm), &claims, &EncodingKey::from_secret(&keys.current))
        .map_err(|_| TokenError::Invalid)
}

/// Remembers valid tokens, because clients send theirs with each request. A check costs as much as a fifth of a
/// registration.
#[derive(Default)]
pub(super) struct VerifiedTokens(Mutex<TokenCache>);

/// Valid tokens, each with its session and its end.
#[derive(Default)]
struct TokenCache {
    /// The keys with which they were checked.
    keys: Option<Arc<TokenKeys>>,
    sessions: HashMap<String, (Session, Millis)>,
}

impl VerifiedTokens {
    /// Checks the signature and the expiry of a token, and returns its session. A valid token is cached until it
    /// expires or the keys change. The caller must still check whether the session was revoked.
    pub(super) fn verify(&self, keys: &Arc<TokenKeys>, token: &str, now: Millis) -> Result<Session, TokenError> {
        {
            let mut verified = self.0.lock();
            if verified.keys.as_ref() != Some(keys) {
                *verified = TokenCache { keys: Some(keys.clone()), sessions: HashMap::new() };
            }
            if let Some((session, until)) = verified.sessions.get(token)
                && *until > now
            {
                return Ok(session.clone());
            }
        }
        let (session, until) = verify(keys, token, now)?;
        let mut verified = self.0.lock();
        if verified.sessions.len() >= MAX_CACHED_TOKENS {
            verified.sessions.clear();
        }
        if token.len() <= REMEMBERED_BYTES && verified.keys.as_ref() == Some(keys) {
            verified.sessions.insert(token.to_owned(), (session.clone(), until));
        }
        Ok(session)
    }
}

/// Checks the signature and the expiry of a token, with the current key and the earlier keys that are still valid.
/// Returns its session, and the wall clock time until which this result holds.
pub fn verify(keys: &TokenKeys, token: &str, now: Millis) -> Result<(Session, Millis), TokenError> {
    install_hmac();
    let earlier = keys.previous.iter().filter(|(_, until)| *until > now).map(|(key, until)| (key, *until));
    let mut validation = Validation::new(Algorithm::HS256);
    validation.algorithms = vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512];
    // The time is an argument here, and `jsonwebtoken` would read the clock.
    validation.validate_exp = false;
    for (key, until) in [(&keys.current, Millis::MAX)].into_iter().chain(earlier) {
        match jsonwebtoken::decode::<Claims>(token, &DecodingKey::from_secret(key), &validation) {
            Ok(token) => {
                let Claims { sub: user, exp, pwd: password, sid: nonce } = token.claims;
                let expires = exp.saturating_mul(1_000);
                let session =
                    Session { user, password, token: Some((TokenId { expires, nonce }, Session::fingerprint(key))) };
                return if expires > now { Ok((session, expires.min(until))) } else { Err(TokenError::Expired) };
            }
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
            Err(_) => return Err(TokenError::Invalid),
        }
    }
    Err(TokenError::Invalid)
}

/// Makes the crate `jsonwebtoken` sign and verify tokens with `ring`, which TLS uses as well. The crate's own providers
/// would add dependencies for algorithms that nobody needs here. Only the first call has an effect.
fn install_hmac() {
    static PROVIDER: CryptoProvider = CryptoProvider {
        signer_factory: |algorithm, key| Ok(Box::new(Hmac::new(*algorithm, key.as_bytes())?)),
        verifier_factory: |algorithm, key| Ok(Box::new(Hmac::new(*algorithm, key.try_get_as_bytes()?)?)),
        key_utils: KeyUtils::new_unimplemented(),
    };
    static INSTALL: Once = Once::new();
    // It can only fail if it was installed before.
    INSTALL.call_once(|| {
        let _ = PROVIDER.install_default();
    });
}

struct Hmac {
    algorithm: Algorithm,
    key: hmac::Key,
}

impl Hmac {
    /// Prepares an HMAC key for signing and verifying JWTs. Fails unless the algorithm is HS256, HS384 or HS512.
    fn new(algorithm: Algorithm, key: &[u8]) -> Result<Self, Error> {
        let hash = match algorithm {
            Algorithm::HS256 => hmac::HMAC_SHA256,
            Algorithm::HS384 => hmac::HMAC_SHA384,
            Algorithm::HS512 => hmac::HMAC_SHA512,
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        Ok(Self { algorithm, key: hmac::Key::new(hash, key) })
    }
}

impl Signer<Vec<u8>> for Hmac {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        Ok(hmac::sign(&self.key, message).as_ref().to_vec())
    }
}

impl Verifier<Vec<u8>> for Hmac {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        hmac::verify(&self.key, message, signature).map_err(|_| signature::Error::new())
    }
}

impl JwtSigner for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl JwtVerifier for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = 1_700_000_000_000;

    fn keys(current: &[u8], previous: &[(&[u8], Millis)]) -> Arc<TokenKeys> {
        let previous = previous.iter().map(|(key, until)| ((*key).into(), *until)).collect();
        Arc::new(TokenKeys { current: current.into(), previous, ..TokenKeys::default() })
    }

    fn issue(keys: &TokenKeys, user: &str, now: Millis) -> Result<String, TokenError> {
        super::issue(keys, &Session { user: user.into(), password: Some(1), token: None }, 2, now)
    }

    fn verify(keys: &TokenKeys, token: &str, now: Millis) -> Result<CompactString, TokenError> {
        super::verify(keys, token, now).map(|(session, _)| session.user)
    }

    #[test]
    fn a_token_names_its_user_until_it_expires() {
        for length in [32, 48, 64] {
            let keys = keys(&vec![7; length], &[]);
            let token = issue(&keys, "ann", NOW).expect("issued");
            assert_eq!(verify(&keys, &token, NOW).as_deref(), Ok("ann"));
            assert_eq!(verify(&keys, &token, NOW + LIFETIME * 1_000), Err(TokenError::Expired));
        }
    }

    #[test]
    fn a_token_of_nacos_is_accepted() {
        // Nacos 2.5.1 issued it (`golden/http`, case `auth-login/login--v1-auth-login-form`).
        let token = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJuYWNvcyIsImV4cCI6MTc5NTI3MTI1M30.BxKRV0LldRAQ1AecadIaKje07ohlcmxGy29G5CjfcA0";
        let keys = keys(b"ThisIsMyCustomSecretKey01234567890123456789", &[]);
        assert_eq!(verify(&keys, token, 1_795_271_252_000).as_deref(), Ok("nacos"));
        assert_eq!(verify(&keys, token, 1_795_271_253_000), Err(TokenError::Expired));
    }

    #[test]
    fn a_remembered_token_is_refused_when_it_or_its_key_ends() {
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
                tokens.verify(keys, &token, now).map(|session| session.user),
                expected.map(CompactString::from),
                "{now}"
            );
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
        let none = format!("eyJhbGciOiJub25lIn0.{}.", token.split('.').nth(1).expect("claims"));
        for broken in ["", "abc", "a.b.c", &format!("{signed}."), &format!("{signed}.AAAA"), &none, &token[1..]] {
            assert_eq!(verify(&keys, broken, NOW), Err(TokenError::Invalid), "{broken}");
        }
    }
}
