//! Verifies the provider's tokens (RFC 7519), and maps their claims to an external identity.

use compact_str::{CompactString, format_compact};
use jsonwebtoken::{
    AlgorithmFamily, Header, Validation, dangerous::insecure_decode, errors::ErrorKind,
};
use roster_engine::acl::{Account, Session};
use roster_model::Millis;
use serde_json::{Map, Value};

use crate::{
    jwt_crypto,
    oidc::{OidcError, OidcProvider, UnmappedClaim},
    token::assumed_issue_time,
};

/// The claims of a token, or the response of the UserInfo endpoint.
pub(super) type ClaimSet = Map<String, Value>;

/// How far the provider's clock may be ahead, for the claim `nbf`.
const CLOCK_SKEW: Millis = 60_000;
/// The longest subject that OpenID Connect allows.
const SUBJECT_BYTES: usize = 255;
/// The claims that may give a display name, the best first.
const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "name"];
const DISPLAY_NAME_BYTES: usize = 96;
/// A rejection shows this much of a claim. A person can be in hundreds of groups.
const SHOWN_BYTES: usize = 512;

/// A claim with a time in seconds since 1970, as milliseconds.
fn time(claims: &ClaimSet, name: &str) -> Option<Millis> {
    Some((claims.get(name)?.as_f64()? * 1_000.0) as Millis)
}

/// When a token was issued.
fn issue_time(claims: &ClaimSet) -> Millis {
    let expires = time(claims, "exp").unwrap_or_default();
    time(claims, "iat").unwrap_or(assumed_issue_time(expires))
}

/// Fails unless a token has an end, and is valid at the wall time `now`.
fn check_times(claims: &ClaimSet, now: Millis) -> Result<(), OidcError> {
    let Some(expires) = time(claims, "exp") else {
        return Err(OidcError::InvalidClaim("exp".into()));
    };
    if expires <= now {
        return Err(OidcError::Expired);
    }
    if time(claims, "nbf").is_some_and(|begins| begins > now + CLOCK_SKEW) {
        return Err(OidcError::NotYetValid);
    }
    Ok(())
}

fn is_legal_subject(subject: &str) -> bool {
    (1..=SUBJECT_BYTES).contains(&subject.len()) && !subject.contains(char::is_control)
}

/// The first readable name in the claims. People may choose it, so it must have no character with
/// which it could imitate or hide the issuer and the subject next to it.
fn display_name(claims: &ClaimSet) -> Option<CompactString> {
    NAME_CLAIMS
        .iter()
        .filter_map(|claim| claims.get(*claim)?.as_str())
        .map(str::trim)
        .filter(|name| (1..=DISPLAY_NAME_BYTES).contains(&name.len()))
        .find(|name| {
            name.chars()
                .all(|c| c.is_alphanumeric() || " .,-_@+'".contains(c))
        })
        .map(CompactString::from)
}

/// Finds a claim by its path. Each dot may lead into an object or belong to a name, as in
/// `kubernetes.io.namespace`. Longer names are tried first.
fn find_claim<'a>(claims: &'a ClaimSet, path: &str) -> Option<&'a Value> {
    if let Some(value) = claims.get(path) {
        return Some(value);
    }
    path.rmatch_indices('.').find_map(|(dot, _)| {
        let object = claims.get(&path[..dot])?.as_object()?;
        find_claim(object, &path[dot + 1..])
    })
}

/// The value of a verified claim as JSON, for a rejection.
fn show_claim(value: &Value) -> String {
    let mut json = value.to_string();
    if json.len() > SHOWN_BYTES {
        json.truncate(json.floor_char_boundary(SHOWN_BYTES));
        json.push_str("...");
    }
    json
}

/// The rejection of a verified token whose claim `name` says that it is for another application.
pub(super) fn wrong_audience(claims: &ClaimSet, name: &str) -> OidcError {
    let values = show_claim(claims.get(name).unwrap_or(&Value::Null));
    OidcError::WrongAudience(format!("{name}: {values}"))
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
        let header = self.check_kind_and_issuer(token)?;

        let mut validation = Validation::new(header.alg);
        validation.set_audience(audiences);
        validation.set_required_spec_claims(&["aud"]);
        // The time is an argument here, and `jsonwebtoken` would read the clock.
        validation.validate_exp = false;

        // A token that names no key is tried with each of them.
        let metadata = self.metadata()?;
        for (key_id, key) in &metadata.keys {
            if header.kid.is_some() && *key_id != header.kid {
                continue;
            }

            let decoded = jsonwebtoken::decode::<ClaimSet>(token, key, &validation);
            match decoded.map_err(|error| error.into_kind()) {
                Ok(verified) => {
                    check_times(&verified.claims, now)?;
                    return Ok(verified.claims);
                }
                Err(ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_)) => {
                    // The library checks the signature first, so these claims are the provider's.
                    let signed =
                        insecure_decode::<ClaimSet>(token).map_err(|_| OidcError::Unsigned)?;
                    return Err(wrong_audience(&signed.claims, "aud"));
                }
                // Another key may fit.
                Err(_) => {}
            }
        }
        Err(OidcError::WrongSignature)
    }

    /// Rejects a token that no public key has signed, that names another issuer, or that announces
    /// a logout. Returns its header, to choose the key. The caller must still verify the signature.
    fn check_kind_and_issuer(&self, token: &str) -> Result<Header, OidcError> {
        let unverified = insecure_decode::<ClaimSet>(token).map_err(|_| OidcError::Unsigned)?;
        let header = unverified.header;
        if header.alg.family() == AlgorithmFamily::Hmac || token.ends_with('.') {
            return Err(OidcError::Unsigned);
        }

        let issuer = unverified.claims.get("iss").and_then(Value::as_str);
        if issuer != Some(&self.settings.issuer.text) {
            return Err(OidcError::WrongIssuer);
        }

        let kind = header.typ.as_deref().unwrap_or_default();
        if kind.ends_with("logout+jwt") {
            return Err(OidcError::InvalidClaim("typ".into()));
        }
        Ok(header)
    }

    /// The claim whose values give roles.
    pub(super) fn roles_claim<'a>(&self, claims: &'a ClaimSet) -> Option<&'a Value> {
        find_claim(claims, &self.settings.roles_claim)
    }

    /// The name of this provider's identity with this subject.
    pub(crate) fn name_of(&self, subject: &str) -> CompactString {
        format_compact!("{}#{subject}", self.settings.issuer.text)
    }

    /// Whether this is the name of an identity of this provider.
    pub(crate) fn has_named(&self, name: &str) -> bool {
        name.strip_prefix(&self.settings.issuer.text)
            .is_some_and(|rest| rest.starts_with('#'))
    }

    /// The session of the identity that verified claims describe. Fails if they give it no role.
    pub(super) fn session(&self, claims: &ClaimSet) -> Result<Session, OidcError> {
        let subject = match claims.get("sub") {
            Some(Value::String(subject)) if is_legal_subject(subject) => subject,
            _ => return Err(OidcError::InvalidClaim("sub".into())),
        };
        let name = self.name_of(subject);

        // The claim has one value or a list of them. The settings map values to Roster's roles.
        let values = match self.roles_claim(claims) {
            Some(Value::Array(values)) => values.as_slice(),
            Some(value) => std::slice::from_ref(value),
            None => &[],
        };
        let mut roles = Vec::new();
        for mapping in &self.settings.roles {
            let is_claimed = values
                .iter()
                .any(|value| value.as_str() == Some(&mapping.value));
            if is_claimed {
                roles.push(mapping.role.clone());
            }
        }
        if roles.is_empty() {
            return Err(OidcError::NoRole(Box::new(UnmappedClaim {
                identity: name,
                issued: issue_time(claims),
                display_name: display_name(claims),
                claim: self.settings.roles_claim.clone(),
                values: self.roles_claim(claims).map(show_claim),
                is_distributed: claims
                    .get("_claim_names")
                    .is_some_and(|names| names.get(&self.settings.roles_claim).is_some()),
            })));
        }

        Ok(Session {
            user: Account::new(name, roles).with_display_name(display_name(claims)),
            password: None,
            token: None,
            issued: issue_time(claims),
            expires: time(claims, "exp").unwrap_or_default(),
        })
    }
}
