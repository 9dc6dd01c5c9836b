//! The part of plans that is about users, roles and permissions: how a plan describes them, and how
//! it warns of the clients that would lose their access.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_model::{
    CommittedChange, CommittedKey, Fingerprint, Language, Millis, RoleMember, User, moment, phrase,
};
use roster_schema::{AccessImpact, FieldChange, ValueKind};
use roster_wire::proto::operator::UserClient;

use super::{Planner, impact::affected};

/// The passwords of a user at one moment.
#[derive(PartialEq)]
pub(super) struct Passwords {
    /// The salted hash of the current password. It is never shown.
    pub(super) current: CompactString,
    /// When each old password ends.
    old_ends: Vec<Millis>,
}

/// How a plan names a value of access control. `None` for other keys.
pub(super) fn kind_and_name(key: &CommittedKey) -> Option<(ValueKind, String)> {
    Some(match key {
        CommittedKey::User(name) => (ValueKind::User, name.to_string()),
        CommittedKey::RoleMember(RoleMember { role, user }) => {
            (ValueKind::RoleAssignment, format!("{role} {user}"))
        }
        CommittedKey::Permission(permission) => {
            let resource = permission.resource.as_str();
            let action = permission.action.text();
            let name = format!("{} {resource} {action}", permission.role);
            (ValueKind::Permission, name)
        }
        CommittedKey::Revocation(identity) => (ValueKind::Revocation, identity.to_string()),
        CommittedKey::TokenKeys => (ValueKind::TokenKey, "current".to_owned()),
        _ => return None,
    })
}

impl From<User> for Passwords {
    fn from(user: User) -> Self {
        Self {
            old_ends: user
                .old_passwords
                .iter()
                .map(|old| old.expires_at)
                .collect(),
            current: user.password,
        }
    }
}

impl Passwords {
    /// Says whether the password is another one in `newer`, and how the ends of the old ones
    /// differ.
    pub(super) fn changed_fields(&self, newer: &Self) -> Vec<FieldChange> {
        let mut changes = Vec::new();
        if self.current != newer.current {
            changes.push(FieldChange::of_secret("password"));
        }
        if self.old_ends != newer.old_ends {
            changes.push(FieldChange {
                name: "oldPasswordsExpireAt".into(),
                old_value: self.describe_ends(),
                new_value: newer.describe_ends(),
            });
        }
        changes
    }

    /// When the last old password ends. `None` if `other` has another current password, because
    /// that begins another rotation.
    pub(super) fn rotation_end(&self, other: &Self) -> Option<Millis> {
        let end = self.old_ends.iter().copied().max();
        end.filter(|_| self.current == other.current)
    }

    fn describe_ends(&self) -> String {
        Vec::from_iter(self.old_ends.iter().copied().map(moment)).join(", ")
    }

    /// Adds the number of old passwords to a fingerprint. The salt of a new password and the end of
    /// a rotation differ between a plan and its request.
    pub(super) fn hash(&self, fingerprint: &mut Fingerprint) {
        fingerprint.number(self.old_ends.len() as u64);
    }
}

impl Planner {
    /// What all steps together do to users, roles, permissions, revocations and token keys.
    pub(super) fn access_changes(&self) -> Vec<CommittedChange> {
        let state = self.run.state();
        let mut changes = Vec::new();
        for key in &self.access_keys {
            changes.push(match state.get(key) {
                Some(value) => CommittedChange::Put(value),
                None => CommittedChange::Gone(key.clone()),
            });
        }

        // The keys say whose tokens from Nacos end with a password.
        if !changes.is_empty() && !self.access_keys.contains(&CommittedKey::TokenKeys) {
            let keys = state.get(&CommittedKey::TokenKeys);
            changes.extend(keys.map(CommittedChange::Put));
        }
        changes
    }
}

/// Counts the clients that a change of access would hurt.
pub(super) fn count_clients(clients: Vec<UserClient>) -> AccessImpact {
    let mut instances = 0;
    let mut connections = Vec::new();
    // A client over HTTP may send its requests to several nodes.
    let mut http_clients = BTreeSet::new();
    for client in clients {
        instances += client.instances;
        if client.connected {
            connections.push((client.app, client.address));
        } else {
            http_clients.insert((client.app, client.address));
        }
    }

    AccessImpact {
        grpc_clients: affected(connections.len() as u64, connections.into_iter()),
        instance_count: instances,
        http_clients: affected(http_clients.len() as u64, http_clients.into_iter()),
    }
}

/// The warnings for an impact, each with its kind.
pub(super) fn warnings(language: Language, impact: &AccessImpact) -> Vec<(&'static str, String)> {
    let mut warnings = Vec::new();
    if impact.grpc_clients.count > 0 {
        let connections = match impact.grpc_clients.count {
            1 => phrase!(language, "plan-one-connection"),
            count => phrase!(language, "plan-connections", count),
        };
        let instances = match impact.instance_count {
            1 => phrase!(language, "plan-one-instance"),
            count => phrase!(language, "plan-instances", count),
        };
        let names = impact.grpc_clients.applications.join(", ");
        let message = phrase!(
            language,
            "plan-closes-connections",
            connections,
            instances,
            names
        );
        warnings.push(("ends-connections", message));
    }

    let count = impact.http_clients.count;
    if count > 0 {
        let names = impact.http_clients.applications.join(", ");
        let message = phrase!(language, "plan-rejects-http", count, names);
        warnings.push(("rejects-http-clients", message));
    }
    warnings
}
