//! Who calls whom: a connection that registers one service and subscribes to another one is a
//! dependency between them.
//!
//! These are subscriptions, not measured calls. Each node knows those of its own clients.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::registry::{Subscription, Views};
use roster_model::ServiceKey;
use roster_wire::{
    peer::{decode_service, encode_service},
    proto::operator as proto,
};

use crate::{Ops, OpsError, blocking::run_blocking};

/// The most callers, and the most callees, that a node names for a service.
const MAX_NAMED: usize = 200;

/// A caller or a callee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// None for callers that register no service.
    pub service: Option<ServiceKey>,
    /// For a caller that registers no service: its application, or else its IP address. Otherwise
    /// empty.
    pub app: CompactString,
    /// The number of connections.
    pub clients: u64,
}

/// The callers and the callees of a service, those with the most connections first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependencies {
    /// The number of subscribers of the service.
    pub subscribers: u64,
    /// Who subscribes to the service.
    pub callers: Vec<Dependency>,
    /// What the providers of the service subscribe to.
    pub callees: Vec<Dependency>,
}

/// Connections by service, or by application.
#[derive(Default)]
struct DependencyCounts(BTreeMap<(Option<Arc<ServiceKey>>, CompactString), u64>);

impl DependencyCounts {
    /// Adds `clients` connections to the count of `service`, or to that of `app` for a caller that
    /// registers no service.
    fn add(&mut self, service: Option<Arc<ServiceKey>>, app: &str, clients: u64) {
        *self.0.entry((service, app.into())).or_default() += clients;
    }

    /// Counts one connection for `service`.
    fn count_service(&mut self, service: Arc<ServiceKey>) {
        self.add(Some(service), "", 1);
    }

    /// Counts one connection for `app`, a caller that registers no service.
    fn count_app(&mut self, app: &str) {
        self.add(None, app, 1);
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
                self.add(Some(Arc::new(service)), "", dependency.clients);
            }
        }
    }

    /// The first [`MAX_NAMED`] dependencies: services before applications, each with the most
    /// connections first.
    fn sorted(self) -> impl Iterator<Item = Dependency> {
        let mut counts = Vec::from_iter(self.0);
        counts.sort_by_key(|((service, _), clients)| (service.is_none(), Reverse(*clients)));
        let counts = counts.into_iter().take(MAX_NAMED);
        counts.map(|((service, app), clients)| Dependency {
            service: service.map(Arc::unwrap_or_clone),
            app,
            clients,
        })
    }

    /// Converts the counts for a response to another node. Only the first `MAX_NAMED` dependencies
    /// are kept.
    fn encode(self) -> Vec<proto::Dependency> {
        self.sorted()
            .map(|dependency| proto::Dependency {
                service: dependency.service.as_ref().map(encode_service),
                app: dependency.app.into(),
                clients: dependency.clients,
            })
            .collect()
    }
}

/// Names a caller that registers no service: by its application, or else by its IP address.
fn caller_name(subscription: &Subscription) -> &str {
    let (ip, _) = subscription.client.id.host_port();
    match subscription.attributes().app.as_str() {
        // Java clients without a name call themselves "unknown" or "-".
        "" | "-" | "unknown" => ip,
        app => app,
    }
}

/// Sums up what all nodes answered about the requested service with this index.
fn merge_answers(
    answers: &[(CompactString, proto::DependenciesAnswer)],
    index: usize,
    principal: &Principal,
) -> Dependencies {
    let mut subscribers = 0;
    let mut callers = DependencyCounts::default();
    let mut callees = DependencyCounts::default();
    for (_, answer) in answers {
        if let Some(counts) = answer.services.get(index) {
            subscribers += counts.subscribers;
            callers.merge(&counts.callers, principal);
            callees.merge(&counts.callees, principal);
        }
    }

    Dependencies {
        subscribers,
        callers: callers.sorted().collect(),
        callees: callees.sorted().collect(),
    }
}

/// Counts the callers of a service, and optionally its callees, among the clients of this node.
/// Many clients subscribe to their own service, which is no dependency.
fn count_dependencies(
    views: &Views,
    key: &ServiceKey,
    with_callees: bool,
) -> proto::ServiceDependencies {
    let Some(view) = views.find(key).map(|service| service.view()) else {
        return Default::default();
    };

    // The callers are the services that the subscribers register.
    let mut callers = DependencyCounts::default();
    for subscription in view.subscribers.values() {
        let published = views.published_by(&subscription.client);
        if published.is_empty() {
            // A subscriber that registers no service is counted under its own name.
            callers.count_app(caller_name(subscription));
        }
        for service in published.iter().filter(|service| *service.key != *key) {
            callers.count_service(service.key.clone());
        }
    }

    // The callees are the services that the publishers of this service subscribe to.
    let mut callees = DependencyCounts::default();
    if with_callees {
        for publisher in view.publications.values() {
            let subscribed = views.subscribed_by(&publisher.client);
            for service in subscribed.iter().filter(|service| *service.key != *key) {
                callees.count_service(service.key.clone());
            }
        }
    }

    let subscribers = view.subscribers.len() as u64;
    proto::ServiceDependencies {
        subscribers,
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
        service: Authorized<ServiceKey>,
    ) -> Result<(Dependencies, Vec<CompactString>), OpsError> {
        let (mut dependencies, silent) = self
            .gather_dependencies(principal, vec![service.into_inner()], true)
            .await?;
        Ok((dependencies.pop().unwrap_or_default(), silent))
    }

    /// Sums up the dependencies of each service over all nodes, in the order of `services`, and
    /// also returns the nodes that did not respond. Callers and callees that the principal may not
    /// read are left out.
    pub(super) async fn gather_dependencies(
        self: &Arc<Self>,
        principal: &Principal,
        services: Vec<ServiceKey>,
        with_callees: bool,
    ) -> Result<(Vec<Dependencies>, Vec<CompactString>), OpsError> {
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
            let _turn = self.scan_queue.turn(principal.party()).await;
            self.local_dependencies(request.clone()).await
        };
        let (own, responses) = tokio::join!(local, remote);

        let answers = others.merge(vec![own?], responses);
        let merged =
            (0..services.len()).map(|index| merge_answers(&answers.entries, index, principal));
        Ok((merged.collect(), answers.silent))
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
            let keys = services
                .iter()
                .map(|service| decode_service(Some(service)).unwrap_or_default());
            Ok(proto::DependenciesAnswer {
                services: keys
                    .map(|key| count_dependencies(views, &key, callees))
                    .collect(),
            })
        });
        scan.await.map_err(|_| OpsError::Search)?
    }
}
