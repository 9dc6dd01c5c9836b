//! Compares what subscribers get with what providers have registered.
//!
//! Each living provider must be healthy in each list, each dead one must leave, and each change
//! must arrive. What differs goes to the judge, who knows the faults. Only an older version after a
//! newer one has no exemption, and is recorded as a violation here.
//!
//! Subscribers cannot tell a suspected provider from a removed one. So for services with frozen
//! providers, the checker also gets the lists that operators see.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_harness::client::{ListedInstance, ListedService, PushCallback};

use super::pending::{Change, PendingChanges};
use crate::{
    incident::Sighting,
    journal::RunJournal,
    judge::{Absence, Death, Ghost, Observation},
    promise::{Deadline, Promise},
};

/// Service, IP address and port of an instance.
pub(crate) type ServiceAndAddress = (CompactString, CompactString, u16);

/// A provider that never deregisters its instance.
struct LivingProvider {
    /// The node of its last connection. `None` over HTTP.
    owner: Option<usize>,
    last_contact: f64,
}

/// The current connection of a subscriber.
struct Subscription {
    node: usize,
    lists: BTreeMap<CompactString, ListedService>,
    pending: BTreeMap<ServiceAndAddress, PendingChanges>,
}

#[derive(Default)]
struct CheckerState {
    /// Whether all nodes have had the time to get the living providers.
    is_warm: bool,
    living: BTreeMap<ServiceAndAddress, LivingProvider>,
    dead: BTreeMap<ServiceAndAddress, Death>,
    /// The dead providers that have not yet been seen to leave all lists.
    leaving: Vec<ServiceAndAddress>,
    /// The newest change of each instance whose provider is connected.
    newest: BTreeMap<ServiceAndAddress, Change>,
    /// By a number that each connection gets.
    subscriptions: BTreeMap<u64, Subscription>,
    next_number: u64,
    /// The latest list that operators got, by node and service.
    operator_lists: BTreeMap<(usize, CompactString), ListedService>,
}

/// The checker that all providers and subscribers of a run report to.
pub(crate) struct PushChecker {
    pub journal: Arc<RunJournal>,
    state: Mutex<CheckerState>,
}

/// Checks one connection of a subscriber, until it is dropped.
pub(super) struct ConnectionChecker {
    checker: Arc<PushChecker>,
    number: u64,
}

impl PushChecker {
    pub(super) fn new(journal: Arc<RunJournal>) -> Self {
        Self {
            journal,
            state: Mutex::default(),
        }
    }

    /// From now on, each list must have all living providers.
    pub(crate) fn end_warm_up(&self) {
        self.state.lock().is_warm = true;
    }

    /// Notes that a node has answered a provider which keeps its instance for the whole run.
    pub(super) fn note_alive(&self, instance: &ServiceAndAddress, owner: Option<usize>) {
        let last_contact = self.journal.seconds();
        let provider = LivingProvider {
            owner,
            last_contact,
        };
        self.state.lock().living.insert(instance.clone(), provider);
    }

    /// Notes a change that the node `source` has acknowledged. All subscribers must now get it.
    pub(super) fn note_change(
        &self,
        instance: &ServiceAndAddress,
        deadline: Deadline,
        version: u64,
        source: usize,
    ) {
        let change = Change {
            deadline,
            version,
            source,
            since: self.journal.seconds(),
        };
        let mut state = self.state.lock();
        state.newest.insert(instance.clone(), change);
        for subscription in state.subscriptions.values_mut() {
            subscription.expect(&self.journal, instance, change);
        }
    }

    /// Notes that a provider has lost its connection. Its node may have died with the last changes,
    /// so these count again only when the provider has repeated them.
    pub(super) fn note_disconnect(&self, instance: &ServiceAndAddress) {
        let mut state = self.state.lock();
        state.newest.remove(instance);
        for subscription in state.subscriptions.values_mut() {
            if let Some(mut pending) = subscription.pending.remove(instance) {
                pending.abandon(&self.journal);
            }
        }
    }

    /// Notes that a provider has just ended for good.
    pub(super) fn note_death(
        &self,
        instance: ServiceAndAddress,
        deadline: Deadline,
        owner: Option<usize>,
    ) {
        let death = Death {
            deadline,
            at: self.journal.seconds(),
            owner,
        };
        let mut state = self.state.lock();
        // The end of an instance that nobody was offered proves nothing.
        if state
            .subscriptions
            .values()
            .any(|subscription| subscription.offers(&instance))
        {
            state.leaving.push(instance.clone());
        }
        state.dead.insert(instance, death);
    }

    /// The number of instances that must never vanish.
    pub(super) fn living_count(&self) -> usize {
        self.state.lock().living.len()
    }

    /// Stops checking, before the providers end. Reports the changes that never arrived.
    pub(super) fn close_all(&self) {
        let mut state = self.state.lock();
        state.is_warm = false;
        while let Some((_, subscription)) = state.subscriptions.pop_first() {
            subscription.close(&self.journal);
        }
    }

    /// Whether each provider over gRPC has registered at its current node.
    pub(crate) fn are_providers_connected(&self) -> bool {
        let state = self.state.lock();
        state.living.iter().all(|(instance, provider)| {
            provider.owner.is_none() || state.newest.contains_key(instance)
        })
    }

    /// Whether a provider that died before this time is still listed.
    pub(crate) fn has_ghost_from_before(&self, at: f64) -> bool {
        let state = self.state.lock();
        state
            .dead
            .iter()
            .any(|(instance, death)| death.at < at && !state.has_left(instance))
    }

    /// Begins to check a new connection of a subscriber to `node`.
    pub(super) fn open(self: &Arc<Self>, node: usize) -> ConnectionChecker {
        let mut state = self.state.lock();
        let subscription = Subscription {
            node,
            lists: BTreeMap::new(),
            pending: BTreeMap::new(),
        };

        let number = state.next_number;
        state.next_number += 1;
        state.subscriptions.insert(number, subscription);
        ConnectionChecker {
            checker: self.clone(),
            number,
        }
    }

    /// For each connected subscriber, its node and the list of `service` that it holds.
    pub(crate) fn held_lists(&self, service: &str) -> Vec<(usize, ListedService)> {
        let mut lists = Vec::new();
        for subscription in self.state.lock().subscriptions.values() {
            let list = subscription.lists.get(service).cloned();
            lists.push((subscription.node, list.unwrap_or_default()));
        }
        lists
    }

    /// Stores the list of `service` that an operator has got at `node`, or forgets the previous one
    /// if the request has failed. Records the frozen providers that the list still has. `asked_at`
    /// is when the request began.
    pub(super) fn receive_operator_list(
        &self,
        node: usize,
        service: &str,
        asked_at: f64,
        list: Option<ListedService>,
    ) {
        let mut state = self.state.lock();
        let key = (node, CompactString::from(service));
        // The deadlines hold only at nodes that serve subscribers. A removed node may still answer.
        let is_serving = state.subscriptions.values().any(|subscription| {
            subscription.node == node && subscription.lists.contains_key(service)
        });
        let Some(list) = list.filter(|_| is_serving) else {
            state.operator_lists.remove(&key);
            return;
        };

        for host in &list.hosts {
            let instance = (list.name.clone(), host.ip.clone(), host.port);
            if let Some(&death) = state.dead.get(&instance)
                && death.deadline == Deadline::Frozen
                && death.at < asked_at
            {
                self.journal.observe(Observation::Ghost(Ghost {
                    death,
                    at: asked_at,
                    sighting: Sighting { node, instance },
                }));
            }
        }
        state.operator_lists.insert(key, list);
    }

    /// The latest list of `service` that operators got at a node. Empty if there is none.
    pub(super) fn operator_list(&self, node: usize, service: &str) -> ListedService {
        let state = self.state.lock();
        let list = state
            .operator_lists
            .get(&(node, CompactString::from(service)));
        list.cloned().unwrap_or_default()
    }

    /// The age in seconds of the oldest change that a connected subscriber does not have.
    pub(crate) fn lag(&self) -> f64 {
        let now = self.journal.seconds();
        let state = self.state.lock();
        let pending = state
            .subscriptions
            .values()
            .flat_map(|subscription| subscription.pending.values());
        now - pending
            .filter_map(PendingChanges::oldest)
            .fold(now, f64::min)
    }

    /// Checks all lists that subscribers hold. A list becomes wrong with time, even without a push.
    pub(crate) fn check_held_lists(&self) {
        let state = &mut *self.state.lock();
        for subscription in state.subscriptions.values() {
            for list in subscription.lists.values() {
                self.record_absences(state, subscription.node, list);
                self.record_ghosts(state, subscription.node, list);
            }
        }

        for instance in std::mem::take(&mut state.leaving) {
            if state.has_left(&instance) {
                let records = &mut *self.journal.records();
                records.judge.count_departure(
                    &records.history,
                    state.dead[&instance],
                    self.journal.seconds(),
                );
            } else {
                state.leaving.push(instance);
            }
        }
    }

    /// Checks and stores a list that the connection `number` has got.
    fn receive(&self, number: u64, list: &ListedService) {
        let state = &mut *self.state.lock();
        let Some(subscription) = state.subscriptions.get_mut(&number) else {
            return;
        };
        let node = subscription.node;
        let is_first = !subscription.lists.contains_key(&list.name);
        let Some(previous) = subscription.accept(&self.journal, list) else {
            return;
        };

        // The deadline of earlier changes begins with the subscription.
        if is_first {
            let since = self.journal.seconds();
            for (instance @ (service, ..), change) in &state.newest {
                if *service == list.name {
                    subscription.expect(&self.journal, instance, Change { since, ..*change });
                }
            }
        }

        self.record_older_versions(state, node, &previous, list);
        self.record_absences(state, node, list);
        // The subscriber has used the previous list until now.
        self.record_ghosts(state, node, &previous);
        self.record_ghosts(state, node, list);
    }

    /// Records each instance that has gone back to an older version.
    ///
    /// Only living providers are checked. Other instances may appear again for a while, because an
    /// earlier connection of their client may not have ended for all nodes.
    fn record_older_versions(
        &self,
        state: &CheckerState,
        node: usize,
        previous: &ListedService,
        list: &ListedService,
    ) {
        for host in &list.hosts {
            let instance = (list.name.clone(), host.ip.clone(), host.port);
            if let Some(old) = find(previous, &instance)
                && version(host) < version(old)
                && state.living.contains_key(&instance)
            {
                let sighting = Sighting { node, instance };
                let what = format!(
                    "{sighting} had version {} after {}",
                    version(host),
                    version(old)
                );
                self.journal.sighted(Promise::NeverBack, what, sighting);
            }
        }
    }

    /// After the warm-up, records each living provider that this list lacks or shows as unhealthy.
    fn record_absences(&self, state: &CheckerState, node: usize, list: &ListedService) {
        if !state.is_warm {
            return;
        }

        for (instance, provider) in &state.living {
            let (service, ..) = instance;
            if *service != list.name {
                continue;
            }

            let host = find(list, instance);
            if host.is_some_and(|host| host.healthy) {
                continue;
            }
            self.journal.observe(Observation::Absence(Absence {
                at: self.journal.seconds(),
                sighting: Sighting {
                    node,
                    instance: instance.clone(),
                },
                is_listed: host.is_some(),
                owner: provider.owner,
                last_contact: provider.last_contact,
            }));
        }
    }

    /// Records each dead provider that this list should no longer have.
    fn record_ghosts(&self, state: &CheckerState, node: usize, list: &ListedService) {
        for host in &list.hosts {
            let instance = (list.name.clone(), host.ip.clone(), host.port);
            if let Some(&death) = state.dead.get(&instance)
                && is_ghost(host, death)
            {
                let sighting = Sighting { node, instance };
                let at = self.journal.seconds();
                self.journal.observe(Observation::Ghost(Ghost {
                    death,
                    at,
                    sighting,
                }));
            }
        }
    }
}

impl CheckerState {
    /// Whether some subscriber holds a list of a dead instance's service, and none has its ghost.
    /// A frozen provider must have left the lists of operators too.
    fn has_left(&self, instance: &ServiceAndAddress) -> bool {
        let (service, ..) = instance;
        let mut operator_lists = self.operator_lists.values();
        if self.dead[instance].deadline == Deadline::Frozen
            && operator_lists.any(|list| list.name == *service && find(list, instance).is_some())
        {
            return false;
        }

        let subscriptions = self.subscriptions.values();
        subscriptions
            .clone()
            .any(|subscription| subscription.lists.contains_key(service))
            && !subscriptions
                .filter_map(|subscription| subscription.find(instance))
                .any(|host| is_ghost(host, self.dead[instance]))
    }
}

impl Subscription {
    fn find(&self, instance: &ServiceAndAddress) -> Option<&ListedInstance> {
        let (service, ..) = instance;
        find(self.lists.get(service)?, instance)
    }

    fn offers(&self, instance: &ServiceAndAddress) -> bool {
        self.find(instance).is_some_and(|host| host.healthy)
    }

    /// Begins to wait for a change, if the connection has subscribed to its service.
    fn expect(&mut self, journal: &RunJournal, instance: &ServiceAndAddress, change: Change) {
        let (service, ..) = instance;
        if !self.lists.contains_key(service) {
            return;
        }

        let listed_version = self.find(instance).map_or(0, version);
        let pending = self
            .pending
            .entry(instance.clone())
            .or_insert_with(|| PendingChanges::new(service, self.node));
        pending.arrive(journal, listed_version);
        pending.expect(journal, change);
    }

    fn close(mut self, journal: &RunJournal) {
        for pending in self.pending.values_mut() {
            pending.abandon(journal);
        }
    }

    /// Stores a list, and returns the one before it. `None` if SDKs would ignore it as outdated.
    fn accept(&mut self, journal: &RunJournal, list: &ListedService) -> Option<ListedService> {
        let held = self.lists.entry(list.name.clone()).or_default();
        if list.last_ref_time <= held.last_ref_time {
            return None;
        }

        for host in &list.hosts {
            let instance = (list.name.clone(), host.ip.clone(), host.port);
            if let Some(pending) = self.pending.get_mut(&instance) {
                pending.arrive(journal, version(host));
            }
        }
        Some(std::mem::replace(held, list.clone()))
    }
}

impl ConnectionChecker {
    /// The callback that parses and checks each push on this connection.
    pub(super) fn on_push(&self) -> PushCallback {
        let checker = self.checker.clone();
        let number = self.number;
        Arc::new(move |push| match push.view() {
            Ok(list) => checker.receive(number, &list),
            Err(error) => checker
                .journal
                .violated(Promise::FinalPush, format!("cannot parse a push: {error}")),
        })
    }

    /// Checks and stores the list in the response to a subscription.
    pub(super) fn receive(&self, list: &ListedService) {
        self.checker.receive(self.number, list);
    }
}

impl Drop for ConnectionChecker {
    fn drop(&mut self) {
        if let Some(subscription) = self.checker.state.lock().subscriptions.remove(&self.number) {
            subscription.close(&self.checker.journal);
        }
    }
}

/// Whether the deadline of a dead provider still runs. Over HTTP it ends when the instance is
/// unhealthy. Over gRPC it ends with the removal, which a suspicion must not replace.
fn is_ghost(host: &ListedInstance, death: Death) -> bool {
    host.healthy || death.deadline != Deadline::HeartbeatsStopped
}

/// The instance in `list` with this IP address and port.
pub(super) fn find<'a>(
    list: &'a ListedService,
    (_, ip, port): &ServiceAndAddress,
) -> Option<&'a ListedInstance> {
    list.hosts
        .iter()
        .find(|host| host.ip == *ip && host.port == *port)
}

/// The version of an instance: when it was published, in milliseconds since the start. 0 if it has
/// none.
fn version(host: &ListedInstance) -> u64 {
    host.metadata.version.parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_provider_has_not_left_while_operators_see_it() {
        let instance: ServiceAndAddress = ("orders".into(), "10.0.0.1".into(), 80);
        let list_of = |hosts| ListedService {
            name: "orders".into(),
            hosts,
            ..ListedService::default()
        };
        let death = Death {
            deadline: Deadline::Frozen,
            at: 0.0,
            owner: Some(0),
        };
        let subscription = Subscription {
            node: 0,
            lists: BTreeMap::from([("orders".into(), list_of(Vec::new()))]),
            pending: BTreeMap::new(),
        };
        let mut state = CheckerState::default();
        state.dead.insert(instance.clone(), death);
        state.subscriptions.insert(0, subscription);

        let suspected = ListedInstance {
            ip: "10.0.0.1".into(),
            port: 80,
            ..ListedInstance::default()
        };
        for (hosts, has_left) in [(vec![suspected], false), (Vec::new(), true)] {
            let key = (0, "orders".into());
            state.operator_lists.insert(key, list_of(hosts));
            assert_eq!(state.has_left(&instance), has_left);
        }
    }
}
