//! The description of an operation: its name, its parameters and its function. Routes, handlers and the OpenAPI description are
//! all derived from it.

use std::{pin::Pin, time::Duration};

use axum::routing::MethodFilter;

use crate::{
    api::nacos::http::{Answer, Call, Generation, NacosError},
    engine::{
        acl::OperationId,
        node::{Input, Reply},
    },
    model::Proposal,
};

/// What is left to do after an operation has read its parameters.
pub(super) enum Step {
    /// Nothing: this is the result.
    Answer(Answer),
    /// Change what a client publishes. The node that is responsible for the client does this.
    Write(Box<Input>, Then),
    /// Propose a change to the Raft group.
    Propose(Box<Proposal>, Then),
    /// Wait for the responses of other nodes.
    Wait(Pin<Box<dyn Future<Output = Result<Answer, NacosError>> + Send>>),
}

/// Converts the reply of the node to the result.
pub(super) type Then = Box<dyn FnOnce(Reply) -> Result<Answer, NacosError> + Send>;

impl Step {
    /// A change of what a client publishes, with the response `ok`.
    pub(super) fn write(input: Input) -> Self {
        Self::Write(Box::new(input), Box::new(|_| Ok(Answer::Done)))
    }

    /// A result that depends on other nodes.
    pub(super) fn wait(answer: impl Future<Output = Result<Answer, NacosError>> + Send + 'static) -> Self {
        Self::Wait(Box::pin(answer))
    }

    /// A proposal with the response `ok`.
    pub(super) fn propose(proposal: Proposal) -> Self {
        Self::propose_for(proposal, Answer::Done)
    }

    /// A proposal with another response.
    pub(super) fn propose_for(proposal: Proposal, answer: Answer) -> Self {
        Self::Propose(Box::new(proposal), Box::new(|_| Ok(answer)))
    }
}

impl From<Answer> for Step {
    fn from(answer: Answer) -> Self {
        Self::Answer(answer)
    }
}

/// An operation. All API versions that have it share this description. Parameters may be limited to some versions.
pub(super) struct Operation {
    /// Its entry in the table of all operations.
    pub(super) id: OperationId,
    /// The parameters, in the order in which they are checked.
    pub(super) params: &'static [Param],
    /// HTTP statuses of errors, in addition to 400 for wrong parameters. For the OpenAPI description.
    pub(super) faults: &'static [u16],
    /// The function that handles a request.
    pub(super) run: fn(&Call<'_>) -> Result<Step, NacosError>,
}

impl Operation {
    /// Whether the response is a page of a list.
    pub(super) fn is_paged(&self) -> bool {
        self.params.iter().any(|param| param.name == "pageSize")
    }
}

/// The path of an operation, below the context path.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) generation: Generation,
    pub(super) operation: &'static Operation,
    /// How long it may take, if that is longer than the usual timeout.
    pub(super) timeout: Duration,
}

impl Route {
    pub(super) const fn new(
        method: Method,
        path: &'static str,
        generation: Generation,
        operation: &'static Operation,
    ) -> Self {
        Self { method, path, generation, operation, timeout: Duration::ZERO }
    }

    /// Whether this path belongs to the console. Such paths are also served at the root.
    pub(super) fn is_of_console(&self) -> bool {
        ["/v1/console/", "/v2/console/", "/v3/console/", "/v1/auth/", "/v3/auth/"]
            .iter()
            .any(|start| self.path.starts_with(start))
    }
}

impl Route {
    /// Whether ids and names of namespaces are checked with the rules of Nacos' parameter filter.
    pub(super) fn is_checked(&self) -> bool {
        !self.path.starts_with("/v3/admin/core/")
    }
}

/// The HTTP methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
    /// Any method. The OpenAPI description says GET.
    Any,
}

impl Method {
    /// Whether an operation with this method changes nothing.
    pub(crate) fn reads(self) -> bool {
        matches!(self, Method::Get | Method::Any)
    }

    /// The filter for the router.
    pub(crate) fn filter(self) -> MethodFilter {
        match self {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Patch => MethodFilter::PATCH,
            Method::Delete => MethodFilter::DELETE,
            Method::Any => MethodFilter::GET
                .or(MethodFilter::POST)
                .or(MethodFilter::PUT)
                .or(MethodFilter::PATCH)
                .or(MethodFilter::DELETE),
        }
    }
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParamKind {
    Text,
    Integer,
    Number,
    Boolean,
    /// JSON: a string in a query or a form, and an object in a JSON body.
    Json,
}

/// A parameter in the query or in a form.
#[derive(Clone, Copy)]
pub(crate) struct Param {
    pub(crate) name: &'static str,
    pub(crate) kind: ParamKind,
    pub(crate) required: bool,
    /// Description for the OpenAPI description.
    pub(crate) about: &'static str,
    /// A valid value, which the OpenAPI description and its test use.
    pub(crate) example: &'static str,
    /// The API versions that have this parameter. Empty for all.
    pub(crate) only: &'static [Generation],
    /// Whether another value than the example changes the schema of the response.
    pub(crate) reshapes: bool,
}

impl Param {
    pub(crate) const fn new(kind: ParamKind, name: &'static str, example: &'static str, about: &'static str) -> Self {
        Self { name, kind, required: false, about, example, only: &[], reshapes: false }
    }

    /// Makes the parameter required.
    pub(crate) const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Another value than the example changes the schema of the response.
    pub(crate) const fn reshaping(self) -> Self {
        Self { reshapes: true, ..self }
    }

    /// Limits the parameter to these API versions.
    pub(crate) const fn only(self, only: &'static [Generation]) -> Self {
        Self { only, ..self }
    }
}

/// Parameters that several operations share.
pub(crate) mod param {
    use super::{Param, ParamKind};
    use crate::model::CONSISTENCY;

    pub(crate) const NAMESPACE: Param =
        Param::new(ParamKind::Text, "namespaceId", "public", "Namespace. Default: `public`.");
    pub(crate) const GROUP: Param =
        Param::new(ParamKind::Text, "groupName", "DEFAULT_GROUP", "Group. Default: `DEFAULT_GROUP`.");
    pub(crate) const SERVICE: Param =
        Param::new(ParamKind::Text, "serviceName", "orders", "Name of the service, or `group@@name`.").required();
    pub(crate) const IP: Param =
        Param::new(ParamKind::Text, "ip", "10.0.0.1", "IP address or host name of the instance.").required();
    pub(crate) const PORT: Param =
        Param::new(ParamKind::Integer, "port", "8080", "Port of the instance, 0 to 65535.").required();
    pub(crate) const CLUSTER: Param = Param::new(ParamKind::Text, "clusterName", "DEFAULT", "Cluster of the instance.");
    pub(crate) const WEIGHT: Param =
        Param::new(ParamKind::Number, "weight", "1.0", "Weight for load balancing, 0 to 10000.");
    pub(crate) const HEALTHY: Param =
        Param::new(ParamKind::Boolean, "healthy", "true", "Whether the instance is healthy.");
    pub(crate) const ENABLED: Param =
        Param::new(ParamKind::Boolean, "enabled", "true", "Whether clients see the instance.");
    pub(crate) const EPHEMERAL: Param = Param::new(
        ParamKind::Boolean,
        "ephemeral",
        "true",
        "`true` for an ephemeral, `false` for a persistent instance.",
    );
    pub(crate) const METADATA: Param = Param::new(
        ParamKind::Text,
        "metadata",
        "{\"zone\":\"a\"}",
        "Metadata: a flat JSON object, or pairs `k=v,k2=v2`.",
    );
    pub(crate) const PAGE: Param = Param::new(ParamKind::Integer, "pageNo", "1", "Page number, from 1.");
    pub(crate) const PAGE_SIZE: Param = Param::new(ParamKind::Integer, "pageSize", "10", "Entries per page.");
    pub(crate) const STRONG: Param = Param::new(
        ParamKind::Text,
        CONSISTENCY,
        "strong",
        "With `strong`, the response contains all changes of persistent instances that any node acknowledged before the \
         request. It fails if there is no majority of nodes.",
    );
    pub(crate) const HEALTHY_ONLY: Param =
        Param::new(ParamKind::Boolean, "healthyOnly", "false", "Leave out unhealthy instances.");
}
