//! The users, roles, permissions and token keys that Raft committed.

use std::sync::Arc;

use compact_str::CompactString;
use imbl::{OrdMap, OrdSet};
use roster_model::{
    ADMIN_ROLE, Action, CommittedChange, CommittedKey, CommittedValue, Fingerprint, Permission, ResourceKind,
    RoleMember, TokenId, TokenKeys, User,
};
use roster_wire::raft::encode;
use xxhash_rust::xxh3::xxh3_64;

use crate::acl::{AccessTarget, Need, OperationId, Protected, ResourcePath};

/// Which services somebody may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// None.
    #[default]
    Nothing,
    /// Those that this user may read.
    User(CompactString),
    /// All, because no permissions are needed.
    Everything,
}

/// A login that was valid when it was checked. `AccessRules::is_valid` says whether it still is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Name of the user.
    pub user: CompactString,
    /// Fingerprint of the user's password hash at the login. `None` for a token of Nacos.
    pub password: Option<u64>,
    /// The token, and the fingerprint of its key. `None` if the request had the password.
    pub token: Option<(TokenId, u64)>,
}

impl Session {
    /// A hash of a token key or a password hash. A session stores it instead of the secret, to detect later that the
    /// key was dropped or the password changed. Each password hash has its own salt, so this says nothing about the
    /// password.
    pub fn fingerprint(secret: impl AsRef<[u8]>) -> u64 {
        xxh3_64(secret.as_ref())
    }
}

/// Users, roles, permissions and token keys. A copy shares its data.
#[derive(Clone, Debug, Default)]
pub struct AccessRules {
    users: OrdMap<CompactString, Arc<User>>,
    members: OrdSet<RoleMember>,
    /// The roles of each user.
    roles: OrdMap<CompactString, OrdSet<CompactString>>,
    permissions: OrdMap<CompactString, OrdSet<Permission>>,
    keys: Option<Arc<TokenKeys>>,
}

impl AccessRules {
    /// Applies a committed change of users, roles, permissions or token keys. Returns false for any other change, and
    /// then keeps the same `Arc`, because a new one makes the node review the permissions of all its connections.
    pub(crate) fn change(self: &mut Arc<Self>, change: &CommittedChange) -> bool {
        match change {
            CommittedChange::Put(CommittedValue::User(user)) => {
                Arc::make_mut(self).users.insert(user.name.clone(), Arc::new(user.clone()));
            }
            CommittedChange::Gone(CommittedKey::User(name)) => {
                Arc::make_mut(self).users.remove(name);
            }
            CommittedChange::Put(CommittedValue::RoleMember(member)) => {
                Arc::make_mut(self).members.insert(member.clone());
                Arc::make_mut(self).roles.entry(member.user.clone()).or_default().insert(member.role.clone());
            }
            CommittedChange::Gone(CommittedKey::RoleMember(member)) => {
                Arc::make_mut(self).members.remove(member);
                if let Some(roles) = Arc::make_mut(self).roles.get_mut(&member.user) {
                    roles.remove(&member.role);
                }
            }
            CommittedChange::Put(CommittedValue::Permission(permission)) => {
                Arc::make_mut(self).permissions.entry(permission.role.clone()).or_default().insert(permission.clone());
            }
            CommittedChange::Gone(CommittedKey::Permission(permission)) => {
                if let Some(all) = Arc::make_mut(self).permissions.get_mut(&permission.role) {
                    all.remove(permission);
                }
            }
            CommittedChange::Put(CommittedValue::TokenKeys(keys)) => {
                Arc::make_mut(self).keys = Some(Arc::new(keys.clone()));
            }
            CommittedChange::Gone(CommittedKey::TokenKeys) => Arc::make_mut(self).keys = None,
            _ => return false,
        }
        true
    }

    /// The hash of a user's password. None if there is no such user.
    pub fn password(&self, user: &str) -> Option<&str> {
        self.users.get(user).map(|user| user.password.as_str())
    }

    /// Whether a session is still valid. It ends when its user is deleted, the password changes, the key of its token
    /// is dropped, or it is logged out.
    pub fn is_valid(&self, session: &Session) -> bool {
        let Some(user) = self.users.get(&session.user) else { return false };
        let has_password = match session.password {
            Some(password) => password == Session::fingerprint(&user.password),
            None => self.keys.as_ref().is_some_and(|keys| !keys.changed_users.contains(&user.name)),
        };
        let mut keys =
            self.keys.iter().flat_map(|keys| keys.previous.iter().map(|(key, _)| key).chain([&keys.current]));
        let is_live =
            |(token, key)| !user.has_logged_out(&token) && keys.any(|known| Session::fingerprint(known) == key);
        has_password && session.token.is_none_or(is_live)
    }

    /// Whether a caller with this visibility may read a service or config.
    pub fn shows(&self, visibility: &Visibility, value: impl Protected) -> bool {
        match visibility {
            Visibility::Nothing => false,
            Visibility::User(user) => self.allows(user, OperationId::Subscribe, &value.target()),
            Visibility::Everything => true,
        }
    }

    /// The names of all users, sorted.
    pub fn users(&self) -> impl Iterator<Item = &CompactString> {
        self.users.keys()
    }

    /// All pairs of role and user, sorted by role.
    pub fn members(&self) -> impl Iterator<Item = &RoleMember> {
        self.members.iter()
    }

    /// All permissions, sorted by role.
    pub fn permissions(&self) -> impl Iterator<Item = &Permission> {
        self.permissions.values().flatten()
    }

    /// The current and previous secret keys that sign and verify login tokens. `None` until the first key is committed.
    pub fn keys(&self) -> Option<&Arc<TokenKeys>> {
        self.keys.as_ref()
    }

    /// Whether a user has the same roles and permissions in these rules and in `other`. If not, the user's open
    /// connections and watches must be checked again.
    pub fn has_same(&self, other: &Self, user: &str) -> bool {
        let roles = (self.roles.get(user), other.roles.get(user));
        let is_same = |role| self.permissions.get(role) == other.permissions.get(role);
        roles.0 == roles.1 && roles.0.into_iter().flatten().all(is_same)
    }

    /// A hash of the user's roles and their permissions, the same on all nodes. Watches mask their revisions with it,
    /// so that a watch cannot be resumed after the user's permissions have changed.
    pub fn fingerprint(&self, user: &str) -> u64 {
        let mut hash = Fingerprint::default();
        for role in self.roles.get(user).into_iter().flatten() {
            hash.text(role);
            for permission in self.permissions.get(role).into_iter().flatten() {
                hash.bytes(&encode(permission));
            }
        }
        hash.finish()
    }

    /// Whether the user may do everything.
    pub fn is_admin(&self, user: &str) -> bool {
        self.roles.get(user).is_some_and(|roles| roles.contains(ADMIN_ROLE))
    }

    /// Whether any user has the admin role.
    pub fn has_admin(&self) -> bool {
        self.members.iter().any(|member| member.role == ADMIN_ROLE)
    }

    /// Whether a user may perform an operation on a target. Admins may do everything. An operation that needs at most a
    /// login still needs read permission if the target is services or configs. Does not authenticate the user.
    pub fn allows(&self, user: &str, operation: OperationId, target: &AccessTarget) -> bool {
        let permits = |action| match target {
            AccessTarget::Services(place) => self.permits(user, action, ResourceKind::Services, place),
            AccessTarget::Configs(place) => self.permits(user, action, ResourceKind::Configs, place),
            AccessTarget::Account(_) | AccessTarget::Server => false,
        };
        let is_allowed = match operation.need() {
            Need::Nothing | Need::Login => match target {
                AccessTarget::Server => self.users.contains_key(user),
                _ => permits(Action::Read),
            },
            Need::Admin => false,
            Need::OwnAccount => matches!(target, AccessTarget::Account(name) if name == user),
            Need::Read(_) => permits(Action::Read),
            Need::Write(_) => permits(Action::Write),
        };
        is_allowed || self.is_admin(user)
    }

    /// Whether a role of the user has a permission for this action on this resource. Makes no exception for admins.
    fn permits(&self, user: &str, action: Action, kind: ResourceKind, place: &ResourcePath) -> bool {
        let permits = |permission: &Permission| {
            permission.action.includes(action)
                && permission.resource.contains(kind, &place.namespace, &place.group, &place.name)
        };
        self.permissions_of(user).any(permits)
    }

    /// The permissions of all roles of a user.
    pub fn permissions_of(&self, user: &str) -> impl Iterator<Item = &Permission> {
        self.roles.get(user).into_iter().flatten().filter_map(|role| self.permissions.get(role)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> Arc<AccessRules> {
        let mut rules = Arc::new(AccessRules::default());
        let member =
            |role: &str, user: &str| CommittedValue::RoleMember(RoleMember { role: role.into(), user: user.into() });
        let permission = |role: &str, resource: &str, action: &str| {
            let (resource, action) = (resource.parse().expect("legal"), action.parse().expect("legal"));
            CommittedValue::Permission(Permission { role: role.into(), resource, action })
        };
        for thing in [
            CommittedValue::User(User::new("ann", "hash")),
            member(ADMIN_ROLE, "root"),
            member("viewers", "ann"),
            member("shop", "ann"),
            permission("viewers", "dev:*:*", "r"),
            permission("shop", "dev:shop:naming/*", "rw"),
        ] {
            assert!(rules.change(&CommittedChange::Put(thing)));
        }
        rules
    }

    #[test]
    fn other_changes_leave_the_rules_the_same_arc() {
        let known = rules();
        let mut rules = known.clone();
        assert!(!rules.change(&CommittedChange::Gone(CommittedKey::Namespace("dev".into()))));
        assert!(Arc::ptr_eq(&known, &rules));
        assert!(rules.change(&CommittedChange::Gone(CommittedKey::User("ann".into()))));
        assert!(!Arc::ptr_eq(&known, &rules));
    }

    fn place(group: &str) -> AccessTarget {
        AccessTarget::Services(ResourcePath {
            group: group.into(),
            name: "orders".into(),
            ..ResourcePath::namespace("dev")
        })
    }

    #[test]
    fn the_permissions_of_all_roles_add_up() {
        let rules = rules();
        let (read, write) = (OperationId::ListInstances, OperationId::RegisterInstance);
        assert!(rules.allows("ann", read, &place("other")) && rules.allows("ann", write, &place("shop")));
        assert!(!rules.allows("ann", write, &place("other")));
        assert!(!rules.allows("ann", read, &AccessTarget::Services(ResourcePath::everything())));
        assert!(!rules.allows("bob", read, &place("shop")));
        assert!(rules.allows("root", write, &place("shop")));
        let login = OperationId::GetCluster;
        assert!(
            rules.allows("ann", login, &AccessTarget::Server) && !rules.allows("bob", login, &AccessTarget::Server)
        );
    }

    #[test]
    fn only_admins_manage_the_accounts_of_others() {
        let rules = rules();
        let account = |name: &str| AccessTarget::Account(name.into());
        assert!(!rules.allows("ann", OperationId::CreateUser, &account("ann")));
        assert!(rules.allows("ann", OperationId::SetPassword, &account("ann")));
        assert!(!rules.allows("ann", OperationId::SetPassword, &account("bob")));
        assert!(rules.allows("root", OperationId::SetPassword, &account("bob")));
        assert!(rules.allows("root", OperationId::CreateUser, &account("bob")));
    }

    #[test]
    fn what_is_taken_away_is_not_allowed_any_more() {
        let mut rules = rules();
        let member = RoleMember { role: "shop".into(), user: "ann".into() };
        rules.change(&CommittedChange::Gone(CommittedKey::RoleMember(member)));
        assert!(!rules.allows("ann", OperationId::RegisterInstance, &place("shop")));
        assert_eq!(rules.members().count(), 2);
    }
}
