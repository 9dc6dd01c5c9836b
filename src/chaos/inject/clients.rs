//! Clients that behave badly, and faults of their connections.

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bytes::Bytes;
use reqwest::Method;
use roster_harness::client::{ClientInstance, NacosClient, ServerEndpoint, flood, ignore_pushes};
use roster_model::{GRPC_OFFSET, PEER_OFFSET, limits};
use roster_net::nacos::NacosChannel;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Endpoint;

use super::{Injection, Injector, name};
use crate::{
    judge::Effect,
    workload::{Relay, RelayMode},
};

/// The time in which all clients register again, and nodes connect to each other again.
const RECONNECTED: Duration = Duration::from_secs(5);
const FLOOD: Duration = Duration::from_secs(8);
const STORM: usize = 300;
/// How long the clients of a storm stay connected.
const STAY: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_secs(8);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to look for a ready node, and the pause between attempts.
const TRIES: usize = 40;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Number of random bytes in an invalid message.
const NONSENSE: usize = 64 * 1024;

impl Injector {
    /// Returns a random node that is ready, as the target of a fault of clients. If `TRIES` draws
    /// with pauses in between find no ready node, returns a random node that may not be ready.
    pub(super) async fn any_ready(&mut self) -> usize {
        for _ in 0..TRIES {
            let node = self.any();
            if self.target.is_ready(node).await {
                return node;
            }
            sleep(RETRY_PAUSE).await;
        }
        self.any()
    }

    /// Ends all client connections through the load balancer, and waits until the clients can have
    /// registered again.
    pub(super) async fn reset_proxy(&self) -> Injection {
        sleep(RECONNECTED).await;
        let count = self.load_balancer.reset();
        sleep(RECONNECTED).await;
        Injection {
            target: "the proxy".into(),
            evidence: (count > 0).then(|| format!("{count} connections were reset")),
        }
    }

    /// Has every node ask all its clients to reconnect, and waits until they can have registered
    /// again.
    pub(super) async fn move_clients(&self) -> Injection {
        let http = &self.target.http;
        let target = "/v2/core/loader/reloadCurrent?count=0";
        let mut asked = 0;
        for node in &self.target.nodes {
            let response = http.call(Method::GET, &node.main, target, Bytes::new());
            if let Ok((200, _)) = response.await {
                asked += 1;
            }
        }
        sleep(RECONNECTED).await;

        if asked == 0 {
            return Injection::without_effect("all".into());
        }
        let evidence = format!("{asked} nodes asked their clients to move");
        Injection::proven("all".into(), evidence)
    }

    /// Overloads a node with concurrent registrations for a while.
    pub(super) async fn flood(&self, node: usize) -> Result<Injection> {
        let _outage = self.journal.outage(node, Effect::Slow);
        let answered = flood(&self.target.nodes[node].grpc, FLOOD).await?;
        Ok(Injection {
            target: name(node),
            evidence: (answered > 0)
                .then(|| format!("{answered} requests were answered in {FLOOD:?}")),
        })
    }

    /// Connects many clients to a node at once. Each registers an instance, and soon all disconnect
    /// together.
    pub(super) async fn raise_storm(&mut self, node: usize) -> Result<Injection> {
        let mut connecting = JoinSet::new();
        for number in 0..STORM {
            connecting.spawn(connect_storm_client(
                self.target.nodes[node].grpc.clone(),
                number,
            ));
        }
        let clients = connecting.join_all().await;
        sleep(STAY).await;

        let count = clients.iter().filter(|client| client.is_ok()).count();
        if count == 0 {
            return Ok(Injection::without_effect(name(node)));
        }
        let evidence = format!("{count} of {STORM} clients registered and disconnected at once");
        Ok(Injection::proven(name(node), evidence))
    }

    /// Connects a client to `node` that subscribes to services which change all the time, and then
    /// reads nothing for `SLOW`. So the pushes pile up at the node. The result has no evidence if
    /// the client could not subscribe.
    pub(super) async fn stall_subscriber(&mut self, node: usize) -> Result<Injection> {
        let Ok(relay) = Relay::start(&self.target.nodes[node].grpc).await else {
            return Ok(Injection::without_effect(name(node)));
        };
        let Ok(client) =
            NacosClient::connect(&relay.endpoint, Arc::default(), ignore_pushes()).await
        else {
            return Ok(Injection::without_effect(name(node)));
        };

        let mut subscribed = 0;
        for number in 0..6 {
            let service = format!("chaos-steady-{number}");
            if client.subscribe(&service).await.is_ok() {
                subscribed += 1;
            }
        }

        relay.set(RelayMode::NotReading);
        sleep(SLOW).await;

        if subscribed == 0 {
            return Ok(Injection::without_effect(name(node)));
        }
        let evidence = format!("subscribed to {subscribed} services and read nothing for {SLOW:?}");
        Ok(Injection::proven(name(node), evidence))
    }

    /// Sends random bytes to all three ports of a node, then oversized HTTP requests, and then
    /// invalid gRPC messages.
    pub(super) async fn send_garbage(&mut self, node: usize) -> Result<Injection> {
        let main = &self.target.nodes[node].main;
        let (host, port) = main.rsplit_once(':').context("host:port")?;
        let port: u16 = port.parse()?;

        let mut sent = 0;
        for offset in [0, GRPC_OFFSET, PEER_OFFSET] {
            let address = format!("{host}:{}", port + offset);
            let mut noise = vec![0; NONSENSE];
            self.rng.fill(&mut noise);
            if send_raw(&address, &noise).await.is_ok() {
                sent += 1;
            }
        }

        let long_head = format!(
            "GET /nacos/v1/ns/instance/list?serviceName={} HTTP/1.1\r\nhost: x\r\n\r\n",
            "x".repeat(9_000)
        );
        let long_body = "POST /nacos/v1/ns/instance HTTP/1.1\r\ncontent-length: 99999999\r\n\r\n";
        for request in [long_head.as_str(), long_body] {
            if send_raw(main, request.as_bytes()).await.is_ok() {
                sent += 1;
            }
        }

        let rejected = self.send_invalid_messages(node).await;
        if sent + rejected == 0 {
            return Ok(Injection::without_effect(name(node)));
        }
        let evidence = format!(
            "{sent} connections sent invalid bytes, {rejected} invalid messages were rejected"
        );
        Ok(Injection::proven(name(node), evidence))
    }

    /// Sends Nacos gRPC requests with random bodies to a node. Returns how many got a response,
    /// each of which is taken as a rejection.
    async fn send_invalid_messages(&mut self, node: usize) -> usize {
        let Ok(endpoint) = Endpoint::from_shared(self.target.nodes[node].grpc.uri.clone()) else {
            return 0;
        };
        let endpoint = endpoint.connect_timeout(CALL_TIMEOUT).timeout(CALL_TIMEOUT);
        let client = NacosChannel {
            channel: endpoint.connect_lazy(),
            timeout: CALL_TIMEOUT,
            max_message_bytes: limits::CLIENT_MESSAGE_BYTES,
            accepts_gzip: false,
        };

        let mut answered = 0;
        for kind in [
            "InstanceRequest",
            "NoSuchRequest",
            "",
            "SubscribeServiceRequest",
            "PersistentInstanceRequest",
        ] {
            for length in [0, 7, 5_000] {
                let mut noise = vec![0; length];
                self.rng.fill(&mut noise);
                if client.send(kind, noise.into(), None).await.is_ok() {
                    answered += 1;
                }
            }
        }
        answered
    }
}

/// Connects the client `number` of a connection storm, and registers its instance.
async fn connect_storm_client(node: ServerEndpoint, number: usize) -> Result<NacosClient> {
    let client = NacosClient::connect(&node, Arc::default(), ignore_pushes()).await?;
    let instance = ClientInstance::new(50_000 + number, 80, 1);
    client.register("chaos-storm", &instance).await?;
    Ok(client)
}

/// Sends bytes over a new TCP connection, and waits briefly for an answer, which is discarded.
/// Fails only if it cannot connect.
async fn send_raw(address: &str, bytes: &[u8]) -> io::Result<()> {
    let mut socket = TcpStream::connect(address).await?;
    // The server may close the connection before everything is written. That is fine.
    let _ = timeout(CALL_TIMEOUT, socket.write_all(bytes)).await;
    let mut heard = [0; 1_024];
    let _ = timeout(Duration::from_millis(300), socket.read(&mut heard)).await;
    Ok(())
}
