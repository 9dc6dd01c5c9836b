//! The unary service `Request`: registrations, subscriptions and queries.

use std::sync::Arc;

use compact_str::CompactString;
use roster_auth::{AuthError, Authorized, Authorizer, Principal, Writer};
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    acl::{AccessRules, OperationId},
    node::{Input, ListSnapshot, NodeError, Reply, WriteOperation},
    registry::Selection,
    serving::Unavailability,
};
use roster_model::{
    Action, CONSISTENCY, ClusterFilter, Consistency, Instance, PersistentOperation, Proposal,
    Published, RegistryError, ServiceKey, limits,
};
use roster_runtime::{
    QuotaKey, Runtime,
    connection::{BudgetError, Connection, Connections, Reservation, UnservedFeature},
    metrics::{Metrics, RequestResult, names},
};
use roster_wire as wire;
use roster_wire::{
    AiRequest, Body, BodyParts, Compression, InstanceOperation, JsonSize,
    PersistentInstanceOperation, RequestError, RequestType, ResponseShape, ServiceInfo,
    proto::Payload,
};
use serde_json::json;
use tokio::time::Instant;
use tonic::Status;

use crate::nacos::grpc::{authorization, status};

/// The header of a payload with the name of the application. Python clients name it only there.
const APP: &str = "app";

/// The program of a client in the audit log.
pub(super) const AGENT: &str = "gRPC";

/// A body of up to so many bytes cannot become large. Most are that short, and are not scanned.
const SHORT_BODY_BYTES: usize = 1024;

/// The gRPC service `Request`.
pub(crate) struct UnaryService {
    pub(super) connections: Arc<Connections>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) group: Arc<dyn Consensus>,
    pub(super) authorizer: Arc<Authorizer>,
}

/// The response to a unary request, before it is framed.
pub(super) struct UnaryResponse {
    /// Its class name, such as `InstanceResponse`.
    pub(super) kind: &'static str,
    pub(super) body: BodyParts,
    /// Its memory, which stays reserved until it is sent.
    pub(super) reservation: Reservation,
}

/// Who sent a request, and what it said about itself in this call.
struct GrpcCaller<'a> {
    connection: &'a Connection,
    principal: &'a Principal,
    /// The name of the application, or empty.
    app: &'a str,
    /// The compression that the client accepts in the response.
    compression: Compression,
}

impl UnaryService {
    /// Handles one unary Nacos request: authenticates it, performs it unless the node is
    /// overloaded, and reserves memory for the response. `compression` is what the client accepts
    /// in this call. `memory` was reserved for the message. Without it, the request is rejected.
    /// Rejections are ordinary responses with an error code. `Err` is only for a
    /// `ServerCheckRequest` that the serving policy rejects, so that the client tries another node.
    pub(super) async fn request(
        &self,
        payload: &Payload,
        connection: &Arc<Connection>,
        compression: Compression,
        memory: Result<Reservation, BudgetError>,
    ) -> Result<UnaryResponse, Status> {
        let since = Instant::now();
        let metadata = payload.metadata.as_ref();
        let kind = metadata.and_then(|metadata| RequestType::of(&metadata.r#type));

        // A client begins with this check. If it fails, the client tries another node.
        if kind == Some(RequestType::ServerCheck) {
            Box::pin(self.admit_client())
                .await
                .map_err(|error| status::not_serving(&error))?;
        }

        let headers = metadata.map(|metadata| &metadata.headers);
        let credentials = authorization::credentials(kind, headers);
        let principal = self
            .authorizer
            .authenticate(credentials, connection.peer().ip())
            .await;
        // `None` for a sender without a session, who has no permission to lose.
        let rules_at_start = self.remember_access_rules(&principal, connection);

        let caller = GrpcCaller {
            connection,
            principal: &principal,
            app: header_of(payload, APP),
            compression,
        };
        charge_connection(connection, &principal, || is_permitted_user(&principal));
        let memory =
            memory.and_then(|arrived| reserve_decoded(arrived, kind, body_of(payload), &caller));
        let mut answer = if let Err(error) = memory {
            Err(overloaded(kind, connection, error))
        } else if let Some(kind) = kind {
            self.answer(kind, payload, &caller).await
        } else {
            Err(RequestError::retryable(
                RequestError::NO_HANDLER,
                "RequestHandler Not Found",
            ))
        };

        // A large request may hold all memory of its connection, which the response needs now.
        drop(memory);

        // The permission may have ended while the request was in progress.
        if let Some(rules) = rules_at_start {
            self.authorizer
                .close_if_access_changed(&self.connections, connection, &rules);
        }
        if principal
            .session()
            .is_some_and(|session| session.user.is_external())
        {
            // Only the OIDC login of the Java SDK sends the token in both headers.
            connection.login().fetches_tokens = ["accessToken", "Authorization"]
                .iter()
                .all(|name| !header_of(payload, name).is_empty());
        }
        self.authorizer
            .review_token(&self.connections, connection, &principal);

        // The response takes memory until the client has read it.
        let mut reservation = Reservation::default();
        let bytes = answer
            .as_ref()
            .map_or(0, |body| body.plain_bytes() - body.counted_bytes());
        if let Err(error) =
            connection.reserve_memory(&mut reservation, || principal.quota_key(), bytes)
        {
            answer = Err(overloaded(kind, connection, error));
        }

        let (response_kind, body) = self.render(kind, answer, since);
        Ok(UnaryResponse {
            kind: response_kind,
            body,
            reservation,
        })
    }

    /// Returns the current access rules, so that a change during the request can be noticed. The
    /// connection also stores them, unless it has some already. `None` for a sender without a
    /// session, who has no permission to lose.
    fn remember_access_rules(
        &self,
        principal: &Principal,
        connection: &Connection,
    ) -> Option<Arc<AccessRules>> {
        principal.session()?;

        let rules = self.authorizer.rules();
        connection
            .login()
            .rules
            .get_or_insert_with(|| rules.clone());
        Some(rules)
    }

    /// Load shedding: whether the node is saturated, and this is a query or registration that has
    /// waited too long and that the client can do without. Runs before the JSON is decoded.
    fn must_shed(&self, kind: RequestType, connection: &Connection, body: &[u8]) -> bool {
        if !self.runtime().admission().is_saturated() {
            return false;
        }

        match kind {
            RequestType::ServiceQuery => connection.load().sheds_query(),
            RequestType::BatchInstance => self.must_shed_registration(connection),
            // Not all SDKs repeat a rejected deregistration, so its instance would stay listed.
            RequestType::Instance => {
                self.must_shed_registration(connection) && !wire::may_deregister(body)
            }
            _ => false,
        }
    }

    /// Whether the registrations of this connection have waited so long that they are shed.
    fn must_shed_registration(&self, connection: &Connection) -> bool {
        let views = self.runtime().reader().views();
        connection
            .load()
            .sheds_registration(|| views.count_publications(connection.id()))
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.connections.runtime()
    }

    /// Converts a result to the class name and the JSON of the response, and counts the request and
    /// its duration in the metrics.
    fn render(
        &self,
        kind: Option<RequestType>,
        answer: Result<BodyParts, RequestError>,
        since: Instant,
    ) -> (&'static str, BodyParts) {
        // The text of a rejection is not logged, because it may quote the request.
        tracing::debug!(
            kind = kind.map(RequestType::name),
            error_code = answer.as_ref().err().map(|rejection| rejection.code),
            "Nacos call handled"
        );

        let class = kind.map_or("ErrorResponse", RequestType::response);
        let rejection = match answer {
            Ok(body) => {
                self.metrics.request(kind, RequestResult::Ok, 0, since);
                return (class, body);
            }
            Err(rejection) => rejection,
        };

        // A rejection is either a generic `ErrorResponse`, or has the class of a successful
        // response.
        let code = rejection.code;
        if let ResponseShape::Error = rejection.shape {
            self.metrics
                .request(kind, RequestResult::Error, code, since);
            return ("ErrorResponse", rejection.body().into());
        }

        let body = match kind {
            Some(RequestType::ServiceList) => rejection.list_body(),
            Some(RequestType::ConfigQuery) => rejection.config_body(),
            _ => rejection.body(),
        };
        self.metrics
            .request(kind, RequestResult::Rejected, code, since);
        (class, body.into())
    }

    /// Validates, authorizes and performs a request, with the checks in the order of Nacos. Except
    /// for a `ServerCheckRequest`, the connection must be set up, for which this waits briefly. A
    /// strong read first catches up with the Raft leader.
    async fn answer(
        &self,
        kind: RequestType,
        payload: &Payload,
        caller: &GrpcCaller<'_>,
    ) -> Result<BodyParts, RequestError> {
        let connection = caller.connection;
        let body = body_of(payload);
        if self.must_shed(kind, connection, body) {
            self.connections
                .runtime()
                .meter()
                .counter(names::REJECTED_MESSAGES, &[("budget", "backlog")])
                .increment(1);
            return Err(overloaded(Some(kind), connection, BudgetError::Backlog));
        }

        // Even before the set-up, a server check is answered, and a request that only Nacos servers
        // may send is rejected. The codes and texts of the errors are those of Nacos.
        match kind {
            RequestType::ClusterOnly(name) => {
                return Err(RequestError::retryable(
                    RequestError::INVALID_REQUEST,
                    format!(" invoke {name} from sdk is forbidden"),
                ));
            }
            RequestType::ServerCheck => return Ok(wire::server_check(connection.id()).into()),
            _ => {}
        }

        // The Java SDK handles a response and the end of a connection in different threads. If a
        // registration succeeds just before the SDK closes the old connection, the SDK may mark the
        // instance as registered on the new connection, and never register it there. So the request
        // waits here. The close then makes the request fail, and the SDK repeats it.
        if let Some(remaining) = connection.remaining_switch(self.runtime().clock().tick())
            && is_redone(kind, body)
        {
            Box::pin(tokio::time::sleep(remaining)).await;
        }

        let settings = self.connections.settings();
        let now = self.runtime().clock().tick();
        if !connection.wait_registered(now, settings.setup_hold).await {
            return Err(RequestError::retryable(
                RequestError::UNREGISTERED,
                "Connection is unregistered.",
            ));
        }

        let request = authorization::authorize(caller.principal, connection, kind, body)?;
        request.check_metadata(settings.metadata)?;
        connection.touch(now);

        if is_instance_read(&request) {
            match header_of(payload, CONSISTENCY).parse::<Consistency>() {
                Ok(Consistency::Local) => {}
                Ok(Consistency::Strong) => self.group.catch_up().await.map_err(raft_rejection)?,
                Err(unknown) => return Err(RequestError::for_caller(400, unknown.to_string())),
            }
        }

        let is_anonymous_sdk = caller.principal.is_anonymous() && needs_connection(&request);
        let response = self.perform(request, caller).await?;
        if is_anonymous_sdk {
            charge_connection(connection, caller.principal, || true);
        }
        Ok(response)
    }

    /// Registers or deregisters a persistent instance through Raft, and returns the body of the
    /// response once that is applied.
    async fn persist(
        &self,
        principal: &Principal,
        service: ServiceKey,
        operation: PersistentInstanceOperation,
    ) -> Result<Body, RequestError> {
        let (operation, change, answer) = match operation {
            PersistentInstanceOperation::Register(instance) => (
                OperationId::RegisterInstance,
                PersistentOperation::Register { service, instance },
                wire::registered(),
            ),
            PersistentInstanceOperation::Deregister { ip, port } => (
                OperationId::DeregisterInstance,
                PersistentOperation::Deregister { service, ip, port },
                wire::deregistered(),
            ),
        };

        write(
            &self.group,
            principal,
            operation,
            Proposal::Instance(change),
            engine_error,
        )
        .await?;
        Ok(answer)
    }

    /// Executes an authorized request of any type, and returns the body of its response. Large
    /// futures of rare requests are boxed, so that they do not enlarge the future of each request.
    async fn perform(
        &self,
        request: Authorized<wire::Request>,
        caller: &GrpcCaller<'_>,
    ) -> Result<BodyParts, RequestError> {
        let GrpcCaller {
            connection,
            principal,
            ..
        } = caller;

        let body = match request.into_inner() {
            wire::Request::HealthCheck => wire::done(),

            wire::Request::Instance(service, InstanceOperation::Register(instance)) => {
                let register = WriteOperation::Register(Published::One(*instance));
                self.write(connection, service, register).await?;
                wire::registered()
            }
            wire::Request::Batch(service, instances) => {
                let register = WriteOperation::Register(instances);
                self.write(connection, service, register).await?;
                wire::batch_registered()
            }
            wire::Request::Instance(service, InstanceOperation::Deregister(instance)) => {
                self.deregister(connection, service, instance).await?;
                wire::deregistered()
            }
            wire::Request::PersistentInstance(service, operation) => {
                Box::pin(self.persist(principal, service, operation)).await?
            }

            wire::Request::Subscribe {
                service,
                clusters,
                subscribe: true,
            } => {
                return self.subscribe(caller, &service, &clusters).await;
            }
            wire::Request::Subscribe {
                service,
                clusters,
                subscribe: false,
            } => {
                return self.unsubscribe(caller, &service, &clusters).await;
            }
            wire::Request::Query {
                service,
                clusters,
                healthy_only,
            } => {
                return self.query(caller, &service, &clusters, healthy_only).await;
            }
            wire::Request::List { group, page, size } => {
                self.list_services(connection, &group, page, size).await?
            }

            wire::Request::Config(request) => {
                return Box::pin(self.config(request, connection, principal, caller.compression))
                    .await;
            }
            wire::Request::Names(request) => {
                Box::pin(self.fuzzy_watch(request, connection, principal)).await?
            }
            wire::Request::Ai(request) => Box::pin(self.ai(request, connection, principal)).await?,
            wire::Request::NotImplemented(kind) => {
                let feature = if kind.is_about_locks() {
                    UnservedFeature::Locks
                } else {
                    UnservedFeature::AiFeatures
                };
                self.connections.record_unserved(connection, feature);

                let text = format!("{} is not supported by this server", kind.name());
                return Err(RequestError::for_caller(501, text));
            }
        };
        Ok(body.into())
    }

    /// Subscribes the caller to a service, and answers with the current list of its instances.
    async fn subscribe(
        &self,
        caller: &GrpcCaller<'_>,
        service: &ServiceKey,
        clusters: &CompactString,
    ) -> Result<BodyParts, RequestError> {
        let connection = caller.connection;
        let max_bytes = wire::room_for_hosts(service, clusters, connection.message_limit());

        let subscribing = self.read_when_ready(|runtime| {
            let reply = runtime.handle(Input::Subscribe {
                client: connection.id().clone(),
                service: service.clone(),
                clusters: clusters.clone(),
                app: caller.app.into(),
                compression: connection.push_compression(),
            })?;
            let snapshot = snapshot_of(reply).with_compression(caller.compression);
            runtime.list(&snapshot, max_bytes)
        });
        let list = subscribing
            .await
            .map_err(|rejection| list_rejection(&rejection, connection, service))?;

        let info = ServiceInfo {
            service,
            clusters,
            list: &list,
        };
        Ok(wire::service_view(&info, Some("success")))
    }

    /// Ends a subscription, and answers with the current list, as Nacos does. Clients ignore that
    /// list, so it is empty if the caller may not read it, or if it is too long.
    async fn unsubscribe(
        &self,
        caller: &GrpcCaller<'_>,
        service: &ServiceKey,
        clusters: &CompactString,
    ) -> Result<BodyParts, RequestError> {
        let connection = caller.connection;
        let max_bytes = wire::room_for_hosts(service, clusters, connection.message_limit());

        let unsubscribing = self.read_when_ready(|runtime| {
            let reply = runtime.handle(Input::Unsubscribe {
                client: connection.id().clone(),
                service: service.clone(),
                clusters: clusters.clone(),
            })?;
            let snapshot = if caller.principal.may_read(service) {
                snapshot_of(reply)
            } else {
                ListSnapshot::default()
            };
            match runtime.list(&snapshot.with_compression(caller.compression), max_bytes) {
                // The unsubscription has succeeded, so answer with an empty list, not an error.
                Err(NodeError::TooLong(_)) => runtime.list(&ListSnapshot::default(), max_bytes),
                list => list,
            }
        });
        let list = unsubscribing
            .await
            .map_err(|rejection| list_rejection(&rejection, connection, service))?;

        let info = ServiceInfo {
            service,
            clusters,
            list: &list,
        };
        Ok(wire::service_view(&info, Some("success")))
    }

    /// Answers with the instances of a service. This does not take the node's lock.
    async fn query(
        &self,
        caller: &GrpcCaller<'_>,
        service: &ServiceKey,
        clusters: &str,
        healthy_only: bool,
    ) -> Result<BodyParts, RequestError> {
        let connection = caller.connection;
        let max_bytes = wire::room_for_hosts(service, clusters, connection.message_limit());

        let reading = self.read_when_ready(|runtime| {
            let selection = Selection {
                filter: ClusterFilter::parse(clusters),
                healthy_only,
                ..Selection::default()
            };
            let now = runtime.clock().now();
            let client = Some(connection.id());
            let snapshot = runtime.reader().snapshot(now, service, client, selection)?;
            runtime.list(&snapshot.with_compression(caller.compression), max_bytes)
        });
        let list = reading
            .await
            .map_err(|rejection| list_rejection(&rejection, connection, service))?;

        let info = ServiceInfo {
            service,
            clusters,
            list: &list,
        };
        Ok(wire::service_view(&info, None))
    }

    /// Answers with a page of the names of the services in a group.
    async fn list_services(
        &self,
        connection: &Connection,
        group: &ServiceKey,
        page: usize,
        size: usize,
    ) -> Result<Body, RequestError> {
        // After an error, Spring Cloud Gateway 4.3.0 deletes all its located routes. So old names
        // are better than none.
        let _ = self.catch_up().await;

        let (count, names) = self.runtime().reader().views().names(group, page, size);
        if count == 0 {
            let registered = self.runtime().policy().check_registered(None);
            registered.map_err(|rejection| list_rejection(&rejection, connection, group))?;
        }
        wire::service_list(count, &names, connection.message_limit())
            .map_err(|bytes| too_long(connection, bytes, "Ask for fewer services in a page."))
    }

    /// Fails unless this node takes a new client, and can answer it after a short wait.
    async fn admit_client(&self) -> Result<(), NodeError> {
        self.runtime().policy().check_new_client()?;
        self.catch_up().await
    }

    /// Waits a moment if this node is still catching up with Raft after its start. Fails if the
    /// node still rejects reads then.
    async fn catch_up(&self) -> Result<(), NodeError> {
        self.read_when_ready(|runtime| runtime.reader().available().map(drop))
            .await
    }

    /// Runs the read `ask` on the node. If it fails because the node is still catching up with
    /// Raft, this waits a moment and runs `ask` once more.
    pub(crate) async fn read_when_ready<T>(
        &self,
        ask: impl Fn(&Runtime) -> Result<T, NodeError>,
    ) -> Result<T, NodeError> {
        let mut answer = ask(self.connections.runtime());
        if let Err(NodeError::Recovering) = answer {
            // Boxed, so that this rare wait does not enlarge the future of each request.
            Box::pin(self.runtime().wait_for_data()).await;
            answer = ask(self.connections.runtime());
        }
        answer
    }

    /// Changes the ephemeral instances that this connection publishes for a service. After a pause
    /// of the node, it first waits until the client has shown that it is still connected, because
    /// the request may be stale.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        service: ServiceKey,
        what: WriteOperation,
    ) -> Result<Reply, RequestError> {
        let input = Input::write(connection.id().clone(), service, what);
        self.connections
            .write(connection, input)
            .await
            .map_err(|rejection| engine_error(&rejection))
    }

    /// Removes what this connection publishes for a service. `instance` is what the request names.
    pub(super) async fn deregister(
        &self,
        connection: &Connection,
        service: ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<(), RequestError> {
        let reply = self
            .write(connection, service.clone(), WriteOperation::Deregister)
            .await?;
        // This connection had not registered the instance. The client may have done so before it
        // reconnected, and then a lease still holds the instance.
        if let Reply::Deregistered(false) = reply
            && let Some(instance) = instance
        {
            self.handle(Input::DeregisterHeld {
                client: connection.id().clone(),
                service,
                instance,
            })?;
        }
        Ok(())
    }

    /// Passes an input to the engine, and converts its error to a Nacos error.
    pub(crate) fn handle(&self, input: Input) -> Result<Reply, RequestError> {
        self.connections
            .runtime()
            .handle(input)
            .map_err(|rejection| engine_error(&rejection))
    }
}

/// Charges a connection to the sender of a request on it.
///
/// The connections of working SDKs are what a node is sized for, and may need much more than
/// `max_inflight_bytes`. So they are exempt.
fn charge_connection(
    connection: &Connection,
    principal: &Principal,
    is_working_sdk: impl FnOnce() -> bool,
) {
    connection.memory().exempt_if(is_working_sdk);
    connection.charge_to(&principal.quota_key());
}

/// Whether the sender has a permission that not everybody gets through `anonymous_namespaces`.
fn is_permitted_user(principal: &Principal) -> bool {
    !principal.is_anonymous()
        && (principal.may_any(Action::Read) || principal.may_any(Action::Write))
}

/// Whether a request registers, subscribes or listens, so that its connection must stay open.
fn needs_connection(request: &wire::Request) -> bool {
    matches!(
        request,
        wire::Request::Instance(_, InstanceOperation::Register(_))
            | wire::Request::Batch(..)
            | wire::Request::Subscribe {
                subscribe: true,
                ..
            }
            | wire::Request::Config(wire::ConfigRequest::Listen(_))
            | wire::Request::Ai(
                AiRequest::RegisterMcpEndpoint { .. } | AiRequest::RegisterAgentEndpoints(..)
            )
    )
}

/// Replaces the reservation for a message that has `arrived` with one that also covers its decoded
/// `body`. The sender is known by now, and its own share pays for both.
fn reserve_decoded(
    arrived: Reservation,
    kind: Option<RequestType>,
    body: &[u8],
    caller: &GrpcCaller<'_>,
) -> Result<Reservation, BudgetError> {
    if body.len() <= SHORT_BODY_BYTES {
        return Ok(arrived);
    }
    // A sender without the required login is rejected before a long body is decoded.
    let quota_key = caller.principal.quota_key();
    if matches!(quota_key, QuotaKey::Anonymous(_)) {
        return Ok(arrived);
    }

    let message_bytes = arrived.bytes().max(body.len());
    let size = JsonSize::of(body);
    let decoded_bytes = if kind.is_some_and(RequestType::is_about_ai) {
        // A specification stays a tree, of which a release makes a copy. A larger one is not
        // parsed.
        2 * (body.len() + size.tree_bytes().min(limits::JSON_TREE_BYTES))
    } else {
        body.len() + size.request_bytes()
    };
    drop(arrived);

    let mut reservation = Reservation::default();
    caller.connection.reserve_memory(
        &mut reservation,
        || quota_key,
        message_bytes + decoded_bytes,
    )?;
    Ok(reservation)
}

/// The list in the engine's reply to the start or the end of a subscription.
fn snapshot_of(reply: Reply) -> ListSnapshot {
    let Reply::Snapshot(snapshot) = reply else {
        unreachable!("a subscription is answered with a list")
    };
    snapshot
}

/// A header of a payload. Empty if it is missing.
fn header_of<'a>(payload: &'a Payload, name: &str) -> &'a str {
    let Some(metadata) = &payload.metadata else {
        return "";
    };
    metadata.headers.get(name).map_or("", String::as_str)
}

/// The JSON of a request. Empty if the payload has no body.
fn body_of(payload: &Payload) -> &[u8] {
    payload.body.as_ref().map_or(&[], |body| &body.value)
}

/// The error 503 for a request that is rejected for lack of memory, or shed under load. It has the
/// response type of the request, because the Java SDK retries other types at once. The Go and Rust
/// SDKs get an `ErrorResponse` instead: otherwise neither would register again, and Go would see an
/// empty list.
fn overloaded(
    kind: Option<RequestType>,
    connection: &Connection,
    error: BudgetError,
) -> RequestError {
    let is_typed = kind.is_some() && connection.profile().repeats_rejected_requests;
    let rejection = if is_typed {
        RequestError::for_caller
    } else {
        RequestError::retryable
    };
    rejection(503, error.to_string())
}

/// Whether an SDK must repeat this request over each new connection.
fn is_redone(kind: RequestType, body: &[u8]) -> bool {
    match kind {
        RequestType::Instance | RequestType::McpServerEndpoint | RequestType::AgentEndpoint => {
            !wire::may_deregister(body)
        }
        RequestType::BatchInstance
        | RequestType::BatchAgentEndpoint
        | RequestType::SubscribeService => true,
        _ => false,
    }
}

/// Whether a request is a query for instances or a subscription, the two that can ask for a strong
/// read. False for an unsubscription.
fn is_instance_read(request: &wire::Request) -> bool {
    matches!(
        request,
        wire::Request::Query { .. }
            | wire::Request::Subscribe {
                subscribe: true,
                ..
            }
    )
}

/// Converts an error of the engine to a Nacos error, in the form that makes SDKs retry only if that
/// can help.
pub(crate) fn engine_error(rejection: &NodeError) -> RequestError {
    match rejection {
        // The same error as from a Nacos server that is starting. It must not have the response
        // type of the request, because the Go SDK would take that for an empty list.
        NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late => {
            RequestError::retryable(RequestError::NOT_READY, rejection.to_string())
        }
        // The same request would fail again, and SDKs do not retry an error with the response type
        // of the request.
        NodeError::Registry(
            RegistryError::NoRoom(_) | RegistryError::InstanceQuota(..) | RegistryError::Storage(_),
        ) => RequestError::for_caller(rejection.code(), rejection.to_string()),
        _ => RequestError::thrown(rejection.code(), rejection.to_string()),
    }
}

/// Makes the persistent change of a request. `render_rejection` converts the engine's error.
pub(super) async fn write(
    log: &Arc<dyn Consensus>,
    principal: &Principal,
    operation: OperationId,
    change: Proposal,
    render_rejection: fn(&NodeError) -> RequestError,
) -> Result<(), RequestError> {
    let writer = Writer::new(log, principal, operation, AGENT, json!({}));
    match writer.apply(change).await {
        Ok(_) => Ok(()),
        Err(AuthError::Group(GroupError::Rejected(rejection))) => Err(render_rejection(&rejection)),
        Err(AuthError::Group(failure)) => Err(raft_rejection(failure)),
        Err(denial) => Err(authorization::auth_rejection(&denial, AGENT)),
    }
}

/// Converts the failure of a Raft proposal or a strong read to a Nacos error. Unless the engine
/// rejected the request, it has code 500 and the response type of the request, so that SDKs do not
/// retry a change that may have been made.
pub(super) fn raft_rejection(failure: GroupError) -> RequestError {
    match failure {
        GroupError::Rejected(rejection) => engine_error(&rejection),
        _ => RequestError::for_caller(500, failure.to_string()),
    }
}

/// Converts the engine's error for a query or a subscription to a Nacos error. If the list of
/// instances is too long for the client `reader`, the text also says how to shorten it.
fn list_rejection(
    rejection: &NodeError,
    reader: &Connection,
    service: &ServiceKey,
) -> RequestError {
    match rejection {
        NodeError::TooLong(list) => {
            let advice = format!(
                "Split the service {}, or ask for some of its clusters.",
                service.grouped()
            );
            too_long(reader, list.bytes, &advice)
        }
        // No other node knows more. With the response type of the request, an SDK does not retry at
        // once, and does not doubt the connection over which it must register again.
        NodeError::Unavailable(Unavailability::Restored)
            if reader.profile().repeats_rejected_requests =>
        {
            RequestError::for_caller(rejection.code(), rejection.to_string())
        }
        other => engine_error(other),
    }
}

/// The error when a response is larger than the client accepts. The client would close its
/// connection if it got the response. The error has the response type of the request, because SDKs
/// retry other types at once.
fn too_long(reader: &Connection, bytes: usize, advice: &str) -> RequestError {
    let limit = reader.message_limit();
    RequestError::for_caller(
        500,
        format!("The list takes {bytes} bytes, and this client reads {limit} at most. {advice}"),
    )
}
