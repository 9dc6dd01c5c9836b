//! Authentication, authorization and the audit trail.
//!
//! Start in `permission_check.rs`. [`Authorizer::authenticate`] turns credentials into a [`Principal`]. That turns a decoded
//! value into an [`Authorized`] one, by the table in `engine/acl/operation.rs`. Handlers read and write only with such a proof.
//!
//! - `password.rs` and `token.rs`: password hashes and JWTs. `first_admin.rs` creates the first user, and `admin_reset.rs`
//!   replaces a lost password.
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
pub use password::{PasswordError, check_new_password};
pub use permission_check::{Authorized, COMMAND_LINE_AGENT, Principal};
pub use refusals::Refusal;
use refusals::Refusals;
use roster_cluster::raft::{Consensus, GroupError, PROPOSALS};
use roster_engine::{
    acl::{AccessRules, AccessTarget, OperationId, Session},
    node::NodeError,
};
use roster_model::{AccessOperation, Proposal, User, limits};
use roster_runtime::{Quota, Runtime};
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
    /// Has the changes that were requested from this node.
    pub audit: Arc<AuditTrail>,
}

impl Authorizer {
    /// A random key.
    pub fn draw_key() -> Result<[u8; KEY_BYTES], getrandom::Error> {
        let mut key = [0; KEY_BYTES];
        getrandom::fill(&mut key)?;
        Ok(key)
    }

    /// Another key for tokens from now on. With `revoke`, the tokens of all earlier keys end at once.
    pub fn new_key(&self, key: Vec<u8>, revoke: bool) -> AccessOperation {
        let now = self.runtime.clock().now().wall;
        AccessOperation::NewKey { key: key.into(), now, until: if revoke { now } else { now + LIFETIME * 1_000 } }
    }

    /// A random password.
    pub fn draw_password() -> Result<String, getrandom::Error> {
        Ok(Self::draw_key()?[..12].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// The authorizer of a node with this data directory.
    pub fn new(
        mode: AuthMode,
        runtime: Arc<Runtime>,
        group: Arc<dyn Consensus>,
        data: &Path,
    ) -> Result<Self, getrandom::Error> {
        let passwords = Passwords::new(&Self::draw_key()?);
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
            audit: AuditTrail::new(data),
        })
    }

    /// Whether permissions are needed.
    pub fn mode(&self) -> AuthMode {
        self.mode
    }

    /// Users, roles and permissions.
    pub fn rules(&self) -> Arc<AccessRules> {
        self.runtime.reader().access()
    }

    /// Whether somebody can log in, if that is needed.
    pub fn is_ready(&self) -> bool {
        self.mode != AuthMode::On || self.rules().has_admin()
    }

    /// Completes when [`Authorizer::is_ready`].
    pub async fn ready(&self) {
        // The sender lives as long as `self`.
        let _ = self.changes.subscribe().wait_for(|()| self.is_ready()).await;
    }

    /// Finds out who sends a request from this address. Wrong credentials make an anonymous principal, whose refusals say why.
    pub async fn authenticate(self: &Arc<Self>, credentials: Credentials<'_>, address: IpAddr) -> Principal {
        match credentials {
            Credentials::Password { user, password } if self.mode != AuthMode::Off => {
                let session = Box::pin(self.check_password(user, password, address)).await;
                self.principal(address, || session)
            }
            other => self.authenticate_token(other, address),
        }
    }

    /// Like [`Authorizer::authenticate`], without waiting. A password counts as no login.
    pub fn authenticate_token(self: &Arc<Self>, credentials: Credentials<'_>, address: IpAddr) -> Principal {
        self.principal(address, || {
            let Credentials::Token(token) = credentials else { return Err(AuthError::NoLogin) };
            let rules = self.rules();
            let keys = rules.keys().ok_or(TokenError::Invalid)?;
            let session = self.tokens.verify(keys, token, self.runtime.clock().now().wall)?;
            if rules.is_valid(&session) { Ok(session) } else { Err(TokenError::Invalid.into()) }
        })
    }

    fn principal(self: &Arc<Self>, address: IpAddr, session: impl FnOnce() -> Result<Session, AuthError>) -> Principal {
        let identity = match self.mode {
            AuthMode::Off => PrincipalKind::Trusted,
            _ => session().map_or_else(|why| PrincipalKind::Anonymous(Box::new(why)), PrincipalKind::User),
        };
        Principal { authorizer: self.clone(), identity, address: address.to_canonical(), is_interactive: false }
    }

    /// A node of the cluster. It may do everything, because it has authorized the request that it works for.
    pub fn node(self: &Arc<Self>) -> Principal {
        let (identity, address) = (PrincipalKind::Trusted, Ipv4Addr::UNSPECIFIED.into());
        Principal { authorizer: self.clone(), identity, address, is_interactive: false }
    }

    /// Records that a request lacks a permission. `sender` is its address, and whether it is interactive. Returns the error if permissions are needed.
    fn refuse(
        &self,
        error: AuthError,
        operation: OperationId,
        target: &AccessTarget,
        sender: (IpAddr, bool),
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
        self.refusals.note(self.runtime.clock().now(), &error, operation, target, sender);
        if self.mode == AuthMode::On { Err(error) } else { Ok(()) }
    }

    /// Checks the password of a user, also while no permissions are needed. A wrong one is [`AuthError::NoLogin`].
    pub async fn check_password(&self, user: &str, password: &str, from: IpAddr) -> Result<Session, AuthError> {
        let rules = self.rules();
        let hash = rules.password(user);
        match self.passwords.check(self.runtime.clock().tick(), from, (user, password), hash).await? {
            true => Ok(Session { user: user.into(), password: hash.map(Session::fingerprint), token: None }),
            false => Err(AuthError::NoLogin),
        }
    }

    /// Issues a token for a user. The token is genuine even while no permissions are needed, so that it stays valid when they
    /// are. Unknown users then get a text instead, because their clients must work, too.
    pub async fn log_in(&self, user: &str, password: &str, sender: &Principal) -> Result<IssuedToken, AuthError> {
        let from = sender.address;
        let error = match self.issue_token(user, password, from).await {
            Ok(login) => return Ok(login),
            Err(error) => error,
        };
        if self.mode != AuthMode::Off {
            let name = &user[..user.floor_char_boundary(limits::ACCOUNT_NAME)];
            self.refuse(error, OperationId::Login, &AccessTarget::Account(name.into()), (from, sender.is_interactive))?;
        }
        Ok(IssuedToken { token: NO_TOKEN.into(), is_admin: true })
    }

    async fn issue_token(&self, user: &str, password: &str, from: IpAddr) -> Result<IssuedToken, AuthError> {
        let session = self.check_password(user, password, from).await?;
        let rules = self.rules();
        let keys = match rules.keys() {
            Some(keys) => keys.clone(),
            None => {
                let key = Self::draw_key().map_err(PasswordError::from)?;
                self.group.propose(Proposal::Access(AccessOperation::FirstKey(key.into()))).await?;
                self.rules().keys().cloned().ok_or(TokenError::Invalid)?
            }
        };
        let nonce = getrandom::u64().map_err(PasswordError::from)?;
        let token = token::issue(&keys, &session, nonce, self.runtime.clock().now().wall)?;
        Ok(IssuedToken { token, is_admin: rules.is_admin(user) })
    }

    /// A user with a new password, which `by` has chosen.
    pub async fn user_with(&self, name: &str, password: &str, by: &Principal) -> Result<User, PasswordError> {
        Ok(User::new(name, &self.passwords.hash(by.party(), password).await?))
    }

    /// Writes the number of refused requests of each kind to the audit trail, once a minute. Never returns.
    pub async fn audit_refusals(&self) {
        loop {
            tokio::time::sleep(AUDIT_PAUSE).await;
            let news = self.refusals.news();
            if self.mode == AuthMode::On && !news.is_empty() {
                self.audit.write(news.iter().map(AuditEntry::from).collect()).await;
            }
        }
    }

    /// The requests that were refused lately, or would have been refused.
    pub fn refusals(&self) -> Vec<Refusal> {
        self.refusals.all()
    }
}
