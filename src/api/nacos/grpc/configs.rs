//! Requests that read, publish, remove and listen to configs.

use roster_auth::Principal;
use roster_engine::{
    acl::OperationId,
    node::{Input, NodeError},
};
use roster_model::{
    ChangedBy, ConfigError, ConfigKey, ConfigOperation, Proposal, RegistryError, limits,
};
use roster_runtime::connection::Connection;
use roster_wire as wire;
use roster_wire::{
    Body, BodyParts, Compression, ConfigRequest, ContentForm, ListenContext, RequestError,
};

use crate::nacos::grpc::request::{UnaryService, write};

impl UnaryService {
    /// Performs a request to read, change, listen to or stop listening to configs. The caller has
    /// authorized it.
    pub(crate) async fn config(
        &self,
        request: ConfigRequest,
        connection: &Connection,
        principal: &Principal,
        compression: Compression,
    ) -> Result<BodyParts, RequestError> {
        let body = match request {
            ConfigRequest::Query { key, tag } => {
                return self.query_config(&key, &tag, connection, compression).await;
            }
            ConfigRequest::Change(operation) => self.change(principal, operation).await,
            ConfigRequest::Listen(configs) => self.listen(configs, connection, principal).await,
            ConfigRequest::Unlisten(configs) => {
                for batch in configs.chunks(limits::LISTENED_AT_ONCE) {
                    let configs = batch.iter().map(|config| config.key.clone()).collect();
                    self.handle(Input::Unlisten {
                        client: connection.id().clone(),
                        configs,
                    })?;
                }
                Ok(wire::changed_configs(std::iter::empty()))
            }
        };
        body.map(Into::into)
    }

    /// Answers with the config, or the gray release of it, that this client gets.
    async fn query_config(
        &self,
        key: &ConfigKey,
        tag: &str,
        connection: &Connection,
        compression: Compression,
    ) -> Result<BodyParts, RequestError> {
        let (policy, committed) = self
            .read_when_ready(|runtime| {
                let reader = runtime.reader();
                Ok((reader.policy(), reader.committed_configs()?))
            })
            .await
            .map_err(|rejection| config_rejection(&rejection))?;
        let config = committed.query(key, &connection.recipient(), tag);

        // After a retryable error the SDK would reconnect, once for each optional config.
        if config.is_none() && connection.profile().tolerates_config_errors {
            policy
                .check_missing_config()
                .map_err(|error| RequestError::for_caller(503, error.to_string()))?;
        }

        // Record what was served, so that operators can see which content a listener has. A tag in
        // the request may select another release than the listener gets, so skip such reads.
        if tag.is_empty() {
            let md5 = config.as_ref().map_or("", |config| &config.md5);
            self.connections
                .listeners()
                .record_read(connection.id(), key, md5);
        }
        let runtime = self.connections.runtime();
        wire::config(config.as_ref(), |config| {
            let (views, now) = (runtime.reader().views(), runtime.clock().tick());
            views.content(now, config, ContentForm::Json, compression)
        })
    }

    /// Proposes publishing or removing a config to Raft. The change records the authenticated user,
    /// address and time, and next to them the author that the request claims (`src_user`).
    async fn change(
        &self,
        principal: &Principal,
        mut operation: ConfigOperation,
    ) -> Result<Body, RequestError> {
        let id = match operation {
            ConfigOperation::Publish { .. } => OperationId::PublishConfig,
            ConfigOperation::Remove { .. } => OperationId::RemoveConfig,
        };

        let by = operation.changed_by_mut();
        // Nobody verifies the claimed author and the message. All other fields come from this node.
        *by = ChangedBy {
            author: std::mem::take(&mut by.author),
            message: std::mem::take(&mut by.message),
            ..principal.author()
        };

        let change = Proposal::Config(operation);
        write(&self.group, principal, id, change, config_rejection).await?;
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
        // This flag gets the connection closed when the user's permissions change. The client then
        // sends its list again, including the configs that are left out below.
        connection.login().listens = true;

        // A config that the user may not read is left out, because the others must still work.
        configs.retain(|config| {
            principal
                .filter(OperationId::GetConfig, &config.key)
                .is_some()
        });

        for batch in configs.chunks(limits::LISTENED_AT_ONCE) {
            self.handle(Input::Listen {
                client: connection.id().clone(),
                recipient: connection.recipient(),
                configs: batch.to_vec(),
            })?;
        }

        let recipient = connection.recipient();
        let comparing = self.read_when_ready(|runtime| {
            let reader = runtime.reader();
            let mut outdated = Vec::new();
            for config in &configs {
                if reader.is_config_outdated(&config.key, &recipient, &config.md5)? {
                    outdated.push(config);
                }
            }
            Ok(outdated)
        });
        let outdated = comparing
            .await
            .map_err(|rejection| config_rejection(&rejection))?;
        Ok(wire::changed_configs(outdated.into_iter()))
    }
}

/// Converts an error of the engine for a config request: 503 if a retry can help, 500 for a failed
/// compare-and-set, and 400 otherwise.
fn config_rejection(rejection: &NodeError) -> RequestError {
    match rejection {
        // Not 300, which means that the config does not exist. SDKs try again after this type of
        // response.
        NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late => {
            RequestError::retryable(503, rejection.to_string())
        }
        NodeError::Registry(RegistryError::Config(ConfigError::Changed(..))) => {
            RequestError::for_caller(500, ConfigError::CHANGED_IN_NACOS)
        }
        _ => RequestError::for_caller(400, rejection.to_string()),
    }
}
