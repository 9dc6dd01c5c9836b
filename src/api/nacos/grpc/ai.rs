//! Requests to the MCP and A2A registries.

use roster_auth::{AuthError, Principal, Writer};
use roster_cluster::raft::GroupError;
use roster_engine::{
    acl::{OperationId, Protected},
    node::{Input, NodeError, WriteOperation},
};
use roster_model::{EntryKind, EntryName, Instance, Published, Release, ServiceKey};
use roster_ops::ai::{AiError, AiOps, EntrySelector, ReleaseMode};
use roster_runtime::connection::Connection;
use roster_wire as wire;
use roster_wire::{AiRequest, Body, MCP_VERSION_LABEL, RequestError, ResponseShape};
use serde_json::json;

use crate::nacos::grpc::{
    authorization::auth_rejection,
    request::{AGENT, UnaryService},
};

impl UnaryService {
    /// Performs a request that the caller has authorized. All errors have the response type of the
    /// request, because an `ErrorResponse` makes the Java SDK fail its next calls too.
    pub(super) async fn ai(
        &self,
        request: AiRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        let answer = self.perform_ai(request, connection, principal).await;
        let body = answer.map_err(|error| RequestError {
            shape: ResponseShape::Typed,
            result: 500,
            ..error
        })?;

        // The client would close its connection if it got a longer response.
        let limit = connection.message_limit();
        if !wire::fits_message(&body, limit) {
            let bytes = body.len();
            let why =
                format!("The entry takes {bytes} bytes, and this client reads {limit} at most.");
            return Err(RequestError::for_caller(500, why));
        }
        Ok(body)
    }

    fn registries<'a>(&'a self, principal: &'a Principal) -> AiOps<'a> {
        AiOps::new(self.runtime(), &*self.group, principal)
    }

    async fn perform_ai(
        &self,
        request: AiRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        let operation = match request {
            AiRequest::Query {
                name,
                version,
                registration,
            } => {
                let member = match name.kind {
                    EntryKind::McpServer => "mcpServerDetailInfo",
                    EntryKind::Agent => "agentCardDetailInfo",
                };
                let address = connection.recipient().address;
                let registry = self.registries(principal).for_caller(&address);
                let selector = EntrySelector::Name(name);
                let detail = registry
                    .detail(&selector, version.as_deref(), registration)
                    .await;
                let detail = detail.map_err(ai_error)?;
                return Ok(wire::ai_response(member, &detail.to_json()));
            }
            AiRequest::Release(release) => return self.release(&release, principal).await,

            AiRequest::RegisterMcpEndpoint {
                name,
                version,
                mut instance,
            } => {
                let registry = self.registries(principal);
                let found = registry.service_of_version(&name, version.as_deref()).await;
                let (version, service) = found.map_err(ai_error)?;
                authorize(
                    principal,
                    connection,
                    OperationId::RegisterInstance,
                    &service,
                )?;

                instance.metadata = instance.metadata.with(MCP_VERSION_LABEL, &version);
                let register = WriteOperation::Register(Published::One(*instance));
                self.write(connection, service, register).await?;
                "registerEndpoint"
            }
            AiRequest::DeregisterMcpEndpoint {
                name,
                version,
                instance,
            } => {
                self.deregister_mcp_endpoint(
                    &name,
                    version.as_deref(),
                    instance,
                    connection,
                    principal,
                )
                .await?;
                "deregisterEndpoint"
            }

            AiRequest::RegisterAgentEndpoints(service, published) => {
                let operation = match published {
                    Published::One(_) => "registerEndpoint",
                    Published::Batch(_) => "batchRegisterEndpoint",
                };
                let register = WriteOperation::Register(published);
                self.write(connection, service, register).await?;
                operation
            }
            AiRequest::DeregisterAgentEndpoints(service, instance) => {
                self.deregister(connection, service, Some(instance)).await?;
                "deregisterEndpoint"
            }
        };
        Ok(text_response("type", operation))
    }

    async fn release(
        &self,
        release: &Release,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        let Release { name, version, .. } = release;
        let operation = match name.kind {
            EntryKind::McpServer => OperationId::ReleaseMcpServer,
            EntryKind::Agent => OperationId::ReleaseAgentCard,
        };
        let params = json!({"name": name.name, "version": version});
        let writer = Writer::new(&self.group, principal, operation, AGENT, params);

        let entries = self.registries(principal).writer(&writer);
        let key = entries
            .release(release, ReleaseMode::Add)
            .await
            .map_err(ai_error)?;
        Ok(match name.kind {
            EntryKind::McpServer => text_response("mcpId", &key.id),
            EntryKind::Agent => wire::done(),
        })
    }

    /// Removes an endpoint from one version, or from all versions, as the Java SDK asks for. Other
    /// endpoints of the connection stay.
    async fn deregister_mcp_endpoint(
        &self,
        name: &EntryName,
        version: Option<&str>,
        instance: Box<Instance>,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<(), RequestError> {
        let registry = self.registries(principal);
        let services = match version {
            Some(_) => vec![
                registry
                    .service_of_version(name, version)
                    .await
                    .map_err(ai_error)?
                    .1,
            ],
            None => registry.services(name).await.map_err(ai_error)?,
        };

        let client = self.runtime().reader().views().client(connection.id());
        let mut published = client.map(|client| client.publishes).unwrap_or_default();
        published.retain(|(service, published)| {
            let mut instances = published.instances().iter();
            services.contains(service) && instances.any(|one| one.address() == instance.address())
        });
        for (service, _) in &published {
            authorize(
                principal,
                connection,
                OperationId::DeregisterInstance,
                service,
            )?;
        }
        for (service, _) in published {
            self.deregister(connection, ServiceKey::clone(&service), None)
                .await?;
        }

        // A lease may still hold the endpoint of an earlier connection.
        for service in services {
            if let Some(service) = principal.filter(OperationId::DeregisterInstance, service) {
                self.handle(Input::DeregisterHeld {
                    client: connection.id().clone(),
                    service: service.into_inner(),
                    instance: instance.clone(),
                })?;
            }
        }
        Ok(())
    }
}

/// Checks the permission for the service of an MCP server, which only its entry names.
fn authorize(
    principal: &Principal,
    connection: &Connection,
    operation: OperationId,
    service: &ServiceKey,
) -> Result<(), RequestError> {
    principal
        .authorize(operation, service)
        .map(drop)
        .map_err(|why| {
            connection.login().reject(operation, service.target());
            auth_rejection(&why, AGENT)
        })
}

/// The Nacos error for a request that has failed.
fn ai_error(error: AiError) -> RequestError {
    let why = error.to_string();
    let code = match error {
        AiError::NoEntry(..) | AiError::NoVersion(..) => 404,
        AiError::Invalid(_) => 400,
        AiError::Conflict(_) | AiError::VersionExists(..) => 409,
        AiError::Damaged(_) => 500,
        AiError::Unconfirmed | AiError::Auth(AuthError::Node(_)) => 503,
        AiError::Auth(AuthError::Group(GroupError::Rejected(NodeError::Registry(_)))) => 400,
        AiError::Auth(AuthError::Group(failure)) => failure.status().as_u16().into(),
        AiError::Auth(denial) => return auth_rejection(&denial, AGENT),
    };
    RequestError::for_caller(code, why)
}

/// A successful response with one more member, which is a string.
fn text_response(member: &str, text: &str) -> Body {
    wire::ai_response(member, json!(text).to_string().as_bytes())
}
