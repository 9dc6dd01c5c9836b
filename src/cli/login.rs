//! The commands `roster login` and `roster logout`, and the file in which they keep tokens.

use std::{
    collections::BTreeMap,
    env,
    io::{self, IsTerminal, Write},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use roster_model::account_label;
use roster_platform::{
    durable,
    files::{create_directory, set_private_umask},
};
use roster_process::{
    login_of_commands,
    terminal::{print, say, warn},
};
use roster_schema::{
    DevicePollRequest, ErrorCode, LoginRequest, LoginResponse, NoInput, endpoints,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{ApiArgs, client::reason_of, node_address::NodeAddress, printable, users::read_line};

const FILE_NAME: &str = "tokens.json";

/// Log in and store a token for later commands.
///
/// Uses single sign-on unless --user is given. The token applies to the nodes in --server.
#[derive(Args)]
pub(super) struct LoginArgs {
    /// Log in as this local user. Prompts for the password, or reads it from standard input.
    #[arg(long)]
    user: Option<String>,
    #[command(flatten)]
    server: NodeAddress,
}

/// Revoke and delete the stored token.
#[derive(Args)]
pub(super) struct LogoutArgs {
    #[command(flatten)]
    server: NodeAddress,
}

/// The tokens of this account, by the URL of each node that `roster login` was given. No other
/// address ever gets them.
pub(super) struct TokenFile {
    dir: PathBuf,
    tokens: BTreeMap<String, String>,
}

impl TokenFile {
    /// Reads `.roster/tokens.json` in the home directory. A missing file has no tokens.
    pub(super) fn load() -> anyhow::Result<Self> {
        let dir = env::home_dir()
            .context("this account has no home directory for its tokens")?
            .join(".roster");
        let file = dir.join(FILE_NAME);
        let read = || {
            Ok::<_, anyhow::Error>(serde_json::from_slice(
                &durable::read(&file)?.unwrap_or(b"{}".into()),
            )?)
        };
        Ok(Self {
            tokens: read().with_context(|| format!("cannot read {}; delete it", file.display()))?,
            dir,
        })
    }

    /// Takes out the token for a node. The file does not change until it is saved.
    pub(super) fn take(&mut self, server: &NodeAddress) -> Option<String> {
        self.tokens.remove(&server.url(""))
    }

    /// Replaces the file by one that only this account can read.
    fn save(&self) -> anyhow::Result<()> {
        set_private_umask();
        let write = |file: &mut std::fs::File| writeln!(file, "{:#}", json!(self.tokens));
        let saved = create_directory(&self.dir, 0o700)
            .and_then(|()| durable::replace(&self.dir, FILE_NAME, write));
        saved.with_context(|| format!("cannot write {}", self.dir.join(FILE_NAME).display()))
    }
}

/// Runs `roster login`.
pub(super) async fn log_in(LoginArgs { user, server }: LoginArgs) -> anyhow::Result<ExitCode> {
    let target = ApiArgs {
        server,
        json: false,
    };
    let login = match user {
        Some(user) => with_password(&target, user).await?,
        None => with_device_flow(&target).await?,
    };

    let mut file = TokenFile::load()?;
    for node in target.server.each() {
        file.tokens.insert(node.url(""), login.token.clone());
    }
    file.save()?;

    let lifetime = humantime::format_duration(Duration::from_secs(login.expires_in));
    print(format_args!(
        "logged in to {} as {}, for {lifetime}",
        target.server,
        printable(&account_label(&login.user, login.display_name.as_deref()))
    ))?;
    let has_login_variable = login_of_commands()?.is_some();
    if has_login_variable {
        warn(format_args!(
            "commands use this token only without ROSTER_LOGIN and ROSTER_ADMIN_PASSWORD"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

async fn with_password(target: &ApiArgs, user: String) -> anyhow::Result<LoginResponse> {
    let password = if io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        terminal
            .write_str("Password: ")
            .and_then(|()| terminal.read_secure_line())?
    } else {
        read_line()?
    };

    match target
        .call(endpoints::LOGIN, &LoginRequest { user, password })
        .await
    {
        Err(error) if reason_of(&error) == Some(ErrorCode::NotLoggedIn) => {
            bail!("the user or the password is wrong")
        }
        login => login,
    }
}

/// Shows the person where to sign in, and polls until that is done.
async fn with_device_flow(target: &ApiArgs) -> anyhow::Result<LoginResponse> {
    let sign_in = match target.call(endpoints::BEGIN_DEVICE_LOGIN, &NoInput).await {
        Err(error) if reason_of(&error) == Some(ErrorCode::SingleSignOnOff) => {
            bail!("single sign-on is not configured on this node; log in with --user NAME")
        }
        begun => begun?,
    };
    say(format_args!(
        "Open {} in a browser, and confirm the code {}",
        printable(&sign_in.verification_uri),
        printable(&sign_in.user_code)
    ));

    let began = Instant::now();
    let mut interval = Duration::from_secs(sign_in.interval.max(1));
    let request = DevicePollRequest {
        device_code: sign_in.device_code,
    };
    loop {
        sleep(interval).await;
        let poll = target.call(endpoints::POLL_DEVICE_LOGIN, &request).await?;
        if let Some(login) = poll.login {
            return Ok(login);
        }

        ensure!(
            began.elapsed().as_secs() < sign_in.expires_in,
            "the code has expired; run `roster login` again"
        );
        if poll.slow_down {
            // RFC 8628, section 3.5, prescribes this step.
            interval += Duration::from_secs(5);
        }
    }
}

/// Runs `roster logout`. If the node cannot end the token, the file keeps it, so that the command
/// can be repeated.
pub(super) async fn log_out(LogoutArgs { server }: LogoutArgs) -> anyhow::Result<ExitCode> {
    let mut file = TokenFile::load()?;

    // The nodes may have the tokens of several logins.
    let mut nodes_by_token = BTreeMap::<String, Vec<usize>>::new();
    for (position, node) in server.each().enumerate() {
        if let Some(token) = file.take(&node) {
            nodes_by_token.entry(token).or_default().push(position);
        }
    }
    ensure!(
        !nodes_by_token.is_empty(),
        "you are not logged in to {server}"
    );

    for (token, positions) in nodes_by_token {
        file.tokens.retain(|_, other| *other != token);
        end_token(server.only(&positions).with_token(token)).await?;
    }

    file.save()?;
    print(format_args!("logged out of {server}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Ends the token that `server` sends.
async fn end_token(server: NodeAddress) -> anyhow::Result<()> {
    let target = ApiArgs {
        server,
        json: false,
    };
    if let Err(error) = target.call(endpoints::LOGOUT, &NoInput).await {
        match reason_of(&error) {
            // The token has ended already.
            Some(
                ErrorCode::TokenExpired | ErrorCode::TokenInvalid | ErrorCode::SingleSignOnRejected,
            ) => {}
            _ => return Err(error),
        }
    }
    Ok(())
}
