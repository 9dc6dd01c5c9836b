//! The command `roster server`.

use std::{os::fd::AsFd, path::PathBuf, process::ExitCode, sync::Arc};

use anyhow::Context;
use clap::{ArgAction, Args};
use futures_util::future::LocalBoxFuture;
use roster_auth::AuthMode;
use roster_process::terminal::{print, say};
use roster_runtime::Log;
use tokio::{
    net::unix::pipe,
    signal::unix::{SignalKind, signal},
};

use crate::server::{
    Server,
    settings::{LogFormat, RawSettings, ServerSettings},
};

const SOURCES: &str = "A setting is a flag (--push-window 1s), an environment variable (ROSTER_PUSH_WINDOW=1s),
or a line in the settings file (push_window = \"1s\"). The first of these wins.";

/// Run a node.
#[derive(Args)]
#[command(disable_help_flag = true, after_help = SOURCES)]
pub struct ServerArgs {
    /// Settings file in TOML; deploy/roster.toml explains all settings.
    #[arg(long, value_name = "PATH")]
    config: Option<PathBuf>,
    /// Stop when standard input is closed, which happens when the parent process ends.
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    #[command(flatten)]
    settings: RawSettings,
    /// Print the common settings.
    #[arg(short = 'h')]
    short_help: bool,
    /// Print all settings.
    #[arg(long, action = ArgAction::HelpShort)]
    help: Option<bool>,
}

/// Runs a node until a signal stops it. Fails if a setting is wrong or the node cannot start.
pub fn run(args: ServerArgs) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
    Box::pin(execute(args))
}

async fn execute(args: ServerArgs) -> anyhow::Result<ExitCode> {
    if args.short_help {
        let all = ServerArgs::augment_args(clap::Command::new("roster server"));
        let mut common = all.mut_args(|arg| if arg.get_help_heading().is_some() { arg.hide(true) } else { arg });
        print(format_args!("{}", common.render_help().to_string().trim_end()))?;
        return Ok(ExitCode::SUCCESS);
    }
    let settings = args.settings.load(args.config.as_deref())?;
    let log = Arc::new(Log::install(&settings.log, settings.log_format == LogFormat::Json)?);
    // Install the signal handlers before the node opens its ports, so that no signal is missed.
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let input = args.exit_with_parent.then(standard_input).transpose()?;
    let server = Server::start_with_log(&settings, Some(log)).await?;
    let mut result = Ok(ExitCode::SUCCESS);
    tokio::select! {
        error = server.binary_too_old() => result = Err(anyhow::Error::from(error).context("cannot be a member of this cluster")),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        () = end_of(input) => {}
        () = server.removed() => tracing::warn!("this node was removed from the cluster"),
        () = serve(&server, &settings) => {}
    }
    tracing::info!("stopping: closing {} connections", server.connections().len());
    server.stop().await;
    result
}

/// Standard input, which must be a pipe.
fn standard_input() -> anyhow::Result<pipe::Receiver> {
    let input = std::io::stdin().as_fd().try_clone_to_owned()?;
    pipe::Receiver::from_owned_fd(input).context("--exit-with-parent needs a pipe as standard input")
}

/// Completes when the other end of the pipe is closed. Without a pipe it never completes.
async fn end_of(input: Option<pipe::Receiver>) {
    let Some(mut input) = input else { return std::future::pending().await };
    // An error while reading counts as closed.
    let _ = tokio::io::copy(&mut input, &mut tokio::io::sink()).await;
}

/// Prints the addresses when the node is ready. Never completes.
async fn serve(server: &Server, settings: &ServerSettings) {
    server.ready().await;
    announce(server, settings);
    std::future::pending::<()>().await;
}

fn announce(server: &Server, settings: &ServerSettings) {
    let [main, grpc] = server.addresses();
    say(format_args!(
        "roster {} is ready: {main} for HTTP, {grpc} for gRPC clients (they are configured with {main}), data in {}",
        env!("CARGO_PKG_VERSION"),
        settings.data.display()
    ));
    if settings.host.is_loopback() {
        say(format_args!("only this machine can connect; --host 0.0.0.0 allows all machines"));
    } else if settings.auth != AuthMode::On {
        tracing::warn!(
            "everybody who reaches this node can change everything, because it was started without `auth = on`"
        );
    }
}
