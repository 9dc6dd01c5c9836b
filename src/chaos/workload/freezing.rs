//! Providers that freeze with their connections open, and resume before their nodes give them up.
//!
//! Each round has three new providers of one service. One or two of them freeze. A frozen provider
//! must leave the lists of subscribers unless half of the service already has, and return when it
//! resumes. The others only pause briefly, as for garbage collection, and must stay healthy. The
//! lists of operators show which instances are suspected, and how many the service has.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Result;
use futures_util::future::join_all;
use roster_harness::client::{
    ClientInstance, JAVA_AGENT, ListedService, NacosClient, ignore_pushes,
};
use tokio::time::sleep;

use super::{PushChecker, Relay, RelayMode, ServiceAndAddress, push_checker::find};
use crate::{
    incident::Sighting,
    judge::{Absence, Delay, Observation, Period},
    promise::{Deadline, Promise},
    run::WARM_UP,
    target::Target,
};

/// The service of these providers.
pub(super) const FREEZING: &str = "chaos-freezing";
const PORT: u16 = 6_001;
const PROVIDERS: usize = 3;
/// The time in which a registration reaches the subscribers.
const SPREAD: Duration = Duration::from_secs(1);
/// The short pause holds back the first health check after the registration.
const BEFORE_PAUSE: Duration = Duration::from_millis(3_500);
const SHORT_PAUSE: Duration = Duration::from_secs(2);
/// How many seconds all lists must stay right, and how long they are watched beyond a deadline.
const CONFIRMATION: f64 = 1.0;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct FreezingProvider {
    checker: Arc<PushChecker>,
    node: usize,
    instance: ClientInstance,
    client: NacosClient,
    relay: Relay,
}

/// Runs one round after the other. Never completes.
pub(super) async fn run(target: Arc<Target>, checker: Arc<PushChecker>) {
    sleep(WARM_UP).await;

    let mut number = 0;
    for frozen_count in [2, 1].into_iter().cycle() {
        // Skip a number, so that the roles move from node to node.
        number += 1;
        let mut providers = Vec::new();
        while providers.len() < PROVIDERS {
            number += 1;
            match FreezingProvider::register(&target, &checker, number).await {
                Ok(provider) => providers.push(provider),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        sleep(SPREAD).await;

        let (frozen, living) = providers.split_at(frozen_count);
        let faults = async {
            tokio::join!(
                join_all(frozen.iter().map(FreezingProvider::freeze)),
                join_all(living.iter().map(FreezingProvider::pause)),
            )
        };
        tokio::select! {
            _ = faults => {}
            () = watch_for_wrong_suspicion(&checker, target.nodes.len(), living) => {}
        }

        for provider in providers {
            // If this fails, the instance stays for a lease, and counts towards the half.
            let _ = provider
                .client
                .deregister(FREEZING, &provider.instance)
                .await;
        }
    }
}

/// Reports each list of an operator in which a `living` provider is unhealthy, or more than half of
/// all are. Never completes.
async fn watch_for_wrong_suspicion(
    checker: &PushChecker,
    nodes: usize,
    living: &[FreezingProvider],
) {
    loop {
        for node in 0..nodes {
            let list = checker.operator_list(node, FREEZING);
            let unhealthy = count_unhealthy(&list);
            if unhealthy > list.hosts.len() / 2 {
                let what = format!(
                    "{unhealthy} of {} instances of {FREEZING} were unhealthy at node {}",
                    list.hosts.len(),
                    node + 1
                );
                checker.journal.violated(Promise::Discoverable, what);
            }

            for provider in living {
                provider.report_if_unhealthy(node, &list);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl FreezingProvider {
    /// Connects and registers. `number` selects the node and the address.
    async fn register(target: &Target, checker: &Arc<PushChecker>, number: usize) -> Result<Self> {
        let node = number % target.nodes.len();
        let relay = Relay::start(&target.nodes[node].grpc).await?;
        let client =
            NacosClient::connect_as(JAVA_AGENT, &relay.endpoint, Arc::default(), ignore_pushes())
                .await?;

        let instance = ClientInstance::new(200_000 + number, PORT, 1);
        client.register(FREEZING, &instance).await?;
        Ok(Self {
            checker: checker.clone(),
            node,
            instance,
            client,
            relay,
        })
    }

    fn address(&self) -> ServiceAndAddress {
        (FREEZING.into(), self.instance.ip.clone(), PORT)
    }

    async fn pause(&self) {
        sleep(BEFORE_PAUSE).await;
        self.relay.set(RelayMode::Frozen);
        sleep(SHORT_PAUSE).await;
        self.relay.set(RelayMode::Open);
    }

    /// Freezes until all subscribers have noticed, resumes, and reports how long both took.
    async fn freeze(&self) {
        self.relay.set(RelayMode::Frozen);
        let mut delays = self.follow(Deadline::Suspected).await;
        self.relay.set(RelayMode::Open);
        delays.extend(self.follow(Deadline::Resumed).await);

        // A provider that has lost its connection, or was asked to move, has a lease instead.
        if self.client.health_check().await.is_ok() && self.client.is_connected() {
            for delay in delays {
                self.checker.journal.observe(Observation::Delay(delay));
            }
        }
    }

    /// Watches the lists of all subscribers until they are right, or the deadline has clearly
    /// passed. Returns for how long each node had a wrong list.
    async fn follow(&self, deadline: Deadline) -> Vec<Delay> {
        let journal = &self.checker.journal;
        let began = journal.seconds();
        let latest_end = began + deadline.seconds() + CONFIRMATION;

        let mut wrong_until = BTreeMap::new();
        let mut now = began;
        let mut end = began + CONFIRMATION;
        loop {
            for (node, list) in self.checker.held_lists(FREEZING) {
                if self.is_wrong(node, &list, deadline) {
                    wrong_until.insert(node, now);
                    end = latest_end.min(now + CONFIRMATION);
                }
            }
            if now >= end {
                break;
            }
            sleep(POLL_INTERVAL).await;
            now = journal.seconds();
        }

        let change = match deadline {
            Deadline::Suspected => "leaving out the frozen",
            _ => "restoring the resumed",
        };
        let mut delays = Vec::new();
        for (node, until) in wrong_until {
            let sighting = Sighting {
                node,
                instance: self.address(),
            };
            delays.push(Delay {
                deadline,
                period: Period::new(began, until),
                source: self.node,
                node,
                is_done: until < now,
                what: format!("{change} provider {sighting}"),
            });
        }
        delays
    }

    /// Whether the list of a subscriber at `node` does not yet show what `deadline` demands of this
    /// provider.
    fn is_wrong(&self, node: usize, list: &ListedService, deadline: Deadline) -> bool {
        let host = find(list, &self.address());
        match deadline {
            Deadline::Suspected => host.is_some() && !self.is_spared(node),
            // A subscriber that has just connected has no list yet.
            _ => host.is_none_or(|host| !host.healthy) && !list.name.is_empty(),
        }
    }

    /// Whether this provider may stay listed at a node, because half of the service is unhealthy
    /// without it. Also true while the node does not answer operators.
    fn is_spared(&self, node: usize) -> bool {
        let list = self.checker.operator_list(node, FREEZING);
        let is_unhealthy = find(&list, &self.address()).is_some_and(|host| !host.healthy);
        !is_unhealthy && count_unhealthy(&list) >= list.hosts.len() / 2
    }

    fn report_if_unhealthy(&self, node: usize, list: &ListedService) {
        let instance = self.address();
        if find(list, &instance).is_some_and(|host| !host.healthy) {
            let journal = &self.checker.journal;
            let at = journal.seconds();
            journal.observe(Observation::Absence(Absence {
                at,
                sighting: Sighting { node, instance },
                is_listed: true,
                owner: Some(self.node),
                last_contact: at,
            }));
        }
    }
}

fn count_unhealthy(list: &ListedService) -> usize {
    list.hosts.iter().filter(|host| !host.healthy).count()
}
