//! The command line: one file for each command of `roster`.
//!
//! - `server.rs` runs a node, and `dev/` a cluster on this machine.
//! - `service.rs`, `instance.rs`, `config.rs`, `cluster.rs`, `users.rs` and most others call the native API of a running node
//!   through `client.rs`, and print the response as a table or as JSON.
//! - `cert.rs`, `xds.rs` and `manual.rs` need no node.
//! - `roster chaos` and `roster bench` have their own folders in `src/`.
//!
//! Start at `Subcommands` below. Its doc comments, and those of the arguments, are the help texts.

mod audit;
mod cert;
mod client;
mod cluster;
mod config;
mod dev;
mod doctor;
mod drain;
mod explain;
mod health;
mod insight;
mod instance;
mod manual;
mod migrate;
mod namespace;
mod new_file;
mod node_address;
#[cfg(not(feature = "load"))]
mod not_built;
mod origins;
mod probe;
mod server;
mod service;
mod site;
mod users;
mod xds;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use node_address::NodeAddress;
use serde_json::Value;

#[cfg(feature = "load")]
use crate::bench::{self, BenchArgs};
use crate::{
    chaos::{self, ChaosArgs},
    model::HostPort,
    ops::moment,
    runtime::terminal::{print, say},
};
#[cfg(not(feature = "load"))]
use not_built::{self as bench, IgnoredArgs as BenchArgs};

/// A service registry that speaks the Nacos naming protocol.
#[derive(Parser)]
#[command(name = "roster", version, about)]
pub struct Cli {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Subcommand)]
enum Subcommands {
    /// Run a node.
    Server(Box<server::ServerArgs>),
    /// Run a test cluster on this machine.
    Dev(dev::DevArgs),
    Health(health::HealthArgs),
    Doctor(doctor::DoctorArgs),
    /// Show and change the nodes of the cluster.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// List and configure services.
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// List, register, change and deregister instances.
    #[command(subcommand)]
    Instance(instance::InstanceCommand),
    /// List, create and remove namespaces.
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    Explain(explain::ExplainArgs),
    /// Read, change, list and restore configs, such as the configuration of applications.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Move from a running Nacos. Set ROSTER_SOURCE_LOGIN to `user:password` of one of its admins.
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Use other Roster clusters as a reserve. Set ROSTER_SOURCE_LOGIN to `user:password` of a reader there.
    #[command(subcommand)]
    Site(site::SiteCommand),
    /// Help gRPC clients without a Nacos client to find services.
    #[command(subcommand)]
    Xds(xds::XdsCommand),
    /// Manage users. Set ROSTER_LOGIN to `user:password` for this and all other commands.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(users::RoleCommand),
    Audit(audit::AuditArgs),
    Cert(cert::CertArgs),
    /// Load-test a Nacos-compatible server. Needs a build with `--features load`.
    Bench(Box<BenchArgs>),
    /// Run a cluster on this machine, inject faults while clients use it, and check that nothing is lost.
    Chaos(ChaosArgs),
    /// Print a script that completes commands in a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command.
    #[command(hide = true)]
    Manual {
        directory: PathBuf,
    },
}

/// The node that a command talks to, and the format of its output.
#[derive(Args)]
struct ApiArgs {
    #[command(flatten)]
    server: NodeAddress,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
}

impl ApiArgs {
    /// Prints the result of a command: `json` with `--json`, and otherwise `text`.
    fn report(&self, json: &Value, text: &str) -> anyhow::Result<ExitCode> {
        if self.json { print(format_args!("{json}")) } else { print(format_args!("{text}")) }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// The namespace and group of a service.
#[derive(Args)]
struct ServiceGroup {
    /// Namespace of the service.
    #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
    namespace: String,
    /// Group of the service.
    #[arg(long, default_value = crate::model::DEFAULT_GROUP)]
    group: String,
}

/// Runs a command on a new Tokio runtime and waits for its end.
///
/// This function is not `async`, because then the crate of `main` would compile the code of the whole server again.
pub fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_multi_thread()
        .on_thread_park(crate::runtime::release_memory)
        .enable_all()
        .build()?
        .block_on(execute(cli))
}

async fn execute(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.command {
        Subcommands::Server(args) => server::run(*args).await,
        Subcommands::Dev(args) => dev::run(args).await,
        Subcommands::Health(args) => health::run(args).await,
        Subcommands::Doctor(args) => doctor::run(args).await,
        Subcommands::Cluster(command) => cluster::run(command).await,
        Subcommands::Service(command) => service::run(command).await,
        Subcommands::Instance(command) => instance::run(command).await,
        Subcommands::Namespace(command) => namespace::run(command).await,
        Subcommands::Explain(args) => explain::run(args).await,
        Subcommands::Config(command) => config::run(command).await,
        Subcommands::Migrate(command) => migrate::run(command).await,
        Subcommands::Site(command) => site::run(command).await,
        Subcommands::Xds(command) => xds::run(&command),
        Subcommands::User(command) => users::run_user(command).await,
        Subcommands::Role(command) => users::run_role(command).await,
        Subcommands::Audit(args) => audit::run(args).await,
        Subcommands::Cert(args) => cert::run(args).await,
        Subcommands::Bench(args) => bench::run(*args).await,
        Subcommands::Chaos(args) => chaos::run(args).await,
        Subcommands::Completions { shell } => manual::completions(shell),
        Subcommands::Manual { directory } => manual::pages(&directory),
    }
}

/// Escapes control characters. Clients choose names and metadata, and control characters in them could clear the terminal or
/// hide text.
fn printable(text: &str) -> String {
    let escaped = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    text.chars().map(escaped).collect()
}

/// A text in a JSON object, safe to print. Empty if it is missing.
fn text(of: &Value, key: &str) -> String {
    printable(of[key].as_str().unwrap_or_default())
}

/// The elements of a JSON list.
fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The texts in a JSON list, separated by commas.
fn texts(list: &Value) -> String {
    items(list).iter().filter_map(Value::as_str).map(printable).collect::<Vec<_>>().join(", ")
}

/// An address in a JSON answer.
fn address(ip: &str, port: &Value) -> String {
    let port = port.as_u64().and_then(|port| port.try_into().ok()).unwrap_or_default();
    printable(&HostPort { host: ip.into(), port }.to_string())
}

/// Names the nodes whose part is missing in an answer for the whole cluster.
fn say_missing(answer: &Value) {
    for (nodes, why) in [("silentNodes", "did not answer"), ("downNodes", "are down")] {
        let nodes = texts(&answer[nodes]);
        if !nodes.is_empty() {
            say(format_args!("These nodes {why}, and may know more: {nodes}"));
        }
    }
}

/// An empty table with these column names.
fn table(heads: &[&str]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(heads);
    table
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn no_command_has_two_arguments_with_one_name() {
        super::Cli::command().debug_assert();
    }

    #[test]
    fn nothing_that_clients_chose_controls_the_terminal() {
        assert_eq!(super::printable("a\u{1b}[2J\r\nb 区域"), "a\\u{1b}[2J\\r\\nb 区域");
    }
}
