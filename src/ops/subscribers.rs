//! Lists the subscribers of services on all nodes, and which of them have acknowledged the newest
//! list.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    ops::Range,
    sync::Arc,
};

use compact_str::CompactString;
use roster_auth::{AuthError, Authorized, Principal};
use roster_engine::{
    acl::OperationId,
    node::{Input, NodeError, Reply},
    registry::Subscription,
};
use roster_model::{HybridTime, Millis, ServiceKey};
use roster_wire::{
    peer::{MessageError, decode_service, encode_service},
    proto::{
        operator as proto,
        operator::{ReadersAnswer, ServiceReader},
    },
};

use crate::{
    Gathered, MissingNodes, Ops, OpsError, blocking::run_blocking, name_patterns::NamePatterns,
    reads::AllServices,
};

/// Limit for the subscribers in a [`PushStatus`].
pub const MAX_LISTED: usize = 200;
/// The end of the last page. Each node has to send all subscribers up to the end of a page.
pub const MAX_PAGED: usize = 10_000;

/// Which subscribers of a service have its newest list.
pub struct PushStatus {
    /// Those without the newest list come first.
    pub listed: Gathered<ServiceReader>,
    /// Number of all subscribers.
    pub count: u64,
    /// Number of those without the newest list.
    pub late: u64,
}

/// Which subscribers are requested.
#[derive(Clone, Debug)]
pub struct SubscriberQuery {
    /// The subscribers of this service.
    pub service: ServiceKey,
    /// If true, the subscribers of all services in the namespace whose group and name match the
    /// patterns in `service`.
    pub patterns: bool,
}

/// A subscriber, as operators see it. Clients over gRPC have no port here, so several of them may
/// look alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriberSummary {
    /// The service that the client subscribes to.
    pub service: ServiceKey,
    /// The IP address of the client.
    pub ip: CompactString,
    /// 0 for clients over gRPC.
    pub port: u16,
    /// The SDK with its version.
    pub agent: CompactString,
    /// The application. May be empty.
    pub app: CompactString,
    /// The cluster filter of the subscription.
    pub clusters: CompactString,
}

impl SubscriberSummary {
    /// Describes one subscription to `service`. The port is 0 for a client over gRPC.
    fn new(service: ServiceKey, subscription: &Subscription) -> Self {
        let client = &subscription.client.id;
        let attributes = subscription.attributes();
        let (ip, port) = client.host_port();
        Self {
            service,
            ip: ip.into(),
            port: if client.is_address() { port } else { 0 },
            agent: attributes.agent.clone(),
            app: attributes.app.clone(),
            clusters: subscription.subscriber.clusters.clone(),
        }
    }

    pub(crate) fn encode(self) -> proto::Subscriber {
        let Self {
            service,
            ip,
            port,
            agent,
            app,
            clusters,
        } = self;
        proto::Subscriber {
            service: Some(encode_service(&service)),
            ip: ip.into(),
            port: port.into(),
            agent: agent.into(),
            app: app.into(),
            clusters: clusters.into(),
        }
    }

    /// Converts a subscriber that another node has sent. Fails if its service or its port is
    /// invalid.
    fn decode(message: proto::Subscriber) -> Result<Self, MessageError> {
        let proto::Subscriber {
            service,
            ip,
            port,
            agent,
            app,
            clusters,
        } = message;
        Ok(Self {
            service: decode_service(service.as_ref())?,
            ip: ip.into(),
            port: u16::try_from(port).map_err(|_| MessageError::Range("a port"))?,
            agent: agent.into(),
            app: app.into(),
            clusters: clusters.into(),
        })
    }
}

/// Describes a subscriber for the push status. `late` is how long it has lacked the newest list, or
/// `None` if it has it.
fn reader(subscription: &Subscription, late: Option<Millis>) -> ServiceReader {
    let attributes = subscription.attributes();
    ServiceReader {
        client: subscription.client.id.to_string(),
        agent: attributes.agent.to_string(),
        app: attributes.app.to_string(),
        clusters: subscription.subscriber.clusters.to_string(),
        late,
    }
}

impl Ops {
    /// The subscribers of the wanted services that are connected to this node. Fails unless the
    /// principal may list those of the service or, with patterns, of its whole namespace.
    pub fn local_subscribers(
        &self,
        principal: &Principal,
        query: &SubscriberQuery,
    ) -> Result<Vec<SubscriberSummary>, AuthError> {
        let mut services = Vec::new();
        if query.patterns {
            let namespace = AllServices(Some(query.service.namespace.clone()));
            let patterns = NamePatterns {
                within: principal.authorize(OperationId::ListSubscribers, namespace)?,
                wanted: |view| !view.subscribers.is_empty(),
                group: &query.service.group,
                name: &query.service.name,
            };
            services.extend(self.matching_services(&patterns)?);
        } else {
            let key = principal.authorize(OperationId::ListSubscribers, &query.service)?;
            services.extend(self.service(&key)?);
        }

        let mut subscribers = Vec::new();
        for (service, view) in services {
            for subscription in view.subscriptions() {
                let key = ServiceKey::clone(&service.key);
                subscribers.push(SubscriberSummary::new(key, subscription));
            }
        }
        Ok(subscribers)
    }

    /// Asks the other nodes for their subscribers of the wanted services, without a permission
    /// check. Missing or truncated responses are only logged.
    pub async fn remote_subscribers(&self, query: &SubscriberQuery) -> Vec<SubscriberSummary> {
        let request = proto::SubscribersRequest {
            service: Some(encode_service(&query.service)),
            patterns: query.patterns,
        };

        let mut subscribers = Vec::new();
        for (member, response) in self.other_nodes().gather(request).await {
            if response.cut {
                tracing::warn!(
                    peer = %member,
                    "a node has too many subscribers for one response; some are missing"
                );
            }
            // Subscribers that this version cannot decode are left out.
            for message in response.subscribers {
                subscribers.extend(SubscriberSummary::decode(message).ok());
            }
        }
        subscribers
    }

    /// Counts the subscribers of each service of a namespace on all nodes. Services without any
    /// are left out.
    pub async fn subscriber_counts(
        self: &Arc<Self>,
        services: &Authorized<AllServices>,
    ) -> Result<(BTreeMap<ServiceKey, usize>, MissingNodes), OpsError> {
        let request = proto::SubscriberCountsRequest {
            namespace: services.0.clone().unwrap_or_default().into(),
            services: Vec::new(),
        };
        self.gather_subscriber_counts(request).await
    }

    /// Like [`Ops::subscriber_counts`], but only for these services, so that the cost does not
    /// depend on the size of their namespaces.
    pub async fn subscriber_counts_of(
        self: &Arc<Self>,
        services: &[Authorized<ServiceKey>],
    ) -> Result<(BTreeMap<ServiceKey, usize>, MissingNodes), OpsError> {
        if services.is_empty() {
            return Ok(Default::default());
        }

        let request = proto::SubscriberCountsRequest {
            namespace: String::new(),
            services: services.iter().map(|key| encode_service(key)).collect(),
        };
        self.gather_subscriber_counts(request).await
    }

    /// Sends the request to all nodes, and sums up their counts.
    async fn gather_subscriber_counts(
        self: &Arc<Self>,
        request: proto::SubscriberCountsRequest,
    ) -> Result<(BTreeMap<ServiceKey, usize>, MissingNodes), OpsError> {
        let others = self.other_nodes();
        let remote = others.gather_with(request.clone(), |answer| Some(answer.services));
        let (own, responses) = tokio::join!(self.local_subscriber_counts(request), remote);
        let (entries, missing) = others.merge(own?.services, responses).split();

        let mut counts = BTreeMap::new();
        for entry in entries {
            let service = ServiceKey {
                namespace: entry.namespace.into(),
                group: entry.group.into(),
                name: entry.name.into(),
            };
            *counts.entry(service).or_default() += entry.count as usize;
        }
        Ok((counts, missing))
    }

    /// Counts this node's subscribers of each requested service, on a blocking thread.
    pub(super) async fn local_subscriber_counts(
        self: &Arc<Self>,
        request: proto::SubscriberCountsRequest,
    ) -> Result<proto::SubscriberCountsAnswer, OpsError> {
        let ops = self.clone();
        let scan = run_blocking(move || {
            let views = ops.unfiltered_views()?;
            let requested: Vec<_> = if request.services.is_empty() {
                views.services(Some(&request.namespace)).collect()
            } else {
                let named = request.services.iter();
                named
                    .filter_map(|service| views.find(&decode_service(Some(service)).ok()?))
                    .collect()
            };

            let mut services = Vec::new();
            for service in requested {
                let count = service.view().subscribers.len() as u64;
                if count > 0 {
                    services.push(proto::SubscriberCount {
                        namespace: service.key.namespace.to_string(),
                        group: service.key.group.to_string(),
                        name: service.key.name.to_string(),
                        count,
                    });
                }
            }
            Ok(proto::SubscriberCountsAnswer { services })
        });
        scan.await.map_err(|_| OpsError::Search)?
    }

    /// Reports which subscribers of a service, on all nodes, have acknowledged its newest list.
    /// Those that have waited longest come first.
    pub async fn push_status(
        &self,
        service: &Authorized<ServiceKey>,
    ) -> Result<PushStatus, NodeError> {
        self.push_status_page(service, 0..MAX_LISTED).await
    }

    /// Like [`Self::push_status`], but lists the subscribers whose index is in the range `page`.
    pub async fn push_status_page(
        &self,
        service: &Authorized<ServiceKey>,
        page: Range<usize>,
    ) -> Result<PushStatus, NodeError> {
        let limit = page.end.min(MAX_PAGED);
        let others = self.other_nodes();
        let ReadersAnswer {
            readers,
            mut count,
            mut late,
        } = self.local_push_status(service, limit)?;

        let request = proto::ReadersRequest {
            service: Some(encode_service(service)),
            limit: limit as u64,
        };
        let mut lists = Vec::new();
        for (node, status) in others.gather(request).await {
            count += status.count;
            late += status.late;
            lists.push((node, status.readers));
        }

        let mut listed = others.merge(readers, lists);
        // The subscribers that have been late for longest come first.
        listed
            .entries
            .sort_by(|(_, a), (_, b)| b.late.cmp(&a.late).then_with(|| a.client.cmp(&b.client)));
        listed.entries.truncate(limit);
        listed.entries.drain(..page.start.min(listed.entries.len()));
        Ok(PushStatus {
            listed,
            count,
            late,
        })
    }

    /// The subscribers of a service that are connected to this node, those without the newest list
    /// first. Names at most `limit`, but counts all.
    pub(super) fn local_push_status(
        &self,
        service: &Authorized<ServiceKey>,
        limit: usize,
    ) -> Result<ReadersAnswer, NodeError> {
        let Some((_, view)) = self.service(service)? else {
            return Ok(ReadersAnswer::default());
        };

        // The late subscribers have acknowledged at most the revision before the newest.
        let previous_revision = HybridTime(view.revision.0.saturating_sub(1));
        let mut lags = HashMap::new();
        let mut late = 0;
        self.for_each_unacked(service, previous_revision, &mut |subscription, millis| {
            late += 1;
            lags.insert(subscription.client.id.clone(), millis);
        })?;

        // All nodes use the order of the merged list, so that its pages fit together.
        let mut listed = Vec::new();
        for subscription in view.subscribers.values() {
            let client = &subscription.client.id;
            let rank = (Reverse(lags.get(client).copied()), client.as_str());
            listed.push((rank, subscription));
        }
        if listed.len() > limit {
            listed.select_nth_unstable_by_key(limit, |(rank, _)| *rank);
            listed.truncate(limit);
        }
        listed.sort_unstable_by_key(|(rank, _)| *rank);

        let readers = listed
            .into_iter()
            .map(|((lag, _), subscription)| reader(subscription, lag.0));
        Ok(ReadersAnswer {
            readers: readers.collect(),
            count: view.subscribers.len() as u64,
            late,
        })
    }

    /// Visits this node's subscribers of a service that have acknowledged no list newer than the
    /// revision `before`, each with the milliseconds that it has waited.
    pub(super) fn for_each_unacked(
        &self,
        service: &Authorized<ServiceKey>,
        before: HybridTime,
        visit: &mut dyn FnMut(&Subscription, Millis),
    ) -> Result<(), NodeError> {
        let runtime = self.connections.runtime();
        let now = runtime.clock().tick();

        // The engine answers in batches, so that its lock is held only briefly.
        let mut cursor = None;
        loop {
            let input = Input::FindUnacked {
                service: ServiceKey::clone(service),
                before,
                after: cursor,
            };
            let Reply::Unacked(batch, next) = runtime.handle(input)? else {
                unreachable!("the reply to `FindUnacked`")
            };
            for (subscription, changed_at) in &batch {
                // `None` means that no push is in flight to the subscriber: it counts as 0 ms.
                let waited = now.since(changed_at.unwrap_or(now));
                visit(subscription, waited);
            }

            cursor = next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }
}
