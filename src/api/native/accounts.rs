//! Users, roles and permissions.
//!
//! Unlike in the Nacos API, removing something that does not exist is an error. Otherwise access
//! would stay unnoticed after a typing mistake.

use std::sync::Arc;

use axum::http::StatusCode;
use compact_str::CompactString;
use roster_auth::{AuthError, check_new_password};
use roster_engine::acl::{AccessRules, AccessTarget};
use roster_model::{
    ADMIN_ROLE, AccessOperation, FIRST_ADMIN, Permission, Proposal, RoleMember, ServiceKey, User,
    check_account_name, limits,
};
use roster_schema::{
    AccountList, CHANGED, ChangeResponse, CreateUserRequest, ErrorCode, ExternalRole,
    FirstAdminRequest, GrantRequest, PasswordRequest, RoleAssignment, RolePermission,
};

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context},
    native::not_blank,
};

impl Context {
    /// Authorizes a change of users, roles, permissions or tokens, proposes it to Raft, and waits
    /// until it is applied.
    pub(super) async fn change_access(
        &self,
        operation: AccessOperation,
    ) -> ApiResult<ChangeResponse> {
        self.propose(self.authorize(Proposal::Access(operation))?)
            .await?;
        Ok(CHANGED)
    }

    /// Checks a new password, and hashes it for a user.
    async fn user_with(&self, name: &str, password: &str) -> ApiResult<User> {
        check_new_password(password)?;
        Ok(self
            .api
            .authorizer
            .user_with(name, password, &self.principal)
            .await?)
    }
}

/// The users, roles and permissions, including all changes that any node has acknowledged.
async fn current_rules(context: &Context) -> ApiResult<Arc<AccessRules>> {
    context.api.group.catch_up().await?;
    Ok(context.reader()?.committed_access()?)
}

/// Validates the name of a new user or role. `what` is the name of the parameter.
fn account_name(what: &str, name: CompactString) -> ApiResult<CompactString> {
    let invalid = |_| {
        ApiError::invalid(ErrorCode::InvalidAccountName)
            .with("name", what)
            .with("limit", limits::ACCOUNT_NAME)
    };
    check_account_name(what, &name).map_err(invalid)?;
    Ok(name)
}

/// Validates and parses a permission.
fn permission(
    RolePermission {
        role,
        resource,
        action,
    }: RolePermission,
) -> ApiResult<Permission> {
    Ok(Permission {
        role: account_name("role", role)?,
        resource: resource.parse()?,
        action: action.parse().map_err(bad_request)?,
    })
}

/// `GET /roster/v1/access/accounts`: all users, roles and permissions.
pub(super) async fn list(context: &Context) -> ApiResult<AccountList> {
    let rules = context.reader()?.committed_access()?;
    let assignment = |RoleMember { role, user }: &RoleMember| RoleAssignment {
        role: role.clone(),
        username: user.clone(),
    };
    let permission = |Permission {
                          role,
                          resource,
                          action,
                      }: &Permission| RolePermission {
        role: role.clone(),
        resource: resource.as_str().into(),
        action: action.text().into(),
    };
    let external_roles = context
        .api
        .authorizer
        .single_sign_on()
        .into_iter()
        .flat_map(|oidc| {
            oidc.roles.iter().map(|one| ExternalRole {
                role: one.role.clone(),
                claim: (&oidc.roles_claim).into(),
                value: one.value.clone(),
            })
        });
    Ok(AccountList {
        users: rules.users().cloned().collect(),
        roles: rules.members().map(assignment).collect(),
        permissions: rules.permissions().map(permission).collect(),
        external_roles: external_roles.collect(),
    })
}

/// `POST /roster/v1/access/admin`: creates the first admin. Fails if there is one.
pub(super) async fn create_first_admin(
    context: &Context,
    asked: FirstAdminRequest,
) -> ApiResult<ChangeResponse> {
    context
        .change_access(AccessOperation::CreateFirstAdmin(
            context.user_with(FIRST_ADMIN, &asked.password).await?,
        ))
        .await
}

/// `POST /roster/v1/access/users`: creates a user without roles.
pub(super) async fn create_user(
    context: &Context,
    asked: CreateUserRequest,
) -> ApiResult<ChangeResponse> {
    let user = context
        .user_with(&account_name("user", asked.user)?, &asked.password)
        .await?;
    context
        .change_access(AccessOperation::CreateUser(user))
        .await
}

/// `DELETE /roster/v1/access/users?user=`: deletes a user, and takes away its roles.
pub(super) async fn delete_user(context: &Context) -> ApiResult<ChangeResponse> {
    let user = context.params.required("user")?;
    if current_rules(context).await?.password(user).is_none() {
        return Err(ApiError::not_found(ErrorCode::UserNotFound).with("user", user));
    }
    context
        .change_access(AccessOperation::DeleteUser(user.into()))
        .await
}

/// `POST /roster/v1/access/roles`: gives a role to a user.
pub(super) async fn add_role(
    context: &Context,
    RoleAssignment { role, username }: RoleAssignment,
) -> ApiResult<ChangeResponse> {
    let member = RoleMember {
        role: account_name("role", role)?,
        user: account_name("username", username)?,
    };
    context
        .change_access(AccessOperation::AddRole(member))
        .await
}

/// `DELETE /roster/v1/access/roles?role=&username=`: takes a role from a user.
pub(super) async fn remove_role(context: &Context) -> ApiResult<ChangeResponse> {
    let role = context.params.required("role")?;
    let user = context.params.required("username")?;
    if !current_rules(context)
        .await?
        .members()
        .any(|member| member.role == role && member.user == user)
    {
        return Err(ApiError::not_found(ErrorCode::RoleNotAssigned)
            .with("role", role)
            .with("user", user));
    }
    context
        .change_access(AccessOperation::RemoveRole(role.into(), Some(user.into())))
        .await
}

/// `POST /roster/v1/access/permissions`: lets the users of a role do something.
pub(super) async fn add_permission(
    context: &Context,
    asked: RolePermission,
) -> ApiResult<ChangeResponse> {
    context
        .change_access(context.api.authorizer.add_permission(permission(asked)?))
        .await
}

/// `DELETE /roster/v1/access/permissions?role=&resource=&action=`: takes a permission from a role.
pub(super) async fn remove_permission(context: &Context) -> ApiResult<ChangeResponse> {
    let [role, resource, action] =
        ["role", "resource", "action"].map(|name| context.params.text(name).into());
    let permission = permission(RolePermission {
        role,
        resource,
        action,
    })?;
    if !current_rules(context)
        .await?
        .permissions()
        .any(|known| *known == permission)
    {
        return Err(
            ApiError::not_found(ErrorCode::PermissionNotFound).with("role", permission.role)
        );
    }
    context
        .change_access(AccessOperation::RemovePermission(permission))
        .await
}

/// `POST /roster/v1/access/password`: sets the password of a user, which ends all its logins. Users
/// must know their old one.
pub(super) async fn set_password(
    context: &Context,
    asked: PasswordRequest,
) -> ApiResult<ChangeResponse> {
    let Context { api, principal, .. } = context;
    let PasswordRequest {
        user,
        password,
        old_password,
    } = asked;
    context.authorize(AccessTarget::Account(user.clone()))?;
    check_new_password(&password)?;
    if principal.user().is_some_and(|own| own == user) {
        api.authorizer
            .check_password(&user, &old_password, principal.address())
            .await
            .map_err(|why| match why {
                AuthError::NoLogin => {
                    ApiError::new(StatusCode::FORBIDDEN, ErrorCode::OldPasswordWrong)
                }
                other => other.into(),
            })?;
    }
    context
        .change_access(AccessOperation::SetPassword(
            context.user_with(&user, &password).await?,
        ))
        .await
}

/// `POST /roster/v1/access/grant`: lets a role use a namespace, and gives the role to a user. With
/// a password the user is created. It replaces what the role could do with the whole namespace
/// before. These are several changes. If one fails, the request can be repeated without the
/// password.
pub(super) async fn grant(context: &Context, asked: GrantRequest) -> ApiResult<ChangeResponse> {
    let GrantRequest {
        role,
        namespace,
        action,
        user,
        password,
    } = asked;
    if role == ADMIN_ROLE {
        return Err(ApiError::invalid(ErrorCode::AdminRole).with("role", role));
    }
    let namespace = ServiceKey::new(not_blank("namespace", &namespace)?, "", "")?.namespace;
    let new = permission(RolePermission {
        role,
        resource: format!("{namespace}:*:*").into(),
        action,
    })?;
    let member = RoleMember {
        role: new.role.clone(),
        user: account_name("user", user)?,
    };
    let mut changes = Vec::new();
    if !password.is_empty() {
        changes.push(AccessOperation::CreateUser(
            context.user_with(&member.user, &password).await?,
        ));
    }
    let rules = context.api.authorizer.rules();
    if !rules.members().any(|known| *known == member) {
        changes.push(AccessOperation::AddRole(member));
    }
    let replaced = rules
        .permissions()
        .filter(|old| (&old.role, &old.resource) == (&new.role, &new.resource) && **old != new);
    let replaced: Vec<_> = replaced
        .cloned()
        .map(AccessOperation::RemovePermission)
        .collect();
    changes.push(AccessOperation::AddPermission(new));
    changes.extend(replaced);
    for change in changes {
        context.change_access(change).await?;
    }
    Ok(CHANGED)
}
