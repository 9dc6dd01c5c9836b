//! Requests that read, publish, remove and listen to configs.

use roster_auth::Principal;
use roster_cluster::raft::GroupError;
use roster_engine::{
    acl::OperationId,
    node::{Input, NodeError},
};
use roster_model::{ChangedBy, ConfigError, ConfigOperation, Proposal, RegistryError, limits};
use roster_runtime::{Runtime, connection::Connection};
use roster_wire as wire;
use roster_wire::{Body, ConfigRequest, ListenContext, RequestError};

use crate::nacos::grpc::request::{AGENT, UnaryService, failed};

impl UnaryService {
    /// Performs a request to read, change, listen to or stop listening to configs. The caller has
    /// authorized it.
    pub(crate) async fn config(
        &self,
        request: ConfigRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        match request {
            ConfigRequest::Query { key, tag } => {
                let ask = |runtime: &Runtime| {
                    Ok(runtime.reader().committed_configs()?.query(
                        &key,
                        &connection.recipient(),
                        &tag,
                    ))
                };
                let config = self
                    .read(ask)
                    .await
                    .map_err(|rejection| refused(&rejection))?;
                if tag.is_empty() {
                    self.connections.listeners().record_read(
                        connection.id(),
                        &key,
                        config.as_ref().map_or("", |config| &config.md5),
                    );
                }
                wire::config(config.as_ref())
            }
            ConfigRequest::Change(operation) => self.change(principal, operation).await,
            ConfigRequest::Listen(configs) => self.listen(configs, connection, principal).await,
            ConfigRequest::Unlisten(configs) => {
                for some in configs.chunks(limits::LISTENED_AT_ONCE) {
                    let configs = some.iter().map(|one| one.key.clone()).collect();
                    self.handle(Input::Unlisten {
                        client: connection.id().clone(),
                        configs,
                    })?;
                }
                Ok(wire::changed_configs(std::iter::empty()))
            }
        }
    }

    /// Proposes publishing or removing a config to Raft, and records the authenticated sender as
    /// its author.
    async fn change(
        &self,
        principal: &Principal,
        mut operation: ConfigOperation,
    ) -> Result<Body, RequestError> {
        let by = match &mut operation {
            ConfigOperation::Publish { config, .. } => &mut config.changed,
            ConfigOperation::Remove { by, .. } => &mut **by,
        };
        *by = ChangedBy {
            author: by.author.clone(),
            ..principal.author()
        };
        let changed = principal
            .propose(&self.group, Proposal::Config(operation), AGENT)
            .await;
        changed.map_err(|failure| match failure {
            GroupError::Rejected(rejection) => refused(&rejection),
            other => failed(other),
        })?;
        Ok(wire::done())
    }

    /// Registers the client as a listener of these configs, and answers which of them differ from
    /// the MD5s that it sent. It registers before it compares, so that no change in between is
    /// missed. Configs that the user may not read are silently left out.
    async fn listen(
        &self,
        mut configs: Vec<ListenContext>,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        // A config that the user may not read is left out, because the others must still work.
        connection.login().listens = true;
        configs.retain(|one| principal.filter(OperationId::GetConfig, &one.key).is_some());
        for some in configs.chunks(limits::LISTENED_AT_ONCE) {
            self.handle(Input::Listen {
                client: connection.id().clone(),
                recipient: connection.recipient(),
                configs: some.to_vec(),
            })?;
        }
        let known = self
            .read(|runtime| runtime.reader().committed_configs())
            .await;
        let known = known.map_err(|rejection| refused(&rejection))?;
        let client = connection.recipient();
        Ok(wire::changed_configs(configs.iter().filter(|one| {
            known.served_md5(&one.key, &client) != one.md5
        })))
    }
}

/// Converts an error of the engine for a config request: 503 if a retry can help, 500 for a failed
/// compare-and-set, and 400 otherwise.
fn refused(rejection: &NodeError) -> RequestError {
    match rejection {
        // Not 300, which means that the config does not exist. SDKs try again after this type of
        // response.
        NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late => {
            RequestError::state(503, rejection.to_string())
        }
        NodeError::Registry(RegistryError::Config(ConfigError::Changed(..))) => {
            RequestError::typed(500, ConfigError::CHANGED_IN_NACOS)
        }
        _ => RequestError::typed(400, rejection.to_string()),
    }
}
