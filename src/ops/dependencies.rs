//! Dependencies: a connection that registers one service and subscribes to another one is a
//! dependency between them.
//!
//! These are subscriptions, not measured calls. Each node knows those of its own clients.
//!
//! Dubbo registers a service for each interface. All services that name the same application in
//! their metadata are one caller.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::registry::{Subscription, Views};
use roster_model::{ServiceKey, known_name};
use roster_schema::DependencyEntry;
use roster_wire::{
    peer::{decode_service, encode_service},
    proto::operator as proto,
};

use crate::{MissingNodes, Ops, OpsError, blocking::run_blocking};

/// The most callers, and the most callees, that a node names for a service.
const MAX_NAMED: usize = 200;

/// The callers and the callees of a service, those with the most connections first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dependencies {
    /// The number of subscribers of the service.
    pub subscribers: u64,
    /// Who subscribes to the service.
    pub callers: Vec<DependencyEntry>,
    /// What the providers of the service subscribe to.
    pub callees: Vec<DependencyEntry>,
    /// Whether there are more callers or callees.
    pub is_cut: bool,
    /// Whether there are callers or callees whose services the principal may not read.
    pub is_filtered: bool,
    /// The number of subscribers that do not register the service themselves, as each provider of
    /// Dubbo does.
    pub consumers: u64,
    /// The number of callers just before a recent loss of instances. 0 without such a loss.
    pub(crate) former_callers: u64,
    /// Whether somebody reads the service without a subscription.
    pub(crate) has_other_readers: bool,
    /// Whether all nodes were asked about the service, and have answered.
    pub(crate) is_complete: bool,
}

/// Connections by service, or by application.
#[derive(Default)]
struct DependencyCounts {
    counts: BTreeMap<(Option<Arc<ServiceKey>>, CompactString), u64>,
    /// For each namespace and application, the service under which all of its services count.
    representatives: BTreeMap<(CompactString, CompactString), Arc<ServiceKey>>,
    /// Whether a service was left out because the principal may not read it.
    is_filtered: bool,
}

impl DependencyCounts {
    /// Adds `clients` connections to the count of `app`, or of `service` if `app` is empty.
    fn add(&mut self, mut service: Option<Arc<ServiceKey>>, app: &str, clients: u64) {
        if let Some(service) = &mut service
            && !app.is_empty()
        {
            let known = self
                .representatives
                .entry((service.namespace.clone(), app.into()));
            *service = known.or_insert_with(|| service.clone()).clone();
        }
        *self.counts.entry((service, app.into())).or_default() += clients;
    }

    /// Adds the counts that one node reported, except those of services that the principal may not
    /// read.
    fn merge(&mut self, counts: &[proto::Dependency], principal: &Principal) {
        for dependency in counts {
            if dependency.service.is_none() {
                self.add(None, &dependency.app, dependency.clients);
            } else if let Ok(service) = decode_service(dependency.service.as_ref())
                && principal.may_read(&service)
            {
                self.add(Some(Arc::new(service)), &dependency.app, dependency.clients);
            } else {
                self.is_filtered = true;
            }
        }
    }

    fn is_cut(&self) -> bool {
        self.counts.len() > MAX_NAMED
    }

    /// Converts the first [`MAX_NAMED`] dependencies: those with a service before the others, each
    /// with the most connections first.
    fn sorted<T>(self, convert: fn(Option<&ServiceKey>, CompactString, u64) -> T) -> Vec<T> {
        let mut counts = Vec::from_iter(self.counts);
        counts.sort_by_key(|((service, _), clients)| (service.is_none(), Reverse(*clients)));
        counts
            .into_iter()
            .take(MAX_NAMED)
            .map(|((service, app), clients)| convert(service.as_deref(), app, clients))
            .collect()
    }

    fn into_entries(self) -> Vec<DependencyEntry> {
        self.sorted(|service, app, connections| DependencyEntry {
            service: service.map(Into::into),
            app,
            connections,
        })
    }

    /// Converts the counts for a response to another node.
    fn encode(self) -> Vec<proto::Dependency> {
        self.sorted(|service, app, clients| proto::Dependency {
            service: service.map(encode_service),
            app: app.into(),
            clients,
        })
    }
}

/// Names a caller that registers no service: by its application, or else by its IP address.
fn caller_name(subscription: &Subscription) -> &str {
    // Behind a proxy, only the address that the client reports tells it from others.
    let ip = match subscription.client.attributes().host.as_str() {
        host if host.parse::<IpAddr>().is_ok() => host,
        _ => subscription.client.id.host_port().0,
    };
    app_or_ip(&subscription.attributes().app, ip)
}

/// The application of a client, or its IP address if it has named none.
pub(crate) fn app_or_ip<'a>(app: &'a str, ip: &'a str) -> &'a str {
    known_name(app).unwrap_or(ip)
}

/// Sums up what all nodes answered about the requested service with this index.
fn merge_answers(
    answers: &[proto::DependenciesAnswer],
    index: usize,
    principal: &Principal,
) -> Dependencies {
    let mut merged = Dependencies::default();
    let mut callers = DependencyCounts::default();
    let mut callees = DependencyCounts::default();
    for answer in answers {
        if let Some(counts) = answer.services.get(index) {
            merged.subscribers += counts.subscribers;
            merged.consumers += counts.subscribers.saturating_sub(counts.own_subscribers);
            merged.former_callers += counts.former_callers;
            merged.has_other_readers |= counts.other_readers;
            merged.is_cut |= counts.cut;
            callers.merge(&counts.callers, principal);
            callees.merge(&counts.callees, principal);
        }
    }

    Dependencies {
        is_cut: merged.is_cut || callers.is_cut() || callees.is_cut(),
        is_filtered: callers.is_filtered || callees.is_filtered,
        callers: callers.into_entries(),
        callees: callees.into_entries(),
        ..merged
    }
}

/// Counts the callers of a service, and optionally its callees, among the clients of this node.
/// Many clients subscribe to their own service, which is no dependency.
fn count_dependencies(
    views: &Views,
    key: &ServiceKey,
    with_callees: bool,
) -> proto::ServiceDependencies {
    let Some(called) = views.find(key) else {
        return Default::default();
    };
    let view = called.view();

    // The callers are the services that the subscribers register.
    let mut callers = DependencyCounts::default();
    let mut own_subscribers = 0;
    for (number, subscription) in &view.subscribers {
        own_subscribers += u64::from(view.publications.contains_key(number));
        let published = views.published_by(&subscription.client);
        if published.is_empty() {
            // A subscriber that registers no service is counted under its own name.
            callers.add(None, caller_name(subscription), 1);
        }

        // A connection counts once for an application, and not at all for the called one.
        let mut applications = BTreeSet::from_iter(called.application_of(&subscription.client));
        let mut plain_services = Vec::new();
        for service in published.iter().filter(|service| *service.key != *key) {
            let Some(app) = service.application_of(&subscription.client) else {
                plain_services.push(&service.key);
                continue;
            };
            if app != key.name && applications.insert(app.clone()) {
                callers.add(Some(service.key.clone()), &app, 1);
            }
        }
        for service in plain_services {
            if !applications.contains(&service.name) {
                callers.add(Some(service.clone()), "", 1);
            }
        }
    }

    // The callees are the services that the publishers of this service subscribe to.
    let mut callees = DependencyCounts::default();
    if with_callees {
        for publisher in view.publications.values() {
            let subscribed = views.subscribed_by(&publisher.client);
            for service in subscribed.iter().filter(|service| *service.key != *key) {
                let is_own_interface = service.application_of(&publisher.client).is_some();
                if !is_own_interface {
                    callees.add(Some(service.key.clone()), "", 1);
                }
            }
        }
    }

    let subscribers = view.subscribers.len() as u64;
    proto::ServiceDependencies {
        subscribers,
        own_subscribers,
        other_readers: false,
        former_callers: 0,
        cut: callers.is_cut() || callees.is_cut(),
        callers: callers.encode(),
        callees: callees.encode(),
    }
}

impl Ops {
    /// Finds the callers and the callees of a service among the clients of all nodes, without the
    /// services that the principal may not read. Also returns the nodes that did not respond.
    pub async fn dependencies(
        self: &Arc<Self>,
        principal: &Principal,
        service: &Authorized<ServiceKey>,
    ) -> Result<(Dependencies, MissingNodes), OpsError> {
        let (mut dependencies, missing) = self
            .gather_dependencies(principal, vec![ServiceKey::clone(service)], true)
            .await?;
        Ok((dependencies.pop().unwrap_or_default(), missing))
    }

    /// Sums up the dependencies of each service over all nodes, in the order of `services`, and
    /// also returns the nodes that did not respond. Callers and callees that the principal may not
    /// read are left out.
    pub(super) async fn gather_dependencies(
        self: &Arc<Self>,
        principal: &Principal,
        services: Vec<ServiceKey>,
        with_callees: bool,
    ) -> Result<(Vec<Dependencies>, MissingNodes), OpsError> {
        if services.is_empty() {
            return Ok(Default::default());
        }

        let request = proto::DependenciesRequest {
            services: services.iter().map(encode_service).collect(),
            callees: with_callees,
        };
        let others = self.other_nodes();
        // `merge` takes a list of entries from each node. Here the whole answer is the one entry.
        let remote = others.gather_with(request.clone(), |answer| Some(vec![answer]));
        let local = async {
            let _permit = self.scan_queue.acquire(principal.quota_key()).await;
            self.local_dependencies(request.clone()).await
        };
        let (own, responses) = tokio::join!(local, remote);

        let (answers, missing) = others.merge(vec![own?], responses).split();
        let is_complete = missing.silent.is_empty() && missing.down.is_empty();
        let merged = (0..services.len()).map(|index| Dependencies {
            is_complete,
            ..merge_answers(&answers, index, principal)
        });
        Ok((merged.collect(), missing))
    }

    /// Counts the dependencies of the requested services among this node's clients, on a blocking
    /// thread.
    pub(super) async fn local_dependencies(
        self: &Arc<Self>,
        proto::DependenciesRequest { services, callees }: proto::DependenciesRequest,
    ) -> Result<proto::DependenciesAnswer, OpsError> {
        let ops = self.clone();
        let scan = run_blocking(move || {
            let views = ops.unfiltered_views()?;
            let keys: Vec<ServiceKey> = services
                .iter()
                .map(|service| decode_service(Some(service)).unwrap_or_default())
                .collect();

            let mut answer = proto::DependenciesAnswer::default();
            for key in &keys {
                answer.services.push(proto::ServiceDependencies {
                    other_readers: ops.has_other_readers(views, key),
                    ..count_dependencies(views, key, callees)
                });
            }

            if let Some(recorder) = &ops.recorder {
                recorder.read_losses(|tracker, _| {
                    for (key, counts) in keys.iter().zip(&mut answer.services) {
                        counts.former_callers = tracker.former_callers(key) as u64;
                    }
                });
            }
            Ok(answer)
        });
        scan.await.map_err(|_| OpsError::Search)?
    }
}
