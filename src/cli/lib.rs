//! The commands of `roster` for operators and developers, one file for each. `src/main.rs` adds
//! `server`, `chaos` and `bench`.
//!
//! Take `roster instance list orders`. clap parses it into an [`OperatorCommand`], and [`run`]
//! hands that to `instance.rs`, which builds the query. `node_address.rs` adds the address from
//! `--server`, TLS, and the credentials from `ROSTER_LOGIN` or `roster login`. `client.rs` sends
//! `GET /roster/v1/instances`, and turns a rejection or a timeout into an error for the operator.
//! The command prints the response as a table with control characters escaped, or as JSON with
//! `--json`, and returns the exit code.
//!
//! - `grammar.rs` has what the arguments of all commands share, and `failover.rs` chooses among the
//!   nodes of `--server`. `failure.rs` turns an error into an exit code.
//! - `dev/` runs a cluster on this machine.
//! - `service.rs`, `instance.rs`, `config/`, `cluster.rs`, `users.rs` and most others call the
//!   native API of a running node through `client.rs`, and print the response as a table or as
//!   JSON.
//! - `plan.rs` has `--dry-run`, and the warnings before a change that would hurt clients.
//! - `cert.rs` and `xds.rs` need no node.
//! - `manual.rs` generates the grouped help, man pages and shell completions. `bench_stub.rs`
//!   replaces `roster bench` in builds without the load generator.
//!
//! Start at [`OperatorCommand`]. Its doc comments, and those of the arguments, are the help texts.

mod audit;
mod backup;
pub mod bench_stub;
mod cert;
mod client;
mod cluster;
mod cluster_health;
mod cluster_status;
mod config;
mod dev;
mod doctor;
mod drain;
mod encryption;
mod explain;
mod failover;
mod failure;
mod grammar;
mod health;
mod host;
mod identities;
mod insight;
mod instance;
mod login;
pub mod manual;
mod migrate;
mod namespace;
mod new_file;
mod node_address;
mod origins;
mod plan;
mod probe;
mod restore;
mod rotations;
mod service;
mod site;
mod users;
mod watch;
mod wrong_names;
mod xds;

use std::{path::Path, process::ExitCode, time::Duration};

use clap::{ArgMatches, Args, Subcommand};
use compact_str::CompactString;
use futures_util::future::LocalBoxFuture;
pub use grammar::parse_arguments;
use node_address::NodeAddress;
use roster_model::{HostPort, Millis, moment};
use roster_process::terminal::{print, say};
use roster_schema::ServiceReference;
use serde::Serialize;

// No doc comment, because clap would show it as the help of `roster`.
#[expect(
    missing_docs,
    private_interfaces,
    reason = "only clap creates the variants, and their comments are help texts"
)]
#[derive(Subcommand)]
pub enum OperatorCommand {
    /// Run a local development cluster.
    Dev(dev::DevArgs),
    Status(cluster_status::StatusArgs),
    Health(health::HealthArgs),
    Doctor(doctor::DoctorArgs),
    /// Add, remove and maintain nodes.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// List, search and configure services.
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// List, register, drain and override instances.
    #[command(subcommand)]
    Instance(instance::InstanceCommand),
    /// Drain hosts for maintenance.
    #[command(subcommand)]
    Host(host::HostCommand),
    /// List, create and delete namespaces.
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    Explain(explain::ExplainArgs),
    /// Read, publish and roll back configs.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Migrate from a running Nacos cluster.
    ///
    /// Set ROSTER_SOURCE_LOGIN to the `user:password` of a Nacos admin.
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Use other Roster clusters as standby sites.
    ///
    /// Set ROSTER_SOURCE_LOGIN to the `user:password` of a user with read permission at the other
    /// site.
    #[command(subcommand)]
    Site(site::SiteCommand),
    /// Set up gRPC clients for service discovery over xDS.
    #[command(subcommand)]
    Xds(xds::XdsCommand),
    Login(login::LoginArgs),
    Logout(login::LogoutArgs),
    /// Manage users, passwords and single sign-on identities.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(users::RoleCommand),
    Audit(audit::AuditArgs),
    /// Create TLS certificates.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Manage the keys for encryption at rest.
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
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
    fn report(&self, json: &impl Serialize, text: &str) -> anyhow::Result<ExitCode> {
        debug_assert!(
            serde_json::to_string(json)?.starts_with('{'),
            "a result must be an object, so that later releases can add members"
        );

        if self.json {
            print(format_args!("{}", serde_json::to_string(json)?))?;
        } else {
            print(format_args!("{text}"))?;
        }
        failure::note_printed_result();
        Ok(ExitCode::SUCCESS)
    }
}

/// The namespace and group of a service.
#[derive(Args)]
struct ServiceGroup {
    /// Namespace of the service.
    #[arg(long, short, default_value = roster_model::DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    /// Group of the service.
    #[arg(long, short, default_value = roster_model::DEFAULT_GROUP)]
    group: String,
}

impl ServiceGroup {
    /// Names the service `name` of this namespace and group in a request.
    fn reference(&self, name: &str) -> ServiceReference {
        ServiceReference {
            namespace: (&self.namespace).into(),
            group: (&self.group).into(),
            service: name.into(),
        }
    }
}

/// Runs the command that was parsed from `matches`, and prints its error. The future is boxed so
/// that this crate compiles it, and not the caller (`docs/design/build.md`).
pub fn run(command: OperatorCommand, matches: &ArgMatches) -> LocalBoxFuture<'static, ExitCode> {
    let prints_json = grammar::asks_for_json(matches);
    let general_failure = match command {
        // As with diff(1), scripts must be able to tell an error from a difference.
        OperatorCommand::Config(config::ConfigCommand::Diff { .. }) => ExitCode::from(2),
        _ => ExitCode::FAILURE,
    };

    Box::pin(async move {
        match execute(command).await {
            Ok(exit_code) => {
                if prints_json {
                    failure::print_missing_json();
                }
                exit_code
            }
            Err(error) => failure::report(error, prints_json).map_or(general_failure, Into::into),
        }
    })
}

/// Dispatches a command to its module.
async fn execute(command: OperatorCommand) -> anyhow::Result<ExitCode> {
    match command {
        OperatorCommand::Dev(args) => dev::run(args).await,
        OperatorCommand::Status(args) => cluster_status::run(args).await,
        OperatorCommand::Health(args) => health::run(args).await,
        OperatorCommand::Doctor(args) => doctor::run(args).await,
        OperatorCommand::Cluster(command) => cluster::run(command).await,
        OperatorCommand::Backup(command) => backup::run(command).await,
        OperatorCommand::Service(command) => service::run(command).await,
        OperatorCommand::Instance(command) => instance::run(command).await,
        OperatorCommand::Host(command) => host::run(command).await,
        OperatorCommand::Namespace(command) => namespace::run(command).await,
        OperatorCommand::Explain(args) => explain::run(args).await,
        OperatorCommand::Config(command) => config::run(command).await,
        OperatorCommand::Migrate(command) => migrate::run(command).await,
        OperatorCommand::Site(command) => site::run(command).await,
        OperatorCommand::Xds(command) => xds::run(&command),
        OperatorCommand::Login(args) => login::log_in(args).await,
        OperatorCommand::Logout(args) => login::log_out(args).await,
        OperatorCommand::User(command) => users::run_user(command).await,
        OperatorCommand::Role(command) => users::run_role(command).await,
        OperatorCommand::Audit(args) => audit::run(args).await,
        OperatorCommand::Cert(command) => cert::run(command).await,
        OperatorCommand::Encryption(command) => encryption::run(command).await,
    }
}

/// The exit code of a command that has run to its end, but may have bad news.
fn success_if(is_success: bool) -> ExitCode {
    if is_success {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Escapes control characters. Clients choose names and metadata, and control characters in them
/// could clear the terminal or hide text.
fn printable(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Reads a text file that may have `max_bytes`. `None` if it does not exist.
fn read_if_exists(file: &Path, max_bytes: usize) -> anyhow::Result<Option<String>> {
    use std::io::ErrorKind::{NotADirectory, NotFound};

    match roster_platform::input::read_text(file, max_bytes) {
        Ok(text) => Ok(Some(text.content)),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(anyhow::anyhow!("cannot read {}: {error}", file.display())),
    }
}

/// Converts a duration to the unit of the API.
fn millis(duration: Duration) -> Millis {
    duration.as_millis().try_into().unwrap_or(Millis::MAX)
}

/// Parses a duration from 1 ms to `MAX_MILLIS`. A node checks that too, but its error names the
/// field of the request, and not the flag.
fn duration_up_to<const MAX_MILLIS: Millis>(text: &str) -> anyhow::Result<Duration> {
    let duration = humantime::parse_duration(text)?;
    anyhow::ensure!(
        (1..=MAX_MILLIS).contains(&millis(duration)),
        "it must be from 1ms to {}",
        humantime::format_duration(Duration::from_millis(MAX_MILLIS))
    );
    Ok(duration)
}

/// Joins names with commas, safe to print.
fn joined(names: &[CompactString]) -> String {
    printable(&names.join(", "))
}

/// Formats an IP and a port as `host:port`, safe to print.
fn address(ip: &str, port: u16) -> String {
    printable(
        &HostPort {
            host: ip.into(),
            port,
        }
        .to_string(),
    )
}

/// Warns on standard error if a response for the whole cluster is incomplete, and names the silent
/// and down nodes.
fn warn_of_missing_nodes(silent: &[CompactString], down: &[CompactString]) {
    for (nodes, why) in [(silent, "did not answer"), (down, "are down")] {
        if !nodes.is_empty() {
            say(format_args!(
                "These nodes {why}, and may know more: {}",
                joined(nodes)
            ));
        }
    }
}

/// Warns on standard error if the user's permissions may have shortened a response, so that nobody
/// takes "hidden" for "none".
fn warn_if_filtered(filtered_by_permissions: bool) {
    if filtered_by_permissions {
        say(format_args!("Only items that you can read are shown."));
    }
}

/// The name that a variant of an enum has in the API, such as `up`.
fn variant_name(variant: &impl Serialize) -> String {
    serde_json::to_value(variant)
        .ok()
        .and_then(|name| name.as_str().map(str::to_owned))
        .unwrap_or_default()
}

/// The cells of a table row, each safe to print.
fn row(cells: &[&dyn std::fmt::Display]) -> Vec<String> {
    cells
        .iter()
        .map(|cell| printable(&cell.to_string()))
        .collect()
}

/// An empty table with these column names.
fn table(heads: &[&str]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(heads);
    table
}

#[cfg(test)]
mod tests {

    #[test]
    fn nothing_that_clients_chose_controls_the_terminal() {
        assert_eq!(
            super::printable("a\u{1b}[2J\r\nb 区域"),
            "a\\u{1b}[2J\\r\\nb 区域"
        );
    }
}
