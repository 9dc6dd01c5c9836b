//! The program `roster`.

#[cfg(test)]
mod tests;

use std::{ffi::c_long, path::PathBuf, process::ExitCode, time::Duration};

use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use roster::server::command::{self as server, ServerArgs};
#[cfg(feature = "heap-metric")]
use roster::server::heap_metric;
#[cfg(feature = "load")]
use roster_bench::{self as bench, BenchArgs};
#[cfg(not(feature = "load"))]
use roster_cli::bench_stub::{self as bench, IgnoredArgs as BenchArgs};
use roster_cli::{OperatorCommand, manual};

/// Chosen by measurement (`docs/design/load.md`).
#[cfg(not(feature = "heap-metric"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The same allocator, with a counter of its live bytes and without a limit.
#[cfg(feature = "heap-metric")]
#[global_allocator]
static ALLOCATOR: cap::Cap<mimalloc::MiMalloc> = cap::Cap::new(mimalloc::MiMalloc, usize::MAX);

/// The allocator returns a freed block of at least this size to the system at once.
///
/// By default mimalloc waits some seconds, and meanwhile reuses the block for small objects. The
/// parts of the block that these objects do not fill then stay resident. sled and password hashing
/// free such blocks often, so a node would hold much unused memory (`docs/design/load.md`).
const IMMEDIATE_PURGE_KIB: c_long = 512;

/// A thread gives up its empty pages after this many allocations on mimalloc's slow path. A smaller
/// value has the same effect.
///
/// Roster cannot call [`roster_runtime::release_memory`] in the threads of sled, and they allocate
/// rarely. With the default of 10,000 and ten writes per second, they would keep megabytes of free
/// memory for an hour.
const ALLOCATIONS_PER_COLLECTION: c_long = 1_000;

/// A thread of tokio's blocking pool ends when it has had no task for this long.
///
/// The pool grows while the disk or the CPU is slow, and its threads then take turns. With tokio's
/// default of 10 s, one task per second would keep ten threads alive, and the allocator holds
/// megabytes of free memory for each.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

/// How long a node that has stopped waits for its blocking tasks. One of them may hang with the
/// disk, and would keep the node from reporting why it ends.
const BLOCKING_TASKS_TIMEOUT: Duration = Duration::from_secs(5);

/// Service discovery and dynamic configuration, compatible with Nacos.
#[derive(Parser)]
#[command(name = "roster", version, about)]
#[command(after_help = "\
Run `roster COMMAND --help` for details. --server, -n, --json and the TLS options
may come before or after the command:
  roster --server n1,n2,n3 -n prod instance list orders

If authentication is enabled, run `roster login` or set ROSTER_LOGIN=user:password.")]
struct Cli {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Subcommand)]
enum NodeCommand {
    /// Run a node.
    Server(Box<ServerArgs>),
}

#[derive(Subcommand)]
enum Subcommands {
    #[command(flatten)]
    Node(NodeCommand),
    #[command(flatten)]
    Operator(Box<OperatorCommand>),
    /// Load-test a Nacos-compatible server.
    ///
    /// Requires a build with `--features load`.
    Bench(Box<BenchArgs>),
    /// Inject faults and verify that nothing is lost or late.
    #[cfg(unix)]
    Chaos(Box<roster_chaos::ChaosArgs>),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: manual::Shell,
    },
    /// Write a man page for each command.
    #[command(hide = true)]
    Manual { directory: PathBuf },
}

fn main() -> ExitCode {
    configure_allocator();

    let version: &str = release().leak();
    let matches = roster_cli::parse_arguments(grammar().version(version));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    let exit_code = run(cli, &matches).unwrap_or_else(|error| fail(&error));
    roster_runtime::write_queue::flush_write_queues();
    exit_code
}

/// The commands that the arguments can mean. A node does not build the others, because their code
/// and data would stay in its memory.
fn grammar() -> Command {
    if std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == "server")
    {
        NodeCommand::augment_subcommands(Command::new("roster"))
    } else {
        manual::with_grouped_help(Cli::command())
    }
}

/// The release of this program, with its commit.
fn release() -> String {
    // `make release` names the commit. Only this file reads it, so a new commit does not compile
    // the library again.
    let commit = option_env!("BUILD_COMMIT").unwrap_or("development build");
    format!("{} ({commit})", env!("CARGO_PKG_VERSION"))
}

/// Limits the free memory that mimalloc keeps. Call this before any thread is started.
fn configure_allocator() {
    use mimalloc::{option_set, sys};

    option_set(
        sys::mi_option_arena_purge_immediate_size,
        IMMEDIATE_PURGE_KIB,
    );
    option_set(sys::mi_option_generic_collect, ALLOCATIONS_PER_COLLECTION);

    // Only the thread that owns a page can reuse its free blocks, and many threads of a node rarely
    // allocate. So a thread gives up each page that is full. When it frees a block there, it takes
    // the page back only if it has no other page for that size. Otherwise any thread may take it.
    option_set(sys::mi_option_page_full_retain, 0);
    option_set(sys::mi_option_page_max_reclaim, 0);
}

fn run(cli: Cli, matches: &ArgMatches) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .on_thread_park(roster_runtime::release_memory)
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .enable_all()
        .build()?;
    match cli.command {
        Subcommands::Node(NodeCommand::Server(args)) => {
            let meter = roster_runtime::metrics::Meter::default();
            #[cfg(feature = "heap-metric")]
            runtime.spawn(heap_metric::publish_regularly(meter.clone(), || {
                ALLOCATOR.allocated()
            }));
            let result = runtime.block_on(server::run(*args, meter));
            runtime.shutdown_timeout(BLOCKING_TASKS_TIMEOUT);
            result
        }
        Subcommands::Operator(command) => Ok(runtime.block_on(roster_cli::run(*command, matches))),
        Subcommands::Bench(args) => runtime.block_on(bench::run(*args)),
        #[cfg(unix)]
        Subcommands::Chaos(args) => runtime.block_on(roster_chaos::run(*args)),
        Subcommands::Completions { shell } => manual::completions(Cli::command(), shell),
        Subcommands::Manual { directory } => manual::pages(Cli::command(), &directory),
    }
}

/// Prints the error with its causes in one line.
fn fail(error: &anyhow::Error) -> ExitCode {
    roster_process::terminal::report_fatal(error);
    ExitCode::FAILURE
}
