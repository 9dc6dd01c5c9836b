//! Authenticates and authorizes gRPC requests.

use std::collections::HashMap;

use roster_auth::{AuthError, Authorized, Credentials, Principal, oidc::OidcError};
use roster_engine::acl::{OperationId, Protected};
use roster_model::{Sdk, limits};
use roster_runtime::{Quoted, connection::Connection};
use roster_wire as wire;
use roster_wire::{
    AiRequest, InstanceOperation, PersistentInstanceOperation, Request, RequestError, RequestType,
};

/// Decodes a request and checks its sender's permission. To save work, an unauthenticated request
/// is rejected before decoding if its type needs authentication or its body is long. The connection
/// records the session and any rejection.
pub(crate) fn authorize(
    principal: &Principal,
    connection: &Connection,
    kind: RequestType,
    body: &[u8],
) -> Result<Authorized<Request>, RequestError> {
    require_login(principal, kind, body)
        .map_err(|why| auth_rejection(&why, &connection.agent()))?;

    let request = wire::decode(kind, body)?;
    // These requests share their type with their opposites. Only the body tells them apart.
    let operation = match &request {
        Request::Instance(_, InstanceOperation::Deregister(_))
        | Request::PersistentInstance(_, PersistentInstanceOperation::Deregister { .. })
        | Request::Ai(AiRequest::DeregisterAgentEndpoints(..)) => OperationId::DeregisterInstance,
        Request::Subscribe {
            subscribe: false, ..
        } => OperationId::Unsubscribe,
        _ => operation(kind),
    };
    tracing::debug!(
        operation = operation.name(),
        about = %Quoted(&request.target()),
        "operation requested"
    );

    // The connection remembers sessions and rejections, so that it can be closed when a session is
    // revoked or a missing permission is granted.
    let authorized = if let Some(session) = principal.session() {
        connection.login().record(session);
        let target = request.target();
        let authorized = principal.authorize(operation, request);
        if authorized.is_err() {
            connection.login().reject(operation, target);
        }
        authorized
    } else {
        principal.authorize(operation, request)
    };
    authorized.map_err(|why| auth_rejection(&why, &connection.agent()))
}

/// Fails if the sender has no login, unless the request is both public and short.
fn require_login(principal: &Principal, kind: RequestType, body: &[u8]) -> Result<(), AuthError> {
    principal.require_login(operation(kind))?;
    if operation(kind) == OperationId::IsLive && body.len() > limits::STREAM_MESSAGE_BYTES {
        principal.require_login(OperationId::GetNodeState)?;
    }
    Ok(())
}

/// The operation whose permission a request of this type needs. Deregistering and unsubscribing
/// look like their opposites here, because only the body tells them apart. Unsupported types count
/// as the public `IsLive`.
fn operation(kind: RequestType) -> OperationId {
    match kind {
        RequestType::Instance
        | RequestType::BatchInstance
        | RequestType::PersistentInstance
        | RequestType::AgentEndpoint
        | RequestType::BatchAgentEndpoint => OperationId::RegisterInstance,
        RequestType::SubscribeService => OperationId::Subscribe,
        RequestType::ServiceQuery => OperationId::ListInstances,
        RequestType::ServiceList => OperationId::ListServiceNames,
        RequestType::NamingFuzzyWatch => OperationId::WatchServiceNames,
        RequestType::ConfigQuery => OperationId::GetConfig,
        RequestType::ConfigPublish => OperationId::PublishConfig,
        RequestType::ConfigRemove => OperationId::RemoveConfig,
        RequestType::ConfigBatchListen | RequestType::ConfigFuzzyWatch => {
            OperationId::ListenToConfigs
        }
        // The entry names the service of an endpoint. The handler checks the permission for that.
        RequestType::QueryMcpServer | RequestType::McpServerEndpoint => OperationId::GetMcpServer,
        RequestType::ReleaseMcpServer => OperationId::ReleaseMcpServer,
        RequestType::QueryAgentCard => OperationId::GetAgentCard,
        RequestType::ReleaseAgentCard => OperationId::ReleaseAgentCard,
        RequestType::ServerCheck
        | RequestType::HealthCheck
        | RequestType::NotImplemented(..)
        | RequestType::ClusterOnly(_) => OperationId::IsLive,
    }
}

/// The credentials of a request of this `kind`. Health checks have no token, whoever sends them. So
/// only the requests of applications can be anonymous, or each connection would be so.
pub(crate) fn credentials(
    kind: Option<RequestType>,
    headers: Option<&HashMap<String, String>>,
) -> Credentials<'_> {
    let login = login_in(headers);
    if kind.is_some_and(|kind| operation(kind).is_for_applications()) {
        login.of_application()
    } else {
        login
    }
}

/// The token, or else the user and password, in the headers of a Nacos payload.
fn login_in(headers: Option<&HashMap<String, String>>) -> Credentials<'_> {
    let header = |name| {
        headers
            .and_then(|headers| headers.get(name))
            .map(String::as_str)
            .filter(|text| !text.is_empty())
    };
    let bearer = || header("Authorization").and_then(|text| text.strip_prefix("Bearer "));
    match (header("accessToken").or_else(bearer), header("username")) {
        (Some(token), _) => Credentials::Token(token),
        (None, Some(user)) => Credentials::Password {
            user,
            password: header("password").unwrap_or_default(),
        },
        (None, None) if header("Authorization").or(header("password")).is_some() => {
            Credentials::Unusable
        }
        (None, None) => Credentials::None,
    }
}

/// Converts an authorization error to the response from which the client's SDK recovers. Java logs
/// in again only after a response of the type of the request. Go and Rust never repeat a
/// registration that was rejected in this way.
pub(super) fn auth_rejection(why: &AuthError, agent: &str) -> RequestError {
    if let AuthError::Node(_) | AuthError::Oidc(OidcError::Unavailable(_)) = why {
        return RequestError::retryable(RequestError::NOT_READY, why.to_string());
    }
    let sdk = Sdk::of(agent);
    let is_lasting = matches!(why, AuthError::Denied(_));
    let rejection = if sdk == Sdk::Rust || (sdk == Sdk::Go && !is_lasting) {
        RequestError::retryable
    } else {
        RequestError::for_caller
    };
    rejection(403, why.to_string())
}

#[cfg(test)]
mod tests {
    use roster_auth::TokenError;
    use roster_wire::ResponseShape;

    use super::*;

    #[test]
    fn each_sdk_is_rejected_in_the_form_from_which_it_recovers() {
        let (login, right) = (
            AuthError::Token(TokenError::Expired),
            AuthError::Denied(roster_engine::acl::Account::Local("ann".into())),
        );
        for (agent, expected) in [
            (
                "Nacos-Java-Client:v3.2.1",
                [ResponseShape::Typed, ResponseShape::Typed],
            ),
            (
                "Nacos-Go-Client:v2.3.5",
                [ResponseShape::Error, ResponseShape::Typed],
            ),
            (
                "Nacos-Rust-Client:0.8.3",
                [ResponseShape::Error, ResponseShape::Error],
            ),
            (
                "Nacos-Python-Client:v3.2.0",
                [ResponseShape::Typed, ResponseShape::Typed],
            ),
        ] {
            let shapes = [&login, &right].map(|why| auth_rejection(why, agent));
            assert_eq!(
                shapes.each_ref().map(|rejection| rejection.shape),
                expected,
                "{agent}"
            );
            assert!(
                shapes
                    .iter()
                    .all(|rejection| (rejection.result, rejection.code) == (500, 403)),
                "{agent}"
            );
        }
    }

    #[test]
    fn a_token_is_in_one_of_two_headers() {
        let login = |pairs: &[(&str, &str)]| {
            let headers: HashMap<String, String> = pairs
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect();
            format!("{:?}", login_in(Some(&headers)))
        };
        assert_eq!(login(&[("accessToken", "t")]), r#"Token("t")"#);
        assert_eq!(
            login(&[("accessToken", ""), ("Authorization", "Bearer t")]),
            r#"Token("t")"#
        );
        assert_eq!(
            login(&[("username", "ann"), ("password", "p")]),
            r#"Password { user: "ann", password: "p" }"#
        );
        assert_eq!(login(&[("ACCESSTOKEN", "t")]), "None");
        assert_eq!(login(&[("Authorization", "t")]), "Unusable");
        assert_eq!(login(&[("password", "p")]), "Unusable");
    }

    #[test]
    fn the_health_checks_of_a_user_are_not_anonymous() {
        for kind in RequestType::SERVED {
            let is_public = [RequestType::HealthCheck, RequestType::ServerCheck].contains(&kind);
            let is_anonymous = credentials(Some(kind), None) == Credentials::Anonymous;
            assert_eq!(is_anonymous, !is_public, "{kind:?}");
        }
    }
}
