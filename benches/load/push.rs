//! `roster bench push`: changes an instance and measures when each subscriber gets the push.
//!
//! The time begins when the publisher gets its response, and is measured for every subscriber and
//! every change. The next change waits until all subscribers have the last one. A subscriber that
//! gets nothing is counted as lost, and enters the percentiles with the longest wait. Pushes are
//! parsed only after all have arrived, so that parsing does not delay the measurement.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use roster_harness::client::{
    CallCounters, CallError, ClientInstance, ListedInstance, NacosClient, PushCallback,
    ReceivedPush, ServerEndpoint, ignore_pushes,
};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};

/// How long no push may arrive before the first change, because the server also pushes after a new
/// subscription.
const QUIET_BEFORE_START: Duration = Duration::from_secs(1);
const WAIT_FOR_QUIET: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub struct PushWorkload {
    /// Number of connections that subscribe to the service
    #[arg(long, default_value_t = 100)]
    pub subscribers: usize,
    /// Number of instances of the service. One of them changes
    #[arg(long, default_value_t = 10)]
    pub instances: usize,
    /// Each subscriber has a cluster filter of its own. Also measures the registrations of another
    /// service meanwhile
    #[arg(long)]
    pub filters: bool,
    /// Number of changes, one after the other
    #[arg(long, default_value_t = 50)]
    pub rounds: u64,
    /// Pause before each change. It must be longer than the server waits to merge changes
    #[arg(long, default_value = "300ms", value_parser = humantime::parse_duration)]
    pub pause: Duration,
    /// A push that takes longer counts as lost
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    pub wait: Duration,
}

/// The nodes that subscribers connect to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SubscriberNodes {
    /// All nodes.
    AllNodes,
    /// All nodes but the one of the publisher.
    OtherNodes,
}

impl SubscriberNodes {
    /// The index of the node that `subscriber` connects to, in a cluster of `nodes` nodes. The
    /// publisher is on node 0.
    fn node(self, subscriber: usize, nodes: usize) -> usize {
        match self {
            Self::AllNodes => subscriber % nodes,
            Self::OtherNodes => 1 + subscriber % (nodes - 1),
        }
    }
}

/// Changes one instance `--rounds` times, and reports how long the pushes took to reach the
/// subscribers. `placing` chooses their nodes.
pub(crate) async fn run(
    session: &BenchSession,
    args: &PushWorkload,
    placing: SubscriberNodes,
) -> Result<RunResult> {
    ensure!(
        args.subscribers > 0 && args.instances > 0,
        "--subscribers and --instances must be at least 1"
    );
    let participants = Participants::connect(session, args, placing).await?;

    session.show_phase("rounds", args.rounds);
    let before = session.tally.counts();
    let meter = session.meter()?;
    let mut times = PushLatencies {
        from_reply: latencies(),
        from_request: latencies(),
        last: latencies(),
        bystander: latencies(),
    };
    for round in 1..=args.rounds {
        time::sleep(args.pause).await;
        participants
            .run_round(session, args, round, &mut times)
            .await;
        session.progress.inc(1);
    }

    let usage = meter.read();
    let counts = session.tally.counts().since(before);
    let expected = args.rounds * args.subscribers as u64;
    let mut run = session
        .result(counts.pushes, &usage)
        .with_latencies(&times.from_reply);
    run.count("pushes_expected", expected);
    run.figure(
        "push_bytes",
        per(counts.push_bytes as f64, counts.pushes as f64),
    );
    run.figure(
        "wire_bytes_per_push",
        per(counts.wire_bytes as f64, counts.pushes as f64),
    );
    run.percentiles("from_request", &times.from_request);
    run.percentiles("last_subscriber", &times.last);
    run.percentiles("slowest_other_registration", &times.bystander);
    Ok(run)
}

struct PushLatencies {
    from_reply: Latencies,
    from_request: Latencies,
    /// For each change, the time of the slowest subscriber.
    last: Latencies,
    /// For each change, the slowest registration of another service until all subscribers had it.
    bystander: Latencies,
}

/// The connected publishers and subscribers.
struct Participants {
    service: String,
    publisher: NacosClient,
    inbox: Arc<Inbox>,
    bystander: Option<Bystander>,
    // Keeps their connections open.
    _kept_connected: Vec<NacosClient>,
}

/// Pushes that have arrived and are not parsed yet, each with its subscriber.
#[derive(Default)]
pub(crate) struct Inbox {
    arrived: Mutex<Vec<(usize, ReceivedPush)>>,
    /// The reader is woken when this many pushes have arrived.
    wanted: AtomicUsize,
    enough: Notify,
}

impl Inbox {
    /// The callback of one subscriber. It stores pushes unparsed, and wakes the reader once enough
    /// have arrived.
    pub(crate) fn push_handler(self: &Arc<Self>, subscriber: usize) -> PushCallback {
        let inbox = Arc::clone(self);
        Arc::new(move |push| {
            let mut arrived = inbox.arrived.lock();
            arrived.push((subscriber, push));
            if arrived.len() >= inbox.wanted.load(SeqCst) {
                inbox.enough.notify_one();
            }
        })
    }

    pub(crate) fn clear(&self) {
        self.arrived.lock().clear();
    }

    /// Consumes pushes until each client has got one that `is_awaited`, at most until `until`.
    /// Returns the arrival time for each client, or `None` if it got no such push.
    pub(crate) async fn arrivals(
        &self,
        clients: usize,
        until: Instant,
        is_awaited: &dyn Fn(&ReceivedPush) -> bool,
    ) -> Vec<Option<Instant>> {
        let mut arrivals = vec![None; clients];
        let mut missing = clients;

        while missing > 0 {
            let pushes = self.take(missing, until.into()).await;
            // Only a timeout returns no push.
            if pushes.is_empty() {
                break;
            }
            for (client, push) in pushes {
                if arrivals[client].is_none() && is_awaited(&push) {
                    arrivals[client] = Some(push.arrived);
                    missing -= 1;
                }
            }
        }
        arrivals
    }

    /// Waits until the inbox has `wanted` pushes, at most until `until`. Then removes and returns
    /// all its pushes, each with the index of its subscriber.
    async fn take(&self, wanted: usize, until: time::Instant) -> Vec<(usize, ReceivedPush)> {
        self.wait_for(wanted, until).await;
        std::mem::take(&mut *self.arrived.lock())
    }

    /// Waits until the inbox has `wanted` pushes, at most until `until`.
    async fn wait_for(&self, wanted: usize, until: time::Instant) {
        self.wanted.store(wanted, SeqCst);
        while self.arrived.lock().len() < wanted {
            if time::timeout_at(until, self.enough.notified())
                .await
                .is_err()
            {
                break;
            }
        }
    }
}

impl Participants {
    /// Registers the instances, connects and subscribes all subscribers, and waits until their
    /// initial pushes are over.
    async fn connect(
        session: &BenchSession,
        args: &PushWorkload,
        placing: SubscriberNodes,
    ) -> Result<Self> {
        let target = &session.target;
        let service = session.service(0);
        let inbox = Arc::new(Inbox::default());
        let publisher = session.connect().await?;
        publisher.register(&service, &changing_instance(0)).await?;
        let subscribers = session
            .connect_to(
                args.subscribers,
                |subscriber| target.node(placing.node(subscriber, target.size())),
                |subscriber| inbox.push_handler(subscriber),
            )
            .await?;

        // Instances and subscriptions end with their connections, so these clients must be kept.
        let mut kept_connected = Vec::with_capacity(args.subscribers + 1);
        if args.instances > 1 {
            kept_connected.push(register_unchanging(session, &service, args.instances).await?);
        }

        // Wait until each node in use lists all instances. Subscribers are placed round-robin, so
        // the first few cover their nodes. The publisher's node may have no subscriber.
        for client in subscribers.iter().take(target.size()) {
            session
                .wait_for_list(client, &service, args.instances)
                .await?;
        }
        session
            .wait_for_list(&publisher, &service, args.instances)
            .await?;

        kept_connected.extend(subscribe_all(subscribers, &service, args).await?);
        wait_for_quiet(session).await?;

        let bystander = if args.filters {
            Some(Bystander::start(session)?)
        } else {
            None
        };
        Ok(Self {
            service,
            publisher,
            inbox,
            bystander,
            _kept_connected: kept_connected,
        })
    }

    /// Changes the instance once, and adds each subscriber's latency to `times`. A push that does
    /// not arrive within `--wait` counts as lost.
    async fn run_round(
        &self,
        session: &BenchSession,
        args: &PushWorkload,
        round: u64,
        times: &mut PushLatencies,
    ) {
        self.inbox.clear();
        if let Some(bystander) = &self.bystander {
            bystander.reset();
        }

        let instance = changing_instance(round);
        let requested = Instant::now();
        if let Err(error) = self.publisher.register(&self.service, &instance).await {
            session.tally.failure(&error);
            return;
        }
        let replied = Instant::now();
        let deadline = replied + args.wait;

        // With `--filters`, a bystander registers another service while the pushes go out. Take its
        // slowest call once they have all arrived, but before parsing them slows this process.
        if let Some(bystander) = &self.bystander {
            self.inbox.wait_for(args.subscribers, deadline.into()).await;
            record(&mut times.bystander, bystander.slowest(args.wait).await);
        }

        let arrivals = self
            .inbox
            .arrivals(args.subscribers, deadline, &|push| {
                contains_change(session, push, &instance.host(), args.instances)
            })
            .await;
        let mut slowest = Duration::ZERO;
        for (subscriber, arrival) in arrivals.into_iter().enumerate() {
            let (from_request, from_reply) = match arrival {
                Some(arrived) => (arrived - requested, arrived - replied),
                None => {
                    session.tally.lost(&format!(
                        "round {round}: subscriber {subscriber} got no push within {:?}",
                        args.wait
                    ));
                    (args.wait, args.wait)
                }
            };
            record(&mut times.from_request, from_request);
            record(&mut times.from_reply, from_reply);
            slowest = slowest.max(from_reply);
        }
        record(&mut times.last, slowest);
    }
}

/// Lets all clients subscribe to `service` at the same time, and returns them in any order.
async fn subscribe_all(
    clients: Vec<NacosClient>,
    service: &str,
    args: &PushWorkload,
) -> Result<Vec<NacosClient>> {
    let mut subscribing = JoinSet::new();
    for (number, client) in clients.into_iter().enumerate() {
        let service = service.to_owned();
        // All filters match the same instances, but the server sees different ones.
        let clusters = if args.filters {
            format!("DEFAULT,c{number}")
        } else {
            String::new()
        };
        subscribing.spawn(async move {
            client.subscribe_to_clusters(&service, &clusters).await?;
            anyhow::Ok(client)
        });
    }

    let mut subscribed = Vec::new();
    while let Some(client) = subscribing.join_next().await {
        subscribed.push(client.context("a subscribing task panicked")??);
    }
    Ok(subscribed)
}

/// Registers all `instances` of `service` but the first, and returns the client that holds them.
/// The first one changes, and has another connection so that its change is not part of a batch.
async fn register_unchanging(
    session: &BenchSession,
    service: &str,
    instances: usize,
) -> Result<NacosClient> {
    let filler = session.connect().await?;
    let rest: Vec<ClientInstance> = (1..instances)
        .map(|number| ClientInstance::new(number, 8080, 0))
        .collect();
    filler.batch(service, &rest).await?;
    Ok(filler)
}

/// Registers an instance of another service again and again. It has its own thread, so that it does
/// not wait for the subscribers.
struct Bystander {
    /// The slowest registration since the last reset.
    slowest: watch::Sender<Duration>,
    _running: DropGuard,
}

impl Bystander {
    /// Starts the thread that registers at the first node, until the bystander is dropped.
    fn start(session: &BenchSession) -> Result<Self> {
        let address = session.target.node(0).address.clone();
        let tally = session.tally.clone();
        let service = session.service(1);
        let slowest = watch::Sender::new(Duration::ZERO);
        let stop = CancellationToken::new();
        let bystander = Self {
            slowest: slowest.clone(),
            _running: stop.clone().drop_guard(),
        };

        // On the shared runtime, its calls would wait for the subscribers and seem slow.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        std::thread::spawn(move || {
            let register = Self::keep_registering(&address, &tally, &service, &slowest);
            if let Some(Err(error)) = runtime.block_on(stop.run_until_cancelled(register)) {
                tally.failure(&error);
            }
        });
        Ok(bystander)
    }

    /// Registers with pauses of a millisecond, and raises `slowest`. Returns only after an error.
    async fn keep_registering(
        address: &ServerEndpoint,
        tally: &Arc<CallCounters>,
        service: &str,
        slowest: &watch::Sender<Duration>,
    ) -> Result<(), CallError> {
        let client = NacosClient::connect(address, tally.clone(), ignore_pushes()).await?;
        for version in 0.. {
            let began = Instant::now();
            client
                .register(service, &changing_instance(version))
                .await?;
            slowest.send_modify(|slowest| *slowest = began.elapsed().max(*slowest));
            time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Forgets the slowest registration so far, so that each round is measured on its own.
    fn reset(&self) {
        self.slowest.send_replace(Duration::ZERO);
    }

    /// The slowest registration since the last reset, including the registration in flight. Returns
    /// `wait` if that does not end within `wait`.
    async fn slowest(&self, wait: Duration) -> Duration {
        let mut slowest = self.slowest.subscribe();
        if time::timeout(wait, slowest.changed()).await.is_ok() {
            *slowest.borrow()
        } else {
            wait
        }
    }
}

/// The instance that changes, in this version. Versions have seven digits, so that all messages
/// have the same size.
fn changing_instance(version: u64) -> ClientInstance {
    ClientInstance::new(0, 8080, 1_000_000 + version)
}

/// Whether a push contains `change`. Counts a wrong answer if the push is malformed, or has the
/// change but not the expected number of `instances`.
fn contains_change(
    session: &BenchSession,
    push: &ReceivedPush,
    change: &ListedInstance,
    instances: usize,
) -> bool {
    let view = match push.view() {
        Ok(view) => view,
        Err(error) => {
            session
                .tally
                .wrong(&format!("cannot parse a push: {error}"));
            return false;
        }
    };
    if !view.hosts.contains(change) {
        return false;
    }

    if view.hosts.len() != instances {
        session.tally.wrong(&format!(
            "a push contains {} of {instances} instances",
            view.hosts.len()
        ));
    }
    true
}

/// Waits until no client of the session has got a push for a second, so that the pushes for new
/// subscriptions are not measured. Fails if pushes still arrive after `WAIT_FOR_QUIET`.
pub(crate) async fn wait_for_quiet(session: &BenchSession) -> Result<()> {
    let deadline = Instant::now() + WAIT_FOR_QUIET;
    loop {
        let before = session.tally.counts().pushes;
        time::sleep(QUIET_BEFORE_START).await;
        if session.tally.counts().pushes == before {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "without any change, pushes still arrive after {WAIT_FOR_QUIET:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_are_on_all_nodes_or_on_all_but_the_first() {
        let nodes =
            |placing: SubscriberNodes| [0, 1, 2, 3].map(|subscriber| placing.node(subscriber, 3));
        assert_eq!(nodes(SubscriberNodes::AllNodes), [0, 1, 2, 0]);
        assert_eq!(nodes(SubscriberNodes::OtherNodes), [1, 2, 1, 2]);
    }
}
