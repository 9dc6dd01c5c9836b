//! The commands `roster user` and `roster role`.

use std::{io::Read, process::ExitCode};

use clap::Subcommand;
use hyper::Method;
use serde_json::{Value, json};

use crate::{
    auth::{Authorizer, check_new_password},
    cli::{
        ApiArgs,
        client::{call, call_account},
        printable, table,
    },
    runtime::terminal::print,
    server::settings::login_of_commands,
};

#[derive(Subcommand)]
pub(super) enum UserCommand {
    /// List the users with their roles.
    List {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a user.
    Add {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Set the password of a user. This ends its logins and disconnects its clients.
    Password {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        password: PasswordSource,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Delete a user and take away its roles.
    Remove {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the requests that were refused, or would be refused if the node had the setting `auth = on`.
    Refused {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Sign tokens with another key. Old tokens stay valid until they expire.
    TokenKey {
        /// Read the key from standard input, in Base64: `nacos.core.auth.plugin.nacos.token.secret.key` of a Nacos cluster, so
        /// that its tokens are valid here. Without this flag the key is random.
        #[arg(long)]
        stdin: bool,
        /// End all old tokens at once. All clients are disconnected, and must log in again.
        #[arg(long)]
        revoke: bool,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Where a new password comes from. Not from a flag, because other users of the machine can see flags.
#[derive(clap::Args)]
pub(super) struct PasswordSource {
    /// Read the password from standard input. Without this flag it is random, and is printed.
    #[arg(long)]
    stdin: bool,
}

impl PasswordSource {
    fn read(&self) -> anyhow::Result<String> {
        let password = if self.stdin { read_line()? } else { Authorizer::draw_password()? };
        check_new_password(&password)?;
        Ok(password)
    }

    /// Says what was done. A random password is printed, because nobody else knows it.
    fn report(&self, target: &ApiArgs, what: &str, password: &str) -> anyhow::Result<()> {
        match (target.json, self.stdin) {
            (true, given) => {
                print(format_args!("{}", json!({"changed": true, "password": (!given).then_some(password)})))?;
            }
            (false, true) => print(format_args!("{} the given password", printable(what)))?,
            (false, false) => print(format_args!("{} the password {password}", printable(what)))?,
        }
        Ok(())
    }
}

#[derive(Subcommand)]
pub(super) enum RoleCommand {
    /// List the roles with their users and permissions.
    List {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Give a role to a user. Users with the role ROLE_ADMIN may do everything.
    Add {
        /// Name of the role.
        role: String,
        /// Name of the user.
        user: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Take a role from a user.
    Remove {
        /// Name of the role.
        role: String,
        /// Name of the user.
        user: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Let the users of a role read or change services.
    Allow(PermissionArgs),
    /// Take a permission from a role.
    Deny(PermissionArgs),
}

#[derive(clap::Args)]
pub(super) struct PermissionArgs {
    /// Name of the role.
    role: String,
    /// Services as namespace:group:naming/service, where * is a wildcard, such as 'dev:*:*'.
    resource: String,
    /// r to read, w to change, rw for both.
    action: String,
    #[command(flatten)]
    target: ApiArgs,
}

fn read_line() -> anyhow::Result<String> {
    let mut text = String::new();
    std::io::stdin().lock().take(4_096).read_to_string(&mut text)?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

pub(super) async fn run_user(command: UserCommand) -> anyhow::Result<ExitCode> {
    match command {
        UserCommand::List { target } => list_users(&target).await?,
        UserCommand::Add { name, password: source, target } => {
            let password = source.read()?;
            call_account(&target.server, Method::POST, "/user", &[("username", &name), ("password", &password)])
                .await?;
            source.report(&target, &format!("created {name} with"), &password)?;
        }
        UserCommand::Password { name, password: source, target } => {
            let password = source.read()?;
            let (_, old) = login_of_commands().filter(|(user, _)| *user == name).unwrap_or_default();
            let body = json!({"user": name, "password": password, "oldPassword": old});
            call(&target.server, Method::POST, "/access/password", &[], Some(&body)).await?;
            source.report(&target, &format!("{name} has"), &password)?;
        }
        UserCommand::Remove { name, target } => {
            change(&target, Method::DELETE, "/user", &[("username", &name)], &format!("{name} is deleted")).await?;
        }
        UserCommand::Refused { target } => list_refused(&target).await?,
        UserCommand::TokenKey { stdin, revoke, target } => {
            let key = json!({"key": stdin.then(read_line).transpose()?, "revoke": revoke});
            let answer = call(&target.server, Method::POST, "/access/key", &[], Some(&key)).await?;
            match target.json {
                true => print(format_args!("{answer}"))?,
                false => print(format_args!("new tokens are signed with another key"))?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn run_role(command: RoleCommand) -> anyhow::Result<ExitCode> {
    match command {
        RoleCommand::List { target } => list_roles(&target).await?,
        RoleCommand::Add { role, user, target } => {
            let params = [("role", role.as_str()), ("username", &user)];
            change(&target, Method::POST, "/role", &params, &format!("{user} has the role {role}")).await?;
        }
        RoleCommand::Remove { role, user, target } => {
            let params = [("role", role.as_str()), ("username", &user)];
            change(&target, Method::DELETE, "/role", &params, &format!("{user} no longer has the role {role}")).await?;
        }
        RoleCommand::Allow(args) => args.change(Method::POST, "now has").await?,
        RoleCommand::Deny(args) => args.change(Method::DELETE, "no longer has").await?,
    }
    Ok(ExitCode::SUCCESS)
}

impl PermissionArgs {
    async fn change(&self, method: Method, now: &str) -> anyhow::Result<()> {
        let Self { role, resource, action, target } = self;
        let params = [("role", role.as_str()), ("resource", resource), ("action", action)];
        change(target, method, "/permission", &params, &format!("{role} {now} {action} on {resource}")).await
    }
}

/// Makes a change, and prints what it did.
async fn change(
    target: &ApiArgs,
    method: Method,
    path: &str,
    params: &[(&str, &str)],
    what: &str,
) -> anyhow::Result<()> {
    // The API of Nacos answers "ok" if there is nothing to delete. After a typing error, the access would stay unnoticed.
    if method == Method::DELETE {
        let all = entries(target, &format!("{path}/list")).await?;
        let exists = all.iter().any(|entry| params.iter().all(|(name, value)| entry[name] == *value));
        let kind = path.trim_start_matches('/');
        anyhow::ensure!(
            exists,
            "nothing was changed: there is no such {kind}; see `roster user list` and `roster role list`"
        );
    }
    let answer = call_account(&target.server, method, path, params).await?;
    match target.json {
        true => print(format_args!("{answer}"))?,
        false => print(format_args!("{}", printable(what)))?,
    }
    Ok(())
}

/// All entries of a list.
async fn entries(target: &ApiArgs, path: &str) -> anyhow::Result<Vec<Value>> {
    let all = [("pageNo", "1"), ("pageSize", "100000")];
    let mut page = call_account(&target.server, Method::GET, path, &all).await?;
    Ok(match page["pageItems"].take() {
        Value::Array(entries) => entries,
        _ => Vec::new(),
    })
}

fn text(entry: &Value, name: &str) -> String {
    printable(entry[name].as_str().unwrap_or_default())
}

async fn list_users(target: &ApiArgs) -> anyhow::Result<()> {
    let (users, roles) = (entries(target, "/user/list").await?, entries(target, "/role/list").await?);
    let of = |user: &Value| -> Vec<String> {
        let own = roles.iter().filter(|role| role["username"] == user["username"]);
        own.map(|role| text(role, "role")).collect()
    };
    if target.json {
        let shown = users.iter().map(|user| json!({"name": user["username"], "roles": of(user)}));
        print(format_args!("{}", Value::from_iter(shown)))?;
        return Ok(());
    }
    let mut table = table(&["USER", "ROLES"]);
    for user in &users {
        table.add_row([text(user, "username"), of(user).join(", ")]);
    }
    print(format_args!("{table}"))?;
    Ok(())
}

async fn list_roles(target: &ApiArgs) -> anyhow::Result<()> {
    let (roles, permissions) = (entries(target, "/role/list").await?, entries(target, "/permission/list").await?);
    if target.json {
        print(format_args!("{}", json!({"roles": roles, "permissions": permissions})))?;
        return Ok(());
    }
    let mut names: Vec<String> = roles.iter().chain(&permissions).map(|entry| text(entry, "role")).collect();
    names.sort_unstable();
    names.dedup();
    let mut table = table(&["ROLE", "USERS", "PERMISSIONS"]);
    for name in names {
        let of = |all: &[Value], shown: fn(&Value) -> String| {
            let own = all.iter().filter(|entry| text(entry, "role") == name);
            own.map(shown).collect::<Vec<_>>().join(", ")
        };
        let users = of(&roles, |role| text(role, "username"));
        let permissions = of(&permissions, |one| format!("{} {}", text(one, "action"), text(one, "resource")));
        table.add_row([name.clone(), users, permissions]);
    }
    print(format_args!("{table}"))?;
    Ok(())
}

async fn list_refused(target: &ApiArgs) -> anyhow::Result<()> {
    let refusals = call(&target.server, Method::GET, "/access/refusals", &[], None).await?;
    if target.json {
        print(format_args!("{refusals}"))?;
        return Ok(());
    }
    let mut table = table(&["FROM", "OPERATION", "FOR", "TIMES", "WHY"]);
    for one in refusals.as_array().into_iter().flatten() {
        let count = one["count"].to_string();
        table.add_row([text(one, "from"), text(one, "operation"), text(one, "target"), count, text(one, "why")]);
    }
    print(format_args!("{table}"))?;
    Ok(())
}
