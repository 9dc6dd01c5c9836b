//! Roster's own operations on access: rejections, the audit log, logins, logouts, and the key for
//! tokens.

use base64::{Engine, prelude::BASE64_STANDARD};
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::{Authorizer, IssuedToken, KEY_BYTES, audit::AuditFilter, oidc::DevicePoll};
use roster_model::Proposal;
use roster_ops::audit::AuditReport;
use roster_schema::{
    AuditParams, CHANGED, ChangeResponse, DeviceLogin, DevicePollRequest, DevicePollResponse,
    ErrorCode, LoginRequest, LoginResponse, NoInput, RejectedRequests, RejectionList,
    TokenKeyRequest,
};

use crate::{
    plans::{Prepared, commit, propose_all},
    resolve,
};

/// `GET /roster/v1/access/rejections`: lists which requests were rejected lately, the newest first.
/// With `auth = observe`, these are the requests that would have been rejected.
pub(crate) async fn rejections(context: &Context, _: NoInput) -> ApiResult<RejectionList> {
    let rejections = context
        .api
        .authorizer
        .rejections()
        .into_iter()
        .map(|rejection| RejectedRequests {
            message: rejection.why.to_string(),
            operation: rejection.operation.name().into(),
            target: rejection.target,
            from: rejection.from,
            count: rejection.count,
            last_rejected_at: rejection.last,
        });
    Ok(RejectionList {
        rejections: rejections.collect(),
    })
}

/// `GET /roster/v1/access/audit?target=&user=&operation=&namespace=&withinMillis=&startAt=&endAt=`:
/// lists changes that people and tools made, the newest first. Asks all nodes, and says what is
/// missing.
pub(crate) async fn audit_entries(
    context: &Context,
    params: AuditParams,
) -> ApiResult<AuditReport> {
    // As elsewhere, `*` stands for all namespaces.
    let namespace = params.namespace.non_empty().filter(|id| *id != "*");
    let filter = AuditFilter {
        target: params.target.as_str().into(),
        user: params.user.as_str().into(),
        operation: params.operation.as_str().into(),
        namespace: namespace.unwrap_or_default().into(),
        within: params.within_millis.parse()?.unwrap_or(0),
        start_at: params.start_at.parse()?.unwrap_or(0),
        end_at: params.end_at.parse()?,
        limit: params.limit.parse()?.unwrap_or(0),
    };
    let now = context.api.connections.runtime().clock().now().wall;
    if filter.end_at.is_some_and(|end| end < filter.start(now)) {
        return Err(bad_request("the period ends before it starts"));
    }

    let report = context
        .api
        .audit_trail(filter.clone(), context.language())
        .await?;
    if report.changes.is_empty() {
        resolve::audit_filter(context, &filter).await?;
    }
    Ok(report)
}

/// `POST /roster/v1/access/token-key`: signs tokens with another key from now on, either a random
/// one or the given one. With the key of a Nacos cluster, the tokens of that cluster are valid
/// here. Old tokens stay valid unless `revoke` is true.
pub(crate) async fn change_key(
    context: &Context,
    request: TokenKeyRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let Context { api, .. } = context;
    let key = match request.key {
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
    if is_published_key(&key) {
        return Err(bad_request(
            "this key is an example from the Nacos documentation, so anybody could sign an \
             admin's token. Keep Roster's own key: clients then log in again",
        ));
    }
    if request.revoke && is_key_in_use(&api.authorizer, &key) {
        return Err(bad_request(
            "this key is in use; to revoke its tokens, set another one",
        ));
    }

    let revoke = request.revoke;
    let proposals = vec![Proposal::Access(api.authorizer.new_key(key, revoke))];
    Ok(Prepared::new(proposals, move |proposals| async move {
        if revoke {
            // Sessions from before the first key end with it, so the new one must be the second.
            api.authorizer.ensure_signing_key().await?;
        }
        propose_all(context, proposals).await?;
        Ok(CHANGED)
    }))
}

/// Whether `key` is the example of the Nacos documentation, or the default of older releases, which
/// people shorten or extend to valid Base64.
fn is_published_key(key: &[u8]) -> bool {
    const OLD_DEFAULT: &str = "SecretKey01234567890123456789012";
    key == b"ThisIsMyCustomSecretKey012345678"
        || key.starts_with(OLD_DEFAULT.as_bytes())
        || BASE64_STANDARD.encode(key).starts_with(OLD_DEFAULT)
}

/// Whether `key` is the current key for tokens, or a previous one that is still stored.
fn is_key_in_use(authorizer: &Authorizer, key: &[u8]) -> bool {
    let rules = authorizer.rules();
    let Some(keys) = rules.keys() else {
        return false;
    };
    keys.all().any(|stored| stored == key)
}

/// `POST /roster/v1/access/logout`: revokes the request's token on all nodes, through Raft. Fails
/// with status 409 if the request was not authenticated by a token.
pub(crate) async fn log_out(context: &Context, _: NoInput) -> ApiResult<ChangeResponse> {
    let Some(logout) = context
        .principal
        .session()
        .and_then(|session| context.api.authorizer.log_out(session))
    else {
        return Err(ApiError::conflict(ErrorCode::Conflict)
            .because("this request was not authorized by a token"));
    };
    commit(context, Proposal::Access(logout)).await
}

fn login_response(issued: IssuedToken) -> LoginResponse {
    LoginResponse {
        token: issued.token,
        user: issued.user,
        display_name: issued.display_name,
        expires_in: issued.lifetime,
    }
}

/// `POST /roster/v1/access/login`: checks a password, and returns a token. Unlike the login of
/// Nacos, a wrong password is an error even while authentication is off.
pub(crate) async fn log_in(context: &Context, request: LoginRequest) -> ApiResult<LoginResponse> {
    let authorizer = &context.api.authorizer;
    let issued = authorizer
        .log_in(&request.user, &request.password, &context.principal)
        .await?;
    Ok(login_response(issued))
}

/// `POST /roster/v1/access/login/device`: begins a sign-in at the provider of single sign-on.
pub(crate) async fn begin_device_login(context: &Context, _: NoInput) -> ApiResult<DeviceLogin> {
    let (begun, device_code) = context
        .api
        .authorizer
        .begin_device_login(&context.principal)
        .await?;
    let page = begun
        .verification_uri_complete()
        .map_or(&**begun.verification_uri(), |with_code| with_code.secret());
    Ok(DeviceLogin {
        device_code,
        user_code: begun.user_code().secret().clone(),
        verification_uri: page.clone(),
        interval: begun.interval().as_secs(),
        expires_in: begun.expires_in().as_secs(),
    })
}

/// `POST /roster/v1/access/login/device/token`: asks the provider whether that sign-in is complete.
pub(crate) async fn poll_device_login(
    context: &Context,
    request: DevicePollRequest,
) -> ApiResult<DevicePollResponse> {
    let authorizer = &context.api.authorizer;
    let poll = authorizer
        .poll_device_login(&request.device_code, &context.principal)
        .await?;

    let mut response = DevicePollResponse::default();
    match poll {
        DevicePoll::Pending => {}
        DevicePoll::SlowDown => response.slow_down = true,
        DevicePoll::Done(token) => response.login = Some(login_response(token)),
    }
    Ok(response)
}
