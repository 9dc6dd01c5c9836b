//! Users, roles and permissions.
//!
//! Unlike in the Nacos API, removing something that does not exist is an error. Otherwise access
//! would stay unnoticed after a typing mistake.

use axum::http::StatusCode;
use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::{AuthError, check_new_password};
use roster_engine::acl::AccessTarget;
use roster_model::{
    ADMIN_ROLE, AccessOperation, FIRST_ADMIN, Permission, Proposal, RoleMember, User,
    check_account_name, limits,
};
use roster_ops::names::nearest;
use roster_schema::{
    AccountList, CHANGED, ChangeResponse, CreateUserRequest, DeleteUserParams, ErrorCode,
    ExternalRole, FirstAdminRequest, GrantRequest, NoInput, PasswordRequest,
    RemovePermissionParams, RemoveRoleParams, RoleAssignment, RolePermission,
};

use crate::{
    not_blank,
    resolve::{self, current_rules},
};

/// Authorizes a change of users, roles, permissions or tokens, proposes it to Raft, and waits
/// until it is applied.
pub(crate) async fn change_access(
    context: &Context,
    operation: AccessOperation,
) -> ApiResult<ChangeResponse> {
    context
        .propose(context.authorize(Proposal::Access(operation))?)
        .await?;
    Ok(CHANGED)
}

/// Checks a new password, and hashes it for a user.
async fn user_with_password(context: &Context, name: &str, password: &str) -> ApiResult<User> {
    check_new_password(password)?;
    Ok(context
        .api
        .authorizer
        .user_with_hashed_password(name, password, &context.principal)
        .await?)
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
fn parse_permission(role: &str, resource: &str, action: &str) -> ApiResult<Permission> {
    Ok(Permission {
        role: account_name("role", role.into())?,
        resource: resource.parse()?,
        action: action.parse().map_err(bad_request)?,
    })
}

/// `GET /roster/v1/access/accounts`: all users, roles and permissions.
pub(crate) async fn list(context: &Context, _: NoInput) -> ApiResult<AccountList> {
    let rules = context.reader()?.committed_access()?;
    let mut accounts = AccountList::default();
    accounts.users.extend(rules.users().cloned());

    for member in rules.members() {
        accounts.roles.push(RoleAssignment {
            role: member.role.clone(),
            username: member.user.clone(),
        });
    }

    for permission in rules.permissions() {
        accounts.permissions.push(RolePermission {
            role: permission.role.clone(),
            resource: permission.resource.as_str().into(),
            action: permission.action.text().into(),
        });
    }

    if let Some(oidc) = context.api.authorizer.single_sign_on() {
        for mapping in &oidc.roles {
            accounts.external_roles.push(ExternalRole {
                role: mapping.role.clone(),
                claim: (&oidc.roles_claim).into(),
                value: mapping.value.clone(),
            });
        }
    }

    Ok(accounts)
}

/// `POST /roster/v1/access/admin`: creates the first admin. Fails if there is one.
pub(crate) async fn create_first_admin(
    context: &Context,
    request: FirstAdminRequest,
) -> ApiResult<ChangeResponse> {
    let admin = user_with_password(context, FIRST_ADMIN, &request.password).await?;
    change_access(context, AccessOperation::CreateFirstAdmin(admin)).await
}

/// `POST /roster/v1/access/users`: creates a user without roles.
pub(crate) async fn create_user(
    context: &Context,
    request: CreateUserRequest,
) -> ApiResult<ChangeResponse> {
    resolve::new_user(context, &request.user)?;
    let user = user_with_password(
        context,
        &account_name("user", request.user)?,
        &request.password,
    )
    .await?;
    change_access(context, AccessOperation::CreateUser(user)).await
}

/// `DELETE /roster/v1/access/users?user=`: deletes a user, and takes away its roles.
pub(crate) async fn delete_user(
    context: &Context,
    params: DeleteUserParams,
) -> ApiResult<ChangeResponse> {
    let user = params.user.required()?;
    resolve::user(context, user).await?;
    change_access(context, AccessOperation::DeleteUser(user.into())).await
}

/// `POST /roster/v1/access/roles`: gives a role to a user.
pub(crate) async fn add_role(
    context: &Context,
    RoleAssignment { role, username }: RoleAssignment,
) -> ApiResult<ChangeResponse> {
    let member = RoleMember {
        role: account_name("role", role)?,
        user: account_name("username", username)?,
    };
    resolve::user(context, &member.user).await?;
    resolve::new_role(context, &member.role).await?;
    change_access(context, AccessOperation::AddRole(member)).await
}

/// `DELETE /roster/v1/access/roles?role=&username=`: takes a role from a user.
pub(crate) async fn remove_role(
    context: &Context,
    params: RemoveRoleParams,
) -> ApiResult<ChangeResponse> {
    let role = params.role.required()?;
    let user = params.username.required()?;
    resolve::user(context, user).await?;
    resolve::role(context, role).await?;

    let is_assigned = current_rules(context)
        .await?
        .members()
        .any(|member| member.role == role && member.user == user);
    if !is_assigned {
        return Err(ApiError::not_found(ErrorCode::RoleNotAssigned)
            .with("role", role)
            .with("user", user));
    }

    change_access(
        context,
        AccessOperation::RemoveRole(role.into(), Some(user.into())),
    )
    .await
}

/// `POST /roster/v1/access/permissions`: lets the users of a role do something.
pub(crate) async fn add_permission(
    context: &Context,
    request: RolePermission,
) -> ApiResult<ChangeResponse> {
    let permission = parse_permission(&request.role, &request.resource, &request.action)?;
    if permission.role == ADMIN_ROLE {
        return Err(ApiError::invalid(ErrorCode::AdminRole).with("role", request.role));
    }
    resolve::role(context, &permission.role).await?;
    resolve::resource(context, &permission.resource).await?;

    let operation = context.api.authorizer.add_permission(permission);
    change_access(context, operation).await
}

/// `DELETE /roster/v1/access/permissions?role=&resource=&action=`: takes a permission from a role.
pub(crate) async fn remove_permission(
    context: &Context,
    params: RemovePermissionParams,
) -> ApiResult<ChangeResponse> {
    let permission = parse_permission(&params.role, &params.resource, &params.action)?;
    resolve::role(context, &permission.role).await?;

    let rules = current_rules(context).await?;
    if !rules.permissions().any(|granted| *granted == permission) {
        let describe =
            |one: &Permission| format!("{} {}", one.resource.as_str(), one.action.text());
        let of_role = rules
            .permissions()
            .filter(|granted| granted.role == permission.role);
        return Err(ApiError::not_found(ErrorCode::PermissionNotFound)
            .with("role", &permission.role)
            .suggesting(nearest(&describe(&permission), of_role.map(describe))));
    }

    change_access(context, AccessOperation::RemovePermission(permission)).await
}

/// `POST /roster/v1/access/password`: sets the password of a user, which ends all its logins. Users
/// must know their old one.
pub(crate) async fn set_password(
    context: &Context,
    request: PasswordRequest,
) -> ApiResult<ChangeResponse> {
    let Context { api, principal, .. } = context;
    context.authorize(AccessTarget::Account(request.user.clone()))?;
    check_new_password(&request.password)?;

    // A stolen token alone must not be enough to take over its account.
    let is_own_account = principal
        .user()
        .is_some_and(|sender| sender == request.user);
    if is_own_account {
        let check = api.authorizer.check_password(
            &request.user,
            &request.old_password,
            principal.address(),
        );
        match check.await {
            Ok(_) => {}
            Err(AuthError::NoLogin) => {
                return Err(ApiError::new(
                    StatusCode::FORBIDDEN,
                    ErrorCode::OldPasswordWrong,
                ));
            }
            Err(error) => return Err(error.into()),
        }
    } else {
        resolve::user(context, &request.user).await?;
    }

    let user = user_with_password(context, &request.user, &request.password).await?;
    change_access(context, AccessOperation::SetPassword(user)).await
}

/// `POST /roster/v1/access/grant`: lets a role use a namespace, and gives the role to a user. With
/// a password the user is created. It replaces what the role could do with the whole namespace
/// before. These are several changes. If one fails, the request can be repeated without the
/// password.
pub(crate) async fn grant(context: &Context, request: GrantRequest) -> ApiResult<ChangeResponse> {
    if request.role == ADMIN_ROLE {
        return Err(ApiError::invalid(ErrorCode::AdminRole).with("role", request.role));
    }
    let namespace =
        resolve::namespace(context, not_blank("namespace", &request.namespace)?).await?;
    let permission = parse_permission(&request.role, &format!("{namespace}:*:*"), &request.action)?;
    let member = RoleMember {
        role: permission.role.clone(),
        user: account_name("user", request.user)?,
    };

    resolve::new_role(context, &member.role).await?;

    let mut changes = Vec::new();
    if request.password.is_empty() {
        resolve::user(context, &member.user).await?;
    } else {
        resolve::new_user(context, &member.user)?;
        let user = user_with_password(context, &member.user, &request.password).await?;
        changes.push(AccessOperation::CreateUser(user));
    }

    let rules = context.api.authorizer.rules();
    if !rules.members().any(|existing| *existing == member) {
        changes.push(AccessOperation::AddRole(member));
    }

    // The new permission replaces those of the role for the same resource. It is added before they
    // are removed, so that the role is never without one.
    changes.push(AccessOperation::AddPermission(permission.clone()));
    for old in rules.permissions() {
        let has_same_scope = old.role == permission.role && old.resource == permission.resource;
        if has_same_scope && *old != permission {
            changes.push(AccessOperation::RemovePermission(old.clone()));
        }
    }

    for change in changes {
        change_access(context, change).await?;
    }
    Ok(CHANGED)
}
