//! A client for each kind of stream, which records what it has of one name.
//!
//! All streams are reduced to lists of ports. A config has such a list as its content. A stream of
//! names has port 1 if it has the name, and port 2 if it has its companion.

use std::{collections::BTreeSet, fmt, time::Duration};

use roster_net::grpc::service_watch_client::ServiceWatchClient;
use roster_wire::proto::{
    watch::{WatchEvent, WatchRequest, watch_event::Event},
    xds::{DeltaDiscoveryRequest, DiscoveryRequest, DiscoveryResponse},
};
use serde_json::{Value, json};
use strum::VariantArray;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{
    requests::{Answer, grpc_config, grpc_listen, http_config, long_poll, of_status},
    states::{OLD, companion},
};
use crate::server::support::{
    DEADLINE, ENDPOINTS, JAVA, Message, Node, Session, Subscriber, Watch,
    xds::{self, CLUSTER},
};

/// How long a client waits for a message before it begins to wait anew, so that no helper fails at
/// its own deadline while a stream is rightly silent.
const RENEWAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Stream {
    GrpcSubscription,
    GrpcListener,
    FuzzyWatch,
    UdpPush,
    LongPoll,
    XdsEndpoints,
    XdsDeltaEndpoints,
    XdsClusters,
    GrpcWatch,
    HttpWatch,
}

impl Stream {
    /// Whether the stream tells its client when a service has lost its last instance.
    pub fn can_lose_instances(self) -> bool {
        match self {
            Self::GrpcSubscription
            | Self::FuzzyWatch
            | Self::UdpPush
            | Self::XdsEndpoints
            | Self::XdsDeltaEndpoints
            | Self::GrpcWatch
            | Self::HttpWatch => true,
            Self::GrpcListener | Self::LongPoll | Self::XdsClusters => false,
        }
    }
}

/// What a stream does when its data changes in a state. It never brings an empty list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// It brings the change.
    Follow,
    /// It stays open, and brings the change only when the state has ended.
    Hold,
    /// It ends, fails, or asks its client to move.
    End,
}

#[derive(Debug, Default)]
struct History {
    lists: Vec<Vec<u64>>,
    has_ended: bool,
}

/// Where a client records each list that it gets.
#[derive(Clone)]
struct Recorder(watch::Sender<History>);

impl Recorder {
    fn record(&self, ports: Vec<u64>) {
        self.0.send_modify(|history| history.lists.push(ports));
    }
}

/// An open stream, and all that it has brought.
pub struct Follower {
    pub stream: Stream,
    name: &'static str,
    history: watch::Receiver<History>,
    _client: JoinSet<()>,
}

impl fmt::Display for Follower {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let history = self.history.borrow();
        write!(out, "{:?} of {} ({:?})", self.stream, self.name, *history)
    }
}

impl Follower {
    /// Opens a stream, and waits until it has brought the [`OLD`] data.
    pub async fn open(node: &Node, stream: Stream, name: &'static str) -> Self {
        let (sender, history) = watch::channel(History::default());
        let to = Recorder(sender);
        let client = match stream {
            Stream::GrpcSubscription => spawn(&to, subscribe(node, name, to.clone()).await),
            Stream::GrpcListener => spawn(&to, listen(node, name, to.clone()).await),
            Stream::FuzzyWatch => spawn(&to, watch_names(node, name, to.clone()).await),
            Stream::UdpPush => spawn(&to, subscribe_over_udp(node, name, to.clone()).await),
            Stream::LongPoll => spawn(&to, poll_config(node.http_port(), name, to.clone())),
            Stream::XdsEndpoints | Stream::XdsClusters => {
                let kind = if stream == Stream::XdsClusters {
                    CLUSTER
                } else {
                    ENDPOINTS
                };
                let xds = Xds::open(node, kind, name).await.expect("a stream");
                spawn(&to, xds.follow(to.clone()))
            }
            Stream::XdsDeltaEndpoints => spawn(&to, follow_delta(node, name, to.clone()).await),
            Stream::GrpcWatch => {
                let watcher = Watcher::over_grpc(node, name).await.expect("a watch");
                spawn(&to, watcher.follow(to.clone()))
            }
            Stream::HttpWatch => {
                let watcher = Watcher::over_http(node, name).await.expect("a watch");
                spawn(&to, watcher.follow(to.clone()))
            }
        };

        let follower = Self {
            stream,
            name,
            history,
            _client: client,
        };
        assert!(follower.receives(OLD).await, "{follower}");
        follower
    }

    /// What the client has now.
    pub fn latest(&self) -> Vec<u64> {
        self.history.borrow().lists.last().cloned().expect("a list")
    }

    pub fn was_emptied(&self) -> bool {
        self.history.borrow().lists.iter().any(Vec::is_empty)
    }

    /// Waits until the client has these ports. False after the deadline.
    pub async fn receives(&self, ports: &[u64]) -> bool {
        self.comes_true(|history| history.lists.last().is_some_and(|last| last == ports))
            .await
    }

    /// Waits until the stream has ended. False after the deadline.
    pub async fn ends(&self) -> bool {
        self.comes_true(|history| history.has_ended).await
    }

    async fn comes_true(&self, condition: impl FnMut(&History) -> bool) -> bool {
        let mut history = self.history.clone();
        let outcome = timeout(DEADLINE, history.wait_for(condition)).await;
        matches!(outcome, Ok(Ok(_)))
    }
}

/// Runs a client, which returns when its stream has ended.
fn spawn(to: &Recorder, client: impl Future<Output = ()> + Send + 'static) -> JoinSet<()> {
    let history = to.0.clone();
    JoinSet::from_iter([async move {
        client.await;
        history.send_modify(|history| history.has_ended = true);
    }])
}

/// The sorted ports of the healthy instances in a list of the Nacos API.
pub fn ports_of_hosts(hosts: &Value) -> Vec<u64> {
    let hosts = hosts.as_array().expect("hosts").iter();
    let healthy = hosts.filter(|host| host["healthy"] == true);
    let mut ports = Vec::from_iter(healthy.map(|host| host["port"].as_u64().expect("a port")));
    ports.sort_unstable();
    ports
}

fn ports_of_names(name: &str, has: impl Fn(&str) -> bool) -> Vec<u64> {
    let ports = [(1, has(name)), (2, has(&companion(name)))].into_iter();
    ports
        .filter(|(_, has)| *has)
        .map(|(port, _)| port)
        .collect()
}

/// The push with this index. `None` if the stream ends before, or the node asks the client to move.
async fn push(session: &Session, index: usize) -> Option<Message> {
    loop {
        let waiting = session.stream.wait(|messages| messages.get(index).cloned());
        match waiting.await {
            Some(message) => return Some(message).filter(|it| it.kind != "ConnectResetRequest"),
            None if session.stream.end().is_some() => return None,
            None => {}
        }
    }
}

async fn subscribe(node: &Node, name: &str, to: Recorder) -> impl Future<Output = ()> + use<> {
    let session = Session::connect(node).await;
    session.client.subscribe(name, "").await;

    async move {
        for index in 0.. {
            let Some(push) = push(&session, index).await else {
                return;
            };
            if push.kind == "NotifySubscriberRequest" {
                to.record(ports_of_hosts(&push.body["serviceInfo"]["hosts"]));
            }
        }
    }
}

/// Like an SDK, the listener reads its config after a notice, and again after an error.
async fn listen(node: &Node, name: &'static str, to: Recorder) -> impl Future<Output = ()> + use<> {
    let session = Session::connect(node).await;
    let listening = grpc_listen(&session.client, name, OLD).await;
    assert_eq!(listening.as_deref(), Ok("[]"));
    to.record(OLD.to_vec());

    async move {
        let mut is_outdated = false;
        let mut index = 0;
        loop {
            if is_outdated {
                match grpc_config(&session.client, name).await {
                    Err(Answer::Error) => {}
                    content => {
                        to.record(content.unwrap_or_default());
                        is_outdated = false;
                    }
                }
            }

            tokio::select! {
                push = push(&session, index) => {
                    let Some(push) = push else { return };
                    is_outdated |= push.kind == "ConfigChangeNotifyRequest";
                    index += 1;
                }
                () = sleep(Duration::from_millis(100)), if is_outdated => {}
            }
        }
    }
}

async fn watch_names(
    node: &Node,
    name: &'static str,
    to: Recorder,
) -> impl Future<Output = ()> + use<> {
    let session = Session::connect(node).await;
    let watch =
        json!({"watchType": "WATCH", "initializing": true, "groupKeyPattern": "public>>*>>*"});
    let watching = session
        .client
        .call("NamingFuzzyWatchRequest", watch.to_string());
    assert_eq!(watching.await.expect("answered").body["resultCode"], 200);

    async move {
        let mut known = BTreeSet::new();
        for index in 0.. {
            let Some(Message { kind, body }) = push(&session, index).await else {
                return;
            };
            if !kind.starts_with("NamingFuzzyWatch") {
                continue;
            }

            // A push has a batch of changes, or is one change itself.
            let changes = body["contexts"].as_array().cloned();
            for change in changes.unwrap_or_else(|| vec![body]) {
                let key = change["serviceKey"].as_str().expect("a name").to_owned();
                if change["changedType"] == "ADD_SERVICE" {
                    known.insert(key);
                } else {
                    known.remove(&key);
                }
            }
            let has = |name: &str| known.contains(&format!("public@@DEFAULT_GROUP@@{name}"));
            to.record(ports_of_names(name, has));
        }
    }
}

async fn subscribe_over_udp(
    node: &Node,
    name: &str,
    to: Recorder,
) -> impl Future<Output = ()> + use<> {
    // The subscriber polls only once, so that it gets each later list by a push.
    let rare_polls = "/nacos/v1/ns/operator/switches?entry=pushCacheMillis&value=120000&debug=true";
    node.ok("PUT", rare_polls).await;

    let subscriber = Subscriber::new().await;
    let target = format!(
        "/nacos/v1/ns/instance/list?serviceName={name}&clientIP=127.0.0.1&udpPort=UDP_PORT"
    );
    assert_eq!(subscriber.poll(node, &target, JAVA).await.0, 200);

    async move {
        loop {
            if let Ok(push) = timeout(RENEWAL, subscriber.receive()).await {
                subscriber.acknowledge(&push).await;
                to.record(ports_of_hosts(&push.list()["hosts"]));
            }
        }
    }
}

/// Returns at the first error, after which an SDK polls another node.
async fn poll_config(port: u16, name: &'static str, to: Recorder) {
    let mut known = Vec::new();
    while let Ok(changes) = long_poll(port, name, &known, 1_000 * RENEWAL.as_secs()).await {
        if changes.contains(name) {
            known = match http_config(port, name).await {
                Err(Answer::Error) => return,
                content => content.unwrap_or_default(),
            };
            to.record(known.clone());
        }
    }
}

fn ports_of_assignment(assignment: &[u8]) -> Vec<u64> {
    let mut ports = Vec::from_iter(xds::ports(assignment).into_iter().map(u64::from));
    ports.sort_unstable();
    ports
}

async fn follow_delta(node: &Node, name: &str, to: Recorder) -> impl Future<Output = ()> + use<> {
    let (requests, receiver) = mpsc::channel(1);
    let request = DeltaDiscoveryRequest {
        type_url: ENDPOINTS.into(),
        resource_names_subscribe: vec![name.into()],
        ..DeltaDiscoveryRequest::default()
    };
    requests.try_send(request).expect("open");

    let mut client = xds::connect(node).await;
    let opening = client.delta_aggregated_resources(ReceiverStream::new(receiver));
    let mut responses = opening.await.expect("a stream").into_inner();

    async move {
        // The stream ends with the last sender of requests.
        let _requests = requests;
        while let Ok(Some(response)) = responses.message().await {
            let resource = response
                .resources
                .first()
                .and_then(|it| it.resource.as_ref());
            to.record(resource.map_or_else(Vec::new, |any| ports_of_assignment(&any.value)));
        }
    }
}

/// An xDS stream for the endpoints of one service, or for all clusters.
pub struct Xds {
    requests: mpsc::Sender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
    name: String,
    /// The number of the last response with listeners.
    listener_nonce: String,
}

impl Xds {
    pub async fn open(node: &Node, kind: &str, name: &str) -> Result<Self, Answer> {
        let (requests, receiver) = mpsc::channel(4);
        let request = DiscoveryRequest {
            type_url: kind.into(),
            resource_names: Vec::from_iter((kind == ENDPOINTS).then(|| name.into())),
            ..DiscoveryRequest::default()
        };
        requests.try_send(request).expect("open");

        let mut client = xds::connect(node).await;
        let opening = client.stream_aggregated_resources(ReceiverStream::new(receiver));
        let opened = timeout(DEADLINE, opening).await.expect("answered in time");
        Ok(Self {
            requests,
            responses: opened.or(Err(Answer::Error))?.into_inner(),
            name: name.into(),
            listener_nonce: String::new(),
        })
    }

    pub fn ask_for_listener(&self, name: &str) {
        let request = DiscoveryRequest {
            type_url: xds::LISTENER.into(),
            resource_names: vec![name.into()],
            response_nonce: self.listener_nonce.clone(),
            ..DiscoveryRequest::default()
        };
        self.requests.try_send(request).expect("open");
    }

    /// The next response. `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<DiscoveryResponse> {
        let response = self.responses.message().await.ok()??;
        if response.type_url == xds::LISTENER {
            self.listener_nonce.clone_from(&response.nonce);
        }
        Some(response)
    }

    /// What a response with endpoints or clusters leaves the client.
    pub fn ports(&self, response: &DiscoveryResponse) -> Vec<u64> {
        let resources = response.resources.iter();
        if response.type_url == ENDPOINTS {
            return resources
                .flat_map(|any| ports_of_assignment(&any.value))
                .collect();
        }

        let text: String = resources
            .map(|any| String::from_utf8_lossy(&any.value))
            .collect();
        ports_of_names(&self.name, |name| text.contains(&format!("~{name}")))
    }

    async fn follow(mut self, to: Recorder) {
        while let Some(response) = self.next().await {
            to.record(self.ports(&response));
        }
    }
}

/// A watch of one service, and the ports of its healthy instances.
pub struct Watcher {
    events: Events,
    ports: BTreeSet<u64>,
}

enum Events {
    Grpc(Box<Streaming<WatchEvent>>),
    Http(Box<Watch>),
}

/// An event of a watch over either protocol.
enum Change {
    Gone,
    Update {
        replaces: bool,
        /// Each port, and whether it has a healthy instance now.
        ports: Vec<(u64, bool)>,
    },
    Revision,
    KeepAlive,
}

impl Watcher {
    pub async fn over_grpc(node: &Node, name: &str) -> Result<Self, Answer> {
        let address = format!("http://127.0.0.1:{}", node.grpc_port());
        let mut client = ServiceWatchClient::connect(address)
            .await
            .expect("connects");
        let request = WatchRequest {
            service: name.into(),
            ..WatchRequest::default()
        };

        let events = client.watch(request).await.or(Err(Answer::Error))?;
        Ok(Self::new(Events::Grpc(Box::new(events.into_inner()))))
    }

    pub async fn over_http(node: &Node, name: &str) -> Result<Self, Answer> {
        let target = format!("/roster/v1/watch?service={name}");
        let watch = Watch::at(node.http_port(), &target, "").await;
        Ok(Self::new(Events::Http(Box::new(watch.map_err(of_status)?))))
    }

    fn new(events: Events) -> Self {
        Self {
            events,
            ports: BTreeSet::new(),
        }
    }

    /// The ports at the next revision. `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<Vec<u64>> {
        loop {
            let change = match &mut self.events {
                Events::Grpc(events) => Change::of_grpc(events.message().await.ok()??),
                Events::Http(watch) => {
                    let (kind, data) = watch.next().await?;
                    Change::of_http(&kind, &data)
                }
            };

            match change {
                Change::Gone => self.ports.clear(),
                Change::Update { replaces, ports } => {
                    let is_named = |port: u64| ports.iter().any(|(named, _)| *named == port);
                    self.ports.retain(|port| !replaces && !is_named(*port));
                    let healthy = ports.iter().filter(|(_, is_healthy)| *is_healthy);
                    self.ports.extend(healthy.map(|(port, _)| port));
                }
                Change::Revision => return Some(self.ports.iter().copied().collect()),
                Change::KeepAlive => {}
            }
        }
    }

    async fn follow(mut self, to: Recorder) {
        while let Some(ports) = self.next().await {
            to.record(ports);
        }
    }
}

impl Change {
    fn of_grpc(event: WatchEvent) -> Self {
        match event.event {
            None => Self::KeepAlive,
            Some(Event::Reset(_) | Event::Deleted(_)) => Self::Gone,
            Some(Event::Revision(_)) => Self::Revision,
            Some(Event::Service(update)) => {
                let present = update.instances.into_iter().map(|instance| {
                    let address = instance.address.expect("an address");
                    (address.port.into(), instance.healthy)
                });
                let removed = update.removed.iter().map(|it| (it.port.into(), false));
                Self::Update {
                    replaces: update.replace,
                    ports: present.chain(removed).collect(),
                }
            }
        }
    }

    fn of_http(kind: &str, data: &Value) -> Self {
        match kind {
            "reset" | "deleted" => Self::Gone,
            "revision" => Self::Revision,
            "service" => {
                let lists =
                    ["instances", "removed"].map(|list| data[list].as_array().expect("a list"));
                let port =
                    |it: &Value| (it["port"].as_u64().expect("a port"), it["healthy"] == true);
                Self::Update {
                    replaces: data["replace"] == true,
                    ports: lists.into_iter().flatten().map(port).collect(),
                }
            }
            other => panic!("{other}"),
        }
    }
}
