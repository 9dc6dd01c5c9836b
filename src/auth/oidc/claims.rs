//! Verifies the provider's tokens (RFC 7519), and maps their claims to an external identity.

use compact_str::{CompactString, format_compact};
use jsonwebtoken::{AlgorithmFamily, Validation, dangerous::insecure_decode, errors::ErrorKind};
use roster_engine::acl::{Account, Session};
use roster_model::Millis;
use serde_json::{Map, Value};

use crate::{
    jwt_crypto,
    oidc::{OidcError, OidcProvider},
};

/// The claims of a token, or the response of the UserInfo endpoint.
pub(super) type ClaimSet = Map<String, Value>;

/// How far the provider's clock may be ahead, for the claim `nbf`.
const CLOCK_SKEW: Millis = 60_000;
/// The longest subject that OpenID Connect allows.
const SUBJECT_BYTES: usize = 255;

/// A claim with a time in seconds since 1970, as milliseconds.
fn time(claims: &ClaimSet, name: &str) -> Option<Millis> {
    Some((claims.get(name)?.as_f64()? * 1_000.0) as Millis)
}

impl OidcProvider {
    /// Verifies the token of a program with the keys that this node has. Returns its session and
    /// its end.
    pub(crate) fn verify(&self, token: &str, now: Millis) -> Result<(Session, Millis), OidcError> {
        let check = || {
            let claims = self.verified_claims(token, &self.settings.audiences, now)?;
            Ok((
                self.session(&claims)?,
                time(&claims, "exp").unwrap_or_default(),
            ))
        };
        match self.metadata() {
            Ok(metadata) => self.tokens.verify(&metadata, token, now, check),
            // A foreign token gets its own error, even while the provider is down.
            Err(_) => check(),
        }
    }

    /// Checks the signature, the issuer, the audience and the times of a token.
    pub(super) fn verified_claims(
        &self,
        token: &str,
        audiences: &[String],
        now: Millis,
    ) -> Result<ClaimSet, OidcError> {
        jwt_crypto::install();
        // Only to choose the key and the error. Nothing of it is trusted.
        let unverified = insecure_decode::<ClaimSet>(token).map_err(|_| OidcError::Unsigned)?;
        let header = unverified.header;
        if header.alg.family() == AlgorithmFamily::Hmac || token.ends_with('.') {
            return Err(OidcError::Unsigned);
        } else if unverified.claims.get("iss").and_then(Value::as_str)
            != Some(&self.settings.issuer.text)
        {
            return Err(OidcError::WrongIssuer);
        } else if header.typ.is_some_and(|kind| kind.ends_with("logout+jwt")) {
            return Err(OidcError::InvalidClaim("typ".into()));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_audience(audiences);
        validation.set_required_spec_claims(&["aud"]);
        // The time is an argument here, and `jsonwebtoken` would read the clock.
        validation.validate_exp = false;
        let metadata = self.metadata()?;
        for (_, key) in metadata
            .keys
            .iter()
            .filter(|(id, _)| header.kid.is_none() || *id == header.kid)
        {
            let claims: ClaimSet = match jsonwebtoken::decode(token, key, &validation)
                .map_err(|error| error.into_kind())
            {
                Ok(token) => token.claims,
                Err(ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_)) => {
                    return Err(OidcError::WrongAudience);
                }
                Err(_) => continue,
            };
            return match (time(&claims, "exp"), time(&claims, "nbf")) {
                (None, _) => Err(OidcError::InvalidClaim("exp".into())),
                (Some(expires), _) if expires <= now => Err(OidcError::Expired),
                (_, Some(begins)) if begins > now + CLOCK_SKEW => Err(OidcError::NotYetValid),
                _ => Ok(claims),
            };
        }
        Err(OidcError::WrongSignature)
    }

    /// The roles claim. Its name is first taken as a whole, because some providers name claims by
    /// URLs.
    pub(super) fn roles_claim<'a>(&self, claims: &'a ClaimSet) -> Option<&'a Value> {
        let name = &self.settings.roles_claim;
        let (first, rest) = name.split_once('.').unwrap_or((name, ""));
        claims.get(name).or_else(|| {
            rest.split('.')
                .try_fold(claims.get(first)?, |value, member| value.get(member))
        })
    }

    /// Whether this is the name of an identity of this provider.
    pub(crate) fn has_named(&self, name: &str) -> bool {
        name.strip_prefix(&self.settings.issuer.text)
            .is_some_and(|rest| rest.starts_with('#'))
    }

    /// The session of the identity that verified claims describe. Fails if they give it no role.
    pub(super) fn session(&self, claims: &ClaimSet) -> Result<Session, OidcError> {
        let is_legal = |subject: &&str| {
            (1..=SUBJECT_BYTES).contains(&subject.len()) && !subject.contains(char::is_control)
        };
        let subject = claims.get("sub").and_then(Value::as_str).filter(is_legal);
        let subject = subject.ok_or_else(|| OidcError::InvalidClaim("sub".into()))?;
        let name = format_compact!("{}#{subject}", self.settings.issuer.text);
        let values = match self.roles_claim(claims) {
            Some(Value::Array(values)) => values.as_slice(),
            single => single.map(std::slice::from_ref).unwrap_or_default(),
        };
        let given = self.settings.roles.iter().filter(|mapping| {
            values
                .iter()
                .any(|value| value.as_str() == Some(&mapping.value))
        });
        let roles: Vec<CompactString> = given.map(|mapping| mapping.role.clone()).collect();
        if roles.is_empty() {
            return Err(OidcError::NoRole(name));
        }
        Ok(Session {
            user: Account::new(name, roles),
            password: None,
            token: None,
        })
    }
}
