//! The permission check: the principal of a request, and the proof that it is authorized.

use std::{fmt, net::IpAddr, ops::Deref, sync::Arc};

use compact_str::CompactString;
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    acl::{AccessTarget, Need, OperationId, Protected, Session, Visibility},
    node::Reply,
};
use roster_model::{
    Action, ChangedBy, ConfigOperation, HostPort, Permission, PersistentOperation, Proposal, Requester, ResourceKind,
    ServiceKey, limits,
};
use roster_runtime::{Party, Share};
use serde_json::json;

use crate::{AuthError, AuthMode, Authorizer, TokenError, audit::AuditEntry};

/// How the command line names itself in the header `User-Agent`.
pub const COMMAND_LINE_AGENT: &str = concat!("roster-cli/", env!("CARGO_PKG_VERSION"));

/// A value that its sender may read or execute. Only a [`Principal`] can create this, and nobody can change its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorized<T> {
    value: T,
}

impl<T> Authorized<T> {
    /// Takes the value, to execute it.
    pub fn into_inner(self) -> T {
        self.value
    }
}

impl<T: Protected> Authorized<T> {
    /// Turns the proof for a service or a config into the proof for a change of it. Panics if the change has another target.
    pub fn map<U: Protected>(self, change: impl FnOnce(T) -> U) -> Authorized<U> {
        let (target, value) = (self.value.target(), change(self.value));
        assert!(value.target() == target, "a proof is only valid for its target");
        Authorized { value }
    }
}

impl<T> Deref for Authorized<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: fmt::Display> fmt::Display for Authorized<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(out)
    }
}

#[derive(Clone)]
pub(super) enum PrincipalKind {
    /// The request has no valid login, for this reason.
    Anonymous(Box<AuthError>),
    User(Session),
    /// A node of the cluster, or anybody while `auth` is off.
    Trusted,
}

/// The sender of a request. Each decision uses the permissions of that moment, so a principal may be kept for a stream.
#[derive(Clone)]
pub struct Principal {
    pub(super) authorizer: Arc<Authorizer>,
    pub(super) identity: PrincipalKind,
    pub(super) address: IpAddr,
    /// Whether it is a person with a browser or the command line. This only decides how refusals are reported.
    pub(super) is_interactive: bool,
}

impl Principal {
    /// The same sender, with the program that its header `User-Agent` names.
    pub fn with_agent(self, agent: &str) -> Self {
        Self { is_interactive: agent.starts_with("Mozilla/") || agent.starts_with(COMMAND_LINE_AGENT), ..self }
    }

    /// Whether the sender may read or change some services or configs of a namespace. Without a namespace: of any.
    pub fn may_some(&self, action: Action, kind: ResourceKind, namespace: Option<&str>) -> bool {
        let permits = |one: &Permission| one.action.includes(action) && one.resource.touches(kind, namespace);
        self.is_admin() || self.user().is_some_and(|user| self.authorizer.rules().permissions_of(&user).any(permits))
    }

    /// [`Principal::may_some`] for reading.
    pub fn reads_some(&self, kind: ResourceKind, namespace: Option<&str>) -> bool {
        self.may_some(Action::Read, kind, namespace)
    }

    /// Decides whether the sender may perform an operation on a value. A refusal is recorded.
    pub fn authorize<T: Protected>(&self, operation: OperationId, value: T) -> Result<Authorized<T>, AuthError> {
        if let Err(error) = self.decide(operation, &value) {
            self.authorizer.refuse(error, operation, &value.target(), (self.address, self.is_interactive))?;
        }
        Ok(Authorized { value })
    }

    /// Like [`Principal::authorize`], for parts of an answer that are left out without the permission. Nothing is recorded.
    pub fn filter<T: Protected>(&self, operation: OperationId, value: T) -> Option<Authorized<T>> {
        (!self.is_restricted() || self.decide(operation, &value).is_ok()).then_some(Authorized { value })
    }

    /// Whether the sender may see a service.
    pub fn may_read(&self, service: &ServiceKey) -> bool {
        self.filter(OperationId::Subscribe, service).is_some()
    }

    /// Whether the sender may do everything.
    pub fn is_admin(&self) -> bool {
        !self.is_restricted() || self.session().is_some_and(|session| self.authorizer.rules().is_admin(&session.user))
    }

    /// Refuses a sender without a login if the operation needs one. This comes before the work of decoding a request.
    pub fn require_login(&self, operation: OperationId) -> Result<(), AuthError> {
        if self.is_restricted() && self.session().is_none() {
            self.authorize(operation, AccessTarget::Server)?;
        }
        Ok(())
    }

    fn decide(&self, operation: OperationId, value: &impl Protected) -> Result<(), AuthError> {
        let session = match &self.identity {
            PrincipalKind::Trusted => return Ok(()),
            _ if operation.need() == Need::Nothing && value.target() == AccessTarget::Server => return Ok(()),
            PrincipalKind::Anonymous(why) => return Err(AuthError::clone(why)),
            PrincipalKind::User(session) => session,
        };
        let rules = self.authorizer.rules();
        if !rules.is_valid(session) {
            Err(TokenError::Invalid.into())
        } else if !rules.allows(&session.user, operation, &value.target()) {
            Err(AuthError::Denied(session.user.clone()))
        } else {
            Ok(())
        }
    }

    pub(super) fn is_restricted(&self) -> bool {
        self.authorizer.mode == AuthMode::On && !matches!(self.identity, PrincipalKind::Trusted)
    }

    /// Whether the login has ended since it was checked.
    pub(crate) fn is_revoked(&self) -> bool {
        self.is_restricted() && self.session().is_none_or(|session| !self.authorizer.rules().is_valid(session))
    }

    /// Completes when the login has ended.
    pub async fn revoked(&self) {
        // The sender lives as long as this principal.
        let _ = self.authorizer.changes.subscribe().wait_for(|()| self.is_revoked()).await;
    }

    /// The login. `None` says nothing about what the sender may do.
    pub fn session(&self) -> Option<&Session> {
        match &self.identity {
            PrincipalKind::User(session) => Some(session),
            PrincipalKind::Anonymous(_) | PrincipalKind::Trusted => None,
        }
    }

    /// The name of the user, for records.
    pub fn user(&self) -> Option<CompactString> {
        self.session().map(|session| session.user.clone())
    }

    /// The address of the sender.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Which services the sender may see.
    pub fn visibility(&self) -> Visibility {
        if self.is_restricted() {
            self.user().map_or(Visibility::Nothing, Visibility::User)
        } else {
            Visibility::Everything
        }
    }

    /// Who is charged for what the sender uses.
    pub fn party(&self) -> Party {
        match self.visibility() {
            Visibility::Nothing => Party::Anonymous(self.address.into()),
            Visibility::User(user) => Party::User(user),
            Visibility::Everything => Party::Address(self.address.into()),
        }
    }

    /// Takes one of the places for proposals in progress.
    pub fn begin_proposal(&self) -> Result<Share, GroupError> {
        self.authorizer.proposals.take(self.party(), 1).ok_or(GroupError::Busy)
    }

    /// Proposes a change that is authorized. A change of a config and a deregistration get into the audit trail with the sender's
    /// program `agent`, even if the sender does not wait for the result.
    pub async fn propose(
        &self,
        group: &Arc<dyn Consensus>,
        proposal: Proposal,
        agent: &str,
    ) -> Result<Reply, GroupError> {
        let place = self.begin_proposal()?;
        let (operation, request) = match &proposal {
            Proposal::Config(ConfigOperation::Publish { config, .. }) => {
                (OperationId::PublishConfig, json!({"md5": config.md5, "gray": config.audience.gray_name()}))
            }
            Proposal::Config(ConfigOperation::Remove { gray, .. }) => {
                (OperationId::RemoveConfig, json!({"gray": gray}))
            }
            Proposal::Instance(PersistentOperation::Deregister { ip, port, .. }) => {
                (OperationId::DeregisterInstance, json!({"ip": ip, "port": port}))
            }
            _ => return group.propose(proposal).await,
        };
        let agent = agent.chars().take(limits::CLIENT_WORDS).collect();
        let mut entry = AuditEntry { request, agent, ..self.audit_entry(operation, &proposal.target()) };
        if let Proposal::Instance(PersistentOperation::Deregister { ip, port, .. }) = &proposal {
            entry.target = format!("{} {}", entry.target, HostPort { host: ip.clone(), port: *port }).into();
        }
        let (group, trail) = (group.clone(), self.authorizer.audit.clone());
        let audited = tokio::spawn(async move {
            let (_place, result) = (place, group.propose(proposal).await);
            let status = result.as_ref().map_or_else(|error| error.status().as_u16(), |_| 200);
            trail.write(vec![AuditEntry { status, ..entry }]).await;
            result
        });
        audited.await.unwrap_or_else(|error| Err(GroupError::Unknown(error.to_string())))
    }

    /// An entry of the audit trail for what the sender does now, without details.
    pub fn audit_entry(&self, operation: OperationId, target: &AccessTarget) -> AuditEntry {
        let (at, user, from) = (self.authorizer.runtime.clock().now().wall, self.user(), self.address);
        let (operation, target) = (operation.name().into(), target.to_string().into());
        let (agent, request, before, after, status) = Default::default();
        AuditEntry { at, user, from, agent, operation, target, request, before, after, status, count: 1 }
    }

    /// The sender as the cause of a deregistration.
    pub fn requester(&self) -> Requester {
        Requester { address: self.address, user: self.user() }
    }

    /// The sender as the author of a config that changes now.
    pub fn author(&self) -> ChangedBy {
        ChangedBy::new(self.authorizer.runtime.clock().now().wall, self.user(), self.address)
    }
}
