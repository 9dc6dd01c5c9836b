//! The body of all errors, and their codes.

use std::collections::BTreeMap;

use compact_str::CompactString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// Why a request has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorResponse {
    /// The HTTP status of the response.
    #[serde(default)]
    pub code: u16,
    /// The kind of error, for programs.
    #[serde(default)]
    pub reason: ErrorCode,
    /// What is wrong and what to do, for people, in the language of `Accept-Language`. It may
    /// change in any release.
    pub message: String,
    /// The values that the description of the reason names, such as `user` or `limit`. A wrong
    /// name may also have a `suggestion`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
    /// The nodes that did not answer, and may know a name that was not found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unresponsive_nodes: Vec<CompactString>,
}

/// The kind of an error. A code keeps its name and its meaning. Later releases may add codes.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    JsonSchema,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ErrorCode {
    /// A parameter is missing or invalid, and no other code fits.
    InvalidRequest,
    /// The parameter `name` is blank.
    ParameterBlank,
    /// The parameter `name` is longer than `limit`.
    ParameterTooLong,
    /// The parameter `name` has characters that are not allowed.
    ParameterCharacters,
    /// The operation has no parameter `name`.
    UnknownParameter,
    /// The number `name` is not between `min` and `max`.
    OutOfRange,
    /// The parameter `after` is not the `next` of an earlier page.
    InvalidCursor,
    /// The body has more than `limit` bytes.
    BodyTooLarge,
    /// No operation has the `path`.
    PathNotFound,
    /// The `path` has no operation with this `method`.
    MethodNotAllowed,
    /// Credentials are missing, or the user or the password is wrong.
    NotLoggedIn,
    /// The token is invalid or was revoked.
    TokenInvalid,
    /// The token has expired.
    TokenExpired,
    /// Single sign-on is not configured.
    SingleSignOnOff,
    /// The provider has rejected a sign-in, its token is not for Roster, or the identity has no
    /// role.
    SingleSignOnRejected,
    /// The `user` does not have a permission.
    PermissionDenied,
    /// A page of another site may have sent the request.
    CrossSiteRequest,
    /// The old password is missing or wrong.
    OldPasswordWrong,
    /// The `user` has logged in with a password that a rotation has replaced. An old password
    /// cannot change accounts or the cluster.
    NewPasswordRequired,
    /// The `user` has no old password that is still valid.
    RotationNotFound,
    /// A new password has fewer than `min` characters, or more than `max` bytes.
    InvalidPassword,
    /// The `name` of a user or a role is blank, longer than `limit` bytes, or has a colon.
    InvalidAccountName,
    /// The resource of a permission is malformed.
    InvalidResource,
    /// The `role` of admins needs no permissions.
    AdminRole,
    /// The `user` exists already.
    UserExists,
    /// The `user` does not exist.
    UserNotFound,
    /// No user has the `role`.
    RoleNotFound,
    /// The `user` has the `role` already.
    RoleAssigned,
    /// The `user` does not have the `role`.
    RoleNotAssigned,
    /// The `role` does not have this permission.
    PermissionNotFound,
    /// The `user` is the last admin.
    LastAdmin,
    /// No node has seen the external `identity`.
    IdentityNotFound,
    /// The external `identity` is not revoked.
    IdentityNotRevoked,
    /// The cluster has an admin already.
    AdminExists,
    /// A limit or a quota is reached.
    LimitReached,
    /// The `namespace` exists already.
    NamespaceExists,
    /// Nobody created the `namespace`, and no client uses it.
    NamespaceNotFound,
    /// The `namespace` still has so many `configs`, and `services` with instances.
    NamespaceNotEmpty,
    /// Clients still subscribe or listen in the `namespace`.
    NamespaceInUse,
    /// The namespace has no configs in the `group`.
    GroupNotFound,
    /// The `site` is not linked.
    SiteNotFound,
    /// The new `name` resembles the existing `suggestion`. Only with strict handling.
    SimilarName,
    /// The `service` does not exist.
    ServiceNotFound,
    /// The `service` takes no persistent instances.
    ServiceIsEphemeral,
    /// The secrets of a health check cannot be kept, because its type changes, or because a user
    /// other than an admin changes where or how they are sent.
    SecretsNotKept,
    /// The `service` takes no ephemeral instances.
    ServiceIsPersistent,
    /// The `service` has no instance with this `address`.
    InstanceNotFound,
    /// The `service` has no instance with this `address`, but the service in `suggestion` has.
    InstanceElsewhere,
    /// Only the client or the origin of the instance at `address` can deregister it.
    InstanceHasOwner,
    /// No service of the `namespace` has an instance with this `address`.
    AddressNotFound,
    /// No service of the `namespace` has an instance with this `address`, but one of the namespace
    /// in `suggestion` has.
    AddressElsewhere,
    /// The host `ip` is not in maintenance in the `namespace`.
    MaintenanceNotFound,
    /// The host `ip` is in maintenance in the `namespace`, so its instances stay out of the lists.
    HostInMaintenance,
    /// The `service` has no matching instance in the `cluster`.
    ClusterNotFound,
    /// The `ip` is neither an IP address nor a host name.
    InvalidHost,
    /// The client of the instance publishes the metadata `key`, so an override cannot remove it.
    MetadataPublished,
    /// The `config` does not exist.
    ConfigNotFound,
    /// The `config` has no version with this `revision`.
    RevisionNotFound,
    /// The history of the `namespace` has no config change by the `request`.
    RequestNotFound,
    /// The `config` has no gray release with the name `gray`.
    GrayReleaseNotFound,
    /// The `config` exists already.
    ConfigExists,
    /// The `config` no longer has the expected MD5.
    ConfigChanged,
    /// A draft cannot be merged with what has happened to the `config` since its `revision`.
    MergeConflict,
    /// A declarative write would undo what the `author` has done to the `config`.
    ApplyConflict,
    /// The `author` has changed the `config` during its gray release `gray`, which does not have
    /// that change.
    PromoteConflict,
    /// The `rollout` is not running in the `namespace`.
    RolloutNotFound,
    /// The gray release of the `config` belongs to a rollout, which is promoted as a whole.
    RolloutRunning,
    /// The request would no longer do what its plan has shown. Nothing was changed.
    PlanOutdated,
    /// The content has more `bytes` than the `limit`.
    ConfigTooLarge,
    /// The content is no valid `format`. `line` and `column` count from 1, and `message` says what
    /// is wrong.
    InvalidSyntax,
    /// No member of the cluster has the `address`.
    MemberNotFound,
    /// The operation needs the flight recorder, which is off.
    RecorderOff,
    /// The `blockers`, separated by commas, reject a step of a migration, or the change of a link.
    Blocked,
    /// Another registry cannot be reached, or rejects a request. A `remedy` says what may help.
    OriginFailed,
    /// The current state does not allow the change, and no other code fits.
    Conflict,
    /// Raft is unavailable, usually because there is no quorum. Nothing was changed.
    NoQuorum,
    /// The node is starting, stopping or busy. Nothing was changed. Try again, or use another node.
    Unavailable,
    /// The node knows no such instances, but it is cut off from its cluster and may have missed
    /// them. Ask another node.
    CutOff,
    /// The change may have been made, or may still be made. Read before you repeat it.
    OutcomeUnknown,
    /// An error in the node. Clients treat a code that they do not know in the same way.
    #[default]
    #[serde(other)]
    Internal,
}
