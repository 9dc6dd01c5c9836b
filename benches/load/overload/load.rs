//! Sends requests, and counts what becomes of them.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use super::client::{JavaClient, TIMEOUT};

/// How often the generator sends what is due.
const TICK: Duration = Duration::from_millis(2);
/// A request that is sent later than this counts against the generator.
const LATE: Duration = Duration::from_millis(250);

/// What the requests of a load are.
#[derive(Clone, Copy)]
pub(super) enum RequestMix {
    /// Nine queries for each registration.
    Usual,
    Queries,
    Registrations,
}

impl RequestMix {
    /// Sends a query or a registration, as the mix demands for request `number`. Returns whether it
    /// succeeded.
    async fn send(self, client: &JavaClient, number: u64) -> bool {
        match self {
            Self::Usual if number.is_multiple_of(10) => client.register(number).await,
            Self::Registrations => client.register(number).await,
            Self::Usual | Self::Queries => client.query().await,
        }
    }
}

/// The requests of some time.
#[derive(Default)]
pub(super) struct LoadSample {
    pub(super) sent: u64,
    pub(super) sent_late: u64,
    /// How many the first node answered with success within the timeout of the client. A client
    /// that has moved must not add the spare capacity of another node.
    pub(super) in_time: u64,
    /// From when each request was due until it ended. A failure counts as a timeout at least.
    latencies: Vec<Duration>,
}

impl LoadSample {
    /// Whether more than 2 % of the requests were sent late.
    pub(super) fn is_late(&self) -> bool {
        self.sent_late * 50 > self.sent
    }

    /// The highest latency, or the timeout if no request has ended.
    pub(super) fn max_latency(&mut self) -> Duration {
        self.latency(1.0)
    }

    /// The latency at a quantile, such as 0.99, or 1 for the maximum. If no request has ended, it
    /// is the timeout.
    pub(super) fn latency(&mut self, quantile: f64) -> Duration {
        self.latencies.sort_unstable();
        let index = (self.latencies.len().saturating_sub(1) as f64 * quantile) as usize;
        self.latencies.get(index).copied().unwrap_or(TIMEOUT)
    }
}

/// Requests at a fixed rate, however slowly they are answered. Dropping it ends them.
pub(super) struct OpenLoop {
    sample: Arc<Mutex<LoadSample>>,
    _generator: JoinSet<()>,
}

impl OpenLoop {
    /// Starts a task that sends `rate` requests a second, through the clients in turn and without
    /// waiting for answers, until the result is dropped.
    pub(super) fn start(clients: &[Arc<JavaClient>], mix: RequestMix, rate: f64) -> Self {
        let sample = Arc::<Mutex<LoadSample>>::default();
        let mut generator = JoinSet::new();
        generator.spawn(generate(clients.to_vec(), mix, rate, sample.clone()));
        Self {
            sample,
            _generator: generator,
        }
    }

    /// Returns the counts and latencies since the last call, and resets them.
    pub(super) fn take(&self) -> LoadSample {
        std::mem::take(&mut self.sample.lock())
    }
}

/// Starts a task for each request of an open loop when it is due.
async fn generate(
    clients: Vec<Arc<JavaClient>>,
    mix: RequestMix,
    rate: f64,
    sample: Arc<Mutex<LoadSample>>,
) {
    let start = Instant::now();
    let mut ticks = interval(TICK);
    for (number, client) in (0..).zip(clients.iter().cycle()) {
        let due = start + Duration::from_secs_f64(number as f64 / rate);
        while Instant::now() < due {
            ticks.tick().await;
        }

        // Each tenth place in the usual mix is a registration. With 100 clients, those would always
        // fall to the same ten, so the mix shifts by one with each round through the clients.
        let round = number / clients.len() as u64;
        let place_in_mix = number + round;
        sample.lock().sent += 1;
        let request = send_and_record(client.clone(), mix, place_in_mix, due, sample.clone());
        tokio::spawn(request);

        // A generator that is behind never waits above, and must let other tasks run.
        tokio::task::coop::consume_budget().await;
    }
}

/// Sends the request `number` of the mix, and records its latency since it was `due`.
async fn send_and_record(
    client: Arc<JavaClient>,
    mix: RequestMix,
    number: u64,
    due: Instant,
    sample: Arc<Mutex<LoadSample>>,
) {
    if due.elapsed() > LATE {
        sample.lock().sent_late += 1;
    }

    let has_succeeded = mix.send(&client, number).await;
    let mut latency = due.elapsed();
    if !has_succeeded {
        // A quick failure must not look like a quick answer.
        latency = latency.max(TIMEOUT);
    }

    let mut sample = sample.lock();
    // Goodput is that of the overloaded node, so a client that has left it does not count.
    if latency < TIMEOUT && client.is_at_first_node() {
        sample.in_time += 1;
    }
    sample.latencies.push(latency);
}

/// Measures for `duration` how many requests a second succeed when each client sends its next one
/// as soon as it has an answer.
pub(super) async fn capacity(clients: &[Arc<JavaClient>], duration: Duration) -> f64 {
    let end = Instant::now() + duration;
    let mut calling = JoinSet::new();
    for (first, client) in (0..).zip(clients.iter().cloned()) {
        calling.spawn(async move {
            let mut answered = 0;
            while Instant::now() < end {
                if RequestMix::Usual.send(&client, first + answered).await {
                    answered += 1;
                } else {
                    sleep(TICK).await;
                }
            }
            answered
        });
    }
    calling.join_all().await.into_iter().sum::<u64>() as f64 / duration.as_secs_f64()
}
