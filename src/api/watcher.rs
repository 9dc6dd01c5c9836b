//! Authenticates the gRPC streams that watch services: xDS, and Roster's own watch.

use std::sync::Arc;

use axum::http::{Extensions, HeaderMap};
use roster_auth::{AuthError, Authorizer, Credentials, Principal, oidc::OidcError};
use roster_engine::acl::{AccessTarget, OperationId};
use roster_runtime::connection::Connection;
use tonic::Status;

use crate::http::caller::has_login_header;

/// Authenticates the sender of a watch or an xDS stream by the token in the gRPC metadata, and
/// checks that it may watch.
pub(crate) async fn authorize(
    authorizer: &Arc<Authorizer>,
    metadata: &HeaderMap,
    extensions: &Extensions,
) -> Result<Principal, Status> {
    let connection = extensions
        .get::<Arc<Connection>>()
        .ok_or_else(|| Status::internal("no connection"))?;
    let credentials = credentials(metadata).of_application();
    let principal = authorizer
        .authenticate(credentials, connection.peer().ip())
        .await;
    connection.memory().charge_to(&principal.quota_key());

    match principal.authorize(OperationId::WatchServices, AccessTarget::Server) {
        Ok(_) => Ok(principal),
        Err(why) if is_outage(&why) => Err(Status::unavailable(why.to_string())),
        Err(why) => Err(Status::unauthenticated(why.to_string())),
    }
}

/// Whether the credentials could not be checked, because the node, the Raft group or the provider
/// of single sign-on is unavailable. The same credentials may work later.
fn is_outage(error: &AuthError) -> bool {
    matches!(
        error,
        AuthError::Node(_) | AuthError::Group(_) | AuthError::Oidc(OidcError::Unavailable(_))
    )
}

/// What the metadata of a call says about its sender. Streams take only tokens.
fn credentials(metadata: &HeaderMap) -> Credentials<'_> {
    match token(metadata) {
        Some(token) => Credentials::Token(token),
        None if has_login_header(metadata) => Credentials::Unusable,
        None => Credentials::None,
    }
}

/// The token in the metadata of a call: in `accesstoken`, or else as a bearer token.
fn token(metadata: &HeaderMap) -> Option<&str> {
    if let Some(value) = metadata.get("accesstoken")
        && let Ok(token) = value.to_str()
        && !token.is_empty()
    {
        return Some(token);
    }
    let authorization = metadata.get("authorization")?.to_str().ok()?;
    authorization.strip_prefix("Bearer ")
}
