//! The unary service `Request`: registrations, subscriptions and queries.

use std::{sync::Arc, time::Duration};

use roster_auth::{Authorized, Authorizer, Principal};
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    node::{Input, ListSnapshot, NodeError, Reply, WriteOperation},
    registry::Selection,
};
use roster_model::{
    CONSISTENCY, ClusterFilter, Consistency, ConsistencyError, PersistentOperation, Proposal,
    Published, RegistryError, Sdk, ServiceKey,
};
use roster_runtime::{
    Party, Runtime,
    connection::{BudgetError, Connection, Connections, Reservation},
    metrics::{Metrics, RequestResult, names},
};
use roster_wire as wire;
use roster_wire::{
    Body, BodyParts, Compression, InstanceOperation, PersistentInstanceOperation, RequestError,
    RequestType, ResponseShape, ServiceInfo, proto::Payload,
};
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::nacos::grpc::{authorization, status};

/// The header of a payload with the name of the application. Python clients name it only there.
const APP: &str = "app";

/// The program of a client in the audit trail.
pub(super) const AGENT: &str = "gRPC";

/// How long a read waits for a node that is still catching up with the cluster. SDKs time out after
/// 3 s and then try again.
const CATCHING_UP: Duration = Duration::from_secs(2);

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
    /// Whom admission control charges for the request.
    pub(super) party: Party,
}

impl UnaryService {
    /// Handles one unary Nacos request: authenticates it, performs it unless the node is
    /// overloaded, and reserves memory for the response. `compression` is what the client accepts
    /// in this call. With `over_budget` there was no memory to read the request, and it is refused.
    /// Refusals are ordinary responses with an error code. `Err` is only for a `ServerCheckRequest`
    /// while the node is loading or catching up, so that the client tries another node.
    pub(super) async fn request(
        &self,
        payload: &Payload,
        connection: &Arc<Connection>,
        compression: Compression,
        over_budget: Option<BudgetError>,
    ) -> Result<UnaryResponse, Status> {
        let since = Instant::now();
        let kind = payload
            .metadata
            .as_ref()
            .and_then(|metadata| RequestType::of(&metadata.r#type));
        if kind == Some(RequestType::ServerCheck) {
            status::refused_in(self.connections.runtime().cluster().phase)?;
            Box::pin(self.catch_up())
                .await
                .map_err(|_| Status::unavailable("the node is catching up"))?;
        }
        let credentials =
            authorization::credentials(payload.metadata.as_ref().map(|metadata| &metadata.headers));
        let principal = self
            .authorizer
            .authenticate(credentials, connection.peer().ip())
            .await;
        let rules = principal.session().map(|_| self.authorizer.rules());
        if let Some(rules) = &rules {
            connection
                .login()
                .rules
                .get_or_insert_with(|| rules.clone());
        }
        let mut answer = match (
            over_budget.or_else(|| self.shed(kind?, connection, body_of(payload))),
            kind,
        ) {
            (Some(error), _) => Err(overloaded(kind, connection, error)),
            (_, Some(kind)) => {
                self.answer(kind, &principal, connection, payload, compression)
                    .await
            }
            (_, None) => Err(RequestError::state(302, "RequestHandler Not Found")),
        };
        // The permission may have ended while the request was in progress.
        rules.inspect(|rules| self.authorizer.review(&self.connections, connection, rules));
        let mut reservation = Reservation::default();
        let bytes = answer.as_ref().map_or(0, BodyParts::plain_bytes);
        if let Err(error) =
            self.connections
                .reserve(&mut reservation, connection, || principal.party(), bytes)
        {
            answer = Err(overloaded(kind, connection, error));
        }
        let (kind, body) = self.render(kind, answer, since);
        Ok(UnaryResponse {
            kind,
            body,
            reservation,
            party: principal.party(),
        })
    }

    /// Load shedding: on a saturated node, returns the error for a query or registration that has
    /// waited too long and that the client can do without. Runs before the JSON is decoded. `None`
    /// means that the request is served.
    fn shed(&self, kind: RequestType, connection: &Connection, body: &[u8]) -> Option<BudgetError> {
        let is_shed = self.runtime().admission().is_saturated()
            && match kind {
                RequestType::ServiceQuery => connection.load().sheds_query(),
                RequestType::Instance | RequestType::BatchInstance => {
                    let publications = || {
                        self.runtime()
                            .reader()
                            .views()
                            .count_publications(connection.id())
                    };
                    // Not all SDKs repeat a refused deregistration, so its instance would stay
                    // listed.
                    let may_deregister =
                        || kind == RequestType::Instance && wire::may_deregister(body);
                    connection.load().sheds_registration(publications) && !may_deregister()
                }
                _ => false,
            };
        is_shed.then(|| {
            metrics::counter!(names::REFUSED_MESSAGES, "budget" => "backlog").increment(1);
            BudgetError::Backlog
        })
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
        let code = answer.as_ref().map_or_else(|refusal| refusal.code, |_| 0);
        let response = kind.map_or("ErrorResponse", RequestType::response);
        let (outcome, class, body) = match answer {
            Ok(body) => (RequestResult::Ok, response, body),
            Err(refusal) => match refusal.shape {
                ResponseShape::Error => {
                    (RequestResult::Error, "ErrorResponse", refusal.body().into())
                }
                ResponseShape::Typed if kind == Some(RequestType::ServiceList) => {
                    (RequestResult::Refused, response, refusal.list_body().into())
                }
                ResponseShape::Typed if kind == Some(RequestType::ConfigQuery) => (
                    RequestResult::Refused,
                    response,
                    refusal.config_body().into(),
                ),
                ResponseShape::Typed => (RequestResult::Refused, response, refusal.body().into()),
            },
        };
        self.metrics.request(kind, outcome, code, since);
        (class, body)
    }

    /// Validates, authorizes and performs a request, with the checks in the order of Nacos. Except
    /// for a `ServerCheckRequest`, the connection must be set up, for which this waits briefly. A
    /// strong read first catches up with the Raft leader.
    async fn answer(
        &self,
        kind: RequestType,
        principal: &Principal,
        connection: &Connection,
        payload: &Payload,
        compression: Compression,
    ) -> Result<BodyParts, RequestError> {
        match kind {
            RequestType::ClusterOnly(name) => {
                return Err(RequestError::state(
                    502,
                    format!(" invoke {name} from sdk is forbidden"),
                ));
            }
            RequestType::ServerCheck => return Ok(wire::server_check(connection.id()).into()),
            _ => {}
        }
        let now = self.connections.runtime().clock().tick();
        if !connection
            .wait_registered(now, self.connections.settings().setup_hold)
            .await
        {
            return Err(RequestError::state(301, "Connection is unregistered."));
        }
        let headers = payload.metadata.as_ref().map(|metadata| &metadata.headers);
        let request = authorization::authorize(principal, connection, kind, body_of(payload))?;
        request.check_metadata(self.connections.settings().metadata)?;
        connection.touch(now);
        if reads(&request) {
            let asked = headers
                .and_then(|headers| headers.get(CONSISTENCY))
                .map_or("", String::as_str);
            match asked.parse().map_err(|unknown: ConsistencyError| {
                RequestError::typed(400, unknown.to_string())
            })? {
                Consistency::Local => {}
                Consistency::Strong => self.group.catch_up().await.map_err(failed)?,
            }
        }
        let app = headers
            .and_then(|headers| headers.get(APP))
            .map_or("", String::as_str);
        self.perform(request, connection, principal, app, compression)
            .await
    }

    /// Registers or deregisters a persistent instance through Raft, and returns the body of the
    /// response once that is applied.
    async fn persist(
        &self,
        principal: &Principal,
        service: ServiceKey,
        operation: PersistentInstanceOperation,
    ) -> Result<Body, RequestError> {
        let (operation, answer) = match operation {
            PersistentInstanceOperation::Register(instance) => (
                PersistentOperation::Register { service, instance },
                wire::registered(),
            ),
            PersistentInstanceOperation::Deregister { ip, port } => (
                PersistentOperation::Deregister { service, ip, port },
                wire::deregistered(),
            ),
        };
        principal
            .propose(&self.group, Proposal::Instance(operation), AGENT)
            .await
            .map_err(failed)?;
        Ok(answer)
    }

    /// Executes an authorized request of any type, and returns the body of its response. `app` is
    /// the application that the request names, or empty.
    async fn perform(
        &self,
        request: Authorized<wire::Request>,
        connection: &Connection,
        principal: &Principal,
        app: &str,
        compression: Compression,
    ) -> Result<BodyParts, RequestError> {
        let client = connection.id().clone();
        let body = match request.into_inner() {
            wire::Request::HealthCheck => Ok(wire::done()),
            wire::Request::Config(request) => {
                Box::pin(self.config(request, connection, principal)).await
            }
            wire::Request::Names(request) => {
                Box::pin(self.fuzzy_watch(request, connection, principal)).await
            }
            wire::Request::NotImplemented(kind) => Err(RequestError::typed(
                501,
                format!("{} is not supported by this server", kind.name()),
            )),
            wire::Request::Instance(service, InstanceOperation::Register(instance)) => {
                let what = WriteOperation::Register(Published::One(*instance));
                self.write(connection, service, what)
                    .await
                    .map(|_| wire::registered())
            }
            wire::Request::Instance(service, InstanceOperation::Deregister(named)) => {
                let reply = self
                    .write(connection, service.clone(), WriteOperation::Deregister)
                    .await?;
                if let (Reply::Deregistered(false), Some(instance)) = (reply, named) {
                    self.handle(Input::DeregisterHeld {
                        client,
                        service,
                        instance,
                    })?;
                }
                Ok(wire::deregistered())
            }
            wire::Request::PersistentInstance(service, operation) => {
                Box::pin(self.persist(principal, service, operation)).await
            }
            wire::Request::Batch(service, content) => self
                .write(connection, service, WriteOperation::Register(content))
                .await
                .map(|_| wire::batch_registered()),
            wire::Request::Subscribe {
                service,
                clusters,
                subscribe,
            } => {
                let input = || {
                    let (client, service, clusters) =
                        (client.clone(), service.clone(), clusters.clone());
                    if !subscribe {
                        return Input::Unsubscribe {
                            client,
                            service,
                            clusters,
                        };
                    }
                    let compression = connection.push_compression();
                    Input::Subscribe {
                        client,
                        service,
                        clusters,
                        app: app.into(),
                        compression,
                    }
                };
                let max_bytes =
                    wire::room_for_hosts(&service, &clusters, connection.message_limit());
                let ask = |runtime: &Runtime| {
                    let Reply::Snapshot(snapshot) = runtime.handle(input())? else {
                        unreachable!("a subscription is answered with a list")
                    };
                    let snapshot = if subscribe || principal.may_read(&service) {
                        snapshot
                    } else {
                        ListSnapshot::default()
                    };
                    match runtime.list(&snapshot.with_compression(compression), max_bytes) {
                        // Clients ignore the list in the response to an unsubscription, so an empty
                        // one is sent if it is too long.
                        Err(NodeError::TooLong(_)) if !subscribe => {
                            runtime.list(&ListSnapshot::default(), max_bytes)
                        }
                        list => list,
                    }
                };
                let list = self
                    .read(ask)
                    .await
                    .map_err(|rejection| unlisted(&rejection, connection, &service))?;
                let info = ServiceInfo {
                    service: &service,
                    clusters: &clusters,
                    list: &list,
                };
                return Ok(wire::service_view(&info, Some("success")));
            }
            wire::Request::Query {
                service,
                clusters,
                healthy_only,
            } => {
                let selection = Selection {
                    filter: ClusterFilter::parse(&clusters),
                    healthy_only,
                    ..Selection::default()
                };
                let max_bytes =
                    wire::room_for_hosts(&service, &clusters, connection.message_limit());
                let ask = |runtime: &Runtime| {
                    let now = runtime.clock().now();
                    let snapshot = runtime.reader().snapshot(
                        now,
                        &service,
                        Some(&client),
                        selection.clone(),
                    )?;
                    runtime.list(&snapshot.with_compression(compression), max_bytes)
                };
                let list = self
                    .read(ask)
                    .await
                    .map_err(|rejection| unlisted(&rejection, connection, &service))?;
                return Ok(wire::service_view(
                    &ServiceInfo {
                        service: &service,
                        clusters: &clusters,
                        list: &list,
                    },
                    None,
                ));
            }
            wire::Request::List { group, page, size } => {
                // After an error, Spring Cloud Gateway 4.3.0 deletes all its located routes. So old
                // names are better than none.
                let _ = self.catch_up().await;
                let (count, names) = self.runtime().reader().views().names(&group, page, size);
                wire::service_list(count, &names, connection.message_limit()).map_err(|bytes| {
                    too_long(connection, bytes, "Ask for fewer services in a page.")
                })
            }
        };
        body.map(BodyParts::from)
    }

    /// Waits up to [`CATCHING_UP`] if this node is still catching up with Raft after its start.
    /// Fails if the node still refuses reads then.
    async fn catch_up(&self) -> Result<(), NodeError> {
        self.read(|runtime| runtime.reader().available().map(drop))
            .await
    }

    /// Runs the read `ask` on the node. If it fails because the node is still catching up with
    /// Raft, this waits for up to [`CATCHING_UP`] and runs `ask` once more. Catching up usually
    /// takes less than a second, and not every program tries again after an error.
    pub(crate) async fn read<T>(
        &self,
        ask: impl Fn(&Runtime) -> Result<T, NodeError>,
    ) -> Result<T, NodeError> {
        let mut answer = ask(self.connections.runtime());
        if let Err(NodeError::Recovering) = answer {
            // After a timeout the node refuses again.
            let _ = timeout(CATCHING_UP, self.group.recovered()).await;
            answer = ask(self.connections.runtime());
        }
        answer
    }

    /// Changes the ephemeral instances that this connection publishes for a service. After a pause
    /// of the node, it first waits until the client has shown that it is still connected, because
    /// the request may be stale.
    async fn write(
        &self,
        connection: &Connection,
        service: ServiceKey,
        what: WriteOperation,
    ) -> Result<Reply, RequestError> {
        let input = Input::write(connection.id().clone(), service, what);
        self.connections
            .write(connection, input)
            .await
            .map_err(|rejection| refusal(&rejection))
    }

    /// Passes an input to the engine, and converts its error to a Nacos error.
    pub(crate) fn handle(&self, input: Input) -> Result<Reply, RequestError> {
        self.connections
            .runtime()
            .handle(input)
            .map_err(|rejection| refusal(&rejection))
    }
}

/// The JSON of a request. Empty if the payload has no body.
fn body_of(payload: &Payload) -> &[u8] {
    payload.body.as_ref().map_or(&[], |body| &body.value)
}

/// The error 503 for a request that is refused for lack of memory, or shed under load. It has the
/// response type of the request, because the Java SDK retries other types at once. The Go and Rust
/// SDKs get an `ErrorResponse` instead: otherwise neither would register again, and Go would see an
/// empty list.
fn overloaded(
    kind: Option<RequestType>,
    connection: &Connection,
    error: BudgetError,
) -> RequestError {
    let is_typed = kind.is_some() && !matches!(Sdk::of(&connection.agent()), Sdk::Go | Sdk::Rust);
    let refusal = if is_typed {
        RequestError::typed
    } else {
        RequestError::state
    };
    refusal(503, error.to_string())
}

/// Whether a request is a query for instances or a subscription, the two that can ask for a strong
/// read. False for an unsubscription.
fn reads(request: &wire::Request) -> bool {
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
pub(crate) fn refusal(rejection: &NodeError) -> RequestError {
    match rejection {
        // The same error as from a Nacos server that is starting. It must not have the response
        // type of the request, because the Go SDK would take that for an empty list.
        NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late => {
            RequestError::state(300, rejection.to_string())
        }
        // The same request would fail again, and SDKs do not retry an error with the response type
        // of the request.
        NodeError::Registry(RegistryError::NoRoom(_) | RegistryError::InstanceQuota(..)) => {
            RequestError::typed(rejection.code(), rejection.to_string())
        }
        _ => RequestError::thrown(rejection.code(), rejection.to_string()),
    }
}

/// Converts the failure of a Raft proposal or a strong read to a Nacos error. Unless the engine
/// rejected the request, it has code 500 and the response type of the request, so that SDKs do not
/// retry a change that may have been made.
pub(super) fn failed(failure: GroupError) -> RequestError {
    match failure {
        GroupError::Rejected(rejection) => refusal(&rejection),
        GroupError::Unavailable(_) | GroupError::Unknown(_) | GroupError::Busy => {
            RequestError::typed(500, failure.to_string())
        }
    }
}

/// Converts the engine's error for a query or a subscription to a Nacos error. If the list of
/// instances is too long for the client `reader`, the text also says how to shorten it.
fn unlisted(rejection: &NodeError, reader: &Connection, service: &ServiceKey) -> RequestError {
    match rejection {
        NodeError::TooLong(list) => {
            let advice = format!(
                "Split the service {}, or ask for some of its clusters.",
                service.grouped()
            );
            too_long(reader, list.bytes, &advice)
        }
        other => refusal(other),
    }
}

/// The error when a response is larger than the client accepts. The client would close its
/// connection if it got the response. The error has the response type of the request, because SDKs
/// retry other types at once.
fn too_long(reader: &Connection, bytes: usize, advice: &str) -> RequestError {
    let limit = reader.message_limit();
    RequestError::typed(
        500,
        format!("The list takes {bytes} bytes, and this client reads {limit} at most. {advice}"),
    )
}
