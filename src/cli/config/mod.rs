//! The command `roster config`. `directory.rs` has `diff` and `apply`, `archive.rs` has `export` and `import`, and
//! `listeners.rs` has `listeners` and `--wait`. `sql_dump.rs` reads MySQL dumps.

mod archive;
mod directory;
mod listeners;
mod sql_dump;
#[cfg(test)]
mod sql_dump_test;

use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::{Args, Subcommand};
use listeners::WaitOption;
use roster_model::{Audience, DEFAULT_GROUP, DEFAULT_NAMESPACE};
use roster_ops::configs::compare::compare;
use roster_process::terminal::print;
use serde_json::{Value, json};

use crate::{ApiArgs, items, moment, printable, table, text};

#[derive(Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the content of a config.
    Get {
        #[command(flatten)]
        config: ConfigArgs,
        /// Print the version with this revision. `roster config history` lists them.
        #[arg(long)]
        revision: Option<u64>,
    },
    /// Create a config or replace its content. With --beta-ips or --tag, start a gray release.
    Set(Box<SetConfigArgs>),
    /// Give the content of a gray release to all clients, and stop it.
    Promote(GrayReleaseArgs),
    /// Stop a gray release. Its clients get the content of the config again.
    Stop(GrayReleaseArgs),
    /// Remove a config with its gray releases. Its versions stay, and `roster config restore` brings it back.
    Remove {
        #[command(flatten)]
        config: ConfigArgs,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// List the configs of a namespace.
    List(ListConfigsArgs),
    /// List the versions of a config and of its gray releases, the newest first.
    History(ConfigArgs),
    /// Show what changed between two versions of a config.
    Compare {
        #[command(flatten)]
        config: ConfigArgs,
        /// Revision of the first version. `roster config history` lists them.
        from: u64,
        /// Revision of the second version [default: the current one]
        to: Option<u64>,
    },
    /// Roll a config back to an earlier version.
    Restore {
        #[command(flatten)]
        config: ConfigArgs,
        /// Revision of the version. `roster config history` lists them.
        #[arg(long)]
        revision: u64,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// List the clients that listen to a config, and whether they have its content.
    Listeners(ConfigArgs),
    /// Show how the files DIR/GROUP/dataId differ from the configs. The exit code is 1 if they do, and 2 after an error.
    Diff(directory::DirectoryArgs),
    /// Make the configs equal to the files DIR/GROUP/dataId, unless somebody changed one since the last diff or apply there.
    Apply {
        #[command(flatten)]
        directory: directory::DirectoryArgs,
        /// Save the contents even if their syntax is invalid.
        #[arg(long)]
        skip_check: bool,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Write the configs of a namespace to a zip file, which Nacos can import.
    Export(archive::ExportArgs),
    /// Create configs from a zip file of Nacos or Roster, or from a MySQL dump of the database of Nacos.
    Import(archive::ImportArgs),
}

/// Names one config, and the node to ask.
#[derive(Args)]
pub(super) struct ConfigArgs {
    /// Name of the config (Nacos dataId).
    data_id: String,
    /// Namespace of the config.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// Group of the config.
    #[arg(long, default_value = DEFAULT_GROUP)]
    group: String,
    #[command(flatten)]
    target: ApiArgs,
}

/// What all changes have.
#[derive(Args)]
pub(super) struct ChangeOptions {
    /// The reason for the change. The history shows it.
    #[arg(long, short, default_value = "", hide_default_value = true)]
    message: String,
    #[command(flatten)]
    wait: WaitOption,
}

#[derive(Args)]
pub(super) struct SetConfigArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// File with the content; - for the standard input.
    file: PathBuf,
    /// Format of the content, such as yaml [default: as before, or the extension of the dataId]
    #[arg(long)]
    format: Option<String>,
    /// Save the content even if its syntax is invalid.
    #[arg(long)]
    skip_check: bool,
    /// Change the config only if it has this MD5; "" if it must not exist.
    #[arg(long, value_name = "MD5")]
    expected: Option<String>,
    /// What the config is for.
    #[arg(long)]
    description: Option<String>,
    /// The application that it belongs to.
    #[arg(long)]
    app: Option<String>,
    /// Up to five words for searches, separated by commas.
    #[arg(long)]
    tags: Option<String>,
    /// Give the content only to the clients at these addresses, separated by commas.
    #[arg(long, value_name = "IPS", conflicts_with = "tag", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    beta_ips: Option<String>,
    /// Give the content only to the clients with this tag (Nacos Vipserver-Tag).
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    tag: Option<String>,
    #[command(flatten)]
    change: ChangeOptions,
}

#[derive(Args)]
pub(super) struct GrayReleaseArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The gray release for this tag [default: the one for some addresses]
    #[arg(long)]
    tag: Option<String>,
    #[command(flatten)]
    change: ChangeOptions,
}

#[derive(Args)]
pub(super) struct ListConfigsArgs {
    /// Only configs with this name; * is a wildcard.
    data_id: Option<String>,
    /// Only configs of this group; * is a wildcard.
    #[arg(long)]
    group: Option<String>,
    /// Only configs of this application.
    #[arg(long)]
    app: Option<String>,
    /// Only configs with one of these tags, separated by commas.
    #[arg(long)]
    tags: Option<String>,
    /// Only configs whose content has this text.
    #[arg(long, value_name = "TEXT")]
    containing: Option<String>,
    /// Namespace of the configs.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    #[command(flatten)]
    target: ApiArgs,
}

/// Namespace, group and name of a config, as the parameters of a request.
#[derive(Clone, Copy)]
struct ConfigNames<'a>([(&'static str, &'a str); 3]);

impl<'a> ConfigNames<'a> {
    fn new(namespace: &'a str, group: &'a str, data_id: &'a str) -> Self {
        Self([("namespace", namespace), ("group", group), ("dataId", data_id)])
    }

    /// The names of the config as query parameters, followed by `more`.
    fn and(self, more: &[(&'static str, &'a str)]) -> Vec<(&'static str, &'a str)> {
        [&self.0, more].concat()
    }

    /// Adds the names of the config to the JSON body of a request.
    fn body(self, mut members: Value) -> Value {
        for (name, value) in self.0 {
            members[name] = value.into();
        }
        members
    }
}

impl ConfigArgs {
    fn names(&self) -> ConfigNames<'_> {
        ConfigNames::new(&self.namespace, &self.group, &self.data_id)
    }

    /// Fetches the version of the config with this `revision`, or else the current one, with its content.
    async fn version(&self, revision: Option<u64>) -> anyhow::Result<Value> {
        let revision = revision.map(|revision| revision.to_string()).unwrap_or_default();
        self.target.get("/configs/content", &self.names().and(&[("revision", &revision)])).await
    }

    /// Posts a change of this config with the JSON `members`, prints `done`, and with `--wait` waits for the listeners.
    async fn post(
        &self,
        path: &str,
        mut members: Value,
        change: &ChangeOptions,
        done: &str,
    ) -> anyhow::Result<ExitCode> {
        members["message"] = change.message.as_str().into();
        let answer = self.target.post(path, &self.names().body(members)).await?;
        self.target.report(&answer, done)?;
        change.wait.until_delivered(&self.target, &[self.names()], answer["md5"].as_str()).await
    }

    /// Removes the config, or only its gray release `gray` unless that is empty, and prints the outcome. It is no error
    /// if there is none. With `--wait` it waits for the listeners.
    async fn remove(&self, gray: &str, change: &ChangeOptions) -> anyhow::Result<ExitCode> {
        let query = self.names().and(&[("gray", gray), ("message", &change.message)]);
        let answer = self.target.delete("/configs/content", &query).await?;
        let name = &self.data_id;
        let done = match (answer["removed"] == true, gray) {
            (true, "") => format!("removed {name}"),
            (true, _) => format!("stopped the gray release {gray} of {name}"),
            (false, "") => format!("nothing to do: there is no config {name}"),
            (false, _) => format!("nothing to do: {name} has no gray release {gray}"),
        };
        self.target.report(&answer, &done)?;
        change.wait.until_delivered(&self.target, &[self.names()], None).await
    }
}

impl GrayReleaseArgs {
    /// The name of the gray release in the API: that for `--tag`, or else the beta.
    fn name(&self) -> String {
        self.tag.as_ref().map_or_else(|| Audience::BETA.into(), |tag| Audience::Tag(tag.into()).gray_name().into())
    }
}

/// Runs a subcommand of `roster config`.
pub(super) async fn run(command: ConfigCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::Get { config, revision } => {
            let version = config.version(revision).await?;
            if config.target.json {
                print(format_args!("{version}"))?;
            } else {
                // Exactly the content, so that a file written from it is the same.
                std::io::stdout().write_all(content(&version).as_bytes())?;
            }
            Ok(ExitCode::SUCCESS)
        }
        ConfigCommand::Set(args) => set(*args).await,
        ConfigCommand::Promote(args) => {
            let done = format!("promoted the gray release {}", args.name());
            args.config.post("/configs/promote", json!({"gray": args.name()}), &args.change, &done).await
        }
        ConfigCommand::Stop(args) => args.config.remove(&args.name(), &args.change).await,
        ConfigCommand::Remove { config, change } => config.remove("", &change).await,
        ConfigCommand::List(args) => list(args).await,
        ConfigCommand::History(config) => {
            let all = config.target.get("/configs/versions", &config.names().0).await?;
            show(&config.target, &all, &["FOR", "MESSAGE", "STATE"], |one| {
                let clients = format!("{} {}", text(one, "gray"), text(one, "grayClients"));
                vec![if one["gray"] == "" { "all".into() } else { clients }, text(one, "message"), state(one)]
            })
        }
        ConfigCommand::Compare { config, from, to } => {
            let before = config.version(Some(from)).await?;
            let after = config.version(to).await?;
            let lines = compare(content(&before), content(&after));
            let shown = if lines.is_empty() { "both have the same content".into() } else { comparison(&lines) };
            config.target.report(&json!({"lines": lines}), &shown)
        }
        ConfigCommand::Restore { config, revision, change } => {
            let done = format!("{} has the content of revision {revision}", config.data_id);
            config.post("/configs/restore", json!({"revision": revision}), &change, &done).await
        }
        ConfigCommand::Listeners(config) => listeners::show(&config).await,
        ConfigCommand::Diff(directory) => Ok(directory.diff().await.unwrap_or_else(|error| {
            // As with diff(1), scripts must be able to tell an error from a difference.
            roster_process::terminal::say(format_args!("roster: {error:#}"));
            ExitCode::from(2)
        })),
        ConfigCommand::Apply { directory, skip_check, change } => directory.apply(skip_check, &change).await,
        ConfigCommand::Export(args) => args.run().await,
        ConfigCommand::Import(args) => args.run().await,
    }
}

/// Runs `roster config set`: publishes a file as the content of a config or of a gray release.
async fn set(args: SetConfigArgs) -> anyhow::Result<ExitCode> {
    let SetConfigArgs { config, beta_ips, tag, .. } = &args;
    let members = json!({
        "content": read(&args.file)?,
        "format": args.format.as_deref().unwrap_or_default(),
        "skipCheck": args.skip_check,
        "expectedMd5": args.expected,
        "description": args.description,
        "app": args.app,
        "tags": args.tags,
        "betaIps": beta_ips.as_deref().unwrap_or_default(),
        "tag": tag.as_deref().unwrap_or_default(),
    });
    let clients = beta_ips.as_ref().or(tag.as_ref()).map(|clients| format!(" for {clients}")).unwrap_or_default();
    config.post("/configs/content", members, &args.change, &format!("set {}{clients}", config.data_id)).await
}

/// Runs `roster config list`: prints the configs of a namespace that match all filters.
async fn list(
    ListConfigsArgs { data_id, group, app, tags, containing, namespace, target }: ListConfigsArgs,
) -> anyhow::Result<ExitCode> {
    let containing = containing.map(|text| format!("*{text}*"));
    let filters = [("dataId", &data_id), ("group", &group), ("app", &app), ("tags", &tags), ("text", &containing)];
    let mut query: Vec<_> = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    query.push(("namespace", &namespace));
    let all = target.get("/configs", &query).await?;
    show(&target, &all, &["GROUP", "DATA ID", "APP"], |one| {
        ["group", "dataId", "app"].map(|name| text(one, name)).into()
    })
}

/// The content in the JSON of a config version. Empty if the JSON has none.
fn content(version: &Value) -> &str {
    version["content"].as_str().unwrap_or_default()
}

/// Joins the lines of a diff into one text, with control characters escaped so that it is safe to print.
fn comparison(lines: &[String]) -> String {
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

/// Reads a text file, or the standard input for `-`.
fn read(file: &Path) -> anyhow::Result<String> {
    if file != Path::new("-") {
        return std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()));
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text).context("cannot read the standard input")?;
    Ok(text)
}

/// The author of a change: the user, or the client's address if the request was not authenticated.
fn who(changed: &Value) -> String {
    let user = text(changed, "user");
    if user.is_empty() { text(changed, "address") } else { user }
}

/// The column `STATE` in the history of a config: `current`, or when, by whom and why the version was removed. Empty
/// for a version that was replaced.
fn state(version: &Value) -> String {
    let removal = &version["removed"];
    match removal["at"].as_u64() {
        Some(at) => format!("removed {} by {} {}", moment(at), who(removal), text(removal, "message")),
        None if version["current"] == true => "current".into(),
        None => String::new(),
    }
}

/// Prints versions of configs as a table. The common columns are followed by the headings `last`, whose values `cells`
/// returns for each row.
fn show(target: &ApiArgs, all: &Value, last: &[&str], cells: fn(&Value) -> Vec<String>) -> anyhow::Result<ExitCode> {
    let mut table = table(&[&["REVISION", "CHANGED", "BY", "BYTES", "FORMAT"], last].concat());
    for one in items(all) {
        let changed = moment(one["changedAt"].as_u64().unwrap_or_default());
        let known = [one["revision"].to_string(), changed, who(one), one["bytes"].to_string(), text(one, "format")];
        table.add_row(known.into_iter().chain(cells(one)));
    }
    target.report(all, &table.to_string())
}
