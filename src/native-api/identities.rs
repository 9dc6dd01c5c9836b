//! Lists, revokes and restores the external identities of single sign-on.

use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::{AccessOperation, ParamError, Revocation};
use roster_ops::names::nearest;
use roster_schema::{
    CHANGED, ChangeResponse, ErrorCode, IdentityList, NoInput, RestoreIdentityParams,
    RevokeIdentityRequest,
};

use crate::{accounts::prepare_access, not_blank, plans::Prepared};

/// The longest issuer with its subject.
const IDENTITY_BYTES: usize = 1_024;

/// Validates the name of an identity, and adds the issuer if it is missing.
fn full_name(context: &Context, text: &str) -> ApiResult<CompactString> {
    not_blank("identity", text)?;
    if text.len() > IDENTITY_BYTES {
        return Err(ParamError::Length("identity", IDENTITY_BYTES).into());
    }
    Ok(context.api.authorizer.identity_name(text)?)
}

/// `GET /roster/v1/access/identities`: the identities that any node has seen, or that were revoked.
pub(crate) async fn list(context: &Context, _: NoInput) -> ApiResult<IdentityList> {
    context.reader()?.committed_access()?;
    Ok(context.api.identities().await)
}

/// `POST /roster/v1/access/revocations`: rejects all tokens of an identity. An unknown identity is
/// an error, because access would otherwise stay unnoticed after a typing mistake.
pub(crate) async fn revoke(
    context: &Context,
    request: RevokeIdentityRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let identity = full_name(context, &request.identity)?;

    let entries = context.api.identities().await.identities;
    let display_name = match entries.iter().find(|entry| entry.identity == identity) {
        Some(entry) => entry.display_name.clone(),
        // Only the full name, because a display name or a wrong issuer would pass for a subject.
        None if request.force && identity == request.identity => CompactString::default(),
        None => {
            // People know the display name, and rarely the subject.
            let names = entries
                .iter()
                .flat_map(|entry| [&entry.identity, &entry.display_name]);
            let name = nearest(&request.identity, names.clone()).or(nearest(&identity, names));
            let meant = entries
                .iter()
                .find(|entry| name == Some(&entry.identity) || name == Some(&entry.display_name));
            return Err(ApiError::not_found(ErrorCode::IdentityNotFound)
                .with("identity", identity)
                .suggesting(meant.map(|entry| &entry.identity)));
        }
    };

    let revocation = Revocation {
        identity,
        display_name,
        restored: None,
    };
    let operation = AccessOperation::SetRevocation(revocation);
    Ok(prepare_access(context, operation, CHANGED))
}

/// `DELETE /roster/v1/access/revocations?identity=`: accepts the tokens that the provider issues
/// for a revoked identity from now on.
pub(crate) async fn restore(
    context: &Context,
    params: RestoreIdentityParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let identity = full_name(context, params.identity.required()?)?;

    context.api.group.catch_up().await?;
    let rules = context.api.authorizer.rules();
    let in_force = rules
        .revocations()
        .find(|revocation| revocation.identity == identity && revocation.restored.is_none())
        .cloned();
    let Some(mut revocation) = in_force else {
        return Err(ApiError::not_found(ErrorCode::IdentityNotRevoked).with("identity", identity));
    };

    revocation.restored = Some(context.api.connections.runtime().clock().now().wall);
    let operation = AccessOperation::SetRevocation(revocation);
    Ok(prepare_access(context, operation, CHANGED))
}
