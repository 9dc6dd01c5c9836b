//! Requests between nodes for operators. With them, one node can answer for the whole cluster.
//!
//! The node asks all other nodes at the same time over the cluster port, except those that are down. Each has
//! [`FORWARD_DEADLINE`] to respond. If a node does not respond in time, its data is missing in the result, and the log says so.
//! A node that is asked does not ask further nodes.

use std::sync::Arc;

use compact_str::CompactString;
use serde::Serialize;
use tokio::{task::JoinSet, time::timeout};
use tonic::{Response, Status, transport::Channel};

use crate::{
    api::{
        http::{Api, reads::AllServices},
        nacos::http::search::Search,
        native::{
            clients::{ClientQuery, FoundClient},
            doctor::Finding,
            drain::{Drain, Left, Waiting},
            explain::Recorded,
            service_readers::{ServiceReader, ServiceReaders},
        },
    },
    auth::{
        AuthError, Principal,
        audit::{AuditEntry, AuditFilter},
    },
    cluster::peer::{Calls, FORWARD_DEADLINE, MESSAGE_BYTES, Peers},
    engine::{
        acl::{OperationId, Visibility},
        membership::{Cluster, Peer},
        registry::{ServiceView, StateHash, Subscription},
    },
    model::{Language, ServiceKey},
    ops::recorder::{EventFilter, FoundEvents},
    proto::{operator as proto, operator::operator_client::OperatorClient},
    runtime::metrics::Usage,
    wire::{
        peer::{MessageError, Regard, decode_node, decode_service, encode_service},
        raft::decode,
    },
};

/// Which subscribers are requested.
#[derive(Clone, Debug)]
pub(super) struct SubscriberQuery {
    /// The subscribers of this service.
    pub(super) service: ServiceKey,
    /// If true, the subscribers of all services in the namespace whose group and name match the patterns in `service`.
    pub(super) patterns: bool,
}

/// A subscriber, as operators see it. Clients over gRPC have no port here, so several of them may look alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscriber {
    pub(super) service: ServiceKey,
    pub(super) ip: CompactString,
    /// 0 for clients over gRPC.
    pub(super) port: u16,
    pub(super) agent: CompactString,
    pub(super) app: CompactString,
    /// The cluster filter of the subscription.
    pub(super) clusters: CompactString,
}

/// Number of connected clients of a node, and the load of its machine.
pub(super) struct NodeConnections {
    /// Main address of the node.
    pub(super) address: CompactString,
    pub(super) count: u64,
    pub(super) cpu: f64,
    pub(super) load: f64,
}

impl Subscriber {
    fn new(service: ServiceKey, subscription: &Subscription) -> Self {
        let (client, attributes) = (&subscription.client.id, subscription.attributes());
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

    pub(super) fn encode(self) -> proto::Subscriber {
        let Self { service, ip, port, agent, app, clusters } = self;
        proto::Subscriber {
            service: Some(encode_service(&service)),
            ip: ip.into(),
            port: port.into(),
            agent: agent.into(),
            app: app.into(),
            clusters: clusters.into(),
        }
    }

    fn decode(told: proto::Subscriber) -> Result<Self, MessageError> {
        let proto::Subscriber { service, ip, port, agent, app, clusters } = told;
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

impl Api {
    /// The subscribers that are connected to this node.
    pub(super) fn subscribers(
        &self,
        principal: &Principal,
        wanted: &SubscriberQuery,
    ) -> Result<Vec<Subscriber>, AuthError> {
        let mut all = Vec::new();
        let mut add = |service: &ServiceKey, view: &ServiceView| {
            let subscriptions = view.subscriptions().into_iter();
            all.extend(subscriptions.map(|subscription| Subscriber::new(service.clone(), subscription)));
        };
        let ServiceKey { namespace, group, name } = &wanted.service;
        if wanted.patterns {
            let wanted = |view: &ServiceView| !view.subscribers.is_empty();
            let within = principal.authorize(OperationId::ListSubscribers, AllServices(Some(namespace.clone())))?;
            let search = Search { within, wanted, group, name };
            self.search(&search)?.for_each(|(service, view)| add(&service.key, &view));
        } else if let Some((service, view)) =
            self.service(&principal.authorize(OperationId::ListSubscribers, &wanted.service)?)?
        {
            add(&service.key, &view);
        }
        Ok(all)
    }

    /// The number of clients that are connected to this node.
    pub(super) fn connected(&self) -> NodeConnections {
        let Usage { cpu, load, .. } = self.metrics.usage();
        NodeConnections { address: self.cluster().address.clone(), count: self.connections.len() as u64, cpu, load }
    }

    /// Makes one list of this node's own and those of the others.
    pub(crate) fn merge<T>(&self, own: Vec<T>, answers: Vec<(CompactString, Vec<T>)>) -> Vec<OnNode<T>> {
        let all = std::iter::once((self.cluster().address.clone(), own)).chain(answers);
        let on_node = |(node, entries): (CompactString, Vec<T>)| {
            entries.into_iter().map(move |entry| OnNode { node: node.clone(), entry })
        };
        all.flat_map(on_node).collect()
    }

    /// The other nodes of the cluster.
    pub(crate) fn other_nodes(&self) -> OtherNodes {
        OtherNodes { peers: self.peers.clone(), cluster: self.cluster() }
    }
}

/// An entry of a list, and the node that it is from.
#[derive(Serialize)]
pub(crate) struct OnNode<T> {
    /// Main address of the node.
    pub(crate) node: CompactString,
    #[serde(flatten)]
    pub(crate) entry: T,
}

/// The other nodes of the cluster.
pub(crate) struct OtherNodes {
    peers: Arc<Peers>,
    cluster: Arc<Cluster>,
}

type Client = OperatorClient<Channel>;

impl OtherNodes {
    /// The number of other nodes, including those that are down.
    pub(super) fn len(&self) -> usize {
        self.cluster.peers.len()
    }

    /// The nodes that are not down.
    pub(crate) fn alive(&self) -> impl Iterator<Item = &Peer> {
        self.cluster.peers.iter().filter(|peer| peer.state != Regard::Down)
    }

    /// The addresses of the nodes that are not down and yet did not answer.
    pub(crate) fn silent(&self, answered: impl Fn(&CompactString) -> bool) -> Vec<CompactString> {
        self.alive().map(|peer| &peer.address).filter(|address| !answered(address)).cloned().collect()
    }

    /// The subscribers that are connected to the other nodes.
    pub(super) async fn subscribers(&self, wanted: &SubscriberQuery) -> Vec<Subscriber> {
        let request =
            proto::SubscribersRequest { service: Some(encode_service(&wanted.service)), patterns: wanted.patterns };
        let answers = self.ask(request, |mut client, request| async move { client.subscribers(request).await });
        let mut all = Vec::new();
        for (member, answer) in answers.await {
            if answer.cut {
                tracing::warn!(%member, "a node has too many subscribers for one response; some are missing");
            }
            // Subscribers that this version cannot decode are left out.
            all.extend(answer.subscribers.into_iter().filter_map(|told| Subscriber::decode(told).ok()));
        }
        all
    }

    /// The number of connected clients of each node that responds. With `keep`, a node with more connections first asks the
    /// surplus clients to connect to another node.
    pub(super) async fn connected(&self, keep: Option<u64>) -> Vec<NodeConnections> {
        let answers = self.ask(proto::ConnectionsRequest { keep }, |mut client, request| async move {
            client.connections(request).await
        });
        let connected = |(address, answer)| {
            let proto::ConnectionsAnswer { count, cpu, load } = answer;
            NodeConnections { address, count, cpu, load }
        };
        answers.await.into_iter().map(connected).collect()
    }

    /// The addresses of the nodes that are down.
    pub(crate) fn down(&self) -> Vec<CompactString> {
        let down = self.cluster.peers.iter().filter(|peer| peer.state == Regard::Down);
        down.map(|peer| peer.address.clone()).collect()
    }

    /// Who may still use a drained instance, as far as each node that responds knows.
    pub(crate) async fn drain(&self, drain: &Drain) -> Vec<(CompactString, Left)> {
        let Drain { service, address, at } = drain;
        let request = proto::DrainRequest {
            service: Some(encode_service(service)),
            ip: address.ip.to_string(),
            port: address.port.into(),
            cluster: address.cluster.to_string(),
            at: at.0,
        };
        let answers = self.ask(request, |mut client, request| async move { client.drain(request).await });
        let left = |proto::DrainAnswer { known, waiting, count, readers }| {
            let waiting = waiting.into_iter().map(|proto::Waiting { client, agent, app, millis }| Waiting {
                client,
                agent,
                app,
                millis,
            });
            Left { known, waiting: waiting.collect(), count: count as usize, readers }
        };
        answers.await.into_iter().map(|(node, answer)| (node, left(answer))).collect()
    }

    /// What the flight recorders of the nodes have that respond, and whether all of it fitted.
    pub(crate) async fn explain(&self, filter: &EventFilter) -> Vec<Recorded> {
        let request = proto::ExplainRequest {
            service: filter.service.as_ref().map(encode_service),
            ip: filter.ip.clone(),
            port: filter.port.map(Into::into),
            since: filter.since,
            most: filter.most as u64,
        };
        let answers = self.ask(request, |mut client, request| async move { client.explain(request).await });
        let recorded = |(address, answer): (_, proto::ExplainAnswer)| {
            // Events that this version does not know are left out.
            let events = answer.events.iter().filter_map(|event| decode(event).ok()).collect();
            let found = FoundEvents { events, begins: answer.begins, is_cut: answer.cut };
            Some(Recorded { node: decode_node(answer.node?), address, found })
        };
        answers.await.into_iter().filter_map(recorded).collect()
    }

    /// The subscribers of a service that are connected to each node that responds.
    pub(crate) async fn readers(&self, service: &ServiceKey) -> Vec<(CompactString, ServiceReaders)> {
        let request = proto::ReadersRequest { service: Some(encode_service(service)) };
        let answers = self.ask(request, |mut client, request| async move { client.readers(request).await });
        let read = |proto::ReadersAnswer { readers, count, late }| {
            let reader = |proto::ServiceReader { client, agent, app, clusters, late }| ServiceReader {
                client,
                agent,
                app,
                clusters,
                late,
            };
            let named = readers.into_iter().map(reader).collect();
            ServiceReaders { named, count: count as usize, late: late as usize }
        };
        answers.await.into_iter().map(|(node, answer)| (node, read(answer))).collect()
    }

    /// The clients that each node finds that responds.
    pub(crate) async fn clients(&self, query: &ClientQuery) -> Vec<(CompactString, Vec<FoundClient>)> {
        let ClientQuery { text, ip, visibility } = query.clone();
        let user = match visibility {
            Visibility::Nothing => return Vec::new(),
            Visibility::User(user) => Some(user.into()),
            Visibility::Everything => None,
        };
        let request = proto::ClientsRequest { text, ip, user };
        let answers = self.ask(request, |mut client, request| async move { client.clients(request).await });
        let found = |proto::FoundClient { client, agent, app, services, count }| {
            let services = services.iter().filter_map(|service| decode_service(Some(service)).ok()).collect();
            FoundClient { client, agent, app, services, count: count as usize }
        };
        let all = answers.await.into_iter();
        all.map(|(node, answer)| (node, answer.clients.into_iter().map(found).collect())).collect()
    }

    /// What the audit trail of each node has that responds.
    pub(crate) async fn audit(&self, filter: &AuditFilter) -> Vec<(CompactString, Vec<AuditEntry>)> {
        let AuditFilter { target, user, operation, within, limit } = filter.clone();
        let request = proto::AuditRequest {
            target: target.into(),
            user: user.into(),
            operation: operation.into(),
            within,
            limit: limit as u64,
        };
        let answers = self.ask(request, |mut client, request| async move { client.audit(request).await });
        // Entries that this version cannot decode are left out.
        let entries = |answer: proto::AuditAnswer| {
            answer.entries.iter().filter_map(|entry| serde_json::from_slice(entry).ok()).collect()
        };
        answers.await.into_iter().map(|(node, answer)| (node, entries(answer))).collect()
    }

    /// What each node finds wrong that responds.
    pub(crate) async fn examine(&self, language: Language) -> Vec<(CompactString, Vec<Finding>)> {
        let answers = self
            .ask(proto::ExamineRequest { language: language.code().to_owned() }, |mut client, request| async move {
                client.examine(request).await
            });
        let finding = |proto::Finding { serious, kind, problem, advice }| Finding { serious, kind, problem, advice };
        let all = answers.await.into_iter();
        all.map(|(node, answer)| (node, answer.findings.into_iter().map(finding).collect())).collect()
    }

    /// The state of all lists of each node that responds.
    pub(crate) async fn states(&self) -> Vec<(CompactString, StateHash)> {
        let answers =
            self.ask(proto::StateRequest {}, |mut client, request| async move { client.state(request).await });
        answers.await.into_iter().map(|(node, answer)| (node, StateHash(answer.hash))).collect()
    }

    /// Sends a request to all nodes that are not down, and returns the responses with the main addresses.
    async fn ask<R, A, F>(&self, request: R, ask: impl Fn(Client, R) -> F) -> Vec<(CompactString, A)>
    where
        R: Clone,
        A: Send + 'static,
        F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        let mut asked = JoinSet::new();
        for peer in self.alive() {
            let Ok(channel) = self.peers.channel(&peer.told) else { continue };
            let client = OperatorClient::new(channel);
            let answer = ask(client.max_decoding_message_size(MESSAGE_BYTES), request.clone());
            let address = peer.address.clone();
            asked.spawn(async move {
                let late = |_| Err(Status::deadline_exceeded("no answer in time"));
                (address, timeout(FORWARD_DEADLINE, answer).await.unwrap_or_else(late))
            });
        }
        let mut answers = Vec::new();
        for (member, answer) in asked.join_all().await {
            match answer {
                Ok(answer) => answers.push((member, answer.into_inner())),
                Err(status) => {
                    tracing::warn!(%member, error = status.message(), "a node does not respond; its data is missing in the response");
                }
            }
        }
        answers
    }
}
