//! Serves one connection, with HTTP/1.1 or HTTP/2, for gRPC and plain HTTP.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{
    Router,
    body::{Body, HttpBody},
};
use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Request, Response, StatusCode, Version,
    body::Incoming,
    header::{self, HeaderValue},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use ipnet::IpNet;
use roster_api::{
    http::{self, ClientAddress, in_time},
    router::Grpc,
};
use roster_bridge::Bridges;
use roster_model::{CloseReason, Sdk, Tick, limits};
use roster_runtime::{
    QuotaKey,
    admission::Admission,
    connection::{BudgetError, Connection, Connections, Reservation, SharedBytes},
};
use tower::{Layer, ServiceExt, service_fn as tower_fn};
use tower_http::cors::CorsLayer;
use tracing::Instrument;

use super::connection_job::{ConnectionJob, charge_after_slice};
use crate::server::{
    coalesce::CoalescingStream, counted_body::CountedBody, executor::EagerExecutor, request_log,
    tls::ClientStream, unread_body::ReadToEnd,
};
use roster_settings::ServerSettings;

/// How long a connection stays open after its streams were ended, so that the client receives the
/// end.
const LINGER: Duration = Duration::from_secs(1);
/// Limit for the headers of an HTTP/2 request, in bytes. A token of Microsoft Entra ID with its
/// maximum of 200 groups has about 12 KiB.
const HEADER_BYTES: u32 = 16 * 1024;
/// Limit for the request line and the headers of an HTTP/1.1 request, in bytes. Some clients write
/// a whole list of instances into the query.
const HEAD_BYTES: usize = 64 * 1024;

/// What all connections share.
pub(super) struct App {
    pub(super) connections: Arc<Connections>,
    bridges: Arc<Bridges>,
    grpc: Grpc,
    http: Router,
    /// The CORS headers. `None` if no other web page may call the node.
    cors: Option<CorsLayer>,
    timeouts: HttpTimeouts,
    trusted_proxies: Vec<IpNet>,
    builder: auto::Builder<EagerExecutor>,
}

/// Timeouts of connections.
#[derive(Clone, Copy, Debug)]
struct HttpTimeouts {
    /// From a gRPC call to its response. Routes for plain HTTP have their own.
    request: Duration,
    /// From the response to the next request, over HTTP/1.1. The client must also read the response
    /// within this time.
    idle: Duration,
}

/// What all requests on one connection share.
struct ConnectionContext {
    connection: Arc<Connection>,
    /// The tick at which a connection for plain HTTP is closed. Each request moves it.
    open_until: AtomicU64,
}

/// Whether the node closes the connection after this request, because it comes directly from the
/// Java SDK.
///
/// Java 1.4.8 sends its next heartbeat over any connection that is still open. If the network drops
/// the packets to this node, that heartbeat waits 50 s for a response, and the instance expires. A
/// new connection fails after 3 s instead, and the SDK then tries the next node. Heartbeats are 5 s
/// apart, so they seldom found an open connection anyway. An HTTP proxy has its own timeouts, and
/// keeps its connections.
fn must_not_reuse_connection(headers: &HeaderMap) -> bool {
    let agent = headers
        .get(header::USER_AGENT)
        .and_then(|agent| agent.to_str().ok());
    agent.is_some_and(|agent| Sdk::of(agent) == Sdk::Java)
        && !headers.contains_key("x-forwarded-for")
}

/// The response to a request for which its caller has no memory left.
fn rejection(full: BudgetError, is_grpc: bool) -> Response<Body> {
    if is_grpc {
        Grpc::out_of_memory(full)
    } else {
        http::overloaded(full)
    }
}

/// Whether a response goes on for as long as its client wants. A download does not.
fn is_stream(response: &Response<Body>, is_grpc: bool) -> bool {
    if is_grpc {
        return !response.body().is_end_stream();
    }
    let content_type = response.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"))
}

/// The settings of hyper for both versions of HTTP.
fn connection_builder() -> auto::Builder<EagerExecutor> {
    let mut builder = auto::Builder::new(EagerExecutor);
    // hyper's own timer would also run between requests, and would be created again for each
    // request.
    builder
        .http1()
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION)
        .max_header_list_size(HEADER_BYTES);
    builder
}

impl App {
    /// Configures the HTTP server for clients.
    pub(super) fn new(
        connections: Arc<Connections>,
        bridges: Arc<Bridges>,
        grpc: Grpc,
        http: Router,
        settings: &ServerSettings,
    ) -> Self {
        Self {
            connections,
            bridges,
            grpc,
            http,
            cors: http::cors(&settings.http.browsers.origins),
            timeouts: HttpTimeouts {
                request: settings.http.timeout,
                idle: settings.http_idle_timeout,
            },
            trusted_proxies: settings.trusted_proxies.clone(),
            builder: connection_builder(),
        }
    }

    /// Serves the requests of one connection under admission control, until the client or the node
    /// closes it. Also closes a plain HTTP connection that is idle for too long, and a gRPC
    /// connection that misses its set-up deadline.
    pub(super) async fn serve(self: Arc<Self>, stream: ClientStream, connection: &Arc<Connection>) {
        if let ClientStream::Right(tls) = &stream {
            let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
            connection.login().tls_expires = Some(roster_net::tls::chain_expiry(chain));
        }

        let shared = Arc::new(ConnectionContext {
            connection: connection.clone(),
            open_until: AtomicU64::new(0),
        });

        let app = self.clone();
        let for_requests = shared.clone();
        let service = service_fn(move |request| app.clone().respond(request, for_requests.clone()));
        let stream = CoalescingStream::new(stream);
        let serving = pin!(
            self.builder
                .serve_connection(TokioIo::new(stream.clone()), service)
        );
        let clock = self.connections.runtime().clock();
        let mut job = ConnectionJob::new(serving, stream, connection, clock);

        // The deadline is first that of the set-up, then the idle timeout of plain HTTP, and at
        // last the end of the time in which a closed connection lingers.
        let mut deadline: Option<Tick> = Some(self.connections.setup_deadline(connection));
        let mut closing = false;
        loop {
            tokio::select! {
                () = self.admission().run(&mut job) => return,
                reason = connection.closing(), if !closing => {
                    if reason == CloseReason::MemoryLimit {
                        return;
                    }
                    closing = true;
                    job.serving.as_mut().graceful_shutdown();
                    deadline = Some(clock.tick() + LINGER.as_millis() as u64);
                }
                () = clock.sleep_until(deadline) => {
                    if closing {
                        return;
                    }
                    if connection.is_plain_http() {
                        let Some(next_check) = self.next_idle_check(&shared) else {
                            // The connection has been idle for too long.
                            return;
                        };
                        deadline = Some(next_check);
                    } else {
                        // A gRPC connection has no further deadline here until it is closed.
                        self.close_unless_set_up(connection);
                        deadline = None;
                    }
                }
            }
        }
    }

    /// When to check again whether a plain HTTP connection is idle. `None` if its time is over.
    fn next_idle_check(&self, shared: &ConnectionContext) -> Option<Tick> {
        let until = Tick(shared.open_until.load(Relaxed));
        let now = self.connections.runtime().clock().tick();
        if until <= now {
            tracing::debug!(connection = %shared.connection.id(), "connection is idle");
            return None;
        }
        Some(until.min(now + self.timeouts.idle.as_millis() as u64))
    }

    /// Answers one request of any protocol, and charges its connection for it.
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        shared: Arc<ConnectionContext>,
    ) -> impl Future<Output = Result<Response<CountedBody>, Infallible>> + Send {
        let span = request_log::span(&request, &shared.connection);
        let open = shared.connection.memory().begin_request();
        let room = shared.connection.memory().check_requests();

        // Boxed, because hyper moves the future several times.
        let responding = Box::pin(async move {
            let connection = &shared.connection;
            let is_grpc = Grpc::is_grpc(&request);
            if let Err(full) = room {
                // The client may not read responses, and a body would keep this one open too.
                let (head, _) = rejection(full, is_grpc).into_parts();
                return Ok(Response::from_parts(head, CountedBody::free(Body::empty())));
            }
            let is_call = is_grpc && Grpc::is_unary(&request);
            let is_first_push_stream =
                is_grpc && Grpc::is_push_stream(&request) && !connection.has_opened_stream();

            // `None` if requests are not logged.
            let received_at = request_log::received();
            let is_http2 = request.version() == Version::HTTP_2;
            // Created outside the block, which would otherwise have room for the request once more.
            let answering = pin!(self.answer(request, &shared));
            let answer = pin!(async {
                tokio::select! {
                    biased;
                    response = answering => response,
                    () = connection.memory().shed() => http::timed_out(),
                }
            });
            // Only HTTP/2 can move a request into a task of its own. Its CPU time there is not part
            // of the connection's time slice, so admission control must charge it separately.
            let response = if is_http2 {
                charge_after_slice(self.connections.runtime(), connection, answer).await
            } else {
                answer.await
            };

            if let Some(received_at) = received_at {
                request_log::answered(&response, received_at);
            }
            // Admission control charges the connection to its last authenticated caller.
            if let Some(quota_key) = response.extensions().get::<QuotaKey>()
                && !matches!(quota_key, QuotaKey::Anonymous(_))
            {
                connection.load().quota_key = Some(quota_key.clone());
            }

            Ok(if is_call || !is_stream(&response, is_grpc) {
                let shared_bytes = SharedBytes::of(&response);
                response.map(|body| CountedBody::response(body, open).sharing(shared_bytes))
            } else if is_first_push_stream {
                // It is a part of the connection.
                response.map(CountedBody::free)
            } else {
                match connection.memory().begin_stream() {
                    Ok(stream) => response.map(|body| CountedBody::stream(body, open, stream)),
                    Err(full) => {
                        rejection(full, is_grpc).map(|body| CountedBody::response(body, open))
                    }
                }
            })
        });
        responding.instrument(span)
    }

    pub(super) fn admission(&self) -> &Admission {
        self.connections.runtime().admission()
    }

    /// Called at the set-up deadline: closes the connection unless it has done the Nacos set-up, or
    /// is used for xDS or a native gRPC watch.
    fn close_unless_set_up(&self, connection: &Arc<Connection>) {
        if !connection.is_registered() && !connection.is_discovery() {
            self.connections.close(connection, CloseReason::NeverSetUp);
        }
    }

    /// Routes a request to the gRPC API or to the HTTP API. Rejects requests of Roster's own
    /// bridges that have looped back.
    async fn answer(
        self: &Arc<Self>,
        request: Request<Incoming>,
        shared: &Arc<ConnectionContext>,
    ) -> Response<Body> {
        if let Some(rejection) = self.bridges.reject_own_request(request.headers()) {
            return rejection;
        }
        if Grpc::is_grpc(&request) {
            return in_time(
                self.timeouts.request,
                self.grpc.call(request, &shared.connection),
            )
            .await;
        }
        // This future is much larger than that of a gRPC call.
        Box::pin(self.answer_plain_http(request, shared)).await
    }

    /// Answers a request that is not gRPC: finds the client's address behind trusted proxies,
    /// applies CORS, and restarts the idle timeout of the connection.
    async fn answer_plain_http(
        self: &Arc<Self>,
        mut request: Request<Incoming>,
        shared: &Arc<ConnectionContext>,
    ) -> Response<Body> {
        let is_http1 = request.version() < Version::HTTP_2;
        if is_http1 {
            // Only HTTP/1 rules out that the same connection also carries gRPC.
            shared.connection.set_plain_http();
        }
        // The idle timeout is suspended during the request, because the route has its own timeout.
        shared.open_until.store(u64::MAX, Relaxed);

        let address = ClientAddress::resolve(
            shared.connection.peer().ip(),
            request.headers(),
            &self.trusted_proxies,
        );
        request.extensions_mut().insert(address);
        request.extensions_mut().insert(shared.connection.clone());
        let must_close = is_http1 && must_not_reuse_connection(request.headers());
        let request = if is_http1 {
            // Read the body even if the route does not: most HTTP/1 clients send all of it before
            // they read the response.
            ReadToEnd::wrap(request).map(Body::new)
        } else {
            request.map(Body::new)
        };

        let service = tower_fn(|request| async {
            let response = self
                .route_within_budget(request, address, &shared.connection)
                .await;
            Ok::<_, Infallible>(response)
        });
        let Ok(mut response) = match &self.cors {
            None => service.oneshot(request).await,
            // The CORS layer also adds its headers to errors. Otherwise a web page could not read
            // them.
            Some(cors) => cors.layer(service).oneshot(request).await,
        };

        // The idle connection of a rejected long poll would take memory from the admitted ones.
        let is_rejected = response.status() == StatusCode::SERVICE_UNAVAILABLE
            && shared.connection.memory().is_at_stream_limit();
        if must_close || (is_http1 && is_rejected) {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        self.keep_open_while_read(response, shared)
    }

    /// Restarts the idle timeout of the connection now, and with each frame of a streamed response.
    fn keep_open_while_read(
        self: &Arc<Self>,
        response: Response<Body>,
        shared: &Arc<ConnectionContext>,
    ) -> Response<Body> {
        let idle = self.timeouts.idle;
        self.keep_open(shared, idle);
        if response.body().size_hint().exact().is_some() {
            return response;
        }

        let app = self.clone();
        let shared = shared.clone();
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                app.keep_open(&shared, idle);
                frame
            }))
        })
    }

    /// Passes a request to the HTTP router, and reserves memory for the response until it is sent.
    /// If the budget has no room, the response is replaced by an overload error, although the
    /// request has been executed.
    async fn route_within_budget(
        &self,
        request: Request<Body>,
        from: ClientAddress,
        connection: &Connection,
    ) -> Response<Body> {
        let Ok(response) = self.http.clone().oneshot(request).await;

        // A response without a known length is created while it is sent, so it needs no
        // reservation.
        let length = response.body().size_hint().exact().unwrap_or_default();
        let mut reservation = Reservation::default();
        let reserved = connection.reserve_memory(
            &mut reservation,
            || match response.extensions().get::<QuotaKey>() {
                Some(quota_key) => quota_key.clone(),
                None => QuotaKey::Anonymous(from.0.into()),
            },
            (length as usize).saturating_sub(SharedBytes::of(&response)),
        );

        match reserved {
            Ok(()) => reservation.hold(response),
            Err(full) => http::overloaded(full),
        }
    }

    /// Restarts the idle timeout of a plain HTTP connection, so that it ends `time` from now.
    fn keep_open(&self, shared: &ConnectionContext, time: Duration) {
        let until = self.connections.runtime().clock().tick() + time.as_millis() as u64;
        shared.open_until.store(until.0, Relaxed);
    }
}
