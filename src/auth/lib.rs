//! Authentication, authorization and the audit trail.
//!
//! Follow a request that publishes a config. The API passes its token to [`Authorizer::authenticate`], which verifies
//! it and returns the sender as a [`Principal`]. [`Principal::authorize`] looks up what the operation needs
//! (`engine/acl/operation.rs`), and compares that with the user's current permissions. A refusal is recorded for
//! operators. Otherwise the decoded request is wrapped in [`Authorized`]; handlers read and write only with such a
//! proof. Finally [`Principal::propose`] commits the change through Raft, and writes it to the audit trail. Start in
//! `permission_check.rs`.
//!
//! - `password.rs` and `token.rs`: password hashes and JWTs. `first_admin.rs` creates the first user, and
//!   `admin_reset.rs` replaces a lost password.
//! - `revocation.rs` applies changed permissions to connected clients.
//! - `audit.rs` records changes, and `refusals.rs` refused requests.

mod admin_reset;
pub mod audit;
mod first_admin;
mod password;
mod permission_check;
mod refusals;
mod revocation;
mod token;

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    str::FromStr,
    sync::Arc,
    time::Duration,
};

pub use admin_reset::request_admin_reset;
use compact_str::CompactString;
pub use first_admin::{FirstAdmin, PASSWORD_FILE};
pub use password::{PASSWORD_BYTES, PASSWORD_CHARACTERS, PasswordError, check_new_password};
pub use permission_check::{Authorized, COMMAND_LINE_AGENT, Principal};
pub use refusals::Refusal;
use refusals::Refusals;
use roster_cluster::raft::{Consensus, GroupError, PROPOSALS};
use roster_engine::{
    acl::{AccessRules, AccessTarget, OperationId, Session},
    node::NodeError,
};
use roster_model::{AccessOperation, Proposal, User, limits};
use roster_runtime::{KeyedLock, Party, Quota, Runtime};
use thiserror::Error;
use token::VerifiedTokens;
pub use token::{ANNOUNCED_LIFETIME, KEY_BYTES, LIFETIME, TokenError, verify};
use tokio::sync::watch;

use crate::{
    audit::{AuditEntry, AuditTrail},
    password::Passwords,
    permission_check::PrincipalKind,
    revocation::UdpSubscriptions,
};

roster_model::catalog!("auth");

/// Whether permissions are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum AuthMode {
    /// Everybody may do everything.
    Off,
    /// Everybody may do everything, and the node records who would be refused.
    Observe,
    /// Requests without permission are refused.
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
    /// A token from a login.
    Token(&'a str),
    /// The name and the password of a user.
    #[expect(missing_docs, reason = "described above")]
    Password { user: &'a str, password: &'a str },
}

/// Why a request is refused. The first words are those of Nacos.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AuthError {
    /// The request has no token, or the user or the password is wrong.
    #[error("user not found! Set the user name and the password in the configuration of the client.")]
    NoLogin,
    /// The token is invalid. The client must log in again.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The user has no permission.
    #[error("authorization failed! User '{0}' has no permission for this.")]
    Denied(CompactString),
    /// The password cannot be checked now.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// This node may not know the user or the permission yet.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The nodes cannot agree on a key for tokens.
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
}

/// How often refusals are written to the audit trail.
const AUDIT_PAUSE: Duration = Duration::from_secs(60);

/// The token for users that are unknown while permissions are not needed. Nacos has the same one.
const NO_TOKEN: &str = "AUTH_DISABLED";

/// Decides about all requests of a node.
pub struct Authorizer {
    mode: AuthMode,
    runtime: Arc<Runtime>,
    group: Arc<dyn Consensus>,
    passwords: Passwords,
    tokens: VerifiedTokens,
    refusals: Refusals,
    /// Tells streams that users or permissions changed.
    changes: watch::Sender<()>,
    udp: UdpSubscriptions,
    proposals: Arc<Quota>,
    /// Held while a large config of a party is proposed.
    large_configs: KeyedLock<Party>,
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

    /// Builds the operation that makes `key` the signing key for tokens. With `revoke`, the tokens of all earlier keys
    /// become invalid at once; otherwise they last until they expire.
    pub fn new_key(&self, key: Vec<u8>, revoke: bool) -> AccessOperation {
        let now = self.runtime.clock().now().wall;
        AccessOperation::NewKey { key: key.into(), now, until: if revoke { now } else { now + LIFETIME * 1_000 } }
    }

    /// Generates a random password of 24 hex digits.
    pub fn random_password() -> Result<String, getrandom::Error> {
        Ok(Self::random_key()?[..12].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Creates the authorizer of a node. `data` is the data directory, which holds the audit trail. Fails if the system
    /// has no random numbers.
    pub fn new(
        mode: AuthMode,
        runtime: Arc<Runtime>,
        group: Arc<dyn Consensus>,
        data: &Path,
    ) -> Result<Self, getrandom::Error> {
        let passwords = Passwords::new(&Self::random_key()?, runtime.admission().clone());
        Ok(Self {
            mode,
            runtime,
            group,
            passwords,
            tokens: VerifiedTokens::default(),
            refusals: Refusals::default(),
            changes: watch::Sender::new(()),
            udp: UdpSubscriptions::default(),
            proposals: Quota::new(PROPOSALS),
            large_configs: KeyedLock::default(),
            audit: AuditTrail::new(data),
        })
    }

    /// Whether authentication is off, only observed, or enforced on this node.
    pub fn mode(&self) -> AuthMode {
        self.mode
    }

    /// A snapshot of the users, roles and permissions as this node knows them now.
    pub fn rules(&self) -> Arc<AccessRules> {
        self.runtime.reader().access()
    }

    /// Whether the node can be used as far as authentication goes: it is not enforced, or an admin exists.
    pub fn is_ready(&self) -> bool {
        self.mode != AuthMode::On || self.rules().has_admin()
    }

    /// Waits until authentication lets clients use this node: returns at once if it is not enforced, and otherwise when
    /// an admin exists.
    pub async fn ready(&self) {
        // The sender lives as long as `self`.
        let _ = self.changes.subscribe().wait_for(|()| self.is_ready()).await;
    }

    /// Checks the token or the password of a request from `address`, and returns its sender. Never fails: missing or
    /// wrong credentials give an anonymous principal, and the reason is reported when an operation is refused. While
    /// authentication is off, nothing is checked and every sender is trusted.
    pub async fn authenticate(self: &Arc<Self>, credentials: Credentials<'_>, address: IpAddr) -> Principal {
        match credentials {
            Credentials::Password { user, password } if self.mode != AuthMode::Off => {
                let session = Box::pin(self.check_password(user, password, address)).await;
                self.principal(address, || session)
            }
            other => self.authenticate_token(other, address),
        }
    }

    /// Checks the token of a request from `address` without waiting, and returns its sender. A missing, invalid or
    /// revoked token gives an anonymous principal, and so does a password. While authentication is off, every sender is
    /// trusted.
    pub fn authenticate_token(self: &Arc<Self>, credentials: Credentials<'_>, address: IpAddr) -> Principal {
        self.principal(address, || {
            let Credentials::Token(token) = credentials else { return Err(AuthError::NoLogin) };
            let rules = self.rules();
            let keys = rules.keys().ok_or(TokenError::Invalid)?;
            let session = self.tokens.verify(keys, token, self.runtime.clock().now().wall)?;
            if rules.is_valid(&session) { Ok(session) } else { Err(TokenError::Invalid.into()) }
        })
    }

    /// Builds the principal for a sender at `address`. `session` checks the credentials, and is not called while
    /// authentication is off.
    fn principal(self: &Arc<Self>, address: IpAddr, session: impl FnOnce() -> Result<Session, AuthError>) -> Principal {
        let identity = match self.mode {
            AuthMode::Off => PrincipalKind::Trusted,
            _ => session().map_or_else(|why| PrincipalKind::Anonymous(Box::new(why)), PrincipalKind::User),
        };
        Principal { authorizer: self.clone(), identity, address: address.to_canonical(), is_interactive: false }
    }

    /// The principal of a cluster node itself. It may do everything, because a node has already authorized the request
    /// that it works for.
    pub fn node(self: &Arc<Self>) -> Principal {
        let identity = PrincipalKind::Trusted;
        let address = Ipv4Addr::UNSPECIFIED.into();
        Principal { authorizer: self.clone(), identity, address, is_interactive: false }
    }

    /// Records that a request of `sender` lacks a permission. Returns `error` if authentication is enforced, and `Ok`
    /// if it is only observed. A node that may not know the current users reports that it is unavailable instead.
    fn refuse(
        &self,
        error: AuthError,
        operation: OperationId,
        target: &AccessTarget,
        sender: &Principal,
    ) -> Result<(), AuthError> {
        if self.mode == AuthMode::On {
            if self.rules().users().next().is_none()
                && let why = self.group.status().why
                && !why.is_empty()
            {
                // No password can be right, and not even `roster doctor` could tell why.
                return Err(NodeError::Unavailable(why.into()).into());
            }
            self.runtime.reader().committed_access()?;
        }
        self.refusals.note(
            self.runtime.clock().now(),
            &error,
            operation,
            target,
            sender.address,
            sender.is_interactive,
        );
        if self.mode == AuthMode::On { Err(error) } else { Ok(()) }
    }

    /// Checks the password of a user, even while authentication is off. A wrong password and an unknown user are both
    /// [`AuthError::NoLogin`]. Checks take turns by the address `from`, and fail as busy after a long wait.
    pub async fn check_password(&self, user: &str, password: &str, from: IpAddr) -> Result<Session, AuthError> {
        let rules = self.rules();
        let hash = rules.password(user);
        if self.passwords.check(from, user, password, hash).await? {
            Ok(Session { user: user.into(), password: hash.map(Session::fingerprint), token: None })
        } else {
            Err(AuthError::NoLogin)
        }
    }

    /// Checks a password, and issues a token.
    ///
    /// While authentication is not enforced, known users still get a real token, which stays valid when it is turned
    /// on. A failed login then gets a placeholder, because that client must work too.
    pub async fn log_in(&self, user: &str, password: &str, sender: &Principal) -> Result<IssuedToken, AuthError> {
        let from = sender.address;
        let error = match self.issue_token(user, password, from).await {
            Ok(login) => return Ok(login),
            Err(error) => error,
        };
        if self.mode != AuthMode::Off {
            let name = &user[..user.floor_char_boundary(limits::ACCOUNT_NAME)];
            self.refuse(error, OperationId::Login, &AccessTarget::Account(name.into()), sender)?;
        }
        Ok(IssuedToken { token: NO_TOKEN.into(), is_admin: true })
    }

    /// Checks a password and signs a token. The first login in a cluster also creates the signing key, through Raft.
    async fn issue_token(&self, user: &str, password: &str, from: IpAddr) -> Result<IssuedToken, AuthError> {
        let session = self.check_password(user, password, from).await?;
        let rules = self.rules();
        let keys = match rules.keys() {
            Some(keys) => keys.clone(),
            None => {
                let key = Self::random_key().map_err(PasswordError::from)?;
                self.group.propose(Proposal::Access(AccessOperation::FirstKey(key.into()))).await?;
                self.rules().keys().cloned().ok_or(TokenError::Invalid)?
            }
        };
        let nonce = getrandom::u64().map_err(PasswordError::from)?;
        let token = token::issue(&keys, &session, nonce, self.runtime.clock().now().wall)?;
        Ok(IssuedToken { token, is_admin: rules.is_admin(user) })
    }

    /// Hashes a new password, and returns the record of the user without storing it. Hashing waits for the turn of the
    /// sender `by`, and fails with `Busy` after a long wait. Also fails if the password is empty or too long.
    pub async fn user_with(&self, name: &str, password: &str, by: &Principal) -> Result<User, PasswordError> {
        Ok(User::new(name, &self.passwords.hash(by.party(), password).await?))
    }

    /// Writes the number of refused requests of each kind to the audit trail, once a minute. Writes nothing unless
    /// authentication is enforced. Never returns.
    pub async fn audit_refusals(&self) {
        loop {
            tokio::time::sleep(AUDIT_PAUSE).await;
            let refusals = self.refusals.take_unaudited();
            if self.mode == AuthMode::On && !refusals.is_empty() {
                self.audit.write(refusals.iter().map(AuditEntry::from).collect()).await;
            }
        }
    }

    /// The requests that this node has refused lately, or would have refused in the mode `observe`. Equal ones are
    /// grouped, and the newest come first.
    pub fn refusals(&self) -> Vec<Refusal> {
        self.refusals.all()
    }
}
