//! Users, roles and permissions, in the model of Nacos, and the keys that sign tokens.

use std::collections::BTreeSet;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{DEFAULT_GROUP, DEFAULT_NAMESPACE, Millis, limits};

/// The role whose users may do everything.
pub const ADMIN_ROLE: &str = "ROLE_ADMIN";
/// The role of callers without a login, on nodes that admit them.
pub const ANONYMOUS_ROLE: &str = "ROLE_ANONYMOUS";
/// What records call a caller without a login. The name of a user cannot have a colon.
pub const ANONYMOUS_USER: &str = "system:anonymous";
/// Name of the first admin. Nacos has the same.
pub const FIRST_ADMIN: &str = "nacos";

/// A person or a program that can log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The name for the login.
    pub name: CompactString,
    /// The hash of the password. Its beginning names the algorithm: `$argon2id$`, or `$2a$` for
    /// users from Nacos.
    pub password: CompactString,
    /// Its tokens that ended with a logout.
    #[serde(default, skip_serializing_if = "Logouts::is_empty")]
    pub logouts: Logouts,
    /// The passwords that rotations have replaced, the oldest first. Expired ones stay until the
    /// next change of the password, because the state machine has no clock.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_passwords: Vec<OldPassword>,
}

impl User {
    /// A user whose password has this hash.
    pub fn new(name: &str, hash: &str) -> Self {
        Self {
            name: name.into(),
            password: hash.into(),
            logouts: Logouts::default(),
            old_passwords: Vec::new(),
        }
    }

    /// The hash of the current password, followed by those of the old ones.
    pub fn password_hashes(&self) -> impl Iterator<Item = &str> {
        let old = self.old_passwords.iter().map(|old| old.hash.as_str());
        std::iter::once(self.password.as_str()).chain(old)
    }

    /// Removes the old passwords that have expired at `now`, in milliseconds since 1970.
    pub fn drop_expired_passwords(&mut self, now: Millis) {
        self.old_passwords.retain(|old| old.expires_at > now);
    }
}

/// A password that a rotation has replaced. It stays valid for a while, and so do its logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldPassword {
    /// The hash of the password.
    pub hash: CompactString,
    /// Its end, in milliseconds since 1970.
    pub expires_at: Millis,
    /// Whether the user's tokens from Nacos were valid until the rotation. They do not name their
    /// password, so they count as logins with this one.
    pub has_nacos_tokens: bool,
}

/// The tokens of one user that ended with a logout: the `limits::LOGOUTS` that expire last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Logouts(BTreeSet<TokenId>);

impl Logouts {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a token. If there are too many, forgets the one that expires first.
    pub fn insert(&mut self, token: TokenId) {
        self.0.insert(token);
        if self.0.len() > limits::LOGOUTS {
            self.0.pop_first();
        }
    }

    /// Whether a token must be rejected because of a logout. Once there are `limits::LOGOUTS`, a
    /// token that expires before all of them also counts as logged out, because its logout may be
    /// forgotten.
    pub fn contains(&self, token: &TokenId) -> bool {
        self.0.contains(token) || (self.0.len() >= limits::LOGOUTS && self.0.first() > Some(token))
    }

    /// Whether all these tokens have expired at `now`, in milliseconds since 1970.
    pub fn have_expired(&self, now: Millis) -> bool {
        self.0.last().is_none_or(|last| last.expires <= now)
    }
}

/// Identifies a token of a user. A token of the provider of single sign-on shares its id with all
/// tokens for which it was exchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId {
    /// Its end, in milliseconds since 1970.
    pub expires: Millis,
    /// A random number. 0 in tokens of Nacos.
    pub nonce: u64,
}

/// The record of an external identity that is revoked, or was so once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The issuer and the subject.
    pub identity: CompactString,
    /// Its readable name, for lists. May be empty.
    pub display_name: CompactString,
    /// When it was let in again, in milliseconds since 1970. `None` while it is revoked.
    pub restored: Option<Millis>,
}

impl Revocation {
    /// Whether a token that was `issued` at this time is rejected. Tokens from before the identity
    /// was restored stay so, because they may be stolen. Tokens have whole seconds.
    pub fn covers(&self, issued: Millis) -> bool {
        self.restored
            .is_none_or(|restored| issued / 1_000 < restored / 1_000)
    }
}

/// A user has a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleMember {
    /// Name of the role.
    pub role: CompactString,
    /// Name of the user.
    pub user: CompactString,
}

/// The users of a role may do something.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permission {
    /// Name of the role.
    pub role: CompactString,
    /// What it is for.
    pub resource: Resource,
    /// What the users may do with it.
    pub action: Action,
}

impl Permission {
    /// Whether this permission allows `action` on all services or on all configs of `resource`.
    pub fn covers(&self, resource: &Resource, action: Action) -> bool {
        let (namespace, group, name) = resource.parts();
        let namespace = if namespace.is_empty() {
            DEFAULT_NAMESPACE
        } else {
            namespace
        };
        let covers_kind = |kind: ResourceKind| {
            let name = name.strip_prefix(kind.prefix()).unwrap_or(name);
            resource.touches(kind, None) && self.resource.contains(kind, namespace, group, name)
        };

        let covers_registries = resource.covers_registries(None)
            && (self.resource.covers_registries(Some(namespace))
                || ResourceKind::ALL
                    .into_iter()
                    .all(|kind| self.resource.contains(kind, namespace, "*", "*")));

        self.action.includes(action)
            && (ResourceKind::ALL.into_iter().any(covers_kind) || covers_registries)
    }
}

/// What a permission allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Action {
    /// Reading: `r`.
    #[default]
    Read,
    /// Changing: `w`.
    Write,
    /// Both: `rw`.
    ReadWrite,
}

/// The text is not an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the action must be r, w or rw")]
pub struct ActionError;

impl std::str::FromStr for Action {
    type Err = ActionError;

    fn from_str(text: &str) -> Result<Self, ActionError> {
        match text {
            "r" => Ok(Self::Read),
            "w" => Ok(Self::Write),
            "rw" => Ok(Self::ReadWrite),
            _ => Err(ActionError),
        }
    }
}

impl Action {
    /// The text in the Nacos API.
    pub fn text(self) -> &'static str {
        match self {
            Self::Read => "r",
            Self::Write => "w",
            Self::ReadWrite => "rw",
        }
    }

    /// Whether a permission with this action allows `needed`. `ReadWrite` allows all actions, and
    /// `Write` does not allow `Read`.
    pub fn includes(self, needed: Self) -> bool {
        self == Self::ReadWrite || self == needed
    }
}

/// What a permission is for: `namespace:group:naming/service` or `namespace:group:config/config`.
/// In each part, `*` stands for any text. `namespace:*:ai/*` is for the MCP and A2A registries.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Resource(CompactString);

/// The longest text of a [`Resource`].
const MAX_RESOURCE_BYTES: usize = 512;

/// The text is not a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the resource must be namespace:group:naming/service or namespace:group:config/config, where \
     * stands for any text, such as dev:*:*"
)]
pub struct ResourceError;

impl std::str::FromStr for Resource {
    type Err = ResourceError;

    fn from_str(text: &str) -> Result<Self, ResourceError> {
        let resource = Self(text.into());
        let (_, group, _) = resource.parts();
        if group.is_empty() || text.len() > MAX_RESOURCE_BYTES {
            Err(ResourceError)
        } else {
            Ok(resource)
        }
    }
}

/// What a resource has. For `ai/` see [`Resource::covers_registries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourceKind {
    /// Services: `naming/`.
    Services,
    /// Configs: `config/`.
    Configs,
}

impl ResourceKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Services, Self::Configs];

    /// The text that precedes the name of a service or config in a permission's resource: `naming/`
    /// or `config/`.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Services => "naming/",
            Self::Configs => "config/",
        }
    }
}

impl Resource {
    /// The resource as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Splits the resource into its patterns for the namespace, the group, and the kind with the
    /// name (`naming/orders`). Groups and names may contain `:`. In `*` and `namespace:*` the
    /// missing parts are `*`. In other texts with too few parts they are empty.
    pub fn parts(&self) -> (&str, &str, &str) {
        let Some((namespace, rest)) = self.0.split_once(':') else {
            return if self.0 == "*" {
                ("*", "*", "*")
            } else {
                (&self.0, "", "")
            };
        };
        let at = rest
            .find(":naming/")
            .or_else(|| rest.find(":config/"))
            .or_else(|| rest.rfind(':'));
        match at {
            Some(at) => (namespace, &rest[..at], &rest[at + 1..]),
            None if rest == "*" => (namespace, "*", "*"),
            None => (namespace, "", ""),
        }
    }

    /// The patterns for the namespace, the group and the name of services or configs (`kind`).
    /// `None` if the resource is not for this kind.
    pub fn patterns(&self, kind: ResourceKind) -> Option<[&str; 3]> {
        let (namespace, group, name) = self.parts();
        let name = match name {
            "*" => name,
            _ => name.strip_prefix(kind.prefix())?,
        };
        match namespace {
            "" => Some([DEFAULT_NAMESPACE, group, name]),
            _ => Some([namespace, group, name]),
        }
    }

    /// Whether this resource can match any service or config (`kind`) in a namespace, whatever its
    /// group and name. `None` stands for any namespace.
    pub fn touches(&self, kind: ResourceKind, namespace: Option<&str>) -> bool {
        self.patterns(kind)
            .is_some_and(|[pattern, ..]| namespace.is_none_or(|id| matches_pattern(pattern, id)))
    }

    /// The pattern for the namespace if this is `ai/*`, which stands for all MCP servers and agents
    /// of a namespace. As in Nacos, the entries count as members of the default group.
    pub fn registries_pattern(&self) -> Option<&str> {
        let (namespace, group, name) = self.parts();
        (name == "ai/*" && matches_pattern(group, DEFAULT_GROUP))
            .then(|| crate::name::or_default(namespace, DEFAULT_NAMESPACE))
    }

    /// Whether this resource is for all MCP servers and agents of a namespace. `None` stands for
    /// any namespace.
    pub fn covers_registries(&self, namespace: Option<&str>) -> bool {
        self.registries_pattern()
            .is_some_and(|pattern| namespace.is_none_or(|id| matches_pattern(pattern, id)))
    }

    /// The one namespace that the resource names. `None` if that part has a `*`, or is empty (which
    /// matches the default namespace).
    pub fn namespace(&self) -> Option<&str> {
        Some(self.parts().0).filter(|id| !id.is_empty() && !id.contains('*'))
    }

    /// Whether the patterns of this resource match a service or a config. An argument `*` asks for
    /// all namespaces, groups or names, so only a pattern that allows all of them matches it.
    pub fn contains(&self, kind: ResourceKind, namespace: &str, group: &str, name: &str) -> bool {
        self.patterns(kind)
            .is_some_and(|[own_namespace, own_group, own_name]| {
                matches_pattern(own_namespace, namespace)
                    && matches_pattern(own_group, group)
                    && matches_pattern(own_name, name)
            })
    }
}

/// Whether a whole text matches a pattern, in which `*` stands for any text.
pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(mut left) = text.strip_prefix(start) else {
        return false;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        match left.find(part) {
            Some(at) => left = &left[at + part.len()..],
            None => return false,
        }
    }
    left.ends_with(end)
}

/// A key that signs tokens, and the keys before it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKeys {
    /// The key for new tokens, 32 bytes or more.
    pub current: Box<[u8]>,
    /// Keys whose tokens are still valid, and until when, in milliseconds since 1970.
    pub previous: Vec<(Box<[u8]>, Millis)>,
    /// Users that were deleted or got another password. Their tokens from Nacos are rejected,
    /// because these do not say which password they are for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub changed_users: BTreeSet<CompactString>,
}

impl TokenKeys {
    /// The current key, followed by the previous ones that are still stored.
    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        let previous = self.previous.iter().map(|(key, _)| &**key);
        std::iter::once(&*self.current).chain(previous)
    }

    /// Whether so many users have changed that further ones may be missing in `changed_users`.
    pub fn has_too_many_changed_users(&self) -> bool {
        self.changed_users.len() > limits::CHANGED_USERS
    }

    /// Whether it is certain that `user` was never deleted and never got another password.
    pub fn accepts_nacos_tokens_of(&self, user: &str) -> bool {
        !self.has_too_many_changed_users() && !self.changed_users.contains(user)
    }
}

impl std::fmt::Debug for TokenKeys {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "TokenKeys({} previous)", self.previous.len())
    }
}

/// A change of users, roles, permissions or keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AccessOperation {
    /// Adds a user.
    CreateUser(User),
    /// Adds a user with the role `ADMIN_ROLE`, if nobody has that role.
    CreateFirstAdmin(User),
    /// Sets the password of a user. All earlier ones end at once.
    SetPassword(User),
    /// Sets the password of a user, and keeps the one that it replaces valid for a while. The old
    /// passwords of earlier rotations keep their ends.
    RotatePassword {
        /// The name of the user.
        name: CompactString,
        /// The hash of the new password.
        hash: CompactString,
        /// Wall clock time of the change, in milliseconds since 1970.
        now: Millis,
        /// When the replaced password ends.
        until: Millis,
    },
    /// Changes the expiry of a user's old passwords. Those that have expired stay so.
    ExtendRotation {
        /// The name of the user.
        name: CompactString,
        /// Wall clock time of the change, in milliseconds since 1970.
        now: Millis,
        /// When the old passwords end.
        until: Millis,
    },
    /// Revokes a user's old passwords.
    FinishRotation(CompactString),
    /// Removes a user with its roles, if it exists.
    DeleteUser(CompactString),
    /// Ends a token of a user.
    LogOut(CompactString, TokenId),
    /// Gives a role to a user.
    AddRole(RoleMember),
    /// Takes a role from a user. Without a user, takes it from all.
    RemoveRole(CompactString, Option<CompactString>),
    /// Adds a permission.
    AddPermission(Permission),
    /// Removes a permission, if it exists.
    RemovePermission(Permission),
    /// Sets the first key for tokens, if there is none.
    FirstKey(Box<[u8]>),
    /// Sets another key for tokens.
    #[expect(missing_docs, reason = "described below")]
    NewKey {
        key: Box<[u8]>,
        /// Wall clock time of the change, in milliseconds since 1970.
        now: Millis,
        /// When the tokens of all earlier keys end at the latest.
        until: Millis,
    },
    /// Adds a permission to a role that needs no local user, because single sign-on gives it, or
    /// because it is [`ANONYMOUS_ROLE`].
    AddExternalPermission(Permission),
    /// Ends a token of an external identity, and forgets the logouts of all tokens that have
    /// expired.
    #[expect(missing_docs, reason = "described below")]
    LogOutExternal {
        /// The issuer and the subject.
        name: CompactString,
        token: TokenId,
        /// Wall clock time of the change, in milliseconds since 1970.
        now: Millis,
    },
    /// Revokes or restores an external identity.
    SetRevocation(Revocation),
}

/// The name of an account for people to read, with its display name in front if it has one.
pub fn account_label(name: &str, display_name: Option<&str>) -> CompactString {
    match display_name {
        Some(display_name) => compact_str::format_compact!("{display_name} ({name})"),
        None => name.into(),
    }
}

/// Fails if the name of a new user or role is blank or too long, or has a colon or a newline. The
/// error is a message for people, which calls the parameter `what`.
pub fn check_account_name(what: &str, name: &str) -> Result<(), String> {
    // HTTP Basic separates the name from the password with a colon.
    let limit = super::limits::ACCOUNT_NAME;
    let is_legal = !name.trim().is_empty() && name.len() <= limit && !name.contains([':', '\n']);
    if is_legal {
        Ok(())
    } else {
        Err(format!("{what} must have 1 to {limit} bytes and no colon"))
    }
}

/// Why a change of users, roles or permissions is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum AccessError {
    /// A user with this name exists.
    #[error("user '{0}' already exist!")]
    UserExists(CompactString),
    /// No user has this name.
    #[error("user '{0}' not found!")]
    NoUser(CompactString),
    /// No user has this role.
    #[error("role '{0}' not found!")]
    NoRole(CompactString),
    /// The user has the role already.
    #[error("user '{1}' already bound to the role '{0}'!")]
    RoleExists(CompactString, CompactString),
    /// Nobody could manage users any more.
    #[error("cannot delete admin: {0}")]
    LastAdmin(CompactString),
    /// The user has no old password that is still valid.
    #[error("user '{0}' has no old password that is still valid")]
    NoRotation(CompactString),
    /// The user has as many old passwords as there may be.
    #[error(
        "user '{0}' has as many old passwords as a user may have; end them with `roster user \
         finish-rotation`, or wait until one expires"
    )]
    TooManyOldPasswords(CompactString),
    /// There is an admin already.
    #[error("have admin user cannot use it")]
    AdminExists,
    /// There are as many entries as there may be.
    #[error(
        "there are {0} users, roles or permissions of this kind, which is the limit; delete some \
         first"
    )]
    TooMany(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contains(resource: &str, service: (&str, &str, &str)) -> bool {
        resource.parse::<Resource>().expect("legal").contains(
            ResourceKind::Services,
            service.0,
            service.1,
            service.2,
        )
    }

    #[test]
    fn stars_stand_for_any_text_within_their_part() {
        let orders = ("dev", "shop", "orders");
        for resource in [
            "dev:*:*",
            "dev:shop:*",
            "dev:shop:naming/orders",
            "dev:*:naming/*",
            "*:*:*",
            "*",
            "dev:*",
        ] {
            assert!(contains(resource, orders), "{resource}");
        }
        for resource in [
            "prod:*:*",
            "dev:shop:naming/order",
            "dev:shop:config/*",
            "dev:sho:naming/*",
            "d:*:*",
            ":*:*",
        ] {
            assert!(!contains(resource, orders), "{resource}");
        }
        assert!(contains("dev:s*p:naming/o*d*s", orders));
        assert!(!contains("dev:s*p:naming/o*x*s", orders));
        assert!(
            !contains("dev:shop:naming/orders*s", orders),
            "both ends need their own text"
        );
    }

    #[test]
    fn an_empty_namespace_is_the_default_one() {
        assert!(contains(":*:*", ("public", "g", "s")));
        assert!(contains("public:g:naming/s", ("public", "g", "s")));
    }

    #[test]
    fn a_permission_for_one_service_does_not_list_all() {
        assert!(!contains("dev:shop:naming/orders", ("dev", "shop", "*")));
        assert!(!contains("dev:shop:naming/*", ("dev", "*", "*")));
        assert!(contains("dev:shop:naming/*", ("dev", "shop", "*")));
    }

    #[test]
    fn names_with_colons_do_not_move_into_another_part() {
        assert!(contains("dev:a:b:naming/c:d", ("dev", "a:b", "c:d")));
        assert!(!contains("dev:a:naming/c", ("dev", "a:naming/c", "x")));
        assert!(!contains("dev:a:*", ("dev", "a:b", "c")));
    }

    #[test]
    fn a_permission_covers_equal_and_narrower_resources() {
        for (own, action, other, covers) in [
            ("dev:*:*", Action::ReadWrite, "dev:*:*", true),
            ("dev:*:*", Action::Read, "dev:*:*", false),
            ("*", Action::Write, "dev:shop:naming/orders", true),
            ("dev:*:config/*", Action::Write, "dev:*:*", true),
            ("public:*:*", Action::Write, ":*:*", true),
            ("dev:shop:*", Action::Write, "dev:*:*", false),
            ("dev:*:config/*", Action::Write, "dev:*:naming/*", false),
            ("prod:*:*", Action::Write, "dev:*:*", false),
        ] {
            let permission = Permission {
                role: "shop".into(),
                resource: own.parse().expect("legal"),
                action,
            };
            let resource = other.parse().expect("legal");
            assert_eq!(
                permission.covers(&resource, Action::Write),
                covers,
                "{own} and {other}"
            );
        }
    }

    #[test]
    fn only_a_permission_for_all_entries_covers_the_registries() {
        for (resource, covers) in [
            ("prod:*:ai/*", true),
            ("*:DEFAULT_GROUP:ai/*", true),
            ("dev:*:ai/*", false),
            ("prod:SHOP:ai/*", false),
            ("prod:*:ai/weather", false),
        ] {
            let parsed: Resource = resource.parse().expect("legal");
            assert_eq!(parsed.covers_registries(Some("prod")), covers, "{resource}");
            assert!(!parsed.touches(ResourceKind::Configs, None), "{resource}");
        }
    }

    #[test]
    fn a_resource_has_three_parts() {
        for illegal in ["dev", "", "dev:shop"] {
            assert!(illegal.parse::<Resource>().is_err(), "{illegal}");
        }
    }

    #[test]
    fn services_and_configs_have_permissions_of_their_own() {
        let contains = |resource: &str, kind| {
            resource
                .parse::<Resource>()
                .expect("legal")
                .contains(kind, "dev", "g", "a")
        };
        use ResourceKind::{Configs, Services};
        for (resource, services, configs) in [
            ("dev:*:*", true, true),
            ("dev:*:config/*", false, true),
            ("dev:g:naming/a", true, false),
        ] {
            assert_eq!(
                (contains(resource, Services), contains(resource, Configs)),
                (services, configs),
                "{resource}"
            );
        }
    }
}
