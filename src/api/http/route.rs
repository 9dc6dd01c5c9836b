//! The description of an HTTP route: method, path, operation, parameters and handler. The router
//! and the OpenAPI description are derived from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::OnceLock,
    time::Duration,
};

use axum::{
    http::{Method as HttpMethod, request::Parts},
    response::Response,
};
use futures_util::future::BoxFuture;
use roster_engine::acl::{Need, OperationId, Scope};
use roster_model::limits::{MEDIUM_BODY_BYTES, SMALL_BODY_BYTES};
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::Value;

use crate::http::{Api, ApiResult, ApiVersion, context::Context};

/// The routes of all HTTP APIs. [`crate::router::http_routes`] collects them.
pub struct RouteTable {
    routes: Vec<&'static Route>,
    /// Caches [`Self::recorded_names`] by the name of the operation, because schemas are slow to
    /// derive.
    recorded_names: BTreeMap<&'static str, OnceLock<Vec<String>>>,
}

impl RouteTable {
    pub(crate) fn new(routes: Vec<&'static Route>) -> Self {
        let recorded_names = routes
            .iter()
            .map(|route| (route.operation.name(), OnceLock::new()))
            .collect();
        Self {
            routes,
            recorded_names,
        }
    }

    /// All routes, also those that the settings switch off.
    pub fn iter(&self) -> impl Iterator<Item = &'static Route> {
        self.routes.iter().copied()
    }

    /// The routes of one operation.
    pub(crate) fn of_operation(&self, id: OperationId) -> impl Iterator<Item = &'static Route> {
        self.iter().filter(move |route| route.operation == id)
    }

    /// The parameters of an operation that the audit log may record. All its routes count,
    /// because they accept each other's spellings.
    pub(crate) fn recorded_names(&self, id: OperationId) -> &[String] {
        match self.recorded_names.get(id.name()) {
            Some(names) => names.get_or_init(|| self.names_without_secrets(id)),
            None => &[],
        }
    }

    /// The names that a route of this operation declares, and that none declares as secret. In a
    /// JSON body, the keyword `writeOnly` of JSON Schema marks a secret.
    fn names_without_secrets(&self, id: OperationId) -> Vec<String> {
        let mut plain = BTreeSet::new();
        let mut secret = BTreeSet::new();
        for route in self.of_operation(id) {
            for param in route.params {
                let names = if param.is_secret {
                    &mut secret
                } else {
                    &mut plain
                };
                names.insert(param.name.to_owned());
                names.extend(param.alias.map(str::to_owned));
            }

            let schema = route.request_schema().unwrap_or_default();
            let members = schema.get("properties").and_then(Value::as_object);
            for (name, member) in members.into_iter().flatten() {
                let is_secret = member.get("writeOnly").is_some();
                let names = if is_secret { &mut secret } else { &mut plain };
                names.insert(name.clone());
            }
        }
        plain.difference(&secret).cloned().collect()
    }
}

/// An operation of the Nacos API, which serves routes in several versions of that API.
pub trait VersionedHandler: Sync {
    /// Runs the operation to its end, and renders its result or its error for this version.
    fn respond<'a>(
        &'a self,
        context: &'a Context,
        route: &'a Route,
        version: ApiVersion,
    ) -> BoxFuture<'a, Response>;

    /// The HTTP statuses of its errors, in addition to 400 for wrong parameters.
    fn error_statuses(&self) -> &'static [u16];
}

/// An operation at its path.
#[derive(Clone, Copy)]
pub struct Route {
    /// The HTTP method.
    pub method: Method,
    /// Paths of the Nacos API are below the context path.
    pub path: &'static str,
    /// Decides which permission the sender needs, and whether the request is audited.
    pub operation: OperationId,
    /// A POST of Roster's own API has `request` instead.
    pub params: &'static [Param],
    /// Roster's own API: the schema of the JSON body, if the operation takes one.
    pub request: Option<SchemaSource>,
    /// Roster's own API: the schema of a successful response.
    pub response: SchemaSource,
    /// What answers the request.
    pub handler: RouteHandler,
    /// How long it may take, if that is longer than the usual timeout.
    pub timeout: Duration,
    /// The largest body, in bytes.
    pub body_bytes: usize,
    /// Roster's own API: the media type of the response.
    pub content_type: &'static str,
    /// Roster's own API: whether it is served while the node is loading. For the Nacos API, its
    /// `guard.rs` decides.
    pub while_loading: bool,
}

/// Derives the schema of a type, and adds the types that it refers to to the generator.
pub type SchemaSource = fn(&mut SchemaGenerator) -> Schema;

/// The function that answers a route.
#[derive(Clone, Copy)]
pub enum RouteHandler {
    /// An operation in a version of the Nacos API.
    Nacos(ApiVersion, &'static dyn VersionedHandler),
    /// An operation of Roster's own API.
    Native(for<'a> fn(&'a Context, &'a Route) -> BoxFuture<'a, ApiResult<Response>>),
    /// A page that needs no authentication and has no parameters. It gets the client's address.
    Public(for<'a> fn(&'a Api, &'a Parts, IpAddr) -> BoxFuture<'a, Response>),
}

impl Route {
    /// A route without parameters and with the usual timeout. Its body must be small, unless it
    /// changes a service: then it may have metadata, or a list of instances.
    pub const fn new(
        method: Method,
        path: &'static str,
        operation: OperationId,
        handler: RouteHandler,
    ) -> Self {
        Self {
            method,
            path,
            operation,
            params: &[],
            request: None,
            response: |_| Schema::default(),
            handler,
            // The longer of this and the usual timeout applies.
            timeout: Duration::ZERO,
            body_bytes: match operation.need() {
                Need::Write(Scope::Service) => MEDIUM_BODY_BYTES,
                _ => SMALL_BODY_BYTES,
            },
            content_type: "application/json",
            while_loading: false,
        }
    }

    /// Whether the route belongs to Roster's own API.
    pub(crate) fn is_native(&self) -> bool {
        matches!(self.handler, RouteHandler::Native(_))
    }

    /// Whether the route is in an API for the console and for administration, although its
    /// operation may be one that applications use too.
    pub(crate) fn is_for_tools(&self) -> bool {
        self.is_native()
            || self.path.starts_with("/v3/admin/")
            || self.path.starts_with("/v3/console/")
    }

    /// Whether applications use this route, so that the settings can open it to callers without a
    /// login. Of Roster's own API they use only the watch.
    pub(crate) fn is_for_applications(&self) -> bool {
        self.operation.is_for_applications()
            && (!self.is_for_tools() || self.operation == OperationId::WatchServices)
    }

    /// Whether the route belongs to the v3 API of Nacos.
    pub(crate) fn is_v3(&self) -> bool {
        matches!(self.handler, RouteHandler::Nacos(ApiVersion::V3, _))
    }

    /// The schema of the JSON body as one object, without references to other schemas. `None` if
    /// there is no body.
    pub fn request_schema(&self) -> Option<Schema> {
        let settings =
            SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
        self.request
            .map(|schema| schema(&mut settings.into_generator()))
    }
}

/// The HTTP methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// `GET`.
    Get,
    /// `POST`.
    Post,
    /// `PUT`.
    Put,
    /// `PATCH`.
    Patch,
    /// `DELETE`.
    Delete,
    /// Any method. The OpenAPI description says GET.
    Any,
}

impl Method {
    /// Whether this is `Get` or `Any`, the methods of operations that read.
    pub(crate) fn reads(self) -> bool {
        matches!(self, Method::Get | Method::Any)
    }

    /// The methods of the requests that a route with this method serves.
    pub(crate) fn http_methods(self) -> &'static [HttpMethod] {
        match self {
            Method::Get => &[HttpMethod::GET, HttpMethod::HEAD],
            Method::Post => &[HttpMethod::POST],
            Method::Put => &[HttpMethod::PUT],
            Method::Patch => &[HttpMethod::PATCH],
            Method::Delete => &[HttpMethod::DELETE],
            Method::Any => &[
                HttpMethod::GET,
                HttpMethod::HEAD,
                HttpMethod::PUT,
                HttpMethod::POST,
                HttpMethod::PATCH,
                HttpMethod::DELETE,
            ],
        }
    }
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamKind {
    /// Any string.
    Text,
    /// A whole number.
    Integer,
    /// A number that may have a fraction.
    Number,
    /// `true` or `false`.
    Boolean,
    /// Strings with commas between them.
    List,
    /// JSON, as a string in a query or a form.
    Json,
    /// A file in a multipart body.
    File,
}

/// A parameter in the query or in a form.
#[derive(Clone, Copy)]
pub struct Param {
    /// The name in the request.
    pub name: &'static str,
    /// The type of its value.
    pub kind: ParamKind,
    /// Whether a request must have it.
    pub required: bool,
    /// Description for the OpenAPI description.
    pub about: &'static str,
    /// A valid value, which the OpenAPI description and its test use.
    pub example: &'static str,
    /// The API versions that have this parameter. Empty for all.
    pub only: &'static [ApiVersion],
    /// Whether another value than the example changes the schema of the response.
    pub reshapes: bool,
    /// Whether the value must stay out of the audit log. That includes the text of a config,
    /// which may contain passwords, and its MD5, which lets somebody test guesses of them.
    pub is_secret: bool,
    /// An older name that handlers also read, so that the audit log must record it.
    pub alias: Option<&'static str>,
}

/// Defines a constructor for each type of parameter.
macro_rules! constructors {
    ($($function:ident: $kind:ident),*) => {$(
        /// An optional parameter of this type, in all API versions.
        pub const fn $function(
            name: &'static str,
            example: &'static str,
            about: &'static str,
        ) -> Self {
            Self {
                name,
                kind: ParamKind::$kind,
                required: false,
                about,
                example,
                only: &[],
                reshapes: false,
                is_secret: false,
                alias: None,
            }
        }
    )*};
}

impl Param {
    constructors!(
        text: Text, integer: Integer, number: Number, boolean: Boolean, list: List, json: Json,
        file: File
    );

    /// Makes the parameter required.
    pub(crate) const fn required(self) -> Self {
        Self {
            required: true,
            ..self
        }
    }

    /// Keeps the value out of the audit log.
    pub(crate) const fn secret(self) -> Self {
        Self {
            is_secret: true,
            ..self
        }
    }

    /// Declares an older name of the parameter.
    pub(crate) const fn or_named(self, alias: &'static str) -> Self {
        Self {
            alias: Some(alias),
            ..self
        }
    }

    /// Marks that the schema of the response depends on this parameter, so OpenAPI must not derive
    /// it from the example.
    pub(crate) const fn reshaping(self) -> Self {
        Self {
            reshapes: true,
            ..self
        }
    }

    /// Limits the parameter to these API versions.
    pub(crate) const fn only(self, only: &'static [ApiVersion]) -> Self {
        Self { only, ..self }
    }
}

/// Parameters that several operations share.
pub(crate) mod param {
    use roster_model::CONSISTENCY;

    use super::Param;

    pub(crate) const NAMESPACE: Param =
        Param::text("namespaceId", "public", "Namespace. Default: `public`.");
    pub(crate) const GROUP: Param = Param::text(
        "groupName",
        "DEFAULT_GROUP",
        "Group. Default: `DEFAULT_GROUP`.",
    );
    pub(crate) const SERVICE: Param = Param::text(
        "serviceName",
        "orders",
        "Name of the service, or `group@@name`.",
    )
    .required();
    pub(crate) const IP: Param =
        Param::text("ip", "10.0.0.1", "IP address or host name of the instance.").required();
    pub(crate) const PORT: Param =
        Param::integer("port", "8080", "Port of the instance, 0 to 65535.").required();
    pub(crate) const CLUSTER: Param =
        Param::text("clusterName", "DEFAULT", "Cluster of the instance.").or_named("cluster");
    pub(crate) const WEIGHT: Param =
        Param::number("weight", "1.0", "Weight for load balancing, 0 to 10000.");
    pub(crate) const HEALTHY: Param =
        Param::boolean("healthy", "true", "Whether the instance is healthy.").or_named("valid");
    pub(crate) const ENABLED: Param =
        Param::boolean("enabled", "true", "Whether clients see the instance.").or_named("enable");
    pub(crate) const EPHEMERAL: Param = Param::boolean(
        "ephemeral",
        "true",
        "`true` for an ephemeral, `false` for a persistent instance.",
    );
    pub(crate) const METADATA: Param = Param::text(
        "metadata",
        "{\"zone\":\"a\"}",
        "Metadata: a flat JSON object, or pairs `k=v,k2=v2`.",
    );
    pub(crate) const PAGE: Param = Param::integer("pageNo", "1", "Page number, from 1.");
    pub(crate) const PAGE_SIZE: Param = Param::integer("pageSize", "10", "Entries per page.");
    pub(crate) const STRONG: Param = Param::text(
        CONSISTENCY,
        "strong",
        "With `strong`, the response contains all changes of persistent instances that any node \
         acknowledged before the request. It fails if there is no majority of voters.",
    );
    pub(crate) const HEALTHY_ONLY: Param =
        Param::boolean("healthyOnly", "false", "Omit unhealthy instances.");
}
