//! Who calls whom: a connection that registers one service and subscribes to another one is a
//! dependency between them.
//!
//! These are subscriptions, not measured calls. Each node knows those of its own clients.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::registry::Views;
use roster_model::ServiceKey;
use roster_wire::{
    peer::{decode_service, encode_service},
    proto::operator as proto,
};
use tokio::task::spawn_blocking;

use crate::{Ops, OpsError};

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

    /// Adds the counts that one node reported, except those of services that the principal may not
    /// read.
    fn merge(&mut self, all: &[proto::Dependency], principal: &Principal) {
        for proto::Dependency {
            service,
            app,
            clients,
        } in all
        {
            match service
                .as_ref()
                .map(|service| decode_service(Some(service)))
            {
                None => self.add(None, app, *clients),
                Some(Ok(service)) if principal.may_read(&service) => {
                    self.add(Some(Arc::new(service)), "", *clients)
                }
                Some(_) => {}
            }
        }
    }

    /// The first [`MAX_NAMED`] dependencies: services before applications, each with the most
    /// connections first.
    fn sorted(self) -> impl Iterator<Item = Dependency> {
        let mut all = Vec::from_iter(self.0);
        all.sort_by_key(|((service, _), clients)| (service.is_none(), Reverse(*clients)));
        let all = all.into_iter().take(MAX_NAMED);
        all.map(|((service, app), clients)| Dependency {
            service: service.map(Arc::unwrap_or_clone),
            app,
            clients,
        })
    }

    /// Converts the counts for a response to another node. Only the first `MAX_NAMED` dependencies
    /// are kept.
    fn encode(self) -> Vec<proto::Dependency> {
        let encode = |Dependency {
                          service,
                          app,
                          clients,
                      }| {
            let service = service.as_ref().map(encode_service);
            proto::Dependency {
                service,
                app: app.into(),
                clients,
            }
        };
        self.sorted().map(encode).collect()
    }
}

/// Counts the callers of a service, and optionally its callees, among the clients of this node.
/// Many clients subscribe to their own service, which is no dependency.
fn of_service(views: &Views, key: &ServiceKey, with_callees: bool) -> proto::ServiceDependencies {
    let Some(view) = views.find(key).map(|service| service.view()) else {
        return Default::default();
    };
    let mut callers = DependencyCounts::default();
    let mut callees = DependencyCounts::default();
    for subscription in view.subscribers.values() {
        let published = views.published_by(&subscription.client);
        if published.is_empty() {
            let app = &subscription.attributes().app;
            let (ip, _) = subscription.client.id.host_port();
            // Java clients without a name call themselves "unknown" or "-".
            callers.add(
                None,
                if ["", "-", "unknown"].contains(&app.as_str()) {
                    ip
                } else {
                    app
                },
                1,
            );
        }
        for one in published.iter().filter(|one| *one.key != *key) {
            callers.add(Some(one.key.clone()), "", 1);
        }
    }
    if with_callees {
        for publisher in view.publications.values() {
            let subscribed = views.subscribed_by(&publisher.client);
            for one in subscribed.iter().filter(|one| *one.key != *key) {
                callees.add(Some(one.key.clone()), "", 1);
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
        let (mut all, silent) = self
            .gather_dependencies(principal, vec![service.into_inner()], true)
            .await?;
        Ok((all.pop().unwrap_or_default(), silent))
    }

    /// Sums up the dependencies of each service over all nodes, in the order of `services`, and
    /// also returns the nodes that did not respond. Callers and callees that the principal may not
    /// read are left out.
    pub(super) async fn gather_dependencies(
        self: &Arc<Self>,
        principal: &Principal,
        services: Vec<ServiceKey>,
        callees: bool,
    ) -> Result<(Vec<Dependencies>, Vec<CompactString>), OpsError> {
        if services.is_empty() {
            return Ok(Default::default());
        }
        let request = proto::DependenciesRequest {
            services: services.iter().map(encode_service).collect(),
            callees,
        };
        let others = self.other_nodes();
        let call = |mut node: roster_net::grpc::operator_client::OperatorClient<_>, request| async move {
            node.dependencies(request).await
        };
        let remote = others.gather(request.clone(), call, |answer| Some(vec![answer]));
        let local = async {
            let _turn = self.scans.turn(principal.party()).await;
            self.local_dependencies(request.clone()).await
        };
        let (own, responses) = tokio::join!(local, remote);
        let answers = others.merge(vec![own?], responses);
        let merged = (0..services.len()).map(|place| {
            let mut subscribers = 0;
            let mut callers = DependencyCounts::default();
            let mut callees = DependencyCounts::default();
            for part in answers
                .entries
                .iter()
                .filter_map(|(_, answer)| answer.services.get(place))
            {
                subscribers += part.subscribers;
                callers.merge(&part.callers, principal);
                callees.merge(&part.callees, principal);
            }
            Dependencies {
                subscribers,
                callers: callers.sorted().collect(),
                callees: callees.sorted().collect(),
            }
        });
        Ok((merged.collect(), answers.silent))
    }

    /// Counts the dependencies of the requested services among this node's clients, on a blocking
    /// thread.
    pub(super) async fn local_dependencies(
        self: &Arc<Self>,
        proto::DependenciesRequest { services, callees }: proto::DependenciesRequest,
    ) -> Result<proto::DependenciesAnswer, OpsError> {
        let ops = self.clone();
        let found = spawn_blocking(move || {
            let views = ops.unfiltered()?;
            let keys = services
                .iter()
                .map(|service| decode_service(Some(service)).unwrap_or_default());
            Ok(proto::DependenciesAnswer {
                services: keys.map(|key| of_service(views, &key, callees)).collect(),
            })
        });
        found.await.map_err(|_| OpsError::Search)?
    }
}
