//! The command `roster server`.

use std::{io, net::SocketAddr, path::PathBuf, pin::pin, process::ExitCode, sync::Arc, thread};

use anyhow::Context;
use clap::{ArgAction, Args};
use futures_util::{FutureExt, future::LocalBoxFuture};
use roster_auth::AuthMode;
use roster_platform::process::{StopSignals, restart};
use roster_process::terminal::{print, say};
use roster_runtime::Log;
use roster_settings::{LogFormat, RawSettings, ServerSettings};
use tokio_util::sync::CancellationToken;

use crate::server::{Server, StopCause, nacos_image};

const SOURCES: &str = "A setting is a flag (--push-window 1s), an environment variable \
                       (ROSTER_PUSH_WINDOW=1s),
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

/// Loads the settings, starts a node, and stops it at a signal or when it cannot go on. If its data
/// turns out to be rolled back, restarts the process.
async fn execute(args: ServerArgs) -> anyhow::Result<ExitCode> {
    if args.short_help {
        print(format_args!("{}", short_help().trim_end()))?;
        return Ok(ExitCode::SUCCESS);
    }

    let settings = args.settings.load(args.config.as_deref())?;
    let is_json = settings.log_format == LogFormat::Json;
    let log = Arc::new(Log::install(&settings.log, is_json)?);
    nacos_image::check_environment(&settings)?;

    // Install the signal handlers before the node opens its ports, so that no signal is missed.
    let mut signals = StopSignals::listen()?;
    let parent_ended = CancellationToken::new();
    if args.exit_with_parent {
        cancel_at_end_of_input(parent_ended.clone())?;
    }
    let mut asked_to_stop = pin!(async {
        tokio::select! {
            () = signals.received() => {}
            () = parent_ended.cancelled() => {}
        }
    });

    // Serve until somebody stops the node, or it cannot go on.
    let mut server = Server::start_with_log(&settings, Some(log)).await?;
    let ready = server.ready();
    let addresses = server.addresses();
    // This future never completes, so that the announcement does not end the `select!`.
    let announce_when_ready = async {
        ready.await;
        announce(addresses, &settings);
        std::future::pending::<()>().await;
    };
    let cause = tokio::select! {
        cause = server.stop_cause() => Some(cause),
        () = &mut asked_to_stop => None,
        () = announce_when_ready => None,
    };

    tracing::info!(
        "stopping: closing {} connections",
        server.connections().len()
    );
    server.stop().await;

    match cause {
        Some(StopCause::BinaryTooOld(error)) => {
            Err(error).context("cannot be a member of this cluster")
        }
        Some(StopCause::StuckStore(error)) => Err(error.into()),
        Some(StopCause::TaskFailed(error)) => Err(error)
            .context("a background task has failed; restart the node, and please report this bug"),
        Some(StopCause::RolledBack) => {
            // A signal may have arrived during the shutdown.
            if asked_to_stop.now_or_never().is_some() {
                return Ok(ExitCode::SUCCESS);
            }
            // `restart` replaces the process, and returns only if that fails.
            Err(restart()).context("cannot restart after a rollback; start the node again")
        }
        Some(StopCause::Removed) => {
            tracing::warn!("this node was removed from the cluster");
            Ok(ExitCode::SUCCESS)
        }
        None => Ok(ExitCode::SUCCESS),
    }
}

/// The help for `-h`. It has only the common settings, which are those without a heading.
fn short_help() -> String {
    let command = ServerArgs::augment_args(clap::Command::new("roster server"));
    let mut command = command.mut_args(|arg| {
        if arg.get_help_heading().is_some() {
            arg.hide(true)
        } else {
            arg
        }
    });
    command.render_help().to_string()
}

/// Starts a thread that cancels `ended` when standard input is closed. An error while reading
/// counts as closed.
fn cancel_at_end_of_input(ended: CancellationToken) -> io::Result<()> {
    let read = move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        ended.cancel();
    };
    thread::Builder::new()
        .name("stdin".into())
        .spawn(read)
        .map(drop)
}

/// Prints that the node is ready and where it listens. Warns if other machines can use it without
/// authentication.
fn announce([main, grpc]: [SocketAddr; 2], settings: &ServerSettings) {
    say(format_args!(
        "roster {} is ready: {main} for HTTP, {grpc} for gRPC clients (they are configured with \
         {main}), data in {}",
        env!("CARGO_PKG_VERSION"),
        settings.data.display()
    ));
    if settings.host.is_loopback() {
        say(format_args!(
            "only this machine can connect; --host 0.0.0.0 allows all machines"
        ));
    } else if settings.auth != AuthMode::On {
        tracing::warn!(
            "everybody who reaches this node can change everything, because it was started \
             without `auth = on`"
        );
    }
}
