//! Finds the clients on all nodes that still use an old password, or that a change of users, roles
//! or permissions would hurt.

use std::collections::BTreeMap;

use roster_auth::{Principal, UserClient};
use roster_model::{CommittedChange, Millis};
use roster_schema::{Rotation, RotationClient, RotationList};
use roster_wire::{
    proto::operator as proto,
    raft::{DecodeError, decode, decode_value, encode, encode_value},
};

use crate::{MissingNodes, Ops, OpsError, blocking::run_blocking};

/// Which clients to find.
pub(crate) enum UserClientQuery {
    /// Those that use an old password.
    WithOldPassword,
    /// Those that these changes would hurt. Each is about another key.
    HurtBy(Vec<CommittedChange>),
}

/// The clients that the nodes have found.
pub(crate) struct FoundUserClients {
    pub(crate) clients: Vec<proto::UserClient>,
    /// Whether a node has more clients than it could send.
    pub(crate) is_truncated: bool,
    pub(crate) missing: MissingNodes,
}

impl UserClientQuery {
    fn encode(&self) -> proto::UserClientsRequest {
        let mut request = proto::UserClientsRequest::default();
        let Self::HurtBy(changes) = self else {
            request.old_passwords = true;
            return request;
        };

        for change in changes {
            match change {
                CommittedChange::Put(value) => request.values.push(encode_value(value)),
                CommittedChange::Gone(key) => request.removed_keys.push(encode(key)),
                // Only changes of services name their requester.
                CommittedChange::Requested(..) => {}
            }
        }
        request
    }

    pub(crate) fn decode(request: &proto::UserClientsRequest) -> Result<Self, DecodeError> {
        if request.old_passwords {
            return Ok(Self::WithOldPassword);
        }

        let mut changes = Vec::new();
        for value in &request.values {
            changes.push(CommittedChange::Put(decode_value(value)?));
        }
        for key in &request.removed_keys {
            changes.push(CommittedChange::Gone(decode(key)?));
        }
        Ok(Self::HurtBy(changes))
    }
}

fn encode_client(client: UserClient) -> proto::UserClient {
    proto::UserClient {
        user: client.user.into(),
        password_expires_at: client.password_expires_at,
        address: client.address.into(),
        app: client.app.into(),
        agent: client.agent.into(),
        connected: client.is_connected,
        instances: client.instances as u64,
        last_seen_at: client.last_seen_at,
    }
}

/// Adds up the clients with the same address, application and SDK. A program has several
/// connections, and sends its requests over HTTP to several nodes.
fn merge_programs(clients: Vec<proto::UserClient>) -> Vec<RotationClient> {
    let mut programs = BTreeMap::new();
    for client in clients {
        let program = programs
            .entry((client.address, client.app, client.agent))
            .or_insert_with_key(|(address, app, agent)| RotationClient {
                address: address.clone(),
                app: app.clone(),
                agent: agent.clone(),
                ..RotationClient::default()
            });
        program.connections += u64::from(client.connected);
        program.instance_count += client.instances;
        program.last_seen_at = program.last_seen_at.max(client.last_seen_at);
    }
    programs.into_values().collect()
}

impl Ops {
    /// Lists the old passwords that are still valid, each with its clients on all nodes. The caller
    /// must have checked that `principal` may see them.
    pub async fn rotations(&self, principal: &Principal) -> Result<RotationList, OpsError> {
        let mut by_password = BTreeMap::<(String, Millis), Vec<proto::UserClient>>::new();
        for user in self.authorizer.rules().users_in_rotation() {
            for old in &user.old_passwords {
                by_password.insert((user.name.to_string(), old.expires_at), Vec::new());
            }
        }
        if by_password.is_empty() {
            return Ok(RotationList::default());
        }

        let query = UserClientQuery::WithOldPassword;
        let found = self.find_user_clients(principal, query).await?;
        for client in found.clients {
            if let Some(expires_at) = client.password_expires_at {
                let password = (client.user.clone(), expires_at);
                by_password.entry(password).or_default().push(client);
            }
        }

        let mut rotations = Vec::new();
        for ((user, expires_at), clients) in by_password {
            rotations.push(Rotation {
                user: user.into(),
                expires_at,
                clients: merge_programs(clients),
            });
        }
        Ok(RotationList {
            rotations,
            truncated: found.is_truncated,
            unresponsive_nodes: found.missing.silent,
            down_nodes: found.missing.down,
        })
    }

    /// Asks all nodes for their clients that match a query of `principal`.
    pub(crate) async fn find_user_clients(
        &self,
        principal: &Principal,
        query: UserClientQuery,
    ) -> Result<FoundUserClients, OpsError> {
        let others = self.other_nodes();
        let request = query.encode();
        let local = async {
            // A scan of all clients is costly, so callers are scheduled fairly.
            let _permit = self.scan_queue.acquire(principal.quota_key()).await;
            self.local_user_clients(query).await
        };
        let (own, answers) = tokio::join!(local, others.gather(request));

        let is_truncated = answers.iter().any(|(_, answer)| answer.cut);
        let responses = answers
            .into_iter()
            .map(|(node, answer)| (node, answer.clients))
            .collect();
        let (clients, missing) = others.merge(own?, responses).split();
        Ok(FoundUserClients {
            clients,
            is_truncated,
            missing,
        })
    }

    /// The clients of this node that match a query. Scans all connections, so it runs on a blocking
    /// thread.
    pub(crate) async fn local_user_clients(
        &self,
        query: UserClientQuery,
    ) -> Result<Vec<proto::UserClient>, OpsError> {
        let authorizer = self.authorizer.clone();
        let connections = self.connections.clone();
        let scan = run_blocking(move || match query {
            UserClientQuery::WithOldPassword => authorizer.old_password_clients(&connections),
            UserClientQuery::HurtBy(changes) => authorizer.clients_hurt_by(&connections, &changes),
        });

        let clients = scan.await.map_err(|_| OpsError::Search)?;
        Ok(clients.into_iter().map(encode_client).collect())
    }
}
