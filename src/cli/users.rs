//! The commands `roster user` and `roster role`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context;
use clap::Subcommand;
use roster_auth::{Authorizer, check_new_password, request_admin_reset};
use roster_model::{ADMIN_ROLE, FIRST_ADMIN, limits};
use roster_platform::input;
use roster_process::terminal::say;
use roster_process::{login_of_commands, terminal::print};
use roster_schema::{
    AccountList, CreateUserRequest, DeleteUserParams, ErrorCode, NoInput, PasswordRequest,
    PermissionResponse, RemovePermissionParams, RemoveRoleParams, RoleAssignment, RolePermission,
    TokenKeyRequest, endpoints,
};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    ApiArgs,
    encryption::KeyFileArgs,
    failure::{CommandError, FailureKind},
    identities::{self, IdentityCommand},
    millis,
    plan::PlanArgs,
    printable, rotations, row, table,
    wrong_names::{AllowSimilar, IgnoreNotFound},
};

#[derive(Subcommand)]
pub(super) enum UserCommand {
    /// List users and their roles.
    List {
        /// List single sign-on identities instead: those seen since the nodes started, and revoked
        /// ones.
        #[arg(long)]
        external: bool,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a user.
    #[command(visible_alias = "add")]
    Create {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        #[command(flatten)]
        similar: AllowSimilar,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Set a user's password.
    ///
    /// Without --keep-old, this revokes the user's tokens and disconnects its clients.
    SetPassword {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        /// Keep the old password and its tokens valid for this long, up to 30d.
        #[arg(long, value_name = "DURATION")]
        #[arg(value_parser = crate::duration_up_to::<{ limits::ROTATION_MILLIS }>)]
        keep_old: Option<Duration>,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List old passwords that are still valid, and who uses them.
    Rotations {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Change when a user's old password expires.
    ExtendRotation {
        /// Name of the user.
        name: String,
        /// Keep the old password valid for this long from now, up to 30d.
        #[arg(long, value_name = "DURATION")]
        #[arg(value_parser = crate::duration_up_to::<{ limits::ROTATION_MILLIS }>)]
        keep_old: Duration,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Revoke a user's old password now.
    ///
    /// Clients that still use it are disconnected.
    FinishRotation {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
    /// Reset a lost admin password.
    ///
    /// Needs no credentials. Run it on a node's machine, as root or as the account that runs the
    /// node.
    ResetAdmin {
        /// Name of the user. It is created and made an admin if necessary.
        #[arg(default_value = FIRST_ADMIN)]
        name: String,
        /// Data directory of the node.
        #[arg(long)]
        data: PathBuf,
        #[command(flatten)]
        keys: KeyFileArgs,
        #[command(flatten)]
        password: PasswordSource,
    },
    /// Delete a user.
    #[command(visible_alias = "remove")]
    Delete {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
    #[command(flatten)]
    Identity(IdentityCommand),
    /// List recently denied requests.
    ///
    /// This includes requests that would be denied with `auth = on`.
    Denied {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Rotate the token signing key.
    ///
    /// Existing tokens stay valid until they expire.
    RotateTokenKey {
        /// Read a Base64 key from standard input instead of generating one. To accept a Nacos
        /// cluster's tokens, pass its `nacos.core.auth.plugin.nacos.token.secret.key`.
        #[arg(long)]
        key_stdin: bool,
        /// Revoke all existing tokens. Every client is disconnected and must log in again.
        #[arg(long)]
        revoke: bool,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Where a new password comes from. Not from a flag, because other users of the machine can see
/// flags.
#[derive(clap::Args)]
pub(super) struct PasswordSource {
    /// Read the password from standard input. By default, a random password is generated and
    /// printed.
    #[arg(long)]
    password_stdin: bool,
}

impl PasswordSource {
    /// Reads the new password from standard input, or generates one. Fails if it breaks the rules
    /// for passwords.
    fn read(&self) -> anyhow::Result<String> {
        let password = if self.password_stdin {
            read_line()?
        } else {
            Authorizer::random_password()?
        };
        check_new_password(&password)?;
        Ok(password)
    }

    /// How the output refers to the password. A generated password is spelled out, because nobody
    /// knows it yet.
    fn describe(&self, password: &str) -> String {
        if self.password_stdin {
            "the given password".to_owned()
        } else {
            format!("the password {password}")
        }
    }

    /// Prints the success message `what`, with the password if it was generated.
    fn report(&self, target: &ApiArgs, what: &str, password: &str) -> anyhow::Result<ExitCode> {
        let which = self.describe(password);
        let json = json!({"password": (!self.password_stdin).then_some(password)});
        target.report(&json, &format!("{} {which}", printable(what)))
    }
}

#[derive(Subcommand)]
pub(super) enum RoleCommand {
    /// List roles with their users and permissions.
    List {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a role for a user.
    ///
    /// The role has no permissions until you add them with `roster role grant`.
    Create {
        /// Name of the role.
        role: String,
        /// The role's first user. As in Nacos, a role cannot be created without one.
        #[arg(long)]
        user: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        similar: AllowSimilar,
    },
    /// Assign a role to a user.
    ///
    /// The role is created if it does not exist. ROLE_ADMIN grants all permissions.
    Assign {
        /// Name of the role.
        role: String,
        /// Name of the user.
        user: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        similar: AllowSimilar,
    },
    /// Remove a role from a user.
    Unassign {
        /// Name of the role.
        role: String,
        /// Name of the user.
        user: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
    /// Grant a permission to a role.
    ///
    /// The role keeps its other permissions.
    Grant {
        #[command(flatten)]
        args: PermissionArgs,
        #[command(flatten)]
        similar: AllowSimilar,
    },
    /// Revoke a permission from a role.
    Revoke {
        #[command(flatten)]
        args: PermissionArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

#[derive(clap::Args)]
pub(super) struct PermissionArgs {
    /// Name of the role.
    role: String,
    /// namespace:group:naming/SERVICE or namespace:group:config/DATA_ID, where * is a wildcard.
    /// 'dev:*:*' matches all services and configs in dev.
    resource: String,
    /// r (read), w (write) or rw.
    action: String,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

impl PermissionArgs {
    /// Prints what the role has now, with the verb `state`. If its other permissions would make
    /// that untrue, prints only the `change`, and names them.
    fn report(
        &self,
        answer: &PermissionResponse,
        state: &str,
        change: &str,
    ) -> anyhow::Result<ExitCode> {
        let role = &self.role;
        let permission = format!("{} on {}", self.action, self.resource);
        let remaining: Vec<String> = answer
            .remaining_permissions
            .iter()
            .map(|other| format!("{} on {}", other.action, other.resource))
            .collect();

        let done = if remaining.is_empty() {
            format!("{role} {state} {permission}")
        } else {
            format!(
                "{change} {permission}, but {role} still has {}. Permissions add up; `roster role \
                 revoke` takes one away",
                remaining.join(", ")
            )
        };
        self.target.report(answer, &printable(&done))
    }
}

/// Reads a secret of up to 16 KiB from standard input, without the final line break.
pub(super) fn read_line() -> anyhow::Result<String> {
    let text = input::read_stdin(16 << 10).context("cannot read the standard input")?;
    Ok(input::without_line_end(&text.content).to_owned())
}

/// Runs a subcommand of `roster user`.
pub(super) async fn run_user(command: UserCommand) -> anyhow::Result<ExitCode> {
    match command {
        UserCommand::List { external, target } if external => identities::list(&target).await,
        UserCommand::List { target, .. } => list_users(&target).await,
        UserCommand::Create {
            name,
            password,
            plan,
            target,
            similar,
        } => {
            similar
                .around(create_user(&name, &password, &plan, &target))
                .await
        }
        UserCommand::SetPassword {
            name,
            password,
            keep_old,
            plan,
            target,
        } => set_password(&name, &password, keep_old, &plan, &target).await,
        UserCommand::Rotations { target } => rotations::list(&target).await,
        UserCommand::ExtendRotation {
            name,
            keep_old,
            plan,
            target,
        } => rotations::extend(&name, keep_old, &plan, &target).await,
        UserCommand::FinishRotation {
            name,
            plan,
            target,
            missing,
        } => missing.apply(
            &[ErrorCode::RotationNotFound],
            rotations::finish(&name, &plan, &target).await,
        ),
        UserCommand::Delete {
            name,
            plan,
            target,
            missing,
        } => missing.apply(
            &[ErrorCode::UserNotFound],
            delete_user(&name, &plan, &target).await,
        ),
        UserCommand::ResetAdmin {
            name,
            data,
            keys,
            password,
        } => reset_admin(&name, &data, &keys, &password).await,
        UserCommand::Identity(command) => identities::run(command).await,
        UserCommand::Denied { target } => list_denied(&target).await,
        UserCommand::RotateTokenKey {
            key_stdin,
            revoke,
            plan,
            target,
        } => {
            let key = if key_stdin { Some(read_line()?) } else { None };
            let request = TokenKeyRequest { key, revoke };
            let call = plan.call(&target, endpoints::CHANGE_TOKEN_KEY, &request);
            let Some(answer) = call.await? else {
                return Ok(ExitCode::SUCCESS);
            };
            target.report(&answer, "new tokens are signed with another key")
        }
    }
}

/// Creates a user without roles.
async fn create_user(
    name: &str,
    source: &PasswordSource,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let request = CreateUserRequest {
        user: name.into(),
        password: source.read()?,
    };
    let call = plan.call(target, endpoints::CREATE_USER, &request);
    if call.await?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    source.report(target, &format!("created {name} with"), &request.password)
}

/// Sets the password of a user. For one's own account, the old one comes from `ROSTER_LOGIN`.
async fn set_password(
    name: &str,
    source: &PasswordSource,
    keep_old: Option<Duration>,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let old_password = match login_of_commands()? {
        Some((user, password)) if user == name => password,
        _ => String::new(),
    };

    let request = PasswordRequest {
        user: name.into(),
        password: source.read()?,
        old_password,
        keep_old_millis: keep_old.map(millis),
    };
    let call = plan.call(target, endpoints::SET_PASSWORD, &request);
    if call.await?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }

    let exit_code = source.report(target, &format!("{name} has"), &request.password)?;
    if let Some(time) = keep_old.map(humantime::format_duration) {
        say(format_args!(
            "The old password ends in {time}. `roster user rotations` shows who still uses it."
        ));
    }
    Ok(exit_code)
}

/// Deletes a user with its roles.
async fn delete_user(name: &str, plan: &PlanArgs, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let params = DeleteUserParams { user: name.into() };
    let call = plan.call(target, endpoints::DELETE_USER, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    target.report(&answer, &printable(&format!("{name} is deleted")))
}

/// Replaces a lost admin password without authentication: leaves a request file in the data
/// directory, and waits until the node has applied and removed it. After a timeout the request
/// stays in place.
async fn reset_admin(
    name: &str,
    data: &Path,
    keys: &KeyFileArgs,
    source: &PasswordSource,
) -> anyhow::Result<ExitCode> {
    const TIMEOUT: Duration = Duration::from_secs(20);
    // In `ROSTER_LOGIN`, a colon separates the name from the password.
    anyhow::ensure!(
        (1..=limits::ACCOUNT_NAME).contains(&name.trim().len()) && !name.contains(':'),
        "`{name}` cannot be the name of a user"
    );

    let password = source.read()?;
    let request_file =
        request_admin_reset(data, &keys.load()?, name, &password).with_context(|| {
            format!(
                "cannot leave the request in the data directory {}",
                data.display()
            )
        })?;

    // The node removes the file when it has applied the request.
    let applied = async {
        while request_file.exists() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let password_text = source.describe(&password);
    if timeout(TIMEOUT, applied).await.is_err() {
        print(format_args!(
            "not done yet: {name} gets {password_text} when the node runs and has a leader. To \
             withdraw this, remove {}",
            request_file.display()
        ))?;
        return Ok(FailureKind::OutcomeUnknown.into());
    }

    print(format_args!("{name} is an admin, and has {password_text}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a subcommand of `roster role`.
pub(super) async fn run_role(command: RoleCommand) -> anyhow::Result<ExitCode> {
    match command {
        RoleCommand::List { target } => list_roles(&target).await,
        RoleCommand::Create {
            role,
            user,
            plan,
            target,
            similar,
        } => {
            similar
                .around(create_role(&role, &user, &plan, &target))
                .await
        }
        RoleCommand::Assign {
            role,
            user,
            plan,
            target,
            similar,
        } => {
            let accounts = target.call(endpoints::LIST_ACCOUNTS, &NoInput).await?;
            similar
                .around(assign_role(&accounts, &role, &user, &plan, &target))
                .await
        }
        RoleCommand::Unassign {
            role,
            user,
            plan,
            target,
            missing,
        } => missing.apply(
            &[
                ErrorCode::UserNotFound,
                ErrorCode::RoleNotFound,
                ErrorCode::RoleNotAssigned,
            ],
            unassign_role(&role, &user, &plan, &target).await,
        ),
        RoleCommand::Grant { args, similar } => similar.around(grant_permission(args)).await,
        RoleCommand::Revoke { args, missing } => missing.apply(
            &[ErrorCode::RoleNotFound, ErrorCode::PermissionNotFound],
            revoke_permission(args).await,
        ),
    }
}

/// Like [`assign_role`], but fails if the role exists. The user would get all its permissions.
async fn create_role(
    role: &str,
    user: &str,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let accounts = target.call(endpoints::LIST_ACCOUNTS, &NoInput).await?;
    if role == ADMIN_ROLE || accounts.role_names().contains(role) {
        let text =
            format!("the role {role} already exists; use `roster role assign` to add a user");
        return Err(CommandError::new(ErrorCode::Conflict, text).into());
    }
    assign_role(&accounts, role, user, plan, target).await
}

/// Gives a role to a user, and says if that creates the role or grants nothing.
async fn assign_role(
    accounts: &AccountList,
    role: &str,
    user: &str,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let request = RoleAssignment {
        role: role.into(),
        user: user.into(),
    };
    let call = plan.call(target, endpoints::ADD_ROLE, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    if role != ADMIN_ROLE && accounts.permissions_of(role).next().is_none() {
        let state = if accounts.role_names().contains(role) {
            "has no permissions"
        } else {
            "is new, and has no permissions yet"
        };
        say(format_args!(
            "The role {} {state}. Add them with `roster role grant`.",
            printable(role)
        ));
    }
    target.report(&answer, &printable(&format!("{user} has the role {role}")))
}

/// Takes a role from a user.
async fn unassign_role(
    role: &str,
    user: &str,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let params = RemoveRoleParams {
        role: role.into(),
        user: user.into(),
    };
    let call = plan.call(target, endpoints::REMOVE_ROLE, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let done = format!("{user} no longer has the role {role}");
    target.report(&answer, &printable(&done))
}

/// Gives a permission to a role.
async fn grant_permission(args: PermissionArgs) -> anyhow::Result<ExitCode> {
    let request = RolePermission {
        role: args.role.as_str().into(),
        resource: args.resource.as_str().into(),
        action: args.action.as_str().into(),
    };
    let call = args
        .plan
        .call(&args.target, endpoints::ADD_PERMISSION, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    args.report(&answer, "now has", "added")
}

/// Takes a permission from a role.
async fn revoke_permission(args: PermissionArgs) -> anyhow::Result<ExitCode> {
    let params = RemovePermissionParams {
        role: args.role.as_str().into(),
        resource: args.resource.as_str().into(),
        action: args.action.as_str().into(),
    };
    let call = args
        .plan
        .call(&args.target, endpoints::REMOVE_PERMISSION, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    args.report(&answer, "no longer has", "removed")
}

/// Prints each user with its roles.
async fn list_users(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let accounts = target.call(endpoints::LIST_ACCOUNTS, &NoInput).await?;

    let mut table = table(&["USER", "ROLES"]);
    for user in &accounts.users {
        let roles: Vec<&str> = accounts.roles_of(user).collect();
        table.add_row(row(&[user, &roles.join(", ")]));
    }
    target.report(&accounts, &table.to_string())
}

/// Prints each role with its users and permissions.
async fn list_roles(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let accounts = target.call(endpoints::LIST_ACCOUNTS, &NoInput).await?;

    let mut table = table(&["ROLE", "USERS", "PERMISSIONS"]);
    for role in accounts.role_names() {
        let permissions: Vec<String> = accounts
            .permissions_of(role)
            .map(|one| format!("{} {}", one.action, one.resource))
            .collect();
        table.add_row(row(&[
            &role,
            &accounts.holders_of(role),
            &permissions.join(", "),
        ]));
    }
    target.report(&accounts, &table.to_string())
}

/// Prints the requests that were rejected, or would be with `auth = on`, so that operators find
/// missing credentials and permissions.
async fn list_denied(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    target.server.require_one()?;
    let list = target.call(endpoints::LIST_REJECTIONS, &NoInput).await?;

    let mut table = table(&["FROM", "OPERATION", "RESOURCE", "COUNT", "REASON"]);
    for one in &list.rejections {
        table.add_row(row(&[
            &one.from,
            &one.operation,
            &one.target,
            &one.count,
            &one.message,
        ]));
    }
    say(format_args!(
        "These are the latest denied requests at one node. `roster doctor` asks all nodes."
    ));
    target.report(&list, &table.to_string())
}
