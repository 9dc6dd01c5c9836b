//! A gRPC client that can stop answering, and the health that nodes show for it.

use std::sync::Arc;

use roster_model::GRPC_OFFSET;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use super::{DEADLINE, FakeSdk, Node, NodeProcess, Ports, until};

/// A short timeout for suspicions, and one for removals that no test reaches.
pub const SUSPICION_SETTINGS: [&str; 4] = [
    "--provider-suspect-timeout",
    "3s",
    "--keepalive-interval",
    "1h",
];

/// A client behind a relay that can hold back all bytes, as if the client were frozen.
pub struct FreezableClient {
    pub client: FakeSdk,
    freeze: Arc<Notify>,
    thaw: Arc<Notify>,
}

impl FreezableClient {
    pub async fn connect(node: &NodeProcess, agent: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let target = ("127.0.0.1", node.launch.port + GRPC_OFFSET);
        let (freeze, thaw) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (frozen, thawed) = (freeze.clone(), thaw.clone());
        tokio::spawn(async move {
            let (mut to_client, _) = listener.accept().await.expect("a client");
            let mut to_node = TcpStream::connect(target).await.expect("connects");
            let mut relay = std::pin::pin!(copy_bidirectional(&mut to_client, &mut to_node));
            loop {
                tokio::select! {
                    _ = &mut relay => return,
                    () = frozen.notified() => thawed.notified().await,
                }
            }
        });

        let client = FakeSdk::connect(port - GRPC_OFFSET, agent)
            .await
            .expect("connects");
        Self {
            client,
            freeze,
            thaw,
        }
    }

    pub fn freeze(&self) {
        self.freeze.notify_one();
    }

    pub fn thaw(&self) {
        self.thaw.notify_one();
    }
}

/// Waits until exactly these instances of `orders` are healthy at a node.
pub async fn wait_for_healthy(node: &Node, ports: impl Into<Ports>) {
    let ports = ports.into();
    let target = "/nacos/v1/ns/instance/list?serviceName=orders&healthyOnly=true";
    until(&format!("{ports:?} are healthy"), DEADLINE, async || {
        let list = node.try_get(target).await?;
        let hosts = list["hosts"].as_array()?.iter();
        let healthy: Ports = hosts
            .filter_map(|host| host["port"].as_u64()?.try_into().ok())
            .collect();
        (healthy == ports).then_some(())
    })
    .await;
}
