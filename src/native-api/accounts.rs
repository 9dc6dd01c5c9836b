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
    ADMIN_ROLE, AccessOperation, Action, DEFAULT_NAMESPACE, FIRST_ADMIN, Millis, Permission,
    Proposal, RoleMember, User, check_account_name, limits, matches_pattern,
};
use roster_ops::names::nearest;
use roster_schema::{
    AccountList, CHANGED, ChangeResponse, CreateUserRequest, DeleteUserParams, ErrorCode,
    ExtendRotationRequest, ExternalRole, FinishRotationParams, FirstAdminRequest, GrantRequest,
    NoInput, PasswordRequest, PermissionResponse, RemovePermissionParams, RemoveRoleParams,
    RoleAssignment, RolePermission, RotationList,
};

use crate::{
    not_blank,
    plans::{Prepared, commit},
    resolve::{self, current_rules},
};

/// Stands for the hash of a new password in a plan. Hashing is slow, and would delay logins.
const PLANNED_HASH: &str = "planned";

/// Prepares a change of users, roles, permissions or tokens.
pub(crate) fn prepare_access<O: Send + 'static>(
    context: &Context,
    operation: AccessOperation,
    response: O,
) -> Prepared<'_, O> {
    Prepared::proposing(context, vec![Proposal::Access(operation)], response)
}

/// Checks a new password, and hashes it for a user.
async fn user_with_password(context: &Context, name: &str, password: &str) -> ApiResult<User> {
    check_new_password(password)?;
    if context.is_plan() {
        return Ok(User::new(name, PLANNED_HASH));
    }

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

fn encode_permission(permission: &Permission) -> RolePermission {
    RolePermission {
        role: permission.role.clone(),
        resource: permission.resource.as_str().into(),
        action: permission.action.text().into(),
    }
}

/// The response to the change of `permission`. It names the other permissions of the role that
/// allow one of the `actions` on the same resource.
fn permission_response(
    context: &Context,
    permission: &Permission,
    actions: &[Action],
) -> PermissionResponse {
    let mut remaining_permissions = Vec::new();
    for other in context.api.authorizer.rules().permissions() {
        let allows_one = |action: &Action| other.covers(&permission.resource, *action);
        if other.role == permission.role && other != permission && actions.iter().any(allows_one) {
            remaining_permissions.push(encode_permission(other));
        }
    }
    PermissionResponse {
        remaining_permissions,
    }
}

/// The wall clock time now, and the end of an old password that is kept for `keep_old_millis`.
fn rotation_period(context: &Context, keep_old_millis: Millis) -> ApiResult<(Millis, Millis)> {
    let longest = limits::ROTATION_MILLIS;
    if !(1..=longest).contains(&keep_old_millis) {
        return Err(ApiError::out_of_range("keepOldMillis", 1, longest));
    }
    let now = context.api.connections.runtime().clock().now().wall;
    Ok((now, now + keep_old_millis))
}

/// `GET /roster/v1/access/accounts`: all users, roles and permissions.
pub(crate) async fn list(context: &Context, _: NoInput) -> ApiResult<AccountList> {
    let rules = context.reader()?.committed_access()?;
    let mut accounts = AccountList::default();
    accounts.users.extend(rules.users().cloned());

    for member in rules.members() {
        accounts.roles.push(RoleAssignment {
            role: member.role.clone(),
            user: member.user.clone(),
        });
    }

    for permission in rules.permissions() {
        accounts.permissions.push(encode_permission(permission));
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
    commit(
        context,
        Proposal::Access(AccessOperation::CreateFirstAdmin(admin)),
    )
    .await
}

/// `POST /roster/v1/access/users`: creates a user without roles.
pub(crate) async fn create_user(
    context: &Context,
    request: CreateUserRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    resolve::new_user(context, &request.user)?;
    let user = user_with_password(
        context,
        &account_name("user", request.user)?,
        &request.password,
    )
    .await?;
    let operation = AccessOperation::CreateUser(user);
    Ok(prepare_access(context, operation, CHANGED))
}

/// `DELETE /roster/v1/access/users?user=`: deletes a user, and takes away its roles.
pub(crate) async fn delete_user(
    context: &Context,
    params: DeleteUserParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let user = params.user.required()?;
    resolve::user(context, user).await?;
    let operation = AccessOperation::DeleteUser(user.into());
    Ok(prepare_access(context, operation, CHANGED))
}

/// `POST /roster/v1/access/role-bindings`: gives a role to a user.
pub(crate) async fn add_role(
    context: &Context,
    RoleAssignment { role, user }: RoleAssignment,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let member = RoleMember {
        role: account_name("role", role)?,
        user: account_name("user", user)?,
    };
    resolve::user(context, &member.user).await?;
    resolve::new_role(context, &member.role).await?;
    let operation = AccessOperation::AddRole(member);
    Ok(prepare_access(context, operation, CHANGED))
}

/// `DELETE /roster/v1/access/role-bindings?role=&user=`: takes a role from a user.
pub(crate) async fn remove_role(
    context: &Context,
    params: RemoveRoleParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let role = params.role.required()?;
    let user = params.user.required()?;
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

    let operation = AccessOperation::RemoveRole(role.into(), Some(user.into()));
    Ok(prepare_access(context, operation, CHANGED))
}

/// `POST /roster/v1/access/permissions`: lets the users of a role do something.
pub(crate) async fn add_permission(
    context: &Context,
    request: RolePermission,
) -> ApiResult<Prepared<'_, PermissionResponse>> {
    let permission = parse_permission(&request.role, &request.resource, &request.action)?;
    if permission.role == ADMIN_ROLE {
        return Err(ApiError::invalid(ErrorCode::AdminRole).with("role", request.role));
    }
    resolve::role(context, &permission.role).await?;
    resolve::resource(context, &permission.resource).await?;

    let not_given: &[Action] = match permission.action {
        Action::Read => &[Action::Write],
        Action::Write => &[Action::Read],
        Action::ReadWrite => &[],
    };
    let response = permission_response(context, &permission, not_given);
    let operation = context.api.authorizer.add_permission(permission);
    Ok(prepare_access(context, operation, response))
}

/// `DELETE /roster/v1/access/permissions?role=&resource=&action=`: takes a permission from a role.
pub(crate) async fn remove_permission(
    context: &Context,
    params: RemovePermissionParams,
) -> ApiResult<Prepared<'_, PermissionResponse>> {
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

    let taken: &[Action] = match permission.action {
        Action::Read => &[Action::Read],
        Action::Write => &[Action::Write],
        Action::ReadWrite => &[Action::Read, Action::Write],
    };
    let response = permission_response(context, &permission, taken);
    let operation = AccessOperation::RemovePermission(permission);
    Ok(prepare_access(context, operation, response))
}

/// `POST /roster/v1/access/password`: sets the password of a user. That ends all its logins, unless
/// the request keeps the old password for a while. Users must know their old one.
pub(crate) async fn set_password(
    context: &Context,
    request: PasswordRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    context.authorize(AccessTarget::Account(request.user.clone()))?;
    check_new_password(&request.password)?;

    let is_own_account = context
        .principal
        .user()
        .is_some_and(|sender| sender == request.user);
    if !is_own_account {
        resolve::user(context, &request.user).await?;
    } else if !context.is_plan() {
        // A stolen token alone must not be enough to take over its account. A plan is not audited,
        // so it must not confirm a guess of the password.
        require_current_password(context, &request.user, &request.old_password).await?;
    }

    let user = user_with_password(context, &request.user, &request.password).await?;
    let operation = match request.keep_old_millis {
        None => AccessOperation::SetPassword(user),
        Some(millis) => {
            let (now, until) = rotation_period(context, millis)?;
            AccessOperation::RotatePassword {
                name: user.name,
                hash: user.password,
                now,
                until,
            }
        }
    };
    Ok(prepare_access(context, operation, CHANGED))
}

/// Fails unless `password` is the current one of a user. One that a rotation keeps is not enough.
async fn require_current_password(context: &Context, user: &str, password: &str) -> ApiResult<()> {
    let authorizer = &context.api.authorizer;
    let from = context.principal.address();
    let login = authorizer.check_password(user, password, from).await;

    let rules = authorizer.rules();
    match login {
        Ok(session) if rules.is_valid(&session) && rules.old_password_of(&session).is_none() => {
            Ok(())
        }
        Ok(_) | Err(AuthError::NoLogin) => Err(ApiError::new(
            StatusCode::FORBIDDEN,
            ErrorCode::OldPasswordWrong,
        )),
        Err(error) => Err(error.into()),
    }
}

/// `GET /roster/v1/access/rotations`: the old passwords that are still valid, and the clients on
/// all nodes that use them.
pub(crate) async fn list_rotations(context: &Context, _: NoInput) -> ApiResult<RotationList> {
    context.reader()?.committed_access()?;
    Ok(context.api.rotations(&context.principal).await?)
}

/// `POST /roster/v1/access/rotations`: sets another end for the old passwords of a user.
pub(crate) async fn extend_rotation(
    context: &Context,
    request: ExtendRotationRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    require_rotation(context, &request.user).await?;
    let (now, until) = rotation_period(context, request.keep_old_millis)?;

    let name = request.user;
    let operation = AccessOperation::ExtendRotation { name, now, until };
    Ok(prepare_access(context, operation, CHANGED))
}

/// `DELETE /roster/v1/access/rotations?user=`: ends the old passwords of a user at once, with their
/// logins.
pub(crate) async fn finish_rotation(
    context: &Context,
    params: FinishRotationParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let user = params.user.required()?;
    require_rotation(context, user).await?;
    let operation = AccessOperation::FinishRotation(user.into());
    Ok(prepare_access(context, operation, CHANGED))
}

/// Fails unless the user exists, and has an old password that is still valid.
async fn require_rotation(context: &Context, user: &str) -> ApiResult<()> {
    resolve::user(context, user).await?;
    if context
        .api
        .authorizer
        .rules()
        .old_passwords(user)
        .is_empty()
    {
        return Err(ApiError::not_found(ErrorCode::RotationNotFound).with("user", user));
    }
    Ok(())
}

/// `POST /roster/v1/access/grant`: lets a role use a namespace, and gives the role to a user. With
/// a password the user is created. An `action` replaces what the role could do with the whole
/// namespace before. These are several changes. If one fails, the request can be repeated without
/// the password.
pub(crate) async fn grant(
    context: &Context,
    request: GrantRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    if request.role == ADMIN_ROLE {
        return Err(ApiError::invalid(ErrorCode::AdminRole).with("role", request.role));
    }
    let namespace =
        resolve::namespace(context, not_blank("namespace", &request.namespace)?).await?;
    let keeps_access = request.action.is_empty();
    let action = if keeps_access { "r" } else { &request.action };
    let permission = parse_permission(&request.role, &format!("{namespace}:*:*"), action)?;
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

    let rules = current_rules(context).await?;
    if !rules.members().any(|existing| *existing == member) {
        changes.push(AccessOperation::AddRole(member));
    }

    // The new permission replaces those of the role for the same resource. It is added before they
    // are removed, so that the role is never without one.
    let mut replaced = Vec::from_iter(
        rules
            .permissions()
            .filter(|old| old.role == permission.role && old.resource == permission.resource),
    );
    let has_access = rules.permissions().any(|old| {
        let pattern = match old.resource.parts().0 {
            "" => DEFAULT_NAMESPACE,
            pattern => pattern,
        };
        old.role == permission.role && matches_pattern(pattern, &namespace)
    });
    if !keeps_access || !has_access {
        replaced.retain(|old| **old != permission);
        changes.push(AccessOperation::AddPermission(permission.clone()));
        changes.extend(
            replaced
                .into_iter()
                .cloned()
                .map(AccessOperation::RemovePermission),
        );
    }

    let proposals: Vec<Proposal> = changes.into_iter().map(Proposal::Access).collect();
    Ok(Prepared::proposing(context, proposals, CHANGED))
}
