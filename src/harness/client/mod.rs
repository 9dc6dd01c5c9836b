//! A Nacos client for gRPC, with one HTTP/2 connection for its calls and its push stream.
//!
//! A call fails when its timeout is over, or when the response has another type than expected or a
//! `resultCode` other than 200. The client acknowledges every push and sends the same health checks
//! as the SDKs. It never reconnects, because a new connection is another client for the server. It
//! never retries, because that would hide errors.

mod endpoint;
mod fleet_stream;
mod flood;
mod inflater;
pub mod message;
mod stream;
mod tally;

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use compact_str::CompactString;
use futures_util::TryFutureExt;
use hyper_util::rt::TokioIo;
use roster_model::limits;
use roster_net::{
    channel::{Connector, Socket},
    nacos::{HandshakeOptions, NacosChannel, NacosClientError, PushStream, ServerRequest},
};
use serde_json::json;
use tokio::{net::TcpStream, sync::Notify, task::JoinHandle, time};
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;
use tonic::transport::{Endpoint, Uri};

pub use self::{
    endpoint::{AccessToken, EndpointTls, ServerEndpoint},
    flood::flood,
    inflater::SharedInflater,
    message::{ClientInstance, ListedInstance, ListedService},
    stream::{PushCallback, ReceivedPush, ignore_pushes},
    tally::{CallCounters, CallError, TrafficCounts},
};
use self::{
    fleet_stream::FleetStream,
    message::{ClientAction, ConnectReset, ServerResponse},
};

/// The name of clients that imitate no SDK.
pub const AGENT: &str = concat!("Roster-Bench:v", env!("CARGO_PKG_VERSION"));
/// The name of clients that behave like this SDK.
pub const JAVA_AGENT: &str = "Nacos-Java-Client:v2.5.1";
const HEALTH_CHECK_PERIOD: Duration = Duration::from_secs(5);
const REGISTRATION_POLL: Duration = Duration::from_millis(10);
const COMMON_BODY: &[u8] = br#"{"headers":{},"module":"internal"}"#;

/// A client that is connected and set up. The server removes its instances and subscriptions when
/// it is dropped.
pub struct NacosClient {
    calls: Arc<UnaryCalls>,
    stream: ClientStream,
    health_checks: JoinHandle<()>,
    signals: Arc<ServerSignals>,
    namespace: CompactString,
}

/// The stream on which a client gets the server's requests.
enum ClientStream {
    Usual(PushStream),
    Fleet(FleetStream),
}

/// What the server has asked of a client on the push stream, apart from lists.
#[derive(Default)]
struct ServerSignals {
    /// The first request to move.
    reset: OnceLock<ConnectReset>,
    config_changed: Notify,
}

/// The request side of a connection, shared between the client and its task for health checks.
struct UnaryCalls {
    channel: NacosChannel,
    token: AccessToken,
    tally: Arc<CallCounters>,
    born: Instant,
    /// In milliseconds since `born`.
    last_call: AtomicU64,
}

impl NacosClient {
    /// Connects to a node under the name of the load generator, and does the Nacos handshake.
    /// `tally` counts the traffic and the errors of the push stream. `on_push` is called for each
    /// push.
    pub async fn connect(
        address: &ServerEndpoint,
        tally: Arc<CallCounters>,
        on_push: PushCallback,
    ) -> Result<Self, CallError> {
        Self::connect_as(AGENT, address, tally, on_push).await
    }

    /// Connects to a node, does the Nacos handshake, and starts the periodic health checks. The
    /// client calls itself `agent`, which may be the name of an SDK. That name decides which leases
    /// the server gives the client.
    pub async fn connect_as(
        agent: &str,
        address: &ServerEndpoint,
        tally: Arc<CallCounters>,
        on_push: PushCallback,
    ) -> Result<Self, CallError> {
        let channel = open_channel(address, Arc::clone(&tally)).await?;
        let options = HandshakeOptions {
            client_version: agent.to_owned(),
            token: address.token.get(),
            poll_interval: REGISTRATION_POLL,
        };
        let signals = Arc::<ServerSignals>::default();
        let on_request = request_handler(Arc::clone(&tally), on_push, Arc::clone(&signals));
        let end_tally = Arc::clone(&tally);
        let on_end = Box::new(move |error: NacosClientError| end_tally.error(&error.to_string()));
        let stream = channel
            .handshake(options, Box::new(on_request), on_end)
            .await;
        let stream = stream.map(ClientStream::Usual);
        Self::finish_handshake(address, channel, tally, signals, stream)
    }

    /// Like [`Self::connect`], for one of thousands of subscribers in this process. The clients
    /// with the same `inflater` decompress each pushed list only once. This works only with Roster,
    /// without authentication, and the client cannot listen to configs.
    pub async fn connect_in_fleet(
        address: &ServerEndpoint,
        inflater: Arc<SharedInflater>,
        tally: Arc<CallCounters>,
        on_push: PushCallback,
    ) -> Result<Self, CallError> {
        let channel = open_channel(address, Arc::clone(&tally)).await?;
        let signals = Arc::<ServerSignals>::default();
        let on_request = request_handler(Arc::clone(&tally), on_push, Arc::clone(&signals));
        let stream = FleetStream::open(&channel, inflater, Arc::clone(&tally), on_request).await;
        let stream = stream.map(ClientStream::Fleet);
        Self::finish_handshake(address, channel, tally, signals, stream)
    }

    /// Creates the client from the result of its handshake, and starts its health checks.
    fn finish_handshake(
        address: &ServerEndpoint,
        channel: NacosChannel,
        tally: Arc<CallCounters>,
        signals: Arc<ServerSignals>,
        stream: Result<ClientStream, NacosClientError>,
    ) -> Result<Self, CallError> {
        let stream = stream.map_err(|error| {
            CallError::Failed(format!("handshake with {}: {error}", address.uri))
        })?;

        let calls = Arc::new(UnaryCalls {
            channel,
            token: address.token.clone(),
            tally,
            born: Instant::now(),
            last_call: AtomicU64::new(0),
        });
        let health_checks = tokio::spawn(Arc::clone(&calls).keep_alive());
        Ok(Self {
            calls,
            stream,
            health_checks,
            signals,
            namespace: address.namespace.clone(),
        })
    }

    /// Whether the push stream is open, and the client was not asked to move. If the network is
    /// cut, this stays true until a call fails.
    pub fn is_connected(&self) -> bool {
        let is_open = match &self.stream {
            ClientStream::Usual(stream) => stream.is_open(),
            ClientStream::Fleet(stream) => stream.is_open(),
        };
        is_open && !self.is_asked_to_move()
    }

    /// Whether the server has asked the client to connect to another node.
    pub fn is_asked_to_move(&self) -> bool {
        self.signals.reset.get().is_some()
    }

    /// The main address of the node to which the server has asked the client to move, if it has
    /// named one.
    pub fn move_target(&self) -> Option<String> {
        let reset = self.signals.reset.get()?;
        let host = reset.server_ip.as_ref()?;
        let port = reset.server_port.as_ref()?;
        Some(format!("{host}:{port}"))
    }

    /// Asks whether the server still knows this connection.
    pub async fn health_check(&self) -> Result<(), CallError> {
        self.calls.health_check().await.map(drop)
    }

    /// Registers an ephemeral instance, which replaces this client's earlier instances of the
    /// service.
    pub async fn register(
        &self,
        service: &str,
        instance: &ClientInstance,
    ) -> Result<(), CallError> {
        self.send(service, ClientAction::Register(instance))
            .await
            .map(drop)
    }

    /// Registers an instance as persistent, so that it outlasts this client.
    pub async fn register_persistent(
        &self,
        service: &str,
        mut instance: ClientInstance,
    ) -> Result<(), CallError> {
        instance.ephemeral = false;
        self.register(service, &instance).await
    }

    /// Removes an ephemeral instance of this client.
    pub async fn deregister(
        &self,
        service: &str,
        instance: &ClientInstance,
    ) -> Result<(), CallError> {
        self.send(service, ClientAction::Deregister(instance))
            .await
            .map(drop)
    }

    /// Registers several ephemeral instances in one request. They replace this client's earlier
    /// instances of the service.
    pub async fn batch(
        &self,
        service: &str,
        instances: &[ClientInstance],
    ) -> Result<(), CallError> {
        self.send(service, ClientAction::Batch(instances))
            .await
            .map(drop)
    }

    /// Replaces this client's instances of a service with `instances`. Uses a plain registration
    /// for exactly one instance, and a batch registration otherwise.
    pub async fn publish(
        &self,
        service: &str,
        instances: &[ClientInstance],
    ) -> Result<(), CallError> {
        match instances {
            [one] => self.register(service, one).await,
            several => self.batch(service, several).await,
        }
    }

    /// Reads all instances of a service once.
    pub async fn query(&self, service: &str) -> Result<ListedService, CallError> {
        let reply = self.send(service, ClientAction::Query).await?;
        view(reply, service)
    }

    /// Subscribes to a service, and returns its current instances.
    pub async fn subscribe(&self, service: &str) -> Result<ListedService, CallError> {
        self.subscribe_to_clusters(service, "").await
    }

    /// Subscribes to the instances of a service in `clusters`, and returns the current ones. The
    /// names of the clusters are separated by commas. An empty text means all clusters.
    pub async fn subscribe_to_clusters(
        &self,
        service: &str,
        clusters: &str,
    ) -> Result<ListedService, CallError> {
        let reply = self
            .send(service, ClientAction::Subscribe(clusters))
            .await?;
        view(reply, service)
    }

    /// Creates a config, or replaces its content.
    pub async fn publish_config(
        &self,
        group: &str,
        id: &str,
        content: &str,
    ) -> Result<(), CallError> {
        let request = json!({
            "headers": {},
            "dataId": id,
            "group": group,
            "tenant": self.namespace,
            "content": content,
            "module": "config",
        });
        self.calls
            .call(
                "ConfigPublishRequest",
                "ConfigPublishResponse",
                request.to_string(),
            )
            .await
            .map(drop)
    }

    /// Reads the content of a config. Fails if the config does not exist.
    pub async fn query_config(&self, group: &str, id: &str) -> Result<String, CallError> {
        let request = json!({
            "headers": {},
            "dataId": id,
            "group": group,
            "tenant": self.namespace,
            "module": "config",
        });
        let reply = self
            .calls
            .call(
                "ConfigQueryRequest",
                "ConfigQueryResponse",
                request.to_string(),
            )
            .await?;
        Ok(reply.content.unwrap_or_default())
    }

    /// Listens to a config whose content has this MD5 at the client. If the server has another
    /// content, now or later, [`Self::config_changed`] completes.
    pub async fn listen(&self, group: &str, id: &str, md5: &str) -> Result<(), CallError> {
        let config = json!({"dataId": id, "group": group, "tenant": self.namespace, "md5": md5});
        let request = json!({
            "headers": {},
            "listen": true,
            "configListenContexts": [config],
            "module": "config",
        });
        let reply = self
            .calls
            .call(
                "ConfigBatchListenRequest",
                "ConfigChangeBatchListenResponse",
                request.to_string(),
            )
            .await?;

        if reply
            .changed_configs
            .is_some_and(|configs| !configs.is_empty())
        {
            self.signals.config_changed.notify_one();
        }
        Ok(())
    }

    /// Waits until the server reports a change of a config that this client listens to. A report
    /// that arrives while nobody waits is kept for the next call.
    pub async fn config_changed(&self) {
        self.signals.config_changed.notified().await;
    }

    /// Encodes and sends a request about a service, and returns the checked response.
    async fn send(
        &self,
        service: &str,
        action: ClientAction<'_>,
    ) -> Result<ServerResponse, CallError> {
        let (kind, reply_kind) = action.types();
        let body = action
            .body(&self.namespace, service)
            .map_err(|error| CallError::Failed(format!("{kind} cannot be written: {error}")))?;
        self.calls.call(kind, reply_kind, body).await
    }
}

impl Drop for NacosClient {
    fn drop(&mut self) {
        self.health_checks.abort();
    }
}

impl UnaryCalls {
    /// Sends a request of the type `kind`, and counts the response. Fails unless that is a
    /// successful `reply_kind`.
    async fn call(
        &self,
        kind: &'static str,
        reply_kind: &str,
        body: impl Into<Bytes>,
    ) -> Result<ServerResponse, CallError> {
        self.last_call.store(elapsed_ms(self.born), Relaxed);
        let response = self.channel.send(kind, body.into(), self.token.get()).await;
        let (actual_kind, body) =
            response.map_err(|error| CallError::Failed(format!("{kind}: {error}")))?;
        self.tally.reply(body.len());
        check(kind, reply_kind, &actual_kind, &body)
    }

    async fn health_check(&self) -> Result<ServerResponse, CallError> {
        self.call("HealthCheckRequest", "HealthCheckResponse", COMMON_BODY)
            .await
    }

    /// Sends a health check whenever the connection has been idle for a period, as the SDKs do.
    /// Never completes.
    async fn keep_alive(self: Arc<Self>) {
        let mut ticks = time::interval_at(
            time::Instant::now() + HEALTH_CHECK_PERIOD,
            HEALTH_CHECK_PERIOD,
        );
        ticks.set_missed_tick_behavior(time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let idle = elapsed_ms(self.born).saturating_sub(self.last_call.load(Relaxed));
            if u128::from(idle) < HEALTH_CHECK_PERIOD.as_millis() - 1 {
                continue;
            }
            if let Err(error) = self.health_check().await {
                self.tally.failure(&error);
            }
            // A health check is no activity. Otherwise one that is a little late would suppress
            // the next.
            self.last_call.store(0, Relaxed);
        }
    }
}

/// Opens the HTTP/2 connection of a client.
async fn open_channel(
    address: &ServerEndpoint,
    tally: Arc<CallCounters>,
) -> Result<NacosChannel, CallError> {
    let uri = &address.uri;
    let endpoint = Endpoint::from_shared(uri.clone())
        .map_err(|error| CallError::Failed(format!("{uri}: {error}")))?;

    let connector = match address.tls.clone() {
        Some(tls) => Connector::new(move |uri| connect_tls(uri, tls.clone(), Arc::clone(&tally))),
        None => {
            Connector::new(move |uri| connect_counted(uri, Arc::clone(&tally)).map_ok(TokioIo::new))
        }
    };
    let channel = connector
        .connect(endpoint.connect_timeout(address.timeout))
        .await
        .map_err(|error| CallError::Failed(format!("connect to {uri}: {}", chain(error))))?;

    Ok(NacosChannel {
        channel,
        timeout: address.timeout,
        max_message_bytes: limits::LARGE_CLIENT_MESSAGE_BYTES,
        accepts_gzip: address.accepts_gzip,
    })
}

/// Creates the handler of the server's requests. It counts and passes on each push, and notes
/// the other requests in `signals`.
fn request_handler(
    tally: Arc<CallCounters>,
    on_push: PushCallback,
    signals: Arc<ServerSignals>,
) -> impl Fn(ServerRequest) {
    move |request| {
        if request.kind == "NotifySubscriberRequest" {
            tally.push(request.size);
            on_push(ReceivedPush {
                arrived: request.arrived.into_std(),
                body: request.body,
            });
        } else if request.kind == "ConnectResetRequest" {
            signals
                .reset
                .get_or_init(|| serde_json::from_slice(&request.body).unwrap_or_default());
        } else if request.kind == "ConfigChangeNotifyRequest" {
            signals.config_changed.notify_one();
        }
    }
}

/// Opens the socket of a client. `tally` counts the bytes that arrive on it, as they are on the
/// wire.
async fn connect_counted(
    uri: Uri,
    tally: Arc<CallCounters>,
) -> io::Result<InspectReader<TcpStream, impl FnMut(&[u8])>> {
    let socket =
        TcpStream::connect(uri.authority().map_or("", |authority| authority.as_str())).await?;
    socket.set_nodelay(true)?;
    Ok(InspectReader::new(socket, move |bytes: &[u8]| {
        tally.received(bytes.len());
    }))
}

/// Opens the socket of a client, and does the TLS handshake on it.
async fn connect_tls(
    uri: Uri,
    tls: EndpointTls,
    tally: Arc<CallCounters>,
) -> io::Result<impl Socket> {
    let socket = connect_counted(uri, tally).await?;
    let stream = TlsConnector::from(tls.config)
        .connect(tls.name, socket)
        .await?;
    Ok(TokioIo::new(stream))
}

/// Parses a response. A rejection is a failed call, and a response of another type is a wrong
/// answer.
fn check(
    request_kind: &str,
    expected_kind: &str,
    actual_kind: &str,
    body: &[u8],
) -> Result<ServerResponse, CallError> {
    let reply: ServerResponse = serde_json::from_slice(body).map_err(|error| {
        CallError::Wrong(format!(
            "{request_kind}: the {actual_kind} cannot be read: {error}"
        ))
    })?;

    if reply.result_code != 200 {
        let message = reply.message.as_deref().unwrap_or("no message");
        return Err(CallError::Failed(format!(
            "{request_kind}: {actual_kind} {}/{}: {message}",
            reply.result_code, reply.error_code
        )));
    }
    if actual_kind != expected_kind {
        return Err(CallError::Wrong(format!(
            "{request_kind}: answered by {actual_kind}"
        )));
    }
    Ok(reply)
}

/// Takes the list of instances out of a response. A missing list, or the list of another service,
/// is a wrong answer.
fn view(reply: ServerResponse, service: &str) -> Result<ListedService, CallError> {
    match reply.service_info {
        Some(view) if view.name == service => Ok(view),
        Some(view) => Err(CallError::Wrong(format!(
            "asked for {service}, got {}",
            view.name
        ))),
        None => Err(CallError::Wrong(format!(
            "{service}: a reply without serviceInfo"
        ))),
    }
}

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// The error with all its causes. tonic itself says only "transport error".
pub fn chain(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_are_errors_and_foreign_types_are_wrong() {
        let check = |actual_kind: &str, body: &str| {
            check(
                "InstanceRequest",
                "InstanceResponse",
                actual_kind,
                body.as_bytes(),
            )
        };
        assert!(check("InstanceResponse", r#"{"resultCode":200}"#).is_ok());
        assert!(matches!(
            check("ErrorResponse", r#"{"resultCode":500,"errorCode":301}"#),
            Err(CallError::Failed(_))
        ));
        assert!(matches!(
            check("HealthCheckResponse", r#"{"resultCode":200}"#),
            Err(CallError::Wrong(_))
        ));
        assert!(matches!(
            check("InstanceResponse", "["),
            Err(CallError::Wrong(_))
        ));
    }
}
