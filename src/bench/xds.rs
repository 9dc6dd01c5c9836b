//! `roster bench xds`: compares xDS streams with Nacos subscribers: when they are told of a new instance, and how much memory the
//! server needs for each.
//!
//! Each kind has its own temporary node, so the memory that one kind has freed is not used again for the other. Each node has one
//! service with one instance. Each round replaces both instances, one after the other. The time begins when the publisher gets
//! its response.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use prost::Message;
use tokio::{sync::mpsc, task::JoinSet, time};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Endpoint};

use super::{
    persist::TemporaryCluster,
    push::{Inbox, quiet},
    report::{Latencies, RunResult, latencies, record},
    scale::resident,
    session::BenchSession,
};
use crate::{
    chaos::{
        client::{CallCounters, ClientInstance, NacosClient, PushCallback, ReceivedPush, ServerEndpoint},
        process_stats::ResourceUsage,
    },
    proto::xds::{
        ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, address,
        aggregated_discovery_service_client::AggregatedDiscoveryServiceClient, lb_endpoint, socket_address,
    },
};

const LISTENER: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
const CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
/// How many requests may wait to be sent. A client sends the next one after a response.
const REQUESTS_WAITING: usize = 2;
const FIRST_PORT: u16 = 10_000;

#[derive(clap::Args)]
pub struct XdsWorkload {
    /// Number of clients of each kind
    #[arg(long, default_value_t = 1_000)]
    clients: usize,
    /// Number of changes for each kind, one after the other
    #[arg(long, default_value_t = 30)]
    rounds: u16,
    /// Pause before each change. It must be longer than the server waits to merge changes
    #[arg(long, default_value = "300ms", value_parser = humantime::parse_duration)]
    pause: Duration,
    /// A push that takes longer counts as lost
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    wait: Duration,
    /// Wait this long before memory is measured
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    settle: Duration,
}

/// Returns one run for the Nacos subscribers, and one for the xDS streams.
pub async fn run(session: &BenchSession, args: &XdsWorkload) -> Result<Vec<RunResult>> {
    ensure!(args.clients > 0 && args.rounds > 0, "--clients and --rounds must be at least 1");
    ensure!(args.rounds < u16::MAX - FIRST_PORT, "--rounds is too high, because each round needs a port");
    let mut sides =
        [ComparedClients::start(session, args, false).await?, ComparedClients::start(session, args, true).await?];
    session.phase("rounds", args.rounds.into());
    let meters = [sides[0].session.meter()?, sides[1].session.meter()?];
    for round in 1..=args.rounds {
        for side in &mut sides {
            time::sleep(args.pause).await;
            side.round(args, round).await?;
        }
        session.progress.inc(1);
    }
    Ok(sides.into_iter().zip(meters).map(|(side, meter)| side.finish(args, &meter.read())).collect())
}

/// The clients of one kind, and their node.
struct ComparedClients {
    publisher: NacosClient,
    service: String,
    inbox: Arc<Inbox>,
    /// One of the two is empty.
    subscribers: Vec<NacosClient>,
    _streams: JoinSet<()>,
    memory: u64,
    times: Latencies,
    // The last field, because its node must end after its clients.
    session: BenchSession,
}

impl ComparedClients {
    async fn start(session: &BenchSession, args: &XdsWorkload, with_xds: bool) -> Result<Self> {
        let (own, publisher) = session.with_node(usize::from(with_xds), TemporaryCluster::single(&[])?).await?;
        let service = own.service(0);
        publisher.register(&service, &instance(0)).await?;
        let inbox = Arc::new(Inbox::default());
        let before = resident(&own, args.settle).await?;
        let (mut subscribers, mut streams) = (Vec::new(), JoinSet::new());
        if with_xds {
            streams = open_streams(&own, args, &service, &inbox).await?;
        } else {
            subscribers = own.connect_all(args.clients, |number| inbox.push_handler(number)).await?;
            for client in &subscribers {
                client.subscribe(&service).await?;
            }
        }
        quiet(&own).await?;
        let memory = resident(&own, args.settle).await?.saturating_sub(before);
        Ok(Self { session: own, publisher, service, inbox, subscribers, _streams: streams, memory, times: latencies() })
    }

    /// Replaces the instance, and waits until all clients are told.
    async fn round(&mut self, args: &XdsWorkload, round: u16) -> Result<()> {
        self.inbox.clear();
        let instance = instance(round);
        self.publisher.register(&self.service, &instance).await?;
        let replied = Instant::now();
        let is_awaited = |push: &ReceivedPush| shows(&self.session.tally, push, &instance);
        let arrivals = self.inbox.arrivals(args.clients, replied + args.wait, &is_awaited).await;
        for (client, arrived) in arrivals.into_iter().enumerate() {
            if arrived.is_none() {
                self.session.tally.lost(&format!("round {round}: client {client} was not told within {:?}", args.wait));
            }
            record(&mut self.times, arrived.map_or(args.wait, |arrived| arrived - replied));
        }
        Ok(())
    }

    fn finish(self, args: &XdsWorkload, usage: &ResourceUsage) -> RunResult {
        let name = if self.subscribers.is_empty() { "xDS" } else { "Nacos" };
        let pushes = u64::from(args.rounds) * args.clients as u64;
        let run = self.session.result(pushes, usage);
        let mut run = run.with_latencies(&self.times).headed(name.to_owned());
        run.count("rss_bytes_per_client", self.memory / args.clients as u64);
        run
    }
}

/// The only instance of the service after this round.
fn instance(round: u16) -> ClientInstance {
    ClientInstance::new(0, FIRST_PORT + round, 0)
}

/// Whether a push has the instance, and no other one.
fn shows(tally: &CallCounters, push: &ReceivedPush, instance: &ClientInstance) -> bool {
    let ports = if push.kind == ENDPOINTS {
        ClusterLoadAssignment::decode(push.body.clone()).map(|found| ports(&found)).map_err(|error| error.to_string())
    } else {
        let ports = push.view().map(|view| view.hosts.iter().map(|host| host.port).collect());
        ports.map_err(|error| error.to_string())
    };
    match ports {
        Ok(ports) => ports == [instance.port],
        Err(error) => {
            tally.wrong(&format!("cannot parse a push: {error}"));
            false
        }
    }
}

fn ports(endpoints: &ClusterLoadAssignment) -> Vec<u16> {
    let all = endpoints.endpoints.iter().flat_map(|locality| &locality.lb_endpoints);
    let port = |endpoint: &crate::proto::xds::LbEndpoint| {
        let lb_endpoint::HostIdentifier::Endpoint(endpoint) = endpoint.host_identifier.as_ref()?;
        let address::Address::SocketAddress(socket) = endpoint.address.as_ref()?.address.as_ref()?;
        let socket_address::PortSpecifier::PortValue(port) = socket.port_specifier.as_ref()?;
        u16::try_from(*port).ok()
    };
    all.filter_map(port).collect()
}

/// Opens the streams one after the other. Each has its own connection, like those of gRPC clients in different processes.
async fn open_streams(
    session: &BenchSession,
    args: &XdsWorkload,
    service: &str,
    inbox: &Arc<Inbox>,
) -> Result<JoinSet<()>> {
    session.phase("connecting", args.clients as u64);
    let name = format!("public~DEFAULT_GROUP~{service}");
    let mut streams = JoinSet::new();
    for number in 0..args.clients {
        let opened = XdsClientStream::open(&session.target.node(0).address, &name);
        let stream = time::timeout(session.target.timeout, opened).await.context("an xDS client got no answer")??;
        streams.spawn(stream.follow(Arc::clone(&session.tally), inbox.push_handler(number)));
        session.progress.inc(1);
    }
    Ok(streams)
}

/// An xDS stream that asks for one service, like a gRPC client with one target.
struct XdsClientStream {
    name: String,
    requests: mpsc::Sender<DiscoveryRequest>,
    responses: Streaming<DiscoveryResponse>,
}

impl XdsClientStream {
    async fn open(address: &ServerEndpoint, name: &str) -> Result<Self> {
        let channel = Endpoint::from_shared(address.uri.clone())?.connect().await?;
        let (requests, outgoing) = mpsc::channel(REQUESTS_WAITING);
        let mut grpc = AggregatedDiscoveryServiceClient::new(channel);
        let responses = grpc.stream_aggregated_resources(ReceiverStream::new(outgoing)).await?.into_inner();
        let mut stream = Self { name: name.to_owned(), requests, responses };
        for kind in [LISTENER, CLUSTER, ENDPOINTS] {
            stream.ask(DiscoveryResponse { type_url: kind.to_owned(), ..DiscoveryResponse::default() }).await?;
            let response = stream.responses.message().await?.context("the server ended an xDS stream")?;
            ensure!(response.type_url == kind && response.resources.len() == 1, "a wrong response to {kind}");
            stream.ask(response).await?;
        }
        Ok(stream)
    }

    /// Acknowledges a response. Without a nonce it is the first request for this kind.
    async fn ask(&self, last: DiscoveryResponse) -> Result<()> {
        let request = DiscoveryRequest {
            version_info: last.version_info,
            response_nonce: last.nonce,
            type_url: last.type_url,
            resource_names: vec![self.name.clone()],
            ..DiscoveryRequest::default()
        };
        self.requests.send(request).await.context("the server ended an xDS stream")
    }

    /// Acknowledges changes and hands them on, until the task is aborted.
    async fn follow(mut self, tally: Arc<CallCounters>, on_push: PushCallback) {
        loop {
            let mut response = match self.responses.message().await {
                Ok(Some(response)) => response,
                Ok(None) => return tally.error("the server ended an xDS stream"),
                Err(status) => return tally.error(&format!("an xDS stream broke: {status}")),
            };
            let arrived = Instant::now();
            tally.push(response.encoded_len());
            let bodies: Vec<Bytes> = response.resources.drain(..).map(|resource| resource.value).collect();
            if let Err(error) = self.ask(response).await {
                return tally.error(&error.to_string());
            }
            bodies.into_iter().for_each(|body| on_push(ReceivedPush { arrived, kind: ENDPOINTS, body }));
        }
    }
}
