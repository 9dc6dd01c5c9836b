//! Drains instances: takes them out of all lists, and waits until no client uses them any more.
//!
//! Each node knows which list its subscribers have acknowledged. So the node that is asked also
//! asks the others. Programs that read lists over HTTP or DNS acknowledge nothing. They may use a
//! list for a fixed time.
//!
//! Several SDKs acknowledge an empty list, and then keep the previous one. So the last instance is
//! not drained until their lists have another one.
//!
//! The maintenance of a host hides its instances in another way, but the wait for them is the same.

use std::{collections::BTreeSet, time::Duration};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use roster_auth::{Authorized, Principal, Writer};
use roster_engine::{
    acl::OperationId,
    node::NodeError,
    registry::{DrainMark, ServiceView, Subscription, address},
};
use roster_model::{
    Address, HostKey, HybridTime, Instance, Maintenance, MaintenanceOperation, MetadataOperation,
    Millis, Origin, Proposal, ServiceKey, is_same_host,
};
use roster_wire::{
    peer::{MemberState, encode_service},
    proto::operator::{DrainAnswer, DrainRequest, Waiting},
};
use tokio::time::Instant;

use crate::{
    Ops, OpsError,
    scatter_gather::{NodeResponses, OtherNodes},
};

/// How long a node waits for its subscribers before it answers what is left. Shorter than the
/// timeout between nodes.
const ROUND: Duration = Duration::from_secs(1);
/// The first pause between two polls of the subscribers. It doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Clients of a node that hangs have found another one after so many milliseconds of silence. Java
/// and Go need the longest: three checks of 3 s, 5 s apart.
const FAILOVER_MILLIS: Millis = 30_000;
/// The grace period unless the caller chooses one.
const DEFAULT_GRACE: Duration = Duration::from_millis(200);
/// The same for instances of Dubbo. A consumer acknowledges a list at once, but may apply only one
/// list every 5 s.
const DUBBO_GRACE: Duration = Duration::from_secs(6);
/// The same for instances of Spring Cloud, whose load balancer caches a list for 35 s by default.
const SPRING_CLOUD_GRACE: Duration = Duration::from_secs(36);
/// The same during a migration. The subscribers of Nacos cannot be asked, and may poll every 10 s.
const MIGRATION_GRACE: Duration = Duration::from_secs(11);
/// The most clients that a response names.
const MAX_LISTED: usize = 100;

/// The services whose instances are drained.
pub enum DrainScope {
    /// One service, with the proof that the caller may change it.
    Service(Authorized<ServiceKey>),
    /// All services of a namespace that have the address. The sender must be allowed to change each
    /// of them.
    Namespace(CompactString, Box<Principal>),
    /// Likewise, in all namespaces in which the sender may read such a service.
    AllNamespaces(Box<Principal>),
}

/// The instances to drain. There may be one with this IP and port in each cluster of a service.
pub struct DrainTarget {
    /// The services.
    pub scope: DrainScope,
    /// The IP address of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
}

/// How long a drain waits.
#[derive(Clone, Copy, Debug)]
pub struct DrainWait {
    /// How long it waits for the clients.
    pub timeout: Duration,
    /// How long it waits after that. `None` for the default, which depends on the instances.
    pub grace: Option<Duration>,
}

/// An instance that is being drained.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ActiveDrain {
    pub(super) service: Authorized<ServiceKey>,
    pub(super) address: Address,
    pub(super) at: HybridTime,
    /// Whether the maintenance of its host hides it, and not a drain of its own.
    pub(super) is_maintenance: bool,
}

impl ActiveDrain {
    fn host(&self) -> HostKey {
        HostKey::new(&self.service.namespace, &self.address.ip)
    }
}

/// The result of a drain.
#[derive(Debug, Default)]
pub struct DrainReport {
    /// Whether no client uses the instances any more.
    pub drained: bool,
    /// Number of instances with this address.
    pub instances: usize,
    /// The services of these instances, sorted.
    pub services: Vec<ServiceKey>,
    /// How long the operation waited.
    pub elapsed: Duration,
    /// The grace period that applied.
    pub grace: Duration,
    /// The first service whose drain is not confirmed. The fields below are about its clients.
    pub unconfirmed_service: Option<ServiceKey>,
    /// Some of the clients that have not acknowledged a list without the instance, with their
    /// nodes.
    pub waiting: Vec<(CompactString, Waiting)>,
    /// The number of all readers that may still use the instance, including those that are not
    /// named.
    pub waiting_count: u64,
    /// How many of them have an empty list, which their SDKs ignore.
    pub empty_lists: u64,
    /// Milliseconds until programs that read lists over HTTP or DNS have read again.
    pub readers_millis: Millis,
    /// Nodes that do not respond, or do not hide the instance yet. Their subscribers may use the
    /// instance.
    pub unresponsive_nodes: Vec<CompactString>,
    /// Nodes that were down for a while. Their clients get new lists from other nodes.
    pub down_nodes: Vec<CompactString>,
}

impl DrainReport {
    /// Adds what the report of the last round lacks: all instances, and the time since `start`.
    fn completed(self, drains: &[ActiveDrain], start: Instant) -> Self {
        let services: BTreeSet<&ServiceKey> = drains.iter().map(|drain| &*drain.service).collect();
        Self {
            instances: drains.len(),
            services: services.into_iter().cloned().collect(),
            elapsed: start.elapsed(),
            ..self
        }
    }

    /// Adds the clients of one node that may still use the instance.
    fn add_progress(&mut self, node: &CompactString, progress: DrainAnswer) {
        self.drained &= is_complete(&progress);
        self.waiting_count += progress.count;
        self.empty_lists += progress.empty_lists;
        self.readers_millis = self.readers_millis.max(progress.readers);

        let room = MAX_LISTED - self.waiting.len();
        for client in progress.waiting.into_iter().take(room) {
            self.waiting.push((node.clone(), client));
        }
    }
}

/// Whether a node's answer says that it has applied the drain, that all its subscribers have
/// acknowledged a list without the instance, and that the lists read over HTTP or DNS have expired.
fn is_complete(progress: &DrainAnswer) -> bool {
    progress.known && progress.count == 0 && progress.readers == 0
}

/// Counts a subscriber that may still use the instance. Returns its entry, if there is room for it.
fn add_waiting<'a>(
    progress: &'a mut DrainAnswer,
    subscription: &Subscription,
) -> Option<&'a mut Waiting> {
    progress.count += 1;
    if progress.waiting.len() >= MAX_LISTED {
        return None;
    }

    let attributes = subscription.attributes();
    progress.waiting.push(Waiting {
        client: subscription.client.id.to_string(),
        agent: attributes.agent.to_string(),
        app: attributes.app.to_string(),
        ..Waiting::default()
    });
    progress.waiting.last_mut()
}

/// The subscribers that keep a drained instance of `cluster`, because their lists are empty without
/// it, and their SDKs ignore empty lists.
fn subscribers_ignoring_drain<'a>(view: &'a ServiceView, cluster: &str) -> Vec<&'a Subscription> {
    let mut subscribers: Vec<&Subscription> = Vec::new();
    for subscription in view.subscribers.values() {
        if subscription.attributes().profile().ignores_empty_lists
            && subscription.subscriber.filter.matches(cluster)
        {
            subscribers.push(subscription);
        }
    }
    if subscribers.is_empty() {
        return subscribers;
    }

    // Only the cluster filter can empty a list. A selector that matches nothing is not applied.
    let clusters = served_clusters(view);
    subscribers.retain(|subscription| {
        let filter = &subscription.subscriber.filter;
        !clusters.iter().any(|cluster| filter.matches(cluster))
    });
    subscribers
}

/// The clusters of which clients get an instance.
fn served_clusters(view: &ServiceView) -> BTreeSet<CompactString> {
    clusters_served_by(view, |_| true)
}

/// Like [`served_clusters`], but only of the instances that were registered before the time `at`.
fn clusters_served_before(view: &ServiceView, at: HybridTime) -> BTreeSet<CompactString> {
    clusters_served_by(view, |instance| {
        view.publisher_at(&address(instance))
            .is_none_or(|publisher| publisher.publication.published < at)
    })
}

fn clusters_served_by(
    view: &ServiceView,
    matches: impl Fn(&Instance) -> bool,
) -> BTreeSet<CompactString> {
    view.visible()
        .filter(|(_, instance)| view.serves(instance) && matches(instance))
        .map(|(_, instance)| instance.cluster.clone())
        .collect()
}

/// Whether a list that the drain had emptied may have another instance in `current`. `earlier` are
/// the clusters that had instances then. False if the drain was renewed after that.
fn is_refilled(
    drain: &ActiveDrain,
    earlier: &BTreeSet<CompactString>,
    current: &ServiceView,
) -> bool {
    !earlier.contains(&drain.address.cluster)
        && mark_of(current, drain).is_some_and(|mark| !is_last_change(mark, current))
        && !served_clusters(current).is_subset(earlier)
}

/// The Raft proposal that drains an instance as of `at`, or undrains it if `at` is `None`.
fn proposal(service: &ServiceKey, address: &Address, at: Option<HybridTime>) -> Proposal {
    Proposal::Metadata(MetadataOperation::Drain {
        service: service.clone(),
        address: address.clone(),
        at,
    })
}

/// The operations that take instances and hosts out of traffic.
#[derive(Clone, Copy)]
pub struct Drains<'a> {
    pub(crate) ops: &'a Ops,
}

impl Ops {
    /// The operations that take instances and hosts out of traffic.
    pub fn drains(&self) -> Drains<'_> {
        Drains { ops: self }
    }
}

impl<'a> Drains<'a> {
    /// Hides the target's instances from all lists through Raft, and waits until no client uses
    /// them. Then it waits for the grace period, because a client may have chosen an instance just
    /// before. After the timeout the instances stay hidden, and the report has `drained: false`. A
    /// target without instances counts as drained.
    pub async fn drain(
        self,
        target: &DrainTarget,
        wait: DrainWait,
        writer: &Writer,
    ) -> Result<DrainReport, OpsError> {
        let start = Instant::now();
        let deadline = start + wait.timeout;

        let mut drains = Vec::new();
        self.begin_missing_drains(writer, target, &mut drains)
            .await?;
        loop {
            let mut report = self
                .wait_with_grace(writer, &mut drains, deadline, wait.grace)
                .await?;

            // A program that is still starting may have registered further services meanwhile.
            if report.drained
                && self
                    .begin_missing_drains(writer, target, &mut drains)
                    .await?
            {
                if Instant::now() < deadline {
                    continue;
                }
                report.drained = false;
            }
            return Ok(report.completed(&drains, start));
        }
    }

    /// Waits like [`Drains::drain`] for the instances of a host in some namespaces, each with the
    /// time of its committed maintenance. Later instances are never in a list, so they need no wait.
    pub async fn wait_for_host(
        self,
        hosts: &[(Authorized<HostKey>, HybridTime)],
        wait: DrainWait,
        writer: &Writer,
    ) -> Result<DrainReport, OpsError> {
        let start = Instant::now();

        let mut drains = Vec::new();
        for (host, at) in hosts {
            for (service, address) in self.instances_on(host)? {
                // The proof for the host covers all services of its namespace.
                let node = self.ops.authorizer.node();
                drains.push(ActiveDrain {
                    service: node.authorize(OperationId::DrainHost, service)?,
                    address,
                    at: *at,
                    is_maintenance: true,
                });
            }
        }

        let report = self
            .wait_with_grace(writer, &mut drains, start + wait.timeout, wait.grace)
            .await?;
        Ok(report.completed(&drains, start))
    }

    /// The proposals with which [`Drains::drain`] would begin, or with `undo` those that put the
    /// instances back into the lists. There is one for each instance with the target's address.
    pub fn proposals(self, target: &DrainTarget, undo: bool) -> Result<Vec<Proposal>, OpsError> {
        let now = self.ops.connections.runtime().time();
        let mut proposals = Vec::new();
        for service in self.services_to_drain(target)? {
            for (address, published) in self.addresses_at(&service, &target.ip, target.port)? {
                let at = (!undo).then_some(drain_time(now, published));
                proposals.push(proposal(&service, &address, at));
            }
        }
        Ok(proposals)
    }

    /// The services that a target stands for now. Fails if the sender may not change one of them.
    pub fn services_to_drain(
        self,
        target: &DrainTarget,
    ) -> Result<Vec<Authorized<ServiceKey>>, OpsError> {
        let (ip, port) = (&target.ip, Some(target.port));
        let (hosted, principal) = match &target.scope {
            DrainScope::Service(service) => return Ok(vec![service.clone()]),
            DrainScope::Namespace(namespace, principal) => (
                self.services_in(&HostKey::new(namespace, ip), port)?,
                principal,
            ),
            DrainScope::AllNamespaces(principal) => {
                (self.readable_services_at(principal, ip, port)?, principal)
            }
        };

        let mut services = Vec::new();
        for service in hosted {
            let key = ServiceKey::clone(&service.key);
            services.push(principal.authorize(OperationId::DrainAllInstances, key)?);
        }
        Ok(services)
    }

    /// Hides those of the target's instances that are not in `drains`, and adds them. Returns
    /// whether there were any.
    async fn begin_missing_drains(
        self,
        writer: &Writer,
        target: &DrainTarget,
        drains: &mut Vec<ActiveDrain>,
    ) -> Result<bool, OpsError> {
        let mut begun = BTreeSet::new();
        for drain in &*drains {
            begun.insert((ServiceKey::clone(&drain.service), drain.address.clone()));
        }

        for service in self.services_to_drain(target)? {
            for (address, published) in self.addresses_at(&service, &target.ip, target.port)? {
                if !begun.contains(&(ServiceKey::clone(&service), address.clone())) {
                    let drain = self
                        .begin_drain(writer, &service, address, published)
                        .await?;
                    drains.push(drain);
                }
            }
        }
        Ok(drains.len() > begun.len())
    }

    /// Waits until no client uses the instances, at most until `deadline`, and then for the grace
    /// period.
    async fn wait_with_grace(
        self,
        writer: &Writer,
        drains: &mut [ActiveDrain],
        deadline: Instant,
        grace: Option<Duration>,
    ) -> Result<DrainReport, OpsError> {
        let grace = match grace {
            Some(chosen) => chosen,
            None => self.default_grace(drains)?,
        };
        // A service may have been refilled already, while the drains were being committed.
        let served =
            self.clusters_of(drains, |view, drain| clusters_served_before(view, drain.at))?;
        let mut report = self.wait_for_all(writer, drains, served, deadline).await?;

        // Give calls that are under way their grace period. Without instances there are none.
        while report.drained && !drains.is_empty() {
            let drains_before_grace = drains.to_vec();
            tokio::time::sleep(grace).await;
            let served = self.clusters_of(drains, |view, _| served_clusters(view))?;
            report = self.wait_for_all(writer, drains, served, deadline).await?;

            // An instance that has registered again meanwhile got a new drain from `wait_for_all`,
            // which needs its own grace period.
            if drains_before_grace.iter().eq(drains.iter()) {
                break;
            }
        }
        Ok(DrainReport { grace, ..report })
    }

    /// The grace period for these instances if the caller has chosen none.
    fn default_grace(self, drains: &[ActiveDrain]) -> Result<Duration, NodeError> {
        let mut grace = match self.ops.bridges.origin(Origin::NACOS) {
            Some(_) => MIGRATION_GRACE,
            None => DEFAULT_GRACE,
        };
        for drain in drains {
            if let Some((_, view)) = self.ops.service(&drain.service)?
                && let Some((_, instance)) = view.instance(&drain.address)
            {
                if instance.is_from_spring_cloud() {
                    return Ok(SPRING_CLOUD_GRACE);
                }
                if instance.is_dubbo() {
                    grace = grace.max(DUBBO_GRACE);
                }
            }
        }
        Ok(grace)
    }

    /// The address of each registered instance of a service with this IP and port, one for each
    /// cluster, and the time of its newest registration. Drained and disabled instances are
    /// included.
    pub fn addresses_at(
        self,
        service: &Authorized<ServiceKey>,
        ip: &str,
        port: u16,
    ) -> Result<Vec<(Address, HybridTime)>, NodeError> {
        let Some((_, view)) = self.ops.service(service)? else {
            return Ok(Vec::new());
        };

        let mut addresses = Vec::new();
        for publisher in view.publications.values() {
            for instance in publisher.instances() {
                if is_same_host(&instance.ip, ip) && instance.port == port {
                    addresses.push((address(instance), publisher.publication.published));
                }
            }
        }

        // Keep only the newest registration of each address, which is sorted first.
        addresses.sort_unstable_by(|a, b| b.cmp(a));
        addresses.dedup_by(|(address, _), (kept_address, _)| address == kept_address);
        Ok(addresses)
    }

    /// Hides the instance through Raft, unless an earlier drain already covers its registration at
    /// `published`, and is the last change of the service.
    async fn begin_drain(
        self,
        writer: &Writer,
        service: &Authorized<ServiceKey>,
        address: Address,
        published: HybridTime,
    ) -> Result<ActiveDrain, OpsError> {
        let earlier_drain = self.ops.service(service)?.and_then(|(_, view)| {
            let earlier = view.drained(&address)?;
            // A later change may have refilled an empty list, which subscribers had acknowledged
            // but ignored. Then only a new drain waits for the right list.
            is_last_change(earlier, &view).then_some(earlier)
        });
        if let Some(earlier) = earlier_drain
            && earlier.at >= published
        {
            // The instance is hidden already. A new drain time would restart the wait for HTTP and
            // DNS readers.
            return Ok(ActiveDrain {
                service: service.clone(),
                address,
                at: earlier.at,
                is_maintenance: false,
            });
        }

        let at = drain_time(self.ops.connections.runtime().time(), published);
        writer.apply(proposal(service, &address, Some(at))).await?;
        Ok(ActiveDrain {
            service: service.clone(),
            address,
            at,
            is_maintenance: false,
        })
    }

    /// Commits a drain again with a later time, so that only the acks of later lists confirm it.
    async fn renew(self, writer: &Writer, drain: &mut ActiveDrain) -> Result<(), OpsError> {
        let now = self.ops.connections.runtime().time();
        if !drain.is_maintenance {
            drain.at = drain_time(now, drain.at);
            writer
                .apply(proposal(&drain.service, &drain.address, Some(drain.at)))
                .await?;
            return Ok(());
        }

        // A maintenance that somebody has ended meanwhile must not begin again.
        let Some(current) = self.ops.unfiltered_views()?.maintenance_of(&drain.host()) else {
            return Ok(());
        };
        drain.at = drain_time(now, current.at);
        let renewed = Box::new(Maintenance {
            at: drain.at,
            ..Maintenance::clone(&current)
        });
        writer
            .apply(Proposal::Maintenance(MaintenanceOperation::Begin(renewed)))
            .await?;
        Ok(())
    }

    /// The time of the drained instance's newest registration, if that is after `at`. A drain as of
    /// `at` then no longer hides it. A maintenance hides all registrations, so it gives `None`.
    fn registered_after(
        self,
        drain: &ActiveDrain,
        at: HybridTime,
    ) -> Result<Option<HybridTime>, NodeError> {
        if drain.is_maintenance {
            return Ok(None);
        }

        let addresses = self.addresses_at(&drain.service, &drain.address.ip, drain.address.port)?;
        for (address, published) in addresses {
            if address == drain.address && published > at {
                return Ok(Some(published));
            }
        }
        Ok(None)
    }

    /// The clusters that `select` finds in the service of each drain.
    fn clusters_of(
        self,
        drains: &[ActiveDrain],
        select: fn(&ServiceView, &ActiveDrain) -> BTreeSet<CompactString>,
    ) -> Result<Vec<BTreeSet<CompactString>>, NodeError> {
        let clusters = drains.iter().map(|drain| {
            let found = self.ops.service(&drain.service)?;
            Ok(found.map_or_else(BTreeSet::new, |(_, view)| select(&view, drain)))
        });
        clusters.collect()
    }

    /// Waits for one drain after the other, at most until `deadline`. `served` has the clusters
    /// with instances for each. Returns the report of the first that is incomplete, or else that of
    /// the last.
    async fn wait_for_all(
        self,
        writer: &Writer,
        drains: &mut [ActiveDrain],
        served: Vec<BTreeSet<CompactString>>,
        deadline: Instant,
    ) -> Result<DrainReport, OpsError> {
        let mut report = DrainReport {
            drained: true,
            ..DrainReport::default()
        };
        for (drain, earlier) in drains.iter_mut().zip(served) {
            // Nobody has watched this service during the waits for the others. Its subscribers may
            // have acknowledged an empty list meanwhile, and ignored it.
            if let Some((_, current)) = self.ops.service(&drain.service)?
                && is_refilled(drain, &earlier, &current)
            {
                self.renew(writer, drain).await?;
            }

            report = self.wait_until_drained(writer, drain, deadline).await?;
            if !report.drained {
                report.unconfirmed_service = Some(ServiceKey::clone(&drain.service));
                break;
            }
        }
        Ok(report)
    }

    /// Polls all nodes until no client uses the instance any more. At `deadline` it gives up, and
    /// the report names who still may. If the instance is registered again meanwhile, it is drained
    /// again, and `drain` is updated.
    async fn wait_until_drained(
        self,
        writer: &Writer,
        drain: &mut ActiveDrain,
        deadline: Instant,
    ) -> Result<DrainReport, OpsError> {
        let mut had_empty_lists = false;
        loop {
            let request = DrainRequest {
                service: Some(encode_service(&drain.service)),
                ip: drain.address.ip.to_string(),
                port: u32::from(drain.address.port),
                cluster: drain.address.cluster.to_string(),
                at: drain.at.0,
                maintenance: drain.is_maintenance,
            };
            let others = self.ops.other_nodes();
            let (own, answers) =
                tokio::join!(self.local_drain_progress(drain), others.gather(request));

            let own = own?;
            // An operator may have undone the drain meanwhile, and it must then not be renewed.
            let is_in_force = own.known;
            let report = self.merge_drain_progress(&others, own, answers);
            if is_in_force
                && had_empty_lists
                && report.empty_lists == 0
                && report.unresponsive_nodes.is_empty()
            {
                // The lists have another instance now. The acks of the empty lists prove nothing,
                // so a new drain waits for the next ones.
                had_empty_lists = false;
                self.renew(writer, drain).await?;
                continue;
            }
            had_empty_lists |= report.empty_lists > 0;
            if report.drained || Instant::now() >= deadline {
                return Ok(report);
            }

            // A node delays its answer while it waits for clients, which throttles this loop. With
            // silent nodes or empty lists a round may end at once, so pause to avoid spinning.
            if !report.unresponsive_nodes.is_empty() || had_empty_lists {
                tokio::time::sleep(MAX_PAUSE).await;
            }

            // The instance's client may have registered again, or this node had not heard of the
            // last registration yet.
            if let Some(published) = self.registered_after(drain, drain.at)? {
                *drain = self
                    .begin_drain(writer, &drain.service, drain.address.clone(), published)
                    .await?;
            }
        }
    }

    /// Builds the report of one round from the answers of this node and of the others.
    fn merge_drain_progress(
        self,
        others: &OtherNodes,
        own: DrainAnswer,
        answers: NodeResponses<DrainAnswer>,
    ) -> DrainReport {
        // A node that has not applied the drain yet counts as silent.
        let mut unresponsive_nodes = others.silent_unless(&|peer| {
            answers
                .iter()
                .any(|(node, progress)| node == peer && progress.known)
        });
        // So does one that just went down: its clients may use an old list until they reconnect.
        unresponsive_nodes.extend(self.recently_down());

        // Name each node once, also if it went down while it was asked.
        unresponsive_nodes.sort_unstable();
        unresponsive_nodes.dedup();
        let mut down_nodes = others.down();
        down_nodes.retain(|node| !unresponsive_nodes.contains(node));

        let mut report = DrainReport {
            drained: unresponsive_nodes.is_empty(),
            unresponsive_nodes,
            down_nodes,
            ..DrainReport::default()
        };
        report.add_progress(&self.ops.cluster().address, own);
        for (node, progress) in answers {
            report.add_progress(&node, progress);
        }
        report
    }

    /// The addresses of the nodes that are down and were last heard within `FAILOVER_MILLIS`. A
    /// drain must wait for them, because their clients may still use an old list while they look
    /// for another node.
    fn recently_down(self) -> impl Iterator<Item = CompactString> {
        let members = self.ops.connections.runtime().members().into_iter();
        let down = members.filter(|member| member.peer.state == MemberState::Down);
        down.filter(|member| member.heard.is_some_and(|ago| ago < FAILOVER_MILLIS))
            .map(|member| member.peer.address)
    }

    /// Reports which clients of this node may still use the drained instance. Returns as soon as
    /// none does or one ignores an empty list, and at the latest after [`ROUND`].
    pub(super) fn local_drain_progress(
        self,
        drain: &'a ActiveDrain,
    ) -> BoxFuture<'a, Result<DrainAnswer, NodeError>> {
        Box::pin(async move {
            let deadline = Instant::now() + ROUND;
            let mut pause = FIRST_PAUSE;
            loop {
                let progress = self.drain_progress_now(drain)?;
                if is_complete(&progress)
                    || progress.empty_lists > 0
                    || Instant::now() + pause >= deadline
                {
                    return Ok(progress);
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(MAX_PAUSE);
            }
        })
    }

    /// Counts the Nacos and xDS clients of this node that have not acknowledged a list without the
    /// instance. The answer is not `known` if this node has not applied the drain yet, or if the
    /// instance was registered again since.
    fn drain_progress_now(self, drain: &ActiveDrain) -> Result<DrainAnswer, NodeError> {
        let Some((service, view)) = self.ops.service(&drain.service)? else {
            return self.progress_without_mark(drain, &ServiceView::empty());
        };
        let Some(drained) = mark_of(&view, drain) else {
            return self.progress_without_mark(drain, &view);
        };
        // This node has applied only an earlier drain of the address. The default answer says that
        // it does not know this one.
        if drained.at < drain.at {
            return Ok(DrainAnswer::default());
        }
        // After a new registration, lists show the instance again, and acknowledgements prove
        // nothing.
        if self.registered_after(drain, drained.at)?.is_some() {
            return Ok(DrainAnswer::default());
        }

        // Readers over HTTP and DNS acknowledge nothing. So `readers` is no count, but the time in
        // milliseconds for which they may still use an old list.
        let now = self.ops.connections.runtime().clock().tick();
        let mut progress = DrainAnswer {
            known: true,
            readers: drained.read_until.since(now),
            ..DrainAnswer::default()
        };

        // A client may use the instance until it acknowledges a list newer than this revision.
        let revision_before_drain = drained.before;

        // Clients over xDS.
        let xds_clients = self
            .ops
            .connections
            .discovery_readers()
            .unacked(&service.key, revision_before_drain);
        progress.count = xds_clients.len() as u64;
        for client in xds_clients.iter().take(MAX_LISTED) {
            progress.waiting.push(Waiting {
                client: client.to_string(),
                agent: "xDS".into(),
                ..Waiting::default()
            });
        }

        // Subscribers over the Nacos protocol.
        let mut ignoring = BTreeSet::new();
        for subscription in subscribers_ignoring_drain(&view, &drain.address.cluster) {
            ignoring.insert(&subscription.client.id);
            progress.empty_lists += 1;
            if let Some(waiting) = add_waiting(&mut progress, subscription) {
                waiting.ignores_empty_list = true;
            }
        }
        self.ops.for_each_unacked(
            &drain.service,
            revision_before_drain,
            &mut |subscription, millis| {
                if !ignoring.contains(&subscription.client.id)
                    && let Some(waiting) = add_waiting(&mut progress, subscription)
                {
                    waiting.millis = millis;
                }
            },
        )?;
        Ok(progress)
    }

    /// The answer for an instance that has no mark at this node. A drain is not known here then.
    /// But a maintenance marks only registered instances, and one that has left counts as drained.
    fn progress_without_mark(
        self,
        drain: &ActiveDrain,
        view: &ServiceView,
    ) -> Result<DrainAnswer, NodeError> {
        if !drain.is_maintenance || view.publisher_at(&drain.address).is_some() {
            return Ok(DrainAnswer::default());
        }

        let maintenance = self.ops.unfiltered_views()?.maintenance_of(&drain.host());
        Ok(DrainAnswer {
            known: maintenance.is_some_and(|maintenance| maintenance.at >= drain.at),
            ..DrainAnswer::default()
        })
    }
}

/// The mark with which this node hides a drained instance.
fn mark_of(view: &ServiceView, drain: &ActiveDrain) -> Option<DrainMark> {
    if drain.is_maintenance {
        view.maintenance_at(&drain.address).map(|mark| mark.drain)
    } else {
        view.drained(&drain.address)
    }
}

/// Whether the service has not changed since the drain with this mark.
fn is_last_change(mark: DrainMark, view: &ServiceView) -> bool {
    view.revision <= mark.before.next()
}

/// Chooses the time of a drain, which hides all earlier registrations. It is after both `now` and
/// `published`, because the instance may come from a node whose clock is ahead.
pub(crate) fn drain_time(now: Millis, published: HybridTime) -> HybridTime {
    HybridTime::at(now.max(published.millis()) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rank_does_not_end_a_drain() {
        let published = HybridTime::at(1_000).next();
        for now in [0, 999, 1_000, 1_001] {
            assert!(
                (published.next()..=HybridTime::at(1_002)).contains(&drain_time(now, published)),
                "at {now}"
            );
        }
    }
}
