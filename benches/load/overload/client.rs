//! A client that times out, retries and moves as the Java SDK 2.5.1 does.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use roster_harness::client::{
    CallError, ClientInstance, JAVA_AGENT, NacosClient, PushCallback, ServerEndpoint,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// The timeout of a request, with all its attempts.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
const ATTEMPTS: usize = 4;
const REDO_PERIOD: Duration = Duration::from_secs(3);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Whether the node answered with an `ErrorResponse`, after which the SDK sends a request again.
fn is_retried_by_sdk(error: &CallError) -> bool {
    error.to_string().contains("ErrorResponse")
}

/// A provider of one instance, which also subscribes to one service.
pub(super) struct JavaClient {
    number: usize,
    service: String,
    connection: watch::Sender<Option<Arc<NacosClient>>>,
    /// Set from the timeout of a request until a health check passes. Meanwhile the SDK fails
    /// requests without sending them.
    is_unhealthy: AtomicBool,
    /// The index of the node of the latest connection.
    node: AtomicUsize,
}

impl JavaClient {
    /// Creates a provider of `service`, which does not connect before `run` is called. `number`
    /// determines the address of its instance and its first node.
    pub(super) fn new(number: usize, service: String) -> Arc<Self> {
        Arc::new(Self {
            number,
            service,
            connection: watch::Sender::new(None),
            is_unhealthy: false.into(),
            node: 0.into(),
        })
    }

    /// The index of the node of the client's latest connection.
    pub(super) fn node(&self) -> usize {
        self.node.load(Relaxed)
    }

    /// Whether the client's latest connection is to the first of its nodes, which is the one that
    /// gets overloaded.
    pub(super) fn is_at_first_node(&self) -> bool {
        self.node() == 0
    }

    /// Keeps the client connected, and moves to the next node when the connection fails or the node
    /// asks for it. After each connect it registers its instance and subscribes to `subscribed`.
    /// Never completes.
    pub(super) async fn run(
        self: Arc<Self>,
        nodes: Vec<ServerEndpoint>,
        subscribed: &'static str,
        on_push: PushCallback,
    ) {
        // Counting from the number of the client spreads the clients over the nodes.
        for attempt in self.number.. {
            let index = attempt % nodes.len();
            let connecting =
                NacosClient::connect_as(JAVA_AGENT, &nodes[index], Arc::default(), on_push.clone());
            let Ok(Ok(client)) = timeout(TIMEOUT, connecting).await else {
                sleep(RECONNECT_PAUSE).await;
                continue;
            };

            let client = Arc::new(client);
            self.is_unhealthy.store(false, Relaxed);
            self.node.store(index, Relaxed);
            self.connection.send_replace(Some(client.clone()));

            // `redo` registers and subscribes again, like the SDK, and then waits forever. So this
            // ends only when the connection has to be given up.
            tokio::select! {
                () = self.redo(&client, subscribed) => {}
                () = self.until_unhealthy(&client) => {}
            }

            // An SDK that was asked to move keeps its old connection until the new one is set up.
            if !client.is_asked_to_move() {
                self.connection.send_replace(None);
            }
        }
    }

    /// Registers and subscribes on a new connection, at the ticks of the SDK's redo timer. Never
    /// completes, not even after it has succeeded.
    async fn redo(&self, client: &NacosClient, subscribed: &str) {
        // The golden ratio spreads the timers of the clients evenly over the period.
        sleep(REDO_PERIOD.mul_f64(self.number as f64 * 0.618 % 1.0)).await;
        while !self.register(0).await || client.subscribe(subscribed).await.is_err() {
            sleep(REDO_PERIOD).await;
        }
        std::future::pending::<()>().await;
    }

    /// Returns when the SDK would leave its node: the connection has ended, or [`ATTEMPTS`] health
    /// checks in a row have failed after a timeout.
    async fn until_unhealthy(&self, client: &NacosClient) {
        let mut failed_checks = 0;
        while client.is_connected() && failed_checks < ATTEMPTS {
            sleep(RECONNECT_PAUSE).await;
            if self.is_unhealthy.load(Relaxed) {
                let is_healthy =
                    matches!(timeout(TIMEOUT, client.health_check()).await, Ok(Ok(())));
                failed_checks = if is_healthy { 0 } else { failed_checks + 1 };
                self.is_unhealthy.store(!is_healthy, Relaxed);
            }
        }
    }

    /// Registers its instance with this version. Returns whether the node answered with success,
    /// however late.
    pub(super) async fn register(&self, version: u64) -> bool {
        let instance = &ClientInstance::new(self.number, 80, version);
        self.call(|client| async move { client.register(&self.service, instance).await })
            .await
    }

    /// Queries the client's own service. Returns whether the node answered with success, however
    /// late.
    pub(super) async fn query(&self) -> bool {
        self.call(|client| async move { client.query(&self.service).await.map(drop) })
            .await
    }

    /// Sends a request with the retries of the SDK, and returns whether it succeeded, however late.
    /// A timeout marks the client as unhealthy but does not cancel the request, so the node still
    /// has to handle it, as with the real SDK.
    async fn call<F: Future<Output = Result<(), CallError>>>(
        &self,
        request: impl Fn(Arc<NacosClient>) -> F,
    ) -> bool {
        let attempts = self.send_with_retries(request);
        tokio::pin!(attempts);
        if let Ok(is_done) = timeout(TIMEOUT, &mut attempts).await {
            return is_done;
        }
        self.is_unhealthy.store(true, Relaxed);
        attempts.await
    }

    /// Makes up to [`ATTEMPTS`] attempts, of which none begins after [`TIMEOUT`]. Returns whether
    /// one has succeeded.
    async fn send_with_retries<F: Future<Output = Result<(), CallError>>>(
        &self,
        request: impl Fn(Arc<NacosClient>) -> F,
    ) -> bool {
        let began = Instant::now();
        for _ in 0..ATTEMPTS {
            if began.elapsed() >= TIMEOUT {
                break;
            }

            // Without a healthy connection the attempt fails, and nothing is sent.
            let mut connection = self.connection.subscribe();
            let current = connection.borrow_and_update().clone();
            let client = match current {
                Some(client) if !self.is_unhealthy.load(Relaxed) => client,
                _ => {
                    sleep(RECONNECT_PAUSE).await;
                    continue;
                }
            };

            tokio::select! {
                result = request(client) => match result {
                    Ok(()) => return true,
                    Err(error) if is_retried_by_sdk(&error) => {}
                    Err(_) => return false,
                },
                // The client has left the node, so the next attempt uses another connection.
                _ = connection.changed() => {}
            }
        }
        false
    }
}
