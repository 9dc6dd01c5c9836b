//! Roster's own operations on access: refusals, the audit trail, logins, logouts, and the key for
//! tokens.

use base64::{Engine, prelude::BASE64_STANDARD};
use roster_auth::{Authorizer, IssuedToken, KEY_BYTES, audit::AuditFilter, oidc::DevicePoll};
use roster_ops::audit::AuditReport;
use roster_schema::{
    ChangeResponse, DeviceLogin, DevicePollRequest, DevicePollResponse, ErrorCode, LoginRequest,
    LoginResponse, LogoutResponse, RefusedRequests, TokenKeyRequest,
};

use crate::http::{ApiError, ApiResult, bad_request, context::Context};

/// `GET /roster/v1/access/refusals`: lists which requests were refused lately, the newest first.
/// With `auth = observe`, these are the requests that would have been refused.
pub(crate) async fn refusals(context: &Context) -> ApiResult<Vec<RefusedRequests>> {
    let refusals = context
        .api
        .authorizer
        .refusals()
        .into_iter()
        .map(|refusal| RefusedRequests {
            why: refusal.why.to_string(),
            operation: refusal.operation.name().into(),
            target: refusal.target,
            from: refusal.from,
            count: refusal.count,
            last: refusal.last,
        });
    Ok(refusals.collect())
}

/// `GET /roster/v1/access/audit?target=&user=&operation=&within=&limit=`: lists changes that people
/// and tools made, the newest first. Each node has the changes that were requested from it, so this
/// asks all nodes. Those that do not answer are named.
pub(crate) async fn changes(context: &Context) -> ApiResult<AuditReport> {
    let Context { api, params, .. } = context;
    let [target, user, operation] =
        ["target", "user", "operation"].map(|name| params.text(name).into());
    let within = params.number("within")?.unwrap_or(0);
    let limit = params.number("limit")?.unwrap_or(0);
    Ok(api
        .audit_trail(AuditFilter {
            target,
            user,
            operation,
            within,
            limit,
        })
        .await?)
}

/// `POST /roster/v1/access/key`: signs tokens with another key from now on, either a random one or
/// the given one. With the key of a Nacos cluster, the tokens of that cluster are valid here. Old
/// tokens stay valid unless `revoke` is true.
pub(crate) async fn change_key(
    context: &Context,
    asked: TokenKeyRequest,
) -> ApiResult<ChangeResponse> {
    let Context { api, .. } = context;
    let key = match asked.key {
        Some(key) => BASE64_STANDARD.decode(key.trim()).map_err(bad_request)?,
        None => Authorizer::random_key()
            .map_err(ApiError::unavailable)?
            .to_vec(),
    };
    if key.len() < KEY_BYTES {
        return Err(bad_request(format!(
            "the key must have {KEY_BYTES} bytes or more"
        )));
    }
    if asked.revoke
        && api.authorizer.rules().keys().is_some_and(|keys| {
            *keys.current == *key || keys.previous.iter().any(|(old, _)| **old == *key)
        })
    {
        return Err(bad_request(
            "this key is in use; to revoke its tokens, set another one",
        ));
    }
    context
        .change_access(api.authorizer.new_key(key, asked.revoke))
        .await
}

/// `POST /roster/v1/access/logout`: revokes the request's token on all nodes, through Raft. Fails
/// with status 409 if the request was not authenticated by a token.
pub(crate) async fn log_out(context: &Context) -> ApiResult<LogoutResponse> {
    let Some(logout) = context
        .principal
        .session()
        .and_then(|session| context.api.authorizer.log_out(session))
    else {
        return Err(ApiError::conflict(ErrorCode::Conflict)
            .because("this request was not authorized by a token"));
    };
    context.change_access(logout).await?;
    Ok(LogoutResponse { logged_out: true })
}

fn login_response(
    IssuedToken {
        token,
        user,
        lifetime,
        ..
    }: IssuedToken,
) -> LoginResponse {
    LoginResponse {
        token,
        user,
        expires_in: lifetime,
    }
}

/// `POST /roster/v1/access/login`: checks a password, and returns a token. Unlike the login of
/// Nacos, a wrong password is an error even while authentication is off.
pub(crate) async fn log_in(context: &Context, asked: LoginRequest) -> ApiResult<LoginResponse> {
    Ok(login_response(
        context
            .api
            .authorizer
            .log_in(&asked.user, &asked.password, &context.principal)
            .await?,
    ))
}

/// `POST /roster/v1/access/login/device`: begins a sign-in at the provider of single sign-on.
pub(crate) async fn begin_device_login(context: &Context) -> ApiResult<DeviceLogin> {
    let begun = context
        .api
        .authorizer
        .begin_device_login(&context.principal)
        .await?;
    let page = begun
        .verification_uri_complete()
        .map_or(&**begun.verification_uri(), |with_code| with_code.secret());
    Ok(DeviceLogin {
        device_code: begun.device_code().secret().clone(),
        user_code: begun.user_code().secret().clone(),
        verification_uri: page.clone(),
        interval: begun.interval().as_secs(),
        expires_in: begun.expires_in().as_secs(),
    })
}

/// `POST /roster/v1/access/login/device/token`: asks the provider whether that sign-in is complete.
pub(crate) async fn poll_device_login(
    context: &Context,
    asked: DevicePollRequest,
) -> ApiResult<DevicePollResponse> {
    Ok(
        match context
            .api
            .authorizer
            .poll_device_login(&asked.device_code, &context.principal)
            .await?
        {
            DevicePoll::Pending => DevicePollResponse {
                login: None,
                slow_down: false,
            },
            DevicePoll::SlowDown => DevicePollResponse {
                login: None,
                slow_down: true,
            },
            DevicePoll::Done(token) => DevicePollResponse {
                login: Some(login_response(token)),
                slow_down: false,
            },
        },
    )
}
