//! Roster's own operations on access: refusals, the audit trail, passwords, logouts, and the key for tokens.

use axum::http::StatusCode;
use base64::{Engine, prelude::BASE64_STANDARD};
use roster_auth::{AuthError, Authorizer, KEY_BYTES, audit::AuditFilter, check_new_password};
use roster_engine::acl::{AccessTarget, Session};
use roster_model::{ADMIN_ROLE, AccessOperation, Permission, Proposal, RoleMember, ServiceKey, check_account_name};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::{ApiError, ApiResult, bad_request, context::Context, json_response};

/// `GET /roster/v1/access/refusals`: lists which requests were refused lately, the newest first. With `auth = observe`,
/// these are the requests that would have been refused.
pub(crate) async fn refusals(context: &Context) -> ApiResult {
    let refusals = context.api.authorizer.refusals().into_iter().map(|refusal| {
        json!({
            "why": refusal.why.to_string(),
            "operation": refusal.operation.name(),
            "target": refusal.target,
            "from": refusal.from,
            "count": refusal.count,
            "last": refusal.last,
        })
    });
    Ok(json_response(&refusals.collect()))
}

/// `GET /roster/v1/access/audit?target=&user=&operation=&within=&limit=`: lists changes that people and tools made, the
/// newest first. Each node has the changes that were requested from it, so this asks all nodes. Those that do not
/// answer are named.
pub(crate) async fn changes(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let [target, user, operation] = ["target", "user", "operation"].map(|name| params.text(name).into());
    let within = params.number("within")?.unwrap_or(0);
    let limit = params.number("limit")?.unwrap_or(0);
    let found = api.audit_trail(AuditFilter { target, user, operation, within, limit }).await?;
    let changes = found.entries.iter().map(|(node, entry)| {
        let mut change = json!(entry);
        change["node"] = node.as_str().into();
        change
    });
    Ok(json_response(
        &json!({"changes": changes.collect::<Value>(), "silentNodes": found.silent, "downNodes": found.down}),
    ))
}

#[derive(Deserialize)]
struct TokenKeyBody {
    /// In Base64, as in the configuration of Nacos.
    key: Option<String>,
    #[serde(default)]
    revoke: bool,
}

/// `POST /roster/v1/access/key`: signs tokens with another key from now on, either a random one or the given one. With
/// the key of a Nacos cluster, the tokens of that cluster are valid here. Old tokens stay valid unless `revoke` is
/// true.
pub(crate) async fn change_key(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let asked: TokenKeyBody = context.body()?;
    let key = match asked.key {
        Some(key) => BASE64_STANDARD.decode(key.trim()).map_err(bad_request)?,
        None => Authorizer::random_key()
            .map_err(|error| ApiError(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?
            .to_vec(),
    };
    if key.len() < KEY_BYTES {
        return Err(bad_request(format!("the key must have {KEY_BYTES} bytes or more")));
    }
    if asked.revoke
        && api
            .authorizer
            .rules()
            .keys()
            .is_some_and(|keys| *keys.current == *key || keys.previous.iter().any(|(old, _)| **old == *key))
    {
        return Err(bad_request("this key is in use; to revoke its tokens, set another one"));
    }
    context.propose(context.authorize(Proposal::Access(api.authorizer.new_key(key, asked.revoke)))?).await?;
    Ok(json_response(&json!({"changed": true})))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PasswordBody {
    user: String,
    password: String,
    #[serde(default)]
    old_password: String,
}

/// `POST /roster/v1/access/password`: sets the password of a user, which ends all its logins. Users must know their old
/// one.
pub(crate) async fn set_password(context: &Context) -> ApiResult {
    let Context { api, principal, .. } = context;
    let PasswordBody { user, password, old_password } = context.body()?;
    context.authorize(AccessTarget::Account(user.as_str().into()))?;
    check_new_password(&password).map_err(bad_request)?;
    if principal.user().is_some_and(|own| own == user) {
        api.authorizer.check_password(&user, &old_password, principal.address()).await.map_err(|why| match why {
            AuthError::NoLogin => {
                ApiError(StatusCode::FORBIDDEN, "to change your own password, give the old one".into())
            }
            other => other.into(),
        })?;
    }
    let user = api.authorizer.user_with(&user, &password, principal).await.map_err(AuthError::from)?;
    context.propose(context.authorize(Proposal::Access(AccessOperation::SetPassword(user)))?).await?;
    Ok(json_response(&json!({"changed": true})))
}

#[derive(Deserialize)]
struct GrantBody {
    role: String,
    namespace: String,
    action: String,
    user: String,
    #[serde(default)]
    password: String,
}

/// `POST /roster/v1/access/grant`: lets a role use a namespace, and gives the role to a user. With a password the user
/// is created. It replaces what the role could do with the whole namespace before. These are several changes. If one
/// fails, the request can be repeated without the password.
pub(crate) async fn grant(context: &Context) -> ApiResult {
    let Context { api, principal, .. } = context;
    let GrantBody { role, namespace, action, user, password } = context.body()?;
    check_account_name("role", &role).and(check_account_name("user", &user)).map_err(bad_request)?;
    if role == ADMIN_ROLE {
        return Err(bad_request(format!("{ADMIN_ROLE} may do everything; choose another role")));
    }
    if namespace.trim().is_empty() {
        return Err(bad_request("Param 'namespace' is blank"));
    }
    let namespace = ServiceKey::new(&namespace, "", "").map_err(bad_request)?.namespace;
    let resource = format!("{namespace}:*:*").parse().map_err(bad_request)?;
    let action = action.parse().map_err(bad_request)?;
    let member = RoleMember { role: role.as_str().into(), user: user.as_str().into() };
    let mut changes = Vec::new();
    if !password.is_empty() {
        check_new_password(&password).map_err(bad_request)?;
        let user = api.authorizer.user_with(&user, &password, principal).await.map_err(AuthError::from)?;
        changes.push(AccessOperation::CreateUser(user));
    }
    if !api.authorizer.rules().members().any(|known| *known == member) {
        changes.push(AccessOperation::AddRole(member));
    }
    let rules = api.authorizer.rules();
    let new = Permission { role: role.into(), resource, action };
    let replaced =
        rules.permissions().filter(|old| (&old.role, &old.resource) == (&new.role, &new.resource) && **old != new);
    let replaced: Vec<_> = replaced.cloned().map(AccessOperation::RemovePermission).collect();
    changes.push(AccessOperation::AddPermission(new));
    changes.extend(replaced);
    for change in changes {
        context.propose(context.authorize(Proposal::Access(change))?).await?;
    }
    Ok(json_response(&json!({"changed": true})))
}

/// `POST /roster/v1/access/logout`: revokes the request's token on all nodes, through Raft. Fails with status 409 if
/// the request was not authenticated by a token.
pub(crate) async fn log_out(context: &Context) -> ApiResult {
    let Some(Session { user, token: Some((token, _)), .. }) = context.principal.session() else {
        return Err(ApiError(StatusCode::CONFLICT, "this request was not authorized by a token".into()));
    };
    context.propose(context.authorize(Proposal::Access(AccessOperation::LogOut(user.clone(), *token)))?).await?;
    Ok(json_response(&json!({"loggedOut": true})))
}
