//! The command `roster config`.

use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::{
    cli::{ApiArgs, items, moment, table, text},
    runtime::terminal::print,
};

#[derive(Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the content of a config.
    Get {
        #[command(flatten)]
        name: ConfigName,
        /// Print the version with this revision. `roster config history` lists them.
        #[arg(long)]
        revision: Option<u64>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a config, or replace its content.
    Set {
        #[command(flatten)]
        name: ConfigName,
        /// File with the content; - for the standard input.
        file: PathBuf,
        /// Format of the content, such as yaml [default: the extension of the dataId]
        #[arg(long)]
        format: Option<String>,
        /// Change the config only if it has this MD5, or does not exist.
        #[arg(long, value_name = "MD5")]
        expected: Option<String>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a config. Its versions stay, and `roster config restore` brings it back.
    Remove {
        #[command(flatten)]
        name: ConfigName,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the configs of a namespace.
    List {
        /// List only configs with this name; * is a wildcard.
        #[arg(default_value = "")]
        data_id: String,
        /// List only configs of this group; * is a wildcard.
        #[arg(long, default_value = "")]
        group: String,
        /// Namespace of the configs.
        #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the versions of a config, the newest first.
    History {
        #[command(flatten)]
        name: ConfigName,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Roll a config back to an earlier version.
    Restore {
        #[command(flatten)]
        name: ConfigName,
        /// Revision of the version. `roster config history` lists them.
        #[arg(long)]
        revision: u64,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Names one config.
#[derive(Args)]
pub(super) struct ConfigName {
    /// Name of the config (Nacos dataId).
    data_id: String,
    /// Namespace of the config.
    #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
    namespace: String,
    /// Group of the config.
    #[arg(long, default_value = crate::model::DEFAULT_GROUP)]
    group: String,
}

impl ConfigName {
    fn query(&self) -> [(&str, &str); 3] {
        [("namespace", &self.namespace), ("group", &self.group), ("dataId", &self.data_id)]
    }

    fn body(&self) -> Value {
        json!({"namespace": self.namespace, "group": self.group, "dataId": self.data_id})
    }
}

pub(super) async fn run(command: ConfigCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::Get { name, revision, target } => get(&name, revision, &target).await,
        ConfigCommand::Set { name, file, format, expected, target } => {
            let mut body = name.body();
            let ending =
                || Path::new(&name.data_id).extension().map(|ending| ending.to_string_lossy().replace("yml", "yaml"));
            body["format"] = format.or_else(ending).unwrap_or_default().into();
            body["expectedMd5"] = expected.into();
            body["content"] = read(&file)?.into();
            let answer = target.post("/configs/content", &body).await?;
            target.report(&answer, &format!("set {}", name.data_id))
        }
        ConfigCommand::Remove { name, target } => {
            let answer = target.delete("/configs/content", &name.query()).await?;
            let config = &name.data_id;
            match answer["removed"].as_bool() {
                Some(true) => target.report(&answer, &format!("removed {config}")),
                _ => target.report(&answer, &format!("nothing to do: there is no config {config}")),
            }
        }
        ConfigCommand::List { data_id, group, namespace, target } => {
            let query = [("namespace", &*namespace), ("group", &group), ("dataId", &data_id)];
            let all = target.get("/configs", &query).await?;
            show(&target, &all, &["GROUP", "DATA ID"], |one| vec![text(one, "group"), text(one, "dataId")])
        }
        ConfigCommand::History { name, target } => {
            let all = target.get("/configs/versions", &name.query()).await?;
            show(&target, &all, &["REMOVED"], |one| {
                let removed = one["removed"]["at"].as_u64();
                vec![removed.map_or_else(String::new, |at| format!("{} by {}", moment(at), who(&one["removed"])))]
            })
        }
        ConfigCommand::Restore { name, revision, target } => {
            let mut body = name.body();
            body["revision"] = revision.into();
            let answer = target.post("/configs/restore", &body).await?;
            target.report(&answer, &format!("{} has the text of revision {revision}", name.data_id))
        }
    }
}

async fn get(name: &ConfigName, revision: Option<u64>, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let revision = revision.map(|revision| revision.to_string());
    let mut query = name.query().to_vec();
    query.extend(revision.as_deref().map(|revision| ("revision", revision)));
    let config = target.get("/configs/content", &query).await?;
    if target.json {
        print(format_args!("{config}"))?;
    } else {
        // Exactly the content, so that a file written from it is the same.
        std::io::stdout().write_all(config["content"].as_str().unwrap_or_default().as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}

fn read(file: &Path) -> anyhow::Result<String> {
    if file != Path::new("-") {
        return std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()));
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text).context("cannot read the standard input")?;
    Ok(text)
}

/// The user, or the address if nobody had to log in.
fn who(changed: &Value) -> String {
    let user = text(changed, "user");
    if user.is_empty() { text(changed, "address") } else { user }
}

/// Prints versions of configs. `first` returns the first columns.
fn show(target: &ApiArgs, all: &Value, first: &[&str], cells: fn(&Value) -> Vec<String>) -> anyhow::Result<ExitCode> {
    let mut table = table(&[&["REVISION", "CHANGED", "BY", "BYTES", "FORMAT"], first].concat());
    for one in items(all) {
        let changed = moment(one["changedAt"].as_u64().unwrap_or_default());
        let known = [one["revision"].to_string(), changed, who(one), one["bytes"].to_string(), text(one, "format")];
        table.add_row(known.into_iter().chain(cells(one)));
    }
    target.report(all, &table.to_string())
}
