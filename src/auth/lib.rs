//! Authentication, authorization and the audit log.
//!
//! Follow a request that publishes a config. The API passes its token to
//! [`Authorizer::authenticate`], which verifies it and returns the sender as a [`Principal`].
//! [`Principal::authorize`] looks up what the operation needs (`engine/acl/operation.rs`), and
//! compares that with the user's current permissions. A rejection is recorded for operators.
//! Otherwise the decoded request is wrapped in [`Authorized`]; handlers read and write only with
//! such a proof. Finally a [`Writer`] commits the change through Raft, and writes it to the audit
//! log. Start in `permission_check.rs` and `writer.rs`.
//!
//! - `password.rs` and `token.rs`: password hashes and JWTs. `first_admin.rs` creates the first
//!   user, and `admin_reset.rs` replaces a lost password.
//! - `oidc/`: single sign-on, which gives external identities in place of users. `identities.rs`
//!   remembers which of them were seen.
//! - `anonymous.rs`: applications without a login, in the namespaces that the settings open.
//! - `revocation.rs` applies changed permissions to connected clients. `user_clients.rs` tells
//!   beforehand which clients that would hurt, and which still use an old password.
//! - `audit.rs` records changes, and `rejections.rs` rejected requests.

mod admin_reset;
mod anonymous;
pub mod audit;
mod example_password;
mod first_admin;
mod identities;
mod jwt_crypto;
pub mod oidc;
mod password;
mod permission_check;
mod rejections;
mod revocation;
pub mod shown_values;
mod token;
mod user_clients;
mod writer;

use std::{
    net::{IpAddr, Ipv4Addr},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

pub use admin_reset::request_admin_reset;
use compact_str::CompactString;
pub use example_password::ExamplePasswordCheck;
pub use first_admin::{FirstAdmin, PASSWORD_FILE};
pub use password::{PASSWORD_BYTES, PASSWORD_CHARACTERS, PasswordError, check_new_password};
pub use permission_check::{Authorized, COMMAND_LINE_AGENT, Principal};
pub use rejections::Rejection;
use rejections::Rejections;
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    acl::{AccessRules, AccessTarget, Account, AnonymousAccess, OperationId, Session},
    node::NodeError,
    serving::Unavailability,
};
use roster_model::{
    ANONYMOUS_ROLE, AccessOperation, Millis, Permission, Proposal, TokenId, TokenKeys, User, limits,
};
use roster_runtime::{Level, Runtime};
use thiserror::Error;
use token::VerifiedTokens;
pub use token::{ANNOUNCED_LIFETIME, KEY_BYTES, LIFETIME, TokenError, verify};
use tokio::sync::watch;
pub use user_clients::UserClient;
pub use writer::Writer;

use crate::{
    audit::{AuditEntry, AuditTrail},
    identities::SeenIdentities,
    oidc::{OidcError, OidcProvider},
    password::Passwords,
    permission_check::PrincipalKind,
    revocation::UdpSubscriptions,
    user_clients::HttpClients,
    writer::WriteScheduler,
};

roster_model::catalog!("auth");

/// Whether permissions are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum AuthMode {
    /// Everybody may do everything.
    Off,
    /// Everybody may do everything, and the node records who would be rejected.
    Observe,
    /// Requests without permission are rejected.
    On,
}

/// The text is no [`AuthMode`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is neither off, observe nor on")]
pub struct AuthModeError(String);

impl FromStr for AuthMode {
    type Err = AuthModeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "off" => Ok(Self::Off),
            "observe" => Ok(Self::Observe),
            "on" => Ok(Self::On),
            _ => Err(AuthModeError(text.to_owned())),
        }
    }
}

/// What a request says about its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credentials<'a> {
    /// Nothing.
    None,
    /// Nothing, in a request that applications may send without a login. See
    /// [`Credentials::of_application`].
    Anonymous,
    /// A part of a login, or one that cannot be read or does not count in this request.
    Unusable,
    /// A token from a login, or one of the provider of single sign-on.
    Token(&'a str),
    /// The name and the password of a user. The password may be a token of the provider; then the
    /// name does not count.
    #[expect(missing_docs, reason = "described above")]
    Password { user: &'a str, password: &'a str },
}

/// Why a request is rejected. The first words are those of Nacos.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AuthError {
    /// The request has no token, or the user or the password is wrong.
    #[error("user not found! The credentials are missing, or the user name or password is wrong.")]
    NoLogin,
    /// The token is invalid. The client must log in again.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// Single sign-on has failed.
    #[error(transparent)]
    Oidc(#[from] OidcError),
    /// The user has no permission.
    #[error(
        "authorization failed! User '{}' has no permission for this.{}",
        .0.label(),
        anonymous::advice(.0)
    )]
    Denied(Account),
    /// This user has the permission, but has logged in with a password that a rotation has
    /// replaced.
    #[error("authorization failed! User '{0}' must log in with its new password for this.")]
    OldPassword(CompactString),
    /// The password cannot be checked now.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// This node may not know the user or the permission yet.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The Raft group did not commit a change, such as the first key for tokens.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// The result of a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedToken {
    /// The token for further requests.
    pub token: String,
    /// Whether the user may do everything.
    pub is_admin: bool,
    /// The name of the user, or of the external identity.
    pub user: CompactString,
    /// What the provider calls an external identity.
    pub display_name: Option<CompactString>,
    /// For how many seconds the token is valid.
    pub lifetime: u64,
}

/// How often rejections are written to the audit log.
const AUDIT_PAUSE: Duration = Duration::from_secs(60);

/// The token for users that are unknown while permissions are not needed. Nacos has the same one.
const NO_TOKEN: &str = "AUTH_DISABLED";

/// Decides about all requests of a node.
pub struct Authorizer {
    mode: AuthMode,
    runtime: Arc<Runtime>,
    group: Arc<dyn Consensus>,
    passwords: Passwords,
    tokens: VerifiedTokens<TokenKeys>,
    oidc: Option<OidcProvider>,
    /// `None` if all callers need a login.
    anonymous: Option<AnonymousAccess>,
    rejections: Rejections,
    identities: SeenIdentities,
    http_clients: HttpClients,
    /// Tells streams that users or permissions changed.
    changes: watch::Sender<()>,
    udp: UdpSubscriptions,
    scheduler: WriteScheduler,
    /// Has the changes that were requested from this node.
    pub audit: Arc<AuditTrail>,
}

impl Authorizer {
    /// Generates a random HMAC key, such as one for signing tokens.
    pub fn random_key() -> Result<[u8; KEY_BYTES], getrandom::Error> {
        let mut key = [0; KEY_BYTES];
        getrandom::fill(&mut key)?;
        Ok(key)
    }

    /// Builds the operation that makes `key` the signing key for tokens. With `revoke`, the tokens
    /// of all earlier keys become invalid at once; otherwise they last until they expire.
    pub fn new_key(&self, key: Vec<u8>, revoke: bool) -> AccessOperation {
        let now = self.now();
        AccessOperation::NewKey {
            key: key.into(),
            now,
            until: if revoke { now } else { now + LIFETIME * 1_000 },
        }
    }

    /// Generates a random password of 24 hex digits.
    pub fn random_password() -> Result<String, getrandom::Error> {
        Ok(Self::random_key()?[..12]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect())
    }

    /// Creates the authorizer of a node. Fails if the system has no random numbers.
    pub fn new(
        mode: AuthMode,
        runtime: Arc<Runtime>,
        group: Arc<dyn Consensus>,
        audit: Arc<AuditTrail>,
    ) -> Result<Self, getrandom::Error> {
        let passwords = Passwords::new(
            &Self::random_key()?,
            runtime.admission().clone(),
            runtime.meter().clone(),
        );
        Ok(Self {
            mode,
            runtime,
            group,
            passwords,
            tokens: VerifiedTokens::default(),
            oidc: None,
            anonymous: None,
            rejections: Rejections::default(),
            identities: SeenIdentities::default(),
            http_clients: HttpClients::default(),
            changes: watch::Sender::new(()),
            udp: UdpSubscriptions::default(),
            scheduler: WriteScheduler::new()?,
            audit,
        })
    }

    /// Also accepts the identities of this provider, if there is one.
    pub fn with_single_sign_on(self, oidc: Option<OidcProvider>) -> Self {
        Self { oidc, ..self }
    }

    /// The settings of single sign-on, if it is on.
    pub fn single_sign_on(&self) -> Option<&oidc::OidcSettings> {
        self.oidc.as_ref().map(|provider| &provider.settings)
    }

    /// Keeps the keys of the provider up to date. Returns at once without single sign-on, and
    /// otherwise never.
    pub async fn follow_provider(&self) {
        if let Some(provider) = &self.oidc {
            provider.follow(&self.runtime).await;
        }
    }

    /// The wall clock time, in milliseconds since 1970.
    fn now(&self) -> Millis {
        self.runtime.clock().now().wall
    }

    /// Builds the operation that adds a permission. Its role must have a user, unless single
    /// sign-on gives that role, or it is that of callers without a login.
    pub fn add_permission(&self, permission: Permission) -> AccessOperation {
        if self.configured_roles().any(|role| permission.role == role) {
            AccessOperation::AddExternalPermission(permission)
        } else {
            AccessOperation::AddPermission(permission)
        }
    }

    /// The roles that exist without a user, because the settings of this node give them.
    pub fn configured_roles(&self) -> impl Iterator<Item = &str> {
        let mappings = self
            .single_sign_on()
            .into_iter()
            .flat_map(|oidc| &oidc.roles);
        let anonymous = self.anonymous.as_ref().map(|_| ANONYMOUS_ROLE);
        mappings
            .map(|mapping| mapping.role.as_str())
            .chain(anonymous)
    }

    /// Builds the operation that ends the token of a session. `None` if it has logged in with a
    /// password.
    pub fn log_out(&self, session: &Session) -> Option<AccessOperation> {
        let (token, _) = session.token?;
        Some(match &session.user {
            Account::Anonymous(_) => return None,
            Account::Local(name) => AccessOperation::LogOut(name.clone(), token),
            Account::External(identity) => AccessOperation::LogOutExternal {
                name: identity.name.clone(),
                token,
                now: self.now(),
            },
        })
    }

    /// The level of the caller with the most persistent writes in progress.
    pub fn write_level(&self) -> Option<Level> {
        self.scheduler.slots.fullest()
    }

    /// Whether authentication is off, only observed, or enforced on this node.
    pub fn mode(&self) -> AuthMode {
        self.mode
    }

    /// A snapshot of the users, roles and permissions as this node knows them now, without expired
    /// old passwords. So the end of such a password has the same effects as a committed change.
    pub fn rules(&self) -> Arc<AccessRules> {
        let reader = self.runtime.reader();
        let rules = reader.access();
        match rules.next_expiry() {
            Some(at) if at <= self.now() => reader.expire_passwords(self.now()),
            _ => rules,
        }
    }

    /// Whether the node can be used as far as authentication goes: it is not enforced, or an admin
    /// exists.
    pub fn is_ready(&self) -> bool {
        self.mode != AuthMode::On || self.rules().has_admin()
    }

    /// Waits until authentication lets clients use this node: returns at once if it is not
    /// enforced, and otherwise when an admin exists.
    pub async fn ready(&self) {
        // The sender lives as long as `self`.
        let _ = self
            .changes
            .subscribe()
            .wait_for(|()| self.is_ready())
            .await;
    }

    /// Checks the token or the password of a request from `address`, and returns its sender. Never
    /// fails: missing or wrong credentials give a principal without a session, and the reason is
    /// reported when an operation is rejected. While authentication is off, nothing is checked and
    /// every sender is trusted.
    pub async fn authenticate(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        address: IpAddr,
    ) -> Principal {
        // The slow paths are boxed, so that the future of each request stays small.
        if let Credentials::Password { user, password } = credentials
            && self.mode != AuthMode::Off
        {
            let login = Box::pin(self.check_login(user, password, address)).await;
            let is_guess =
                matches!(login, Err(AuthError::NoLogin)) && self.rules().password(user).is_some();
            let principal = self.principal(address, || login.map(|(session, _)| session));
            // Any request can try a password, and its own rejection does not name the user.
            if is_guess {
                let target = AccessTarget::Account(user.into());
                self.note_rejection(&AuthError::NoLogin, OperationId::Login, &target, &principal);
            }
            return principal;
        }

        let principal = self.authenticate_token(credentials, address);
        if let Credentials::Token(token) = credentials
            && principal.needs_keys()
        {
            // The provider may have rotated its keys.
            let login = Box::pin(self.check_provider_token(token)).await;
            return self.principal(address, || login.map(|(session, _)| session));
        }
        principal
    }

    /// Checks the token of a request from `address` without waiting, and returns its sender. A
    /// missing, invalid or revoked token gives a principal without a session, and so do a password
    /// and a token with a new key of the provider. While authentication is off, every sender is
    /// trusted.
    pub fn authenticate_token(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        address: IpAddr,
    ) -> Principal {
        self.principal(address, || match credentials {
            Credentials::Token(token) => self.verify_token(token),
            Credentials::Anonymous => self.anonymous_session(address),
            Credentials::None | Credentials::Unusable | Credentials::Password { .. } => {
                Err(AuthError::NoLogin)
            }
        })
    }

    /// Returns the session of a token that Roster or the provider has issued, unless it is revoked.
    fn verify_token(&self, token: &str) -> Result<Session, AuthError> {
        let rules = self.rules();
        let now = self.now();
        // `self.tokens` is a cache. It checks the signature only of a token that it does not know.
        let verified = match rules.keys() {
            Some(keys) => self
                .tokens
                .verify(keys, token, now, || verify(keys, token, now)),
            None => Err(TokenError::Invalid),
        };

        // A token that Roster has not signed may be one of the provider.
        if let Err(TokenError::Invalid) = verified
            && let Some(provider) = &self.oidc
        {
            let (session, _) = self.verify_provider_token(provider, token)?;
            return Ok(session);
        }

        let (session, _) = verified?;
        self.admit_identity(&rules, &session)?;
        if rules.is_valid(&session) && self.is_from_trusted_issuer(&session.user) {
            Ok(session)
        } else {
            Err(TokenError::Invalid.into())
        }
    }

    /// Whether this is a local user, or an identity of the provider that is configured now.
    fn is_from_trusted_issuer(&self, user: &Account) -> bool {
        matches!(user, Account::Local(_))
            || self
                .oidc
                .as_ref()
                .is_some_and(|provider| provider.has_named(user.name()))
    }

    /// Checks a token of the provider with the keys that this node has, and returns its session and
    /// its end.
    ///
    /// The session is tied to Roster's current signing key, as if that had signed the token. So a
    /// logout and the revocation of that key close its connections and streams.
    fn verify_provider_token(
        &self,
        provider: &OidcProvider,
        token: &str,
    ) -> Result<(Session, Millis), AuthError> {
        // A JWT is `header.claims.signature`. `OidcError::Unsigned` covers both a missing signature
        // and an algorithm that is not accepted from providers.
        let has_signature = !token.ends_with('.');
        let (session, expires) = match provider.verify(token, self.now()) {
            // Signed, but not in a way that providers sign: most likely a revoked token of Roster.
            Err(OidcError::Unsigned) if has_signature => {
                return Err(TokenError::Invalid.into());
            }
            verified => verified?,
        };

        // Roster's own tokens are identified by a random nonce. Here a hash of the token takes its
        // place. It leaves out the signature, because several can be valid for the same claims.
        let (signed_part, _signature) = token.rsplit_once('.').unwrap_or_default();
        let nonce = Session::fingerprint(signed_part);
        let rules = self.rules();
        // Tie the session to Roster's current key, so that it ends when that key is dropped.
        let key_fingerprint = match rules.keys() {
            Some(keys) => Session::fingerprint(&keys.current),
            None => Session::FIRST_KEY,
        };
        let session = Session {
            token: Some((TokenId { expires, nonce }, key_fingerprint)),
            ..session
        };

        self.admit_identity(&rules, &session)?;
        if rules.is_valid(&session) {
            Ok((session, expires))
        } else {
            Err(TokenError::Invalid.into())
        }
    }

    /// Like [`Authorizer::verify_provider_token`], but first waits for the provider's current keys
    /// if no known one has signed the token.
    async fn check_provider_token(&self, token: &str) -> Result<(Session, Millis), AuthError> {
        let provider = self.oidc.as_ref().ok_or(AuthError::NoLogin)?;
        if provider
            .verify(token, self.now())
            .is_err_and(|error| error.needs_keys())
        {
            provider.refresh().await?;
        }
        self.verify_provider_token(provider, token)
    }

    /// Checks a password, or a token of the provider in its place. Returns the session, and until
    /// when the credentials are valid.
    async fn check_login(
        &self,
        user: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<(Session, Millis), AuthError> {
        // No password is as long as a JWT, which has three parts.
        if password.len() > PASSWORD_BYTES && password.split('.').count() == 3 {
            self.check_provider_token(password).await
        } else {
            Ok((
                self.check_password(user, password, from).await?,
                Millis::MAX,
            ))
        }
    }

    /// Builds the principal for a sender at `address`. `session` checks the credentials, and is not
    /// called while authentication is off.
    fn principal(
        self: &Arc<Self>,
        address: IpAddr,
        session: impl FnOnce() -> Result<Session, AuthError>,
    ) -> Principal {
        let identity = match self.mode {
            AuthMode::Off => PrincipalKind::Trusted,
            _ => session().map_or_else(
                |why| PrincipalKind::Unauthenticated(Box::new(why)),
                PrincipalKind::User,
            ),
        };
        Principal {
            authorizer: self.clone(),
            identity,
            address: address.to_canonical(),
            is_interactive: false,
        }
    }

    /// The principal of a cluster node itself. It may do everything, because a node has already
    /// authorized the request that it works for.
    pub fn node(self: &Arc<Self>) -> Principal {
        let identity = PrincipalKind::Trusted;
        let address = Ipv4Addr::UNSPECIFIED.into();
        Principal {
            authorizer: self.clone(),
            identity,
            address,
            is_interactive: false,
        }
    }

    /// Records that a request of `sender` lacks a permission. Returns `error` if authentication is
    /// enforced, and `Ok` if it is only observed. A node that may not know the current users
    /// reports that it is unavailable instead.
    fn reject_if_enforced(
        &self,
        error: AuthError,
        operation: OperationId,
        target: &AccessTarget,
        sender: &Principal,
    ) -> Result<(), AuthError> {
        if self.mode == AuthMode::On {
            self.require_current_users()?;
        }

        self.note_rejection(&error, operation, target, sender);

        if self.mode == AuthMode::On {
            Err(error)
        } else {
            Ok(())
        }
    }

    fn note_rejection(
        &self,
        why: &AuthError,
        operation: OperationId,
        target: &AccessTarget,
        sender: &Principal,
    ) {
        let now = self.runtime.clock().now();
        let mut rejection = Rejection::new(now, why, operation, target, sender.address);
        rejection.is_interactive = sender.is_interactive;
        rejection.is_guess = operation == OperationId::Login
            && matches!(target, AccessTarget::Account(name) if self.rules().password(name).is_some());
        self.rejections.note(rejection);
    }

    /// Waits until this node knows the users of its cluster. There is no timeout.
    async fn wait_for_users(&self) {
        self.runtime
            .wait_for_policy(|policy| policy.persistent.is_served())
            .await;
    }

    /// Fails if this node may not know the current users and permissions.
    fn require_current_users(&self) -> Result<(), AuthError> {
        // Without users no password can be right, and not even `roster doctor` could tell why. So
        // pass on what keeps this node out of the Raft group.
        if self.rules().users().next().is_none() {
            let why = self.group.status().why;
            if !why.is_empty() {
                return Err(NodeError::Unavailable(Unavailability::NotJoined(why.into())).into());
            }
        }

        self.runtime.reader().committed_access()?;
        Ok(())
    }

    /// Checks the password of a user, even while authentication is off. It may be an old one that a
    /// rotation keeps. A wrong password and an unknown user are both [`AuthError::NoLogin`]. Checks
    /// take turns by the address `from`, and fail as busy after a long wait.
    pub async fn check_password(
        &self,
        user: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Session, AuthError> {
        let rules = self.rules();

        // The current password comes first, because an old one may have the same text.
        let mut hash = rules.password(user);
        let mut old_passwords = rules.old_passwords(user).iter();
        while !self.passwords.check(from, user, password, hash).await? {
            let old = old_passwords.next().ok_or(AuthError::NoLogin)?;
            hash = Some(old.hash.as_str());
        }

        Ok(Session {
            user: Account::Local(user.into()),
            password: hash.map(Session::fingerprint),
            token: None,
            issued: 0,
            expires: Millis::MAX,
        })
    }

    /// Checks a password, and issues a token. For a token of the provider in place of the password,
    /// the new token ends no later than that one.
    pub async fn log_in(
        &self,
        user: &str,
        password: &str,
        sender: &Principal,
    ) -> Result<IssuedToken, AuthError> {
        let issued = async {
            let (session, until) = self.check_login(user, password, sender.address).await?;
            self.issue_token(&session, until).await
        };
        let name = &user[..user.floor_char_boundary(limits::ACCOUNT_NAME)];
        issued
            .await
            .map_err(|error| self.reject_login(error, &AccessTarget::Account(name.into()), sender))
    }

    /// Like [`Authorizer::log_in`], but while authentication is not enforced, a failed login gets a
    /// placeholder, because that client must work too. Known users still get a real token, which
    /// stays valid when it is turned on.
    pub async fn log_in_client(
        &self,
        user: &str,
        password: &str,
        sender: &Principal,
    ) -> Result<IssuedToken, AuthError> {
        match self.log_in(user, password, sender).await {
            Err(_) if self.mode != AuthMode::On => Ok(IssuedToken {
                token: NO_TOKEN.into(),
                is_admin: true,
                user: user.into(),
                display_name: None,
                lifetime: LIFETIME,
            }),
            login => login,
        }
    }

    /// Issues a token for a person who has signed in at the provider, or records why that has
    /// failed.
    async fn conclude_sign_in(
        &self,
        session: Result<Session, OidcError>,
        sender: &Principal,
    ) -> Result<IssuedToken, AuthError> {
        let session = session.map_err(|error| self.reject_sign_in(error, sender))?;
        self.admit_identity(&self.rules(), &session)
            .map_err(|error| self.reject_sign_in(error, sender))?;
        self.issue_token(&session, Millis::MAX).await
    }

    /// Records a failed step of a sign-in at the provider, and returns the error for the caller.
    fn reject_sign_in(&self, error: OidcError, sender: &Principal) -> AuthError {
        self.reject_login(error.into(), &AccessTarget::Server, sender)
    }

    /// Records a failed login for operators, and returns the error for the caller.
    fn reject_login(
        &self,
        error: AuthError,
        target: &AccessTarget,
        sender: &Principal,
    ) -> AuthError {
        if self.mode == AuthMode::Off {
            return error;
        }
        self.reject_if_enforced(error.clone(), OperationId::Login, target, sender)
            .err()
            .unwrap_or(error)
    }

    /// Signs a token that ends after [`LIFETIME`], or at `until` if that is earlier.
    async fn issue_token(
        &self,
        session: &Session,
        until: Millis,
    ) -> Result<IssuedToken, AuthError> {
        let rules = self.rules();
        let keys = self.ensure_signing_key().await?;

        // A token that is exchanged for the provider's takes its id, so one logout ends both.
        let nonce = match session.token {
            Some((exchanged, _)) => exchanged.nonce,
            None => getrandom::u64().map_err(PasswordError::from)?,
        };
        let now = self.now();
        let expires = until.min(now + LIFETIME * 1_000);
        Ok(IssuedToken {
            token: token::issue(&keys, session, nonce, expires)?,
            is_admin: rules.is_admin(&session.user),
            user: session.user.name().clone(),
            display_name: session.user.display_name(),
            lifetime: expires.saturating_sub(now) / 1_000,
        })
    }

    /// Returns the signing keys of the cluster. If there are none, first proposes a random one.
    /// Another node's proposal may come first.
    pub async fn ensure_signing_key(&self) -> Result<Arc<TokenKeys>, AuthError> {
        if let Some(keys) = self.rules().keys() {
            return Ok(keys.clone());
        }

        let key = Self::random_key().map_err(PasswordError::from)?;
        let proposal = Proposal::Access(AccessOperation::FirstKey(key.into()));
        Writer::apply_for_node(&*self.group, proposal).await?;
        Ok(self.rules().keys().cloned().ok_or(TokenError::Invalid)?)
    }

    /// A hash of secret `parts` that is the same on all nodes. It is keyed with the signing key, so
    /// it does not help to guess them. A cluster lacks that key only if nobody has to log in.
    pub fn keyed_digest<'a>(&self, parts: impl IntoIterator<Item = &'a str>) -> String {
        let rules = self.rules();
        let key = rules.keys().map_or(&[][..], |keys| &keys.current[..]);
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
        let mut hash = ring::hmac::Context::with_key(&key);
        // No token begins like this, so a digest is never a part of a valid signature.
        hash.update(b"\0digest");
        for part in parts {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part.as_bytes());
        }
        let first_bytes = hash.sign().as_ref().first_chunk().copied();
        format!("{:016x}", first_bytes.map_or(0, u64::from_le_bytes))
    }

    /// Hashes a new password, and returns the record of the user without storing it. Hashing waits
    /// for the turn of the sender `by`, and fails with `Busy` after a long wait. Also fails if the
    /// password is empty or too long.
    pub async fn user_with_hashed_password(
        &self,
        name: &str,
        password: &str,
        by: &Principal,
    ) -> Result<User, PasswordError> {
        Ok(User::new(
            name,
            &self.passwords.hash(by.quota_key(), password).await?,
        ))
    }

    /// Writes the number of rejected requests of each kind to the audit log, once a minute.
    /// Writes nothing unless authentication is enforced. Never returns.
    pub async fn audit_rejections(&self) {
        loop {
            tokio::time::sleep(AUDIT_PAUSE).await;
            let rejections = self.rejections.take_unaudited();
            if self.mode == AuthMode::On && !rejections.is_empty() {
                self.audit
                    .write(rejections.iter().map(AuditEntry::from).collect())
                    .await;
            }
        }
    }

    /// The requests that this node has rejected lately, or would have rejected in the mode
    /// `observe`. Equal ones are grouped, and the newest come first.
    pub fn rejections(&self) -> Vec<Rejection> {
        self.rejections.all()
    }

    /// The services of the registrations that this node has denied lately, the newest first. A
    /// service is repeated for each of its clients.
    pub fn denied_services(&self) -> Vec<roster_model::ServiceKey> {
        if self.mode != AuthMode::On {
            return Vec::new();
        }
        let all = self.rejections.all();
        Vec::from_iter(all.iter().filter_map(Rejection::registered_service))
    }

    /// The registrations of applications for a service that this node has denied lately. Empty in
    /// the mode `observe`, in which they succeed.
    pub fn denied_registrations(&self, service: &roster_model::ServiceKey) -> Vec<Rejection> {
        if self.mode != AuthMode::On {
            return Vec::new();
        }
        self.rejections
            .of_registrations(&AccessTarget::Services(service.into()))
    }
}
