//! One client of `churn`. It makes random changes and records what it has published, as far as the server confirmed it. No two
//! clients change the same instance.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::time;

use crate::{
    bench::{
        churn::ChurnWorkload,
        report::{Latencies, latencies, record},
        session::BenchSession,
    },
    chaos::{
        client::{
            CallCounters, CallError, ClientInstance, ListedInstance, ListedService, NacosClient, PushCallback,
            ServerEndpoint,
        },
        random::SeededRng,
    },
};

const LARGEST_BATCH: usize = 5;
const PAUSE_AFTER_FAULT: Duration = Duration::from_millis(10);

/// The subscribed services of one client, each with the newest list from a response or a push.
#[derive(Default)]
pub(crate) struct ActorViews {
    open: Mutex<HashMap<String, ActorView>>,
    not_newer: AtomicU64,
}

#[derive(Default)]
struct ActorView {
    view: ListedService,
    last_push: i64,
}

impl ActorViews {
    /// Removes all subscriptions after the connection ended. The counter stays.
    fn after(previous: &Self) -> Self {
        Self { open: Mutex::default(), not_newer: previous.not_newer().into() }
    }

    pub(crate) fn push_handler(self: &Arc<Self>, tally: &Arc<CallCounters>) -> PushCallback {
        let (views, tally) = (Arc::clone(self), Arc::clone(tally));
        Arc::new(move |push| match push.view() {
            Ok(view) => views.pushed(view),
            Err(error) => tally.wrong(&format!("cannot parse a push: {error}")),
        })
    }

    /// Must be called before the request, because the first push may arrive before the response.
    fn open(&self, service: &str) {
        self.open.lock().entry(service.to_owned()).or_default();
    }

    fn close(&self, service: &str) {
        self.open.lock().remove(service);
    }

    /// Takes a list if the client is still subscribed. A push may arrive after the client has unsubscribed.
    fn pushed(&self, offered: ListedService) {
        let mut open = self.open.lock();
        let Some(watched) = open.get_mut(offered.name.as_str()) else { return };
        if offered.last_ref_time <= watched.last_push {
            self.not_newer.fetch_add(1, Relaxed);
        }
        watched.last_push = offered.last_ref_time;
        watched.view.accept(offered);
    }

    fn replied(&self, offered: ListedService) {
        if let Some(watched) = self.open.lock().get_mut(offered.name.as_str()) {
            watched.view.accept(offered);
        }
    }

    /// The number of pushes that were not newer than the one before. Some SDKs ignore such pushes.
    pub(crate) fn not_newer(&self) -> u64 {
        self.not_newer.load(Relaxed)
    }

    pub(crate) fn hosts(&self, service: &str) -> Option<Vec<ListedInstance>> {
        self.open.lock().get(service).map(|watched| watched.view.sorted_hosts())
    }
}

pub(crate) struct ChurnActor {
    pub number: usize,
    pub client: NacosClient,
    pub views: Arc<ActorViews>,
    pub published: BTreeMap<usize, Vec<ListedInstance>>,
    pub subscribed: BTreeSet<usize>,
    /// Services with a failed change. Nobody knows which instances they have.
    pub unknown: BTreeSet<usize>,
    pub latencies: Latencies,
    pub reconnections: u64,
    address: ServerEndpoint,
    tally: Arc<CallCounters>,
    names: Arc<Vec<String>>,
    reconnects: usize,
    chance: SeededRng,
    version: u64,
}

impl ChurnActor {
    pub(crate) fn new(
        session: &BenchSession,
        args: &ChurnWorkload,
        number: usize,
        names: &Arc<Vec<String>>,
        client: NacosClient,
        views: Arc<ActorViews>,
    ) -> Self {
        Self {
            number,
            client,
            views,
            published: BTreeMap::new(),
            subscribed: BTreeSet::new(),
            unknown: BTreeSet::new(),
            latencies: latencies(),
            reconnections: 0,
            address: session.target.node(number).address.clone(),
            tally: Arc::clone(&session.tally),
            names: Arc::clone(names),
            reconnects: args.reconnects.into(),
            chance: SeededRng::new(args.seed, number as u64),
            version: 0,
        }
    }

    pub(crate) async fn act(mut self, until: Instant, pause: Duration) -> Self {
        while Instant::now() < until {
            if self.chance.below(1000) < self.reconnects {
                self.reconnect().await;
            }
            let service = self.chance.below(self.names.len());
            let started = Instant::now();
            match self.step(service).await {
                Ok(()) => record(&mut self.latencies, started.elapsed()),
                Err(error) => {
                    self.tally.failure(&error);
                    self.unknown.insert(service);
                    time::sleep(PAUSE_AFTER_FAULT).await;
                }
            }
            if !pause.is_zero() {
                time::sleep(pause).await;
            }
        }
        self
    }

    async fn step(&mut self, service: usize) -> Result<(), CallError> {
        let name = self.names[service].clone();
        self.version += 1;
        match self.chance.below(100) {
            0..40 => {
                let instance = self.instance(0);
                self.client.register(&name, &instance).await?;
                self.published.insert(service, vec![instance.host()]);
            }
            40..55 => {
                let count = 1 + self.chance.below(LARGEST_BATCH);
                let batch: Vec<ClientInstance> = (0..count).map(|place| self.instance(place)).collect();
                self.client.batch(&name, &batch).await?;
                self.published.insert(service, batch.iter().map(ClientInstance::host).collect());
            }
            55..70 => {
                let instance = self.instance(0);
                self.client.deregister(&name, &instance).await?;
                self.published.remove(&service);
            }
            70..90 => {
                self.views.open(&name);
                let view = self.client.subscribe(&name).await?;
                self.subscribed.insert(service);
                self.views.replied(view);
            }
            _ => {
                self.client.unsubscribe(&name).await?;
                self.subscribed.remove(&service);
                self.views.close(&name);
            }
        }
        Ok(())
    }

    /// Connects as a new client. The server removes what the old one had published and subscribed to.
    async fn reconnect(&mut self) {
        // The old stream may still get pushes, so the new one gets its own views.
        let views = Arc::new(ActorViews::after(&self.views));
        let on_push = views.push_handler(&self.tally);
        match NacosClient::connect(&self.address, Arc::clone(&self.tally), on_push).await {
            Ok(client) => {
                self.client = client;
                self.views = views;
                self.published.clear();
                self.subscribed.clear();
                self.reconnections += 1;
            }
            Err(error) => self.tally.failure(&error),
        }
    }

    fn instance(&self, place: usize) -> ClientInstance {
        let port = 8000 + u16::try_from(place).unwrap_or(u16::MAX - 8000);
        ClientInstance::new(self.number, port, self.version)
    }
}
