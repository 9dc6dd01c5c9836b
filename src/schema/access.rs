//! Users, roles, permissions and tokens.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_model::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// All users, roles and permissions. Each list is sorted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccountList {
    /// The names of the users.
    pub users: Vec<CompactString>,
    /// Which user has which role. A role exists as long as a user has it.
    pub roles: Vec<RoleAssignment>,
    /// What the users of each role may do.
    pub permissions: Vec<RolePermission>,
}

impl AccountList {
    /// The names of all roles that have a user or a permission, sorted.
    pub fn role_names(&self) -> BTreeSet<&str> {
        self.roles.iter().map(|one| &*one.role).chain(self.permissions.iter().map(|one| &*one.role)).collect()
    }

    /// The roles of a user.
    pub fn roles_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a str> {
        self.roles.iter().filter(move |one| one.username == user).map(|one| &*one.role)
    }

    /// The users of a role.
    pub fn users_of<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a str> {
        self.roles.iter().filter(move |one| one.role == role).map(|one| &*one.username)
    }

    /// The permissions of a role.
    pub fn permissions_of<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a RolePermission> {
        self.permissions.iter().filter(move |one| one.role == role)
    }
}

/// A user has a role.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleAssignment {
    /// The name of the role. Users with `ROLE_ADMIN` may do everything.
    #[schemars(example = &"team-a")]
    pub role: CompactString,
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub username: CompactString,
}

/// The users of a role may do something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolePermission {
    /// The name of the role.
    #[schemars(example = &"team-b")]
    pub role: CompactString,
    /// `namespace:group:naming/service` or `namespace:group:config/dataId`, where `*` stands for any text.
    #[schemars(example = &"dev:*:*")]
    pub resource: CompactString,
    /// `r` to read, `w` to change, `rw` for both.
    #[schemars(example = &"r")]
    pub action: CompactString,
}

/// Creates a user without roles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CreateUserRequest {
    /// The name of the user.
    #[schemars(example = &"carol")]
    pub user: CompactString,
    /// At least 8 characters.
    #[schemars(example = &"a new password")]
    pub password: String,
}

/// Creates the admin `nacos`, if the cluster has no admin yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FirstAdminRequest {
    /// At least 8 characters.
    #[schemars(example = &"a new password")]
    pub password: String,
}

/// Sets the password of a user, which ends all its logins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordRequest {
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: CompactString,
    /// At least 8 characters.
    #[schemars(example = &"a new password")]
    pub password: String,
    /// The current password. It is required for the caller's own account.
    #[serde(default)]
    #[schemars(example = &"a password")]
    pub old_password: String,
}

/// Lets a role use a namespace, and gives the role to a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrantRequest {
    /// The name of the role.
    #[schemars(example = &"team-b")]
    pub role: CompactString,
    /// The namespace.
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// `r` to read, `w` to change, `rw` for both. It replaces what the role could do with the whole namespace.
    #[schemars(example = &"r")]
    pub action: CompactString,
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: CompactString,
    /// Creates the user with this password.
    #[serde(default)]
    pub password: String,
}

/// Signs tokens with another key from now on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenKeyRequest {
    /// The key in Base64, as in the settings of Nacos. Default: a random one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"VGhpcyBpcyBvbmx5IGFuIGV4YW1wbGUsIGRvIG5vdCB1c2UgaXQu")]
    pub key: Option<String>,
    /// Ends all tokens of earlier keys at once.
    #[serde(default)]
    pub revoke: bool,
}

/// Confirms that a token was revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogoutResponse {
    /// Always true.
    pub logged_out: bool,
}

/// Requests of one kind that were refused lately, or would be with `auth = on`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedRequests {
    /// Why they were refused.
    pub why: String,
    /// The name of their operation.
    pub operation: CompactString,
    /// What they were for.
    pub target: String,
    /// The address of the client.
    pub from: std::net::IpAddr,
    /// How many there were.
    pub count: u64,
    /// The time of the last one, in milliseconds since 1970.
    pub last: Millis,
}
