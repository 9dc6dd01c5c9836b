//! Plans: what changes would do, before they are made.

use std::collections::BTreeMap;

use compact_str::CompactString;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    ContentDiff, EndpointRequest, ErrorResponse, ServiceName, SyntaxError, known_or_later,
};

/// The query parameter with which a change names the fingerprint of its step in a plan.
pub const EXPECTED_PLAN: &str = "expectedPlan";

/// The most steps in one plan.
pub const MAX_PLAN_STEPS: usize = 5_000;

/// Asks what some changes would do. It changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanRequest {
    /// The changes, in their order.
    #[schemars(example = example_steps())]
    pub steps: Vec<PlanStep>,
    /// Leaves the undo and the accepted changes out of each step. The warnings and the rejections
    /// are the same, and cost less for a large change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warnings_only: bool,
}

impl PlanRequest {
    /// Asks for the whole plan of these steps.
    pub fn of(steps: Vec<PlanStep>) -> Self {
        Self {
            steps,
            warnings_only: false,
        }
    }
}

fn example_steps() -> Value {
    let input = json!({"dataId": "planned.yaml", "content": "port: 80"});
    json!([{"method": "POST", "path": "/roster/v1/configs/content", "input": input}])
}

/// A request to an operation that has the parameter `expectedPlan`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanStep {
    /// `POST` or `DELETE`.
    pub method: String,
    /// The path of the operation.
    pub path: String,
    /// The body of a `POST`, or the parameters of a `DELETE`.
    pub input: Map<String, Value>,
    /// The attributes as the sender last saw them, in the form of the `fields` of a plan. An
    /// attribute that is left out was not set. If the step would replace another value, the plan
    /// has the warning `changed-meanwhile`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<BTreeMap<String, String>>,
}

impl From<EndpointRequest> for PlanStep {
    fn from(request: EndpointRequest) -> Self {
        // A request has either a body or a query.
        let mut input: Map<String, Value> =
            serde_json::from_slice(&request.body).unwrap_or_default();
        for (name, value) in request.query {
            input.insert(name.to_owned(), value.as_str().into());
        }
        Self {
            method: request.method.to_string(),
            path: request.path.to_owned(),
            input,
            seen: None,
        }
    }
}

/// What some changes would do, and to whom.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangePlan {
    /// Two plans with the same fingerprint make the same changes, with the same kinds of warnings.
    pub fingerprint: String,
    /// The result for each step of the request.
    pub steps: Vec<StepPlan>,
    /// The services that the steps concern.
    pub services: Vec<ServiceImpact>,
    /// The clients that would lose their login, or a permission that they use. Null if the steps
    /// take no access from anybody.
    pub access: Option<AccessImpact>,
    /// How clients would be hurt. A person should confirm a plan with warnings.
    pub warnings: Vec<PlanWarning>,
    /// The nodes that are not down but did not answer, so that their clients are not counted.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. Their clients are not counted either.
    pub down_nodes: Vec<CompactString>,
}

impl ChangePlan {
    /// The changes of all steps.
    pub fn changes(&self) -> impl Iterator<Item = &PlannedChange> {
        self.steps.iter().flat_map(|step| &step.changes)
    }

    /// Whether a step, or a part of one, would be rejected.
    pub fn has_rejections(&self) -> bool {
        self.steps.iter().any(|step| step.rejection.is_some())
            || self
                .changes()
                .any(|change| change.rejection_message.is_some())
    }
}

/// What one step would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StepPlan {
    /// Send this as `expectedPlan` with the request. The request is then rejected unless it does
    /// what is shown here. Null if nothing is shown, because the sender may not read what would
    /// change.
    pub fingerprint: Option<String>,
    /// The error with which the request would be rejected before its first change.
    pub rejection: Option<ErrorResponse>,
    /// What would happen to each value.
    pub changes: Vec<PlannedChange>,
    /// For a draft: how it was combined with the changes since its `baseRevision`. For a forced
    /// promotion: `overwritten` if it undoes a change.
    pub merge: MergeOutcome,
    /// Only if the step has `seen`: whether it would replace a value that differs from those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_meanwhile: Option<bool>,
    /// For an import: the files that are no configs.
    pub ignored: Vec<String>,
    /// The requests that take the step back, for configs, overrides, drains and maintenance. Plan
    /// them first, to learn whether they would also take back a later change.
    pub undo_steps: Vec<PlanStep>,
}

/// How a draft was combined with the changes that others have made to its config.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MergeOutcome {
    /// There are no such changes.
    #[default]
    NotNeeded,
    /// The new content has the changes of both.
    Merged,
    /// The changes conflict, and the draft replaces those of the others.
    Overwritten,
}

/// What would happen to one value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedChange {
    /// The kind of the value.
    pub kind: ValueKind,
    /// Its name, such as `public:DEFAULT_GROUP:orders.yaml`.
    pub name: String,
    /// What would happen.
    pub action: PlanAction,
    /// Why the change would be rejected, in English.
    pub rejection_message: Option<String>,
    /// Why the value would be skipped, such as a change since the request that is reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_message: Option<String>,
    /// The attributes that would change.
    pub fields: Vec<FieldChange>,
    /// How the content of a config would change.
    pub diff: ContentDiff,
    /// Whether `diff` is left out, as when the plan would be too large.
    pub diff_omitted: bool,
    /// The first mistake in the syntax of the new content.
    pub syntax_error: Option<SyntaxError>,
    /// Who wrote the version of a config that would end.
    pub previous_author: Option<String>,
    /// The gray releases of a config that keep running, so that their clients miss the change.
    pub gray_releases: Vec<CompactString>,
    /// The listeners that would get another content. Null if they were not counted.
    pub affected_listeners: Option<AffectedClients>,
}

/// The kind of a value in a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ValueKind {
    /// A config.
    #[default]
    Config,
    /// A gray release of a config.
    GrayRelease,
    /// An instance, with its overrides.
    Instance,
    /// The maintenance of a host.
    Maintenance,
    /// The settings of a service.
    Service,
    /// The settings of a cluster of a service, such as its health check.
    Cluster,
    /// A namespace.
    Namespace,
    /// A user, with its passwords.
    User,
    /// A role of a user.
    RoleAssignment,
    /// A permission of a role.
    Permission,
    /// The revocation of an external identity.
    Revocation,
    /// The key that signs tokens.
    TokenKey,
    /// The migration from Nacos, or the link to a site.
    Origin,
}

/// What a plan does with one value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PlanAction {
    /// The value is new.
    Create,
    /// The value exists, and changes.
    Replace,
    /// The value is removed.
    Remove,
    /// The value stays as it is.
    #[default]
    Keep,
    /// The value stays, although an import, a restore or a revert has another one for it.
    Skip,
}

/// An attribute before and after a change. An empty text means that it is not set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FieldChange {
    /// The attribute, such as `weight` or `metadata.zone`.
    pub name: String,
    /// Its value now.
    pub old_value: String,
    /// Its value afterward.
    pub new_value: String,
}

impl FieldChange {
    /// Says that the attribute `name` gets another value, without showing either.
    pub fn of_secret(name: &str) -> Self {
        Self {
            name: name.into(),
            old_value: "(current)".into(),
            new_value: "(new)".into(),
        }
    }

    /// Says that the attribute `name` loses its value, without showing it.
    pub fn of_removed_secret(name: &str) -> Self {
        Self {
            new_value: "(removed)".into(),
            ..Self::of_secret(name)
        }
    }

    /// Whether the values are hidden, so that nobody can have seen them.
    pub fn is_secret(&self) -> bool {
        *self == Self::of_secret(&self.name) || *self == Self::of_removed_secret(&self.name)
    }
}

/// Clients on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AffectedClients {
    /// Their number.
    pub count: u64,
    /// Some of their applications. A client without one is named by its address.
    pub applications: Vec<String>,
}

/// What all steps together would mean for the clients that have logged in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessImpact {
    /// The connections that would end, and could not go on as before.
    pub grpc_clients: AffectedClients,
    /// The number of their instances that they could not register again.
    pub instance_count: u64,
    /// The addresses whose requests over HTTP in the last minutes would now be rejected.
    pub http_clients: AffectedClients,
}

/// What all steps together would mean for the callers of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceImpact {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceName,
    /// The number of instances that clients can call now.
    pub available_before: usize,
    /// The same number afterward.
    pub available_after: usize,
    /// Its subscribers. Null if they were not counted.
    pub affected_subscribers: Option<AffectedClients>,
}

/// A way in which a plan would hurt clients, or might.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanWarning {
    /// A word for programs.
    #[schemars(schema_with = "warning_kinds")]
    pub kind: String,
    /// For people, in the language of `Accept-Language`.
    pub message: String,
}

impl PlanWarning {
    /// The kinds that this release has.
    pub const KINDS: &[&str] = &[
        "no-instance-left",
        "removes-used-config",
        "overwrites-used-config",
        "replaces-many-configs",
        "ends-connections",
        "rejects-http-clients",
        "clients-unknown",
        "unreadable",
        "revert-incomplete",
        "not-revertible",
        "changed-meanwhile",
        "ends-earlier",
        "invalid-syntax",
    ];
}

fn warning_kinds(_: &mut SchemaGenerator) -> Schema {
    known_or_later(PlanWarning::KINDS)
}
