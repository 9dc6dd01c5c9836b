//! The gRPC service on the cluster port that answers the requests of `scatter_gather.rs`, each with
//! the data of this node.

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use roster_auth::{Authorized, audit::AuditFilter};
use roster_cluster::peer::{MESSAGE_BYTES, invalid_message};
use roster_engine::{
    acl::{Account, OperationId, Visibility},
    registry::StateHash,
};
use roster_model::{Address, HybridTime, Language, ServiceKey};
use roster_net::grpc::operator_server::{Operator, OperatorServer};
use roster_wire::{
    peer::{MessageError, decode_service, encode_node, encode_service},
    proto::operator as proto,
    raft::encode,
};
use tonic::{Request, Response, Status, service::Routes};

use crate::{
    Ops,
    clients::{ClientMatch, ClientQuery},
    doctor::Finding,
    drain::ActiveDrain,
    explain::MAX_EVENTS,
    recorder::EventFilter,
    subscribers::{SubscriberQuery, SubscriberSummary},
    user_clients::UserClientQuery,
};

/// Limit for a list in one response to another node, in bytes. More than 100,000 subscribers fit.
const ANSWER_BYTES: usize = MESSAGE_BYTES / 4;

/// Takes entries from the start of a list while they fit into `ANSWER_BYTES` together, so that the
/// response to another node stays within the message limit. `bytes` gives the size of an entry.
fn take_what_fits<T>(entries: impl Iterator<Item = T>, bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut total_bytes = 0;
    let mut taken = Vec::new();
    for entry in entries {
        total_bytes += bytes(&entry);
        if total_bytes > ANSWER_BYTES {
            break;
        }
        taken.push(entry);
    }
    taken
}

fn decode_port(port: u32) -> Result<u16, Status> {
    u16::try_from(port).map_err(|_| invalid_message(MessageError::Range("a port")))
}

fn encode_client(client: ClientMatch) -> proto::FoundClient {
    proto::FoundClient {
        client: client.client,
        agent: client.agent,
        app: client.app,
        services: client.services.iter().map(encode_service).collect(),
        count: client.count as u64,
    }
}

fn encode_finding(finding: Finding) -> proto::Finding {
    proto::Finding {
        serious: finding.serious,
        kind: finding.kind,
        problem: finding.problem,
        advice: finding.advice,
        redacted_problem: finding.redacted_problem,
    }
}

fn unavailable(error: impl Display) -> Status {
    Status::unavailable(error.to_string())
}

/// Answers the requests of other nodes.
struct OperatorService(Arc<Ops>);

/// Adds to the routes of the cluster port the gRPC service through which other nodes ask this node
/// for its part of a cluster-wide result, such as its subscribers or its findings.
pub fn add_operator_service(routes: Routes, ops: Arc<Ops>) -> Routes {
    routes.add_service(OperatorServer::new(OperatorService(ops)))
}

impl OperatorService {
    /// Decodes the service name in another node's request, and authorizes reading it with the
    /// rights of a node.
    fn service(
        &self,
        named: Option<&roster_wire::proto::peer::Service>,
    ) -> Result<Authorized<ServiceKey>, Status> {
        let service = decode_service(named).map_err(invalid_message)?;
        let service = self
            .0
            .authorizer
            .node()
            .authorize(OperationId::GetService, service);
        service.map_err(|why| Status::permission_denied(why.to_string()))
    }
}

#[tonic::async_trait]
impl Operator for OperatorService {
    /// Lists this node's subscribers of the requested services, cut to what fits into one response.
    async fn subscribers(
        &self,
        request: Request<proto::SubscribersRequest>,
    ) -> Result<Response<proto::SubscribersAnswer>, Status> {
        let proto::SubscribersRequest { service, patterns } = request.into_inner();
        let service = decode_service(service.as_ref()).map_err(invalid_message)?;
        let summaries = self.0.local_subscribers(
            &self.0.authorizer.node(),
            &SubscriberQuery { service, patterns },
        );
        let summaries = summaries.map_err(unavailable)?;

        let total = summaries.len();
        let subscribers = take_what_fits(
            summaries.into_iter().map(SubscriberSummary::encode),
            prost::Message::encoded_len,
        );
        let cut = subscribers.len() < total;
        Ok(Response::new(proto::SubscribersAnswer { subscribers, cut }))
    }

    /// Counts this node's subscribers of each service of a namespace.
    async fn subscriber_counts(
        &self,
        request: Request<proto::SubscriberCountsRequest>,
    ) -> Result<Response<proto::SubscriberCountsAnswer>, Status> {
        let counts = self.0.local_subscriber_counts(request.into_inner()).await;
        counts.map(Response::new).map_err(unavailable)
    }

    /// Reports which clients of this node may still use a drained instance, after waiting up to a
    /// second for them. Starts no drain.
    async fn drain(
        &self,
        request: Request<proto::DrainRequest>,
    ) -> Result<Response<proto::DrainAnswer>, Status> {
        let request = request.into_inner();
        let drain = ActiveDrain {
            service: self.service(request.service.as_ref())?,
            address: Address {
                ip: request.ip.into(),
                port: decode_port(request.port)?,
                cluster: request.cluster.into(),
            },
            at: HybridTime(request.at),
            is_maintenance: request.maintenance,
        };

        let progress = self.0.drains().local_drain_progress(&drain).await;
        progress.map(Response::new).map_err(unavailable)
    }

    /// Returns the matching events from this node's flight recorder. Fails if that is off.
    async fn explain(
        &self,
        request: Request<proto::ExplainRequest>,
    ) -> Result<Response<proto::ExplainAnswer>, Status> {
        let request = request.into_inner();
        let service = match &request.service {
            Some(service) => Some(decode_service(Some(service)).map_err(invalid_message)?),
            None => None,
        };
        let filter = EventFilter {
            namespace: request.namespace,
            service,
            ip: request.ip,
            port: request.port.map(decode_port).transpose()?,
            since: request.since,
            limit: request.most.min(MAX_EVENTS as u64) as usize,
        };

        let denied = self.0.local_denials(&filter);
        let recorded = self.0.local_events(filter).await.map_err(unavailable)?;
        Ok(Response::new(proto::ExplainAnswer {
            events: recorded.events.iter().map(encode).collect(),
            begins: recorded.begins,
            cut: recorded.is_cut,
            denied,
            node: Some(encode_node(self.0.cluster().this.node)),
        }))
    }

    /// Lists this node's subscribers of a service, and which of them lack its newest list.
    async fn readers(
        &self,
        request: Request<proto::ReadersRequest>,
    ) -> Result<Response<proto::ReadersAnswer>, Status> {
        let proto::ReadersRequest { service, limit } = request.into_inner();
        let service = self.service(service.as_ref())?;
        self.0
            .local_push_status(&service, usize::try_from(limit).unwrap_or(usize::MAX))
            .map(Response::new)
            .map_err(unavailable)
    }

    /// Reports this node's connections and load. With `keep`, also asks the clients beyond that
    /// number to reconnect elsewhere.
    async fn connections(
        &self,
        request: Request<proto::ConnectionsRequest>,
    ) -> Result<Response<proto::ConnectionsAnswer>, Status> {
        Ok(Response::new(
            self.0.local_connections(request.get_ref()).await,
        ))
    }

    /// Lists the external identities that this node has seen.
    async fn identities(
        &self,
        _: Request<proto::IdentitiesRequest>,
    ) -> Result<Response<proto::IdentitiesAnswer>, Status> {
        Ok(Response::new(proto::IdentitiesAnswer {
            identities: self.0.local_identities(),
        }))
    }

    /// Lists this node's clients that use an old password, or that a change of access would hurt,
    /// cut to what fits into one response.
    async fn user_clients(
        &self,
        request: Request<proto::UserClientsRequest>,
    ) -> Result<Response<proto::UserClientsAnswer>, Status> {
        let query = UserClientQuery::decode(request.get_ref())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let clients = self
            .0
            .local_user_clients(query)
            .await
            .map_err(unavailable)?;

        let total = clients.len();
        let clients = take_what_fits(clients.into_iter(), prost::Message::encoded_len);
        Ok(Response::new(proto::UserClientsAnswer {
            cut: clients.len() < total,
            clients,
        }))
    }

    /// Finds this node's subscribing clients by address or application, as far as the request's
    /// user may read their services.
    async fn clients(
        &self,
        request: Request<proto::ClientsRequest>,
    ) -> Result<Response<proto::ClientsAnswer>, Status> {
        let request = request.into_inner();
        let roles = request.external_roles.into_iter().map(Into::into).collect();
        let visibility = match request.user {
            Some(user) => Visibility::User(Account::new(user.into(), roles)),
            None => Visibility::Everything,
        };
        let query = ClientQuery {
            text: request.text,
            ip: request.ip,
            visibility,
        };

        let clients = self.0.local_clients(query).await.map_err(unavailable)?;
        Ok(Response::new(proto::ClientsAnswer {
            clients: clients.into_iter().map(encode_client).collect(),
        }))
    }

    /// Counts the callers, and optionally the callees, of the requested services among this node's
    /// clients.
    async fn dependencies(
        &self,
        request: Request<proto::DependenciesRequest>,
    ) -> Result<Response<proto::DependenciesAnswer>, Status> {
        self.0
            .local_dependencies(request.into_inner())
            .await
            .map(Response::new)
            .map_err(unavailable)
    }

    /// Returns this node's samples of instances, connections and push latency over time.
    async fn load(
        &self,
        request: Request<proto::LoadRequest>,
    ) -> Result<Response<proto::LoadAnswer>, Status> {
        Ok(Response::new(self.0.local_load(request.get_ref())))
    }

    /// Says whether this node has a name that the calling node lacks.
    async fn lookup(
        &self,
        request: Request<proto::LookupRequest>,
    ) -> Result<Response<proto::LookupAnswer>, Status> {
        let found = self
            .0
            .local_lookup(request.get_ref())
            .map_err(unavailable)?;
        Ok(Response::new(proto::LookupAnswer { found }))
    }

    /// Lists this node's listeners of a config, or those at an address, cut to what fits into one
    /// response.
    async fn config_listeners(
        &self,
        request: Request<proto::ConfigListenersRequest>,
    ) -> Result<Response<proto::ConfigListenersAnswer>, Status> {
        let listeners = self.0.configs().local_listeners(request.into_inner());
        let total = listeners.len();
        let listeners = take_what_fits(listeners.into_iter(), prost::Message::encoded_len);
        Ok(Response::new(proto::ConfigListenersAnswer {
            cut: listeners.len() < total,
            listeners,
        }))
    }

    /// Lists the config listeners that left this node soon after a change.
    async fn departed_listeners(
        &self,
        request: Request<proto::DepartedListenersRequest>,
    ) -> Result<Response<proto::DepartedListenersAnswer>, Status> {
        let listeners = self
            .0
            .configs()
            .local_departed_listeners(request.get_ref().since);
        Ok(Response::new(proto::DepartedListenersAnswer {
            listeners: take_what_fits(listeners.into_iter().rev(), prost::Message::encoded_len),
        }))
    }

    /// Returns the matching entries of this node's audit log, as many as fit into one response.
    async fn audit(
        &self,
        request: Request<proto::AuditRequest>,
    ) -> Result<Response<proto::AuditAnswer>, Status> {
        let request = request.into_inner();
        let filter = AuditFilter {
            target: request.target.into(),
            user: request.user.into(),
            operation: request.operation.into(),
            namespace: request.namespace.into(),
            within: request.within,
            start_at: request.start_at,
            end_at: request.end_at,
            limit: usize::try_from(request.limit).unwrap_or(usize::MAX),
        };

        let trail = self
            .0
            .local_audit_trail(filter)
            .await
            .map_err(unavailable)?;
        let entries = trail
            .iter()
            .filter_map(|entry| serde_json::to_vec(entry).ok().map(Bytes::from));
        let entries = take_what_fits(entries, Bytes::len);
        Ok(Response::new(proto::AuditAnswer {
            cut: entries.len() < trail.len(),
            entries,
        }))
    }

    /// Runs the diagnostics of `roster doctor` on this node, and also reports its setting `auth`.
    async fn examine(
        &self,
        request: Request<proto::ExamineRequest>,
    ) -> Result<Response<proto::ExamineAnswer>, Status> {
        let language = Language::accepted(&request.into_inner().language);
        let findings = self
            .0
            .local_findings(language, true)
            .await
            .map_err(unavailable)?;
        Ok(Response::new(proto::ExamineAnswer {
            findings: findings.into_iter().map(encode_finding).collect(),
            auth: self.0.auth_settings(),
        }))
    }

    /// Reports the state of this node's bridges to other registries, and with `callers` which of
    /// its clients depend on them.
    async fn bridges(
        &self,
        request: Request<proto::BridgesRequest>,
    ) -> Result<Response<proto::BridgesAnswer>, Status> {
        let callers = if request.get_ref().callers {
            self.0
                .local_origin_callers()
                .map_err(|error| Status::unavailable(error.to_string()))?
        } else {
            Vec::new()
        };
        Ok(Response::new(proto::BridgesAnswer {
            reports: encode(&self.0.bridges.reports()),
            callers: encode(&callers),
        }))
    }

    /// Returns the hash of this node's instance lists, by which `roster doctor` detects divergence.
    async fn state(
        &self,
        _: Request<proto::StateRequest>,
    ) -> Result<Response<proto::StateAnswer>, Status> {
        let StateHash(hash) = self.0.state_hash();
        Ok(Response::new(proto::StateAnswer { hash }))
    }
}
