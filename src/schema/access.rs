//! Users, roles, permissions and tokens.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_model::{ANONYMOUS_ROLE, ANONYMOUS_USER, Millis};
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
    /// The roles that single sign-on gives, by the settings of this node.
    pub external_roles: Vec<ExternalRole>,
}

/// An external identity gets a role if one of its claims has a value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExternalRole {
    /// The name of the role.
    pub role: CompactString,
    /// The name of the claim, such as `groups`.
    pub claim: CompactString,
    /// Its value.
    pub value: CompactString,
}

impl AccountList {
    /// The names of all roles that have a user or a permission, or that single sign-on gives,
    /// sorted.
    pub fn role_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        names.extend(self.roles.iter().map(|assignment| &*assignment.role));
        names.extend(self.external_roles.iter().map(|external| &*external.role));
        names.extend(self.permissions.iter().map(|permission| &*permission.role));
        names
    }

    /// The roles of a user.
    pub fn roles_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a str> {
        self.roles
            .iter()
            .filter(move |one| one.user == user)
            .map(|one| &*one.role)
    }

    /// Who has a role, separated by commas: its users, and then claims such as `groups=ops`.
    pub fn holders_of(&self, role: &str) -> String {
        let users = self
            .roles
            .iter()
            .filter(|one| one.role == role)
            .map(|one| one.user.to_string());
        let external = self.external_roles.iter().filter(|one| one.role == role);
        let anonymous = (role == ANONYMOUS_ROLE).then(|| ANONYMOUS_USER.to_owned());
        users
            .chain(anonymous)
            .chain(external.map(|one| format!("{}={}", one.claim, one.value)))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// The permissions of a role.
    pub fn permissions_of<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a RolePermission> {
        self.permissions.iter().filter(move |one| one.role == role)
    }
}

/// The external identities of single sign-on that a node has seen since its start, or that were
/// revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IdentityList {
    /// The identities, sorted.
    pub identities: Vec<IdentityEntry>,
    /// The nodes that are not down but did not answer, so that their identities are missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. Their identities are missing too.
    pub down_nodes: Vec<CompactString>,
}

/// An external identity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IdentityEntry {
    /// The issuer and the subject, such as `https://login.example.com#ann`.
    pub identity: CompactString,
    /// Its readable name. It may be empty, and need not be unique.
    pub display_name: CompactString,
    /// The roles of the last token that gave it any.
    pub roles: Vec<CompactString>,
    /// The time of its last request, in milliseconds since 1970. Null if no node remembers one.
    pub last_seen_at: Option<Millis>,
    /// The number of its connections from Nacos SDKs.
    pub connections: u64,
    /// Whether all its tokens are rejected.
    pub revoked: bool,
}

/// Rejects all tokens of an external identity, until it is restored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RevokeIdentityRequest {
    /// The issuer and the subject, or the subject alone.
    #[schemars(example = &"https://login.example.com#ann")]
    pub identity: CompactString,
    /// Revokes it even if no node has seen it.
    #[serde(default)]
    pub force: bool,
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
    pub user: CompactString,
}

/// The users of a role may do something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolePermission {
    /// The name of the role.
    #[schemars(example = &"team-b")]
    pub role: CompactString,
    /// `namespace:group:naming/service` or `namespace:group:config/dataId`, where `*` stands for
    /// any text.
    #[schemars(example = &"public:*:config/*")]
    pub resource: CompactString,
    /// `r` to read, `w` to change, `rw` for both.
    #[schemars(example = &"r")]
    pub action: CompactString,
}

/// Confirms that a permission was added or removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PermissionResponse {
    /// Permissions add up. These are the other permissions of the role that allow on the resource
    /// what was just removed, or more than what was just added.
    pub remaining_permissions: Vec<RolePermission>,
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
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
}

/// Creates the admin `nacos`, if the cluster has no admin yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FirstAdminRequest {
    /// At least 8 characters.
    #[schemars(example = &"a new password")]
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
}

/// Sets the password of a user. Without `keepOldMillis`, that ends all its logins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordRequest {
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: CompactString,
    /// At least 8 characters.
    #[schemars(example = &"a new password")]
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
    /// The current password. It is required for the caller's own account.
    #[serde(default)]
    #[schemars(example = &"a password")]
    #[schemars(extend("writeOnly" = true))]
    pub old_password: String,
    /// Rotates the password: the replaced one and its logins stay valid for so long, at most for 30
    /// days. They cannot change accounts or the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 3600000)]
    pub keep_old_millis: Option<Millis>,
}

/// Changes the expiry of a user's old passwords.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExtendRotationRequest {
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: CompactString,
    /// For how long they stay valid from now on, at most for 30 days.
    #[schemars(example = 3600000)]
    pub keep_old_millis: Millis,
}

/// The old passwords that rotations keep valid.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationList {
    /// The rotations, sorted by user and end.
    pub rotations: Vec<Rotation>,
    /// Whether a node has more clients than it could send.
    pub truncated: bool,
    /// The nodes that are not down but did not answer, so that their clients are missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. Their clients are missing too.
    pub down_nodes: Vec<CompactString>,
}

/// An old password that is still valid.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// The name of the user.
    pub user: CompactString,
    /// When the old password and its logins end, in milliseconds since 1970.
    pub expires_at: Millis,
    /// Who still uses it, sorted by address. Nodes with `auth = off` check no logins, so they know
    /// of nobody.
    pub clients: Vec<RotationClient>,
}

/// A program that uses an old password.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationClient {
    /// Its IP address.
    pub address: String,
    /// Its application. May be empty.
    pub app: String,
    /// Its SDK or other software.
    pub agent: String,
    /// The number of its connections. 0 for a client over HTTP, which may have stopped since.
    pub connections: u64,
    /// The number of instances that these connections have registered.
    pub instance_count: u64,
    /// When it last sent something, in milliseconds since 1970.
    pub last_seen_at: Millis,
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
    /// `r` to read, `w` to change, `rw` for both. It replaces what the role could do with the whole
    /// namespace. Default: the role keeps its permissions, or gets `r` if it has none in the
    /// namespace.
    #[serde(default)]
    #[schemars(example = &"r")]
    pub action: CompactString,
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: CompactString,
    /// Creates the user with this password.
    #[serde(default)]
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
}

/// Signs tokens with another key from now on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenKeyRequest {
    /// The key in Base64, as in the settings of Nacos. Default: a random one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"VGhpcyBpcyBvbmx5IGFuIGV4YW1wbGUsIGRvIG5vdCB1c2UgaXQu")]
    #[schemars(extend("writeOnly" = true))]
    pub key: Option<String>,
    /// Ends all tokens of earlier keys at once.
    #[serde(default)]
    pub revoke: bool,
}

/// The requests that one node has rejected lately.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RejectionList {
    /// The rejections, the newest first.
    pub rejections: Vec<RejectedRequests>,
}

/// Requests of one kind that were rejected lately, or would be with `auth = on`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RejectedRequests {
    /// Why they were rejected.
    pub message: String,
    /// The name of their operation.
    pub operation: CompactString,
    /// What they were for.
    pub target: String,
    /// The address of the client.
    pub from: std::net::IpAddr,
    /// How many there were.
    pub count: u64,
    /// The time of the last one, in milliseconds since 1970.
    pub last_rejected_at: Millis,
}

/// Logs in with a password.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LoginRequest {
    /// The name of the user.
    #[schemars(example = &"bob")]
    pub user: String,
    /// Its password, or a token of the provider of single sign-on.
    #[schemars(example = &"a password")]
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
}

/// A token from a login.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoginResponse {
    /// The token, for the header `Authorization: Bearer`.
    pub token: String,
    /// The name of the user, or the issuer and the subject of an external identity.
    pub user: CompactString,
    /// What the provider calls an external identity. Only `user` identifies the person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<CompactString>,
    /// For how many seconds the token is valid.
    pub expires_in: u64,
}

/// A sign-in that a person must confirm at the provider (RFC 8628).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeviceLogin {
    /// The secret with which the caller asks for the result.
    pub device_code: String,
    /// The code that the person enters or compares.
    pub user_code: String,
    /// The page that the person opens.
    pub verification_uri: String,
    /// The seconds to wait before each question for the result.
    pub interval: u64,
    /// For how many seconds the codes are valid.
    pub expires_in: u64,
}

/// Asks for the result of a sign-in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DevicePollRequest {
    /// The device code of the sign-in.
    #[schemars(example = &"GmRhmhcxhwAzkoEq")]
    #[schemars(extend("writeOnly" = true))]
    pub device_code: String,
}

/// How far a sign-in has got.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DevicePollResponse {
    /// The token. Null while the person has not finished.
    pub login: Option<LoginResponse>,
    /// Whether the caller must add 5 seconds to its interval.
    pub slow_down: bool,
}
