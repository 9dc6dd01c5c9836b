//! Single sign-on with an OpenID Connect provider (`docs/design/security.md`).
//!
//! `provider.rs` keeps the provider's endpoints and public keys up to date. `claims.rs` verifies a
//! token with these keys, and maps its claims to an external identity with roles. `flows.rs` gets
//! such a token for a person, in a browser or for the command line. `cache.rs` keeps the keys on
//! disk, for a restart while the provider is down.

mod cache;
mod claims;
mod flows;
mod provider;

use std::{fmt, net::IpAddr, path::PathBuf, str::FromStr};

pub use cache::ProviderCache;
use compact_str::CompactString;
pub use flows::{DeviceAuthorization, DevicePoll, SignInAttempt};
pub use oauth2::ClientSecret;
use oauth2::url::Url;
pub use provider::OidcProvider;
use roster_model::{ContextPath, Language, Millis, account_label, check_account_name, phrase};

/// The path of the console to which the provider sends the browser back.
pub const CALLBACK_PATH: &str = "/console/login/callback";

/// The settings of single sign-on.
#[derive(Clone, Debug)]
pub struct OidcSettings {
    /// The provider, exactly as its tokens name it in `iss`.
    pub issuer: SecureUrl,
    /// Roster's id at the provider.
    pub client_id: String,
    /// Its secret. `None` for a public client.
    pub client_secret: Option<ClientSecret>,
    /// Where browsers reach the console. Without it, the console offers no single sign-on.
    pub console_url: Option<SecureUrl>,
    /// A program's token must be for one of these.
    pub audiences: Vec<String>,
    /// The scopes that a sign-in asks for, besides `openid`.
    pub scopes: Vec<String>,
    /// The claim whose values give roles. A dot leads into an object, or is a part of a name.
    pub roles_claim: String,
    /// Which value gives which role.
    pub roles: Vec<RoleMapping>,
    /// The file with the CAs of the provider. Without it, those of the system count.
    pub ca: Option<PathBuf>,
}

/// A URL that may get secrets: it has TLS, or is on this machine. It keeps its exact text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecureUrl {
    text: String,
    url: Url,
}

impl SecureUrl {
    /// Whether it uses TLS.
    pub fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Reduces the URL of any page of the console to its base: the context path if the page is
    /// below it, and otherwise the root.
    #[must_use]
    pub fn console_base(&self, context: &ContextPath) -> Self {
        let is_below = context.strip(&format!("{}/", self.url.path())).is_some();
        let mut url = self.url.clone();
        url.set_path(if is_below { context.prefix() } else { "" });
        Self {
            text: url.to_string(),
            url,
        }
    }

    /// The URL of `path`, which begins with a slash, below this URL.
    pub fn with_path(&self, path: &str) -> String {
        self.url.origin().ascii_serialization() + self.url.path().trim_end_matches('/') + path
    }
}

impl FromStr for SecureUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| format!("`{text}` is not a URL: {error}"))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if url.scheme() == "https" || (url.scheme() == "http" && is_loopback) {
            Ok(Self {
                text: text.to_owned(),
                url,
            })
        } else {
            Err(format!(
                "`{text}` must begin with https://, unless it is on this machine"
            ))
        }
    }
}

/// `VALUE=ROLE`: whoever has this value in the roles claim gets the role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleMapping {
    /// The value, such as the name of a group. It may contain `=`.
    pub value: CompactString,
    /// The role in Roster.
    pub role: CompactString,
}

impl FromStr for RoleMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.rsplit_once('=').filter(|(value, _)| !value.is_empty());
        let (value, role) = parts.ok_or_else(|| format!("`{text}` is not GROUP=ROLE"))?;
        // A comma has split a distinguished name, whose last part would get the role.
        if ["CN", "OU"]
            .iter()
            .any(|attribute| value.eq_ignore_ascii_case(attribute))
        {
            return Err(format!(
                "`{text}` is a part of a name with commas; write such names as a list in the \
                 settings file"
            ));
        }
        check_account_name("a role", role)?;
        Ok(Self {
            value: value.into(),
            role: role.into(),
        })
    }
}

/// Why single sign-on has failed. It has no text of a token whose signature was not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OidcError {
    /// Single sign-on is not configured.
    Off,
    /// The provider cannot be used now, for this reason.
    Unavailable(String),
    /// The provider does not offer this flow.
    Unsupported,
    /// The provider has answered with this error.
    Rejected(String),
    /// The token is no JWT, or is not signed with a public key.
    Unsigned,
    /// No key of the provider has signed the token.
    WrongSignature,
    /// Another provider has issued the token.
    WrongIssuer,
    /// The token is for another application. The text has the claim that says so, and its values.
    WrongAudience(String),
    /// The token has expired.
    Expired,
    /// An admin has revoked this identity.
    Revoked(CompactString),
    /// The token's `nbf` is in the future.
    NotYetValid,
    /// This claim is missing or malformed.
    InvalidClaim(String),
    /// The callback does not belong to a sign-in that this browser has begun.
    WrongState,
    /// The ID token belongs to another sign-in.
    WrongNonce,
    /// The claims of this identity give no role.
    NoRole(Box<UnmappedClaim>),
}

/// The roles claim of a verified token that gives no role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmappedClaim {
    /// The issuer and the subject.
    pub identity: CompactString,
    /// When the token was issued, in milliseconds since 1970.
    pub(crate) issued: Millis,
    display_name: Option<CompactString>,
    /// The name of the claim.
    claim: String,
    /// Its values as JSON, cut if they are long. `None` if the token lacks the claim.
    values: Option<String>,
    /// Whether the token only says where the claim can be fetched (OpenID Connect Core, 5.6.2).
    is_distributed: bool,
}

impl UnmappedClaim {
    fn message(&self, language: Language) -> String {
        let name = account_label(&self.identity, self.display_name.as_deref());
        let claim = &self.claim;
        match &self.values {
            Some(values) => phrase!(language, "oidc-no-role", name, claim, values),
            None if self.is_distributed => phrase!(language, "oidc-distributed-claim", name, claim),
            None => phrase!(language, "oidc-no-roles-claim", name, claim),
        }
    }
}

impl OidcError {
    /// What is wrong and what to do, for people.
    pub fn message(&self, language: Language) -> String {
        match self {
            Self::Off => phrase!(language, "oidc-off"),
            Self::Unavailable(why) => phrase!(language, "oidc-unavailable", why),
            Self::Unsupported => phrase!(language, "oidc-unsupported"),
            Self::Rejected(why) => phrase!(language, "oidc-rejected", why),
            Self::Unsigned => phrase!(language, "oidc-unsigned"),
            Self::WrongSignature => phrase!(language, "oidc-wrong-signature"),
            Self::WrongIssuer => phrase!(language, "oidc-wrong-issuer"),
            Self::WrongAudience(claim) => phrase!(language, "oidc-wrong-audience", claim),
            Self::Expired => phrase!(language, "oidc-expired"),
            Self::Revoked(name) => phrase!(language, "oidc-revoked", name),
            Self::NotYetValid => phrase!(language, "oidc-not-yet-valid"),
            Self::InvalidClaim(claim) => phrase!(language, "oidc-invalid-claim", claim),
            Self::WrongState => phrase!(language, "oidc-wrong-state"),
            Self::WrongNonce => phrase!(language, "oidc-wrong-nonce"),
            Self::NoRole(claim) => claim.message(language),
        }
    }

    /// Whether the token may be valid with keys that this node does not have yet.
    pub(crate) fn needs_keys(&self) -> bool {
        matches!(self, Self::WrongSignature | Self::Unavailable(_))
    }
}

impl fmt::Display for OidcError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message(Language::English))
    }
}

impl std::error::Error for OidcError {}
