//! Clients that behave badly, and faults of their connections.

use std::{future::pending, io, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use reqwest::Method;
use roster_harness::client::{ClientInstance, NacosClient, ServerEndpoint, flood, ignore_pushes};
use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use roster_net::grpc::request_client::RequestClient;
use roster_wire::envelope::payload;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;

use super::{Injection, Injector, name};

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
            if self.nodes.is_ready(node).await {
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
        let mut asked = 0;
        for node in &self.nodes.all {
            let answer = self
                .nodes
                .http
                .call(
                    Method::GET,
                    &node.main,
                    "/nacos/v2/core/loader/reloadCurrent?count=0",
                    Default::default(),
                )
                .await;
            asked += usize::from(answer.is_ok_and(|(status, _)| status == 200));
        }
        sleep(RECONNECTED).await;
        Injection {
            target: "all".into(),
            evidence: (asked > 0).then(|| format!("{asked} nodes asked their clients to move")),
        }
    }

    /// Overloads a node with concurrent registrations for a while.
    pub(super) async fn flood(&self, node: usize) -> Result<Injection> {
        let answered = flood(&self.servers[node], FLOOD).await?;
        Ok(Injection {
            target: name(node),
            evidence: (answered > 0)
                .then(|| format!("{answered} requests were answered in {FLOOD:?}")),
        })
    }

    /// Connects many clients to a node at once. Each registers an instance, and soon all disconnect
    /// together.
    pub(super) async fn storm(&mut self, node: usize) -> Result<Injection> {
        let mut coming = JoinSet::new();
        for number in 0..STORM {
            let address = self.servers[node].clone();
            coming.spawn(async move {
                let client = NacosClient::connect(&address, Arc::default(), ignore_pushes())
                    .await
                    .ok()?;
                let instance = ClientInstance::new(50_000 + number, 80, 1);
                client
                    .register("chaos-storm", &instance)
                    .await
                    .ok()
                    .map(|()| client)
            });
        }
        let clients: Vec<NacosClient> = coming.join_all().await.into_iter().flatten().collect();
        let came = clients.len();
        sleep(STAY).await;
        let evidence = (came > 0)
            .then(|| format!("{came} of {STORM} clients registered and disconnected at once"));
        Ok(Injection {
            target: name(node),
            evidence,
        })
    }

    /// Connects a client to `node` that subscribes to services which change all the time, and then
    /// reads nothing for `SLOW`. So the pushes pile up at the node. The result has no evidence if
    /// the client could not subscribe.
    pub(super) async fn slow_subscriber(&mut self, node: usize) -> Result<Injection> {
        let frozen = CancellationToken::new();
        let Ok(relay) = relay(&self.servers[node], frozen.clone()).await else {
            return Ok(Injection {
                target: name(node),
                evidence: None,
            });
        };
        let Ok(client) = NacosClient::connect(&relay, Arc::default(), ignore_pushes()).await else {
            return Ok(Injection {
                target: name(node),
                evidence: None,
            });
        };
        let mut watched = 0;
        for number in 0..6 {
            watched += usize::from(
                client
                    .subscribe(&format!("chaos-steady-{number}"))
                    .await
                    .is_ok(),
            );
        }
        frozen.cancel();
        sleep(SLOW).await;
        let evidence = (watched > 0)
            .then(|| format!("subscribed to {watched} services and read nothing for {SLOW:?}"));
        Ok(Injection {
            target: name(node),
            evidence,
        })
    }

    /// Sends random bytes to all three ports of a node, then oversized HTTP requests, and then
    /// invalid gRPC messages.
    pub(super) async fn hostile(&mut self, node: usize) -> Result<Injection> {
        let main = &self.nodes.all[node].main;
        let (host, port) = main.rsplit_once(':').context("host:port")?;
        let port: u16 = port.parse()?;
        let mut sent = 0;
        for above in [0, GRPC_OFFSET, PEER_OFFSET] {
            let bytes: Vec<u8> = (0..NONSENSE).map(|_| self.rng.u8(..)).collect();
            sent += usize::from(
                send_raw(&format!("{host}:{}", port + above), &bytes)
                    .await
                    .is_ok(),
            );
        }
        let head = format!(
            "GET /nacos/v1/ns/instance/list?serviceName={} HTTP/1.1\r\nhost: x\r\n\r\n",
            "x".repeat(9_000)
        );
        sent += usize::from(send_raw(main, head.as_bytes()).await.is_ok());
        sent += usize::from(
            send_raw(
                main,
                b"POST /nacos/v1/ns/instance HTTP/1.1\r\ncontent-length: 99999999\r\n\r\n",
            )
            .await
            .is_ok(),
        );
        let refused = self.send_invalid_messages(node).await;
        let evidence = format!(
            "{sent} connections sent invalid bytes, {refused} invalid messages were refused"
        );
        Ok(Injection {
            target: name(node),
            evidence: (sent + refused > 0).then_some(evidence),
        })
    }

    /// Sends Nacos gRPC requests with random bodies to a node. Returns how many got a response,
    /// each of which is taken as a refusal.
    async fn send_invalid_messages(&mut self, node: usize) -> usize {
        let Ok(endpoint) = Endpoint::from_shared(self.servers[node].uri.clone()) else {
            return 0;
        };
        let mut client = RequestClient::new(
            endpoint
                .connect_timeout(CALL_TIMEOUT)
                .timeout(CALL_TIMEOUT)
                .connect_lazy(),
        );
        let mut answered = 0;
        for kind in [
            "InstanceRequest",
            "NoSuchRequest",
            "",
            "SubscribeServiceRequest",
            "PersistentInstanceRequest",
        ] {
            for length in [0, 7, 5_000] {
                let bytes: Vec<u8> = (0..length).map(|_| self.rng.u8(..)).collect();
                answered += usize::from(client.request(payload(kind, bytes)).await.is_ok());
            }
        }
        answered
    }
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

/// Starts a TCP relay for one connection to a node, and returns the endpoint for the client. Once
/// `frozen` is cancelled, the relay stops reading from the node, which then sees a stalled client.
async fn relay(node: &ServerEndpoint, frozen: CancellationToken) -> io::Result<ServerEndpoint> {
    let (mut from_node, mut to_node) = TcpStream::connect(node.uri.trim_start_matches("http://"))
        .await?
        .into_split();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let uri = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        let Ok((client, _)) = listener.accept().await else {
            return;
        };
        let (mut from_client, mut to_client) = client.into_split();
        let responses = async {
            if frozen
                .run_until_cancelled(copy(&mut from_node, &mut to_client))
                .await
                .is_none()
            {
                pending::<()>().await;
            }
        };
        tokio::select! {
            _ = copy(&mut from_client, &mut to_node) => {}
            () = responses => {}
        }
    });
    Ok(ServerEndpoint {
        uri,
        timeout: CALL_TIMEOUT,
        token: None,
        accepts_gzip: true,
    })
}
