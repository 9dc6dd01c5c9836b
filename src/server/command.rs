//! The command `roster server`.

use std::{
    io::{self, IsTerminal},
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    process::ExitCode,
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, join3},
};
use roster_auth::AuthMode;
use roster_cluster::raft::GroupExit;
use roster_platform::{
    process::{HangupSignal, StopSignals, restart},
    systemd::Notification,
};
use roster_process::terminal::{note_debug_build, print, redirect_stderr, report_fatal, say};
use roster_runtime::{Log, LogError, metrics::Meter, write_queue::flush_write_queues};
use roster_settings::{LogFormat, RawSettings, ServerSettings, SettingsError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::server::{
    OwnEntryError, Server, StopCause, nacos_image,
    reload::{ReloadState, Reloader, SettingsLoader},
    systemd,
};

/// The exit code after a wrong setting, `EX_CONFIG` of `sysexits.h`. It tells a supervisor that a
/// restart would not help.
const EXIT_WRONG_SETTINGS: u8 = 78;
/// After SIGHUP, the interval between two checks whether the terminal is still open.
const TERMINAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const SOURCES: &str = "A setting is a flag (--push-window 1s), an environment variable \
                       (ROSTER_PUSH_WINDOW=1s),
or a line in the settings file (push_window = \"1s\"), in that order of precedence.";

/// Run a node.
#[derive(Args)]
#[command(disable_help_flag = true, after_help = SOURCES)]
pub struct ServerArgs {
    /// Settings file in TOML; deploy/roster.toml explains all settings.
    #[arg(long, value_name = "PATH")]
    config: Option<PathBuf>,
    /// Check the settings and the certificates, and exit.
    #[arg(long)]
    check: bool,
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

impl ServerArgs {
    fn loader(&self) -> SettingsLoader {
        SettingsLoader {
            flags: self.settings.clone(),
            file: self.config.clone(),
        }
    }
}

/// Runs a node until a signal stops it. Fails if a setting is wrong or the node cannot start.
pub fn run(args: ServerArgs, meter: Meter) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
    Box::pin(execute(args, meter))
}

/// Does what the arguments ask for, and tells the supervisor how that has ended.
async fn execute(args: ServerArgs, meter: Meter) -> anyhow::Result<ExitCode> {
    if args.short_help {
        print(format_args!("{}", short_help().trim_end()))?;
        return Ok(ExitCode::SUCCESS);
    }

    let result = if args.check {
        check(&args)
    } else {
        let result = serve(&args, meter).await;
        match &result {
            Ok(()) => systemd::set_status("stopped").await,
            Err(error) => systemd::set_status(&format!("failed: {error:#}")).await,
        }
        result
    };

    match result {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if is_wrong_setting(&error) => {
            report_fatal(&error);
            Ok(ExitCode::from(EXIT_WRONG_SETTINGS))
        }
        Err(error) => Err(error),
    }
}

/// Whether only an edit of the settings can end this error. A port, a host name or a file may
/// just not be available yet.
fn is_wrong_setting(error: &anyhow::Error) -> bool {
    if let Some(error) = error.downcast_ref::<SettingsError>() {
        return !error.may_be_temporary();
    }
    matches!(
        error.downcast_ref(),
        Some(LogError::Filter(..) | LogError::Level(_))
    ) || matches!(error.downcast_ref(), Some(OwnEntryError::NotAPeer(_)))
}

/// Runs `--check`. It opens no port and does not lock the data, so it works beside a running node.
fn check(args: &ServerArgs) -> anyhow::Result<()> {
    args.loader().load()?;
    print(format_args!("the settings are valid"))
}

/// Loads the settings, starts a node, and stops it at a signal or when it cannot go on. If its data
/// turns out to be rolled back, restarts the process.
async fn serve(args: &ServerArgs, meter: Meter) -> anyhow::Result<()> {
    // Listen before the settings are read, so that no later change of them is missed.
    let hangup = HangupSignal::listen()?;
    let terminal_closed = watch_terminal()?;

    let loader = args.loader();
    let (settings, filter) = loader.load()?;
    let is_json = settings.log_format == LogFormat::Json;
    let log = Arc::new(Log::install(filter, is_json, &meter)?);
    let stderr = log.clone();
    redirect_stderr(move |priority, line| stderr.print(priority, line));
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
            () = terminal_closed => {}
        }
    });

    systemd::set_status("starting: reading the data").await;
    let mut server = Server::start_with_log(&settings, Some(log.clone()), meter).await?;
    note_debug_build();

    let key_loader = loader.clone();
    server
        .parts
        .ops
        .set_key_file_check(move |key| key_loader.check_key_file(key).map_err(io::Error::other));

    // Serve until somebody stops the node, or it cannot go on.
    let ready = server.ready();
    let addresses = server.addresses();
    let announce_when_ready = async {
        ready.await;
        announce(addresses, &settings);
    };
    let parts = server.parts.clone();
    let reloader = Reloader {
        loader: &loader,
        started_with: &settings,
        log: &log,
        parts: &parts,
    };
    let (reload_sender, reload_state) = watch::channel(ReloadState::Current);
    // The reloader never completes, so these do not end the `select!`.
    let while_serving = join3(
        announce_when_ready,
        reloader.run(hangup, reload_sender),
        systemd::report_status(&parts, reload_state),
    );
    let cause = tokio::select! {
        cause = server.stop_cause() => Some(cause),
        () = &mut asked_to_stop => None,
        _ = while_serving => None,
    };
    // The parts hold the lock of the data directory, which a restart needs.
    drop(parts);

    // After a rollback the process goes on, and systemd would kill one that has promised to exit.
    if !matches!(cause, Some(StopCause::Group(GroupExit::RolledBack))) {
        systemd::notify(Notification::Stopping).await;
    }
    systemd::set_status("stopping").await;
    tracing::info!(
        "stopping: closing {} connections",
        server.connections().len()
    );
    server.stop().await;

    match cause {
        Some(StopCause::Group(GroupExit::BinaryTooOld(error))) => {
            Err(error).context("cannot be a member of this cluster")
        }
        Some(StopCause::Group(GroupExit::PublishedSecret)) => {
            bail!(
                "cannot create a cluster: {}",
                super::cluster::PUBLISHED_SECRET
            )
        }
        Some(StopCause::Group(GroupExit::StuckStore(error))) => Err(error.into()),
        Some(StopCause::TaskFailed(error)) => Err(error)
            .context("a background task has failed; restart the node, and please report this bug"),
        Some(StopCause::Group(GroupExit::RolledBack)) => {
            // A signal may have arrived during the shutdown.
            if asked_to_stop.now_or_never().is_some() {
                return Ok(());
            }
            // `restart` replaces the process, and returns only if that fails.
            flush_write_queues();
            Err(restart()).context("cannot restart after a rollback; start the node again")
        }
        Some(StopCause::Group(GroupExit::Removed)) => {
            tracing::warn!("this node was removed from the cluster");
            Ok(())
        }
        None => Ok(()),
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

/// Returns a future that completes when the terminal to which this process prints has hung up. A
/// node that only reloaded then would keep its ports, where nobody sees it. Under `nohup` or a
/// supervisor there is no such terminal.
fn watch_terminal() -> io::Result<impl Future<Output = ()>> {
    let had_terminal = prints_to_terminal();
    let mut hangup = HangupSignal::listen()?;
    Ok(async move {
        if !had_terminal {
            std::future::pending::<()>().await;
        }

        // A shell may pass the signal on before its terminal is closed.
        hangup.received().await;
        while prints_to_terminal() {
            tokio::time::sleep(TERMINAL_CHECK_INTERVAL).await;
        }
    })
}

/// A terminal that has hung up no longer counts as one.
fn prints_to_terminal() -> bool {
    io::stdout().is_terminal() || io::stderr().is_terminal()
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
        "roster {} is ready: {main} for HTTP, {grpc} for gRPC (configure all clients with port \
         {}), data in {}",
        env!("CARGO_PKG_VERSION"),
        main.port(),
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
    } else if let Some(anonymous) = &settings.anonymous {
        tracing::warn!(
            "everybody who reaches this node can register instances and read all configs in the \
             namespaces of `anonymous_namespaces`: {}",
            anonymous.namespaces().join(", ")
        );
    }
}
