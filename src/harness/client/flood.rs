//! A flood of registrations, for `roster chaos` and `roster bench overload`.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use super::{CallCounters, ClientInstance, NacosClient, ServerEndpoint, ignore_pushes};

const CONNECTIONS: usize = 300;
const IN_FLIGHT: usize = 64;

/// Overloads `node` for `duration`: 300 connections keep 64 registrations each in flight. Returns
/// the number of responses, including rejections.
///
/// The flood has a thread of its own. On the runtime of the caller it would slow the clients that
/// are measured.
pub async fn flood(node: &ServerEndpoint, duration: Duration) -> std::io::Result<u64> {
    let node = node.clone();
    let (done, answered) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        // The caller may have been cancelled.
        let _ = done.send(runtime.map(|runtime| runtime.block_on(register_all(&node, duration))));
    })?;
    answered.await.map_err(std::io::Error::other)?
}

/// Keeps all connections of the flood registering for `duration`, and reconnects them if needed.
/// Returns the number of responses.
async fn register_all(node: &ServerEndpoint, duration: Duration) -> u64 {
    let end = Instant::now() + duration;
    let counters = Arc::<CallCounters>::default();
    let mut clients = JoinSet::new();
    for number in 0..CONNECTIONS {
        let node = ServerEndpoint {
            timeout: duration,
            ..node.clone()
        };
        let client = keep_registering(node, number, counters.clone());
        clients.spawn(timeout_at(end, client));
    }

    let _: Vec<Result<(), _>> = clients.join_all().await;
    counters.counts().replies
}

/// Runs the connection `number` of the flood. Never completes.
async fn keep_registering(node: ServerEndpoint, number: usize, counters: Arc<CallCounters>) {
    let service = &format!("flood-{number}");
    loop {
        if let Ok(client) = &NacosClient::connect(&node, counters.clone(), ignore_pushes()).await {
            let versions = (0..).take_while(|_| client.is_connected());
            stream::iter(versions)
                .for_each_concurrent(IN_FLIGHT, |version| async move {
                    let instance = ClientInstance::new(60_000 + number, 80, version);
                    // Rejections are expected.
                    let _ = client.register(service, &instance).await;
                })
                .await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
