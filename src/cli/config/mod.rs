//! The command `roster config`. `directory.rs` has `diff` and `apply`, `archive.rs` has `export`
//! and `import`, and `listeners.rs` has `listeners` and `--wait`. `sql_dump.rs` reads MySQL dumps.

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
use compact_str::CompactString;
use listeners::WaitOption;
use roster_model::{Audience, DEFAULT_GROUP, DEFAULT_NAMESPACE};
use roster_ops::configs::compare::compare;
use roster_schema::{
    ConfigDocument, ConfigReference, ConfigVersion, ContentDiff, HistoricalVersion, PromoteRequest,
    PublishRequest, PublishResponse, RemoveConfigResponse, RestoreConfigRequest,
    RestoreConfigResponse,
};

use crate::{ApiArgs, moment, printable, row, table};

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
    /// Remove a config with its gray releases. Its versions stay, and `roster config restore`
    /// brings it back.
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
    /// Show how the files DIR/GROUP/dataId differ from the configs. The exit code is 1 if they do,
    /// and 2 after an error.
    Diff(directory::DirectoryArgs),
    /// Make the configs equal to the files DIR/GROUP/dataId, unless somebody changed one since the
    /// last diff or apply there.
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
    /// Create configs from a zip file of Nacos or Roster, or from a MySQL dump of the database of
    /// Nacos.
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
    expected: Option<CompactString>,
    /// What the config is for.
    #[arg(long)]
    description: Option<CompactString>,
    /// The application that it belongs to.
    #[arg(long)]
    app: Option<CompactString>,
    /// Up to five words for searches, separated by commas.
    #[arg(long)]
    tags: Option<CompactString>,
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

/// The query that names a config, followed by the parameters `more`.
fn query<'a>(
    config: &'a ConfigReference,
    more: &[(&'static str, &'a str)],
) -> Vec<(&'static str, &'a str)> {
    [&config.query(), more].concat()
}

impl ConfigArgs {
    fn reference(&self) -> ConfigReference {
        ConfigReference {
            namespace: (&self.namespace).into(),
            group: (&self.group).into(),
            data_id: (&self.data_id).into(),
        }
    }

    /// Fetches the version of the config with this `revision`, or else the current one, with its
    /// content.
    async fn version(&self, revision: Option<u64>) -> anyhow::Result<ConfigDocument> {
        let revision = revision
            .map(|revision| revision.to_string())
            .unwrap_or_default();
        self.target
            .get(
                "/configs/content",
                &query(&self.reference(), &[("revision", &revision)]),
            )
            .await
    }

    /// Prints `done` for a new content of this config, and with `--wait` waits until the listeners
    /// have it.
    async fn report_published(
        &self,
        answer: &PublishResponse,
        change: &ChangeOptions,
        done: &str,
    ) -> anyhow::Result<ExitCode> {
        self.target.report(answer, done)?;
        change
            .wait
            .until_delivered(&self.target, &[self.reference()], Some(&answer.md5))
            .await
    }

    /// Removes the config, or only its gray release `gray` unless that is empty, and prints the
    /// outcome. It is no error if there is none. With `--wait` it waits for the listeners.
    async fn remove(&self, gray: &str, change: &ChangeOptions) -> anyhow::Result<ExitCode> {
        let config = self.reference();
        let query = query(&config, &[("gray", gray), ("message", &change.message)]);
        let answer: RemoveConfigResponse = self.target.delete("/configs/content", &query).await?;
        let name = &self.data_id;
        let done = match (answer.removed, gray) {
            (true, "") => format!("removed {name}"),
            (true, _) => format!("stopped the gray release {gray} of {name}"),
            (false, "") => format!("nothing to do: there is no config {name}"),
            (false, _) => format!("nothing to do: {name} has no gray release {gray}"),
        };
        self.target.report(&answer, &done)?;
        change
            .wait
            .until_delivered(&self.target, &[config], None)
            .await
    }
}

impl GrayReleaseArgs {
    /// The name of the gray release in the API: that for `--tag`, or else the beta.
    fn name(&self) -> String {
        self.tag.as_ref().map_or_else(
            || Audience::BETA.into(),
            |tag| Audience::Tag(tag.into()).gray_name().into(),
        )
    }
}

/// Runs a subcommand of `roster config`.
pub(super) async fn run(command: ConfigCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::Get { config, revision } => {
            let version = config.version(revision).await?;
            if config.target.json {
                return config.target.report(&version, "");
            }
            // Exactly the content, so that a file written from it is the same.
            std::io::stdout().write_all(version.content.as_bytes())?;
            Ok(ExitCode::SUCCESS)
        }
        ConfigCommand::Set(args) => set(*args).await,
        ConfigCommand::Promote(args) => {
            let done = format!("promoted the gray release {}", args.name());
            let message = (&args.change.message).into();
            let request = PromoteRequest {
                config: args.config.reference(),
                gray: args.name().into(),
                expected_md5: None,
                replaced_md5: None,
                message,
            };
            let answer = args
                .config
                .target
                .post("/configs/promote", &request)
                .await?;
            args.config
                .report_published(&answer, &args.change, &done)
                .await
        }
        ConfigCommand::Stop(args) => args.config.remove(&args.name(), &args.change).await,
        ConfigCommand::Remove { config, change } => config.remove("", &change).await,
        ConfigCommand::List(args) => list(args).await,
        ConfigCommand::History(config) => history(&config).await,
        ConfigCommand::Compare { config, from, to } => {
            let diff = compare(
                &config.version(Some(from)).await?.content,
                &config.version(to).await?.content,
            );
            let shown = if diff.hunks.is_empty() {
                "both have the same content".into()
            } else {
                format_diff(&diff)
            };
            config.target.report(&diff, &shown)
        }
        ConfigCommand::Restore {
            config,
            revision,
            change,
        } => {
            let message = (&change.message).into();
            let request = RestoreConfigRequest {
                config: config.reference(),
                revision,
                expected_md5: None,
                message,
            };
            let answer: RestoreConfigResponse =
                config.target.post("/configs/restore", &request).await?;
            config.target.report(
                &answer,
                &format!("{} has the content of revision {revision}", config.data_id),
            )?;
            change
                .wait
                .until_delivered(&config.target, &[request.config], None)
                .await
        }
        ConfigCommand::Listeners(config) => listeners::show(&config).await,
        ConfigCommand::Diff(directory) => Ok(directory.diff().await.unwrap_or_else(|error| {
            // As with diff(1), scripts must be able to tell an error from a difference.
            roster_process::terminal::say(format_args!("roster: {error:#}"));
            ExitCode::from(2)
        })),
        ConfigCommand::Apply {
            directory,
            skip_check,
            change,
        } => directory.apply(skip_check, &change).await,
        ConfigCommand::Export(args) => args.run().await,
        ConfigCommand::Import(args) => args.run().await,
    }
}

/// Runs `roster config set`: publishes a file as the content of a config or of a gray release.
async fn set(args: SetConfigArgs) -> anyhow::Result<ExitCode> {
    let SetConfigArgs {
        config,
        file,
        format,
        skip_check,
        expected,
        description,
        app,
        tags,
        beta_ips,
        tag,
        change,
    } = args;
    let clients = beta_ips
        .as_ref()
        .or(tag.as_ref())
        .map(|clients| format!(" for {clients}"))
        .unwrap_or_default();
    let request = PublishRequest {
        config: config.reference(),
        content: read(&file)?,
        format: format.unwrap_or_default().into(),
        description,
        app,
        tags,
        beta_ips: beta_ips.unwrap_or_default().into(),
        tag: tag.unwrap_or_default().into(),
        skip_check,
        expected_md5: expected,
        message: (&change.message).into(),
    };
    let answer = config.target.post("/configs/content", &request).await?;
    config
        .report_published(
            &answer,
            &change,
            &format!("set {}{clients}", config.data_id),
        )
        .await
}

/// Runs `roster config list`: prints the configs of a namespace that match all filters.
async fn list(
    ListConfigsArgs {
        data_id,
        group,
        app,
        tags,
        containing,
        namespace,
        target,
    }: ListConfigsArgs,
) -> anyhow::Result<ExitCode> {
    let containing = containing.map(|text| format!("*{text}*"));
    let filters = [
        ("dataId", &data_id),
        ("group", &group),
        ("app", &app),
        ("tags", &tags),
        ("text", &containing),
    ];
    let mut query: Vec<_> = filters
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.as_deref()?)))
        .collect();
    query.push(("namespace", &namespace));
    let all: Vec<ConfigVersion> = target.get("/configs", &query).await?;
    let mut table = table(&[&VERSION_COLUMNS[..], &["GROUP", "DATA ID", "APP"]].concat());
    for one in &all {
        table.add_row(
            [
                version_cells(one),
                row(&[&one.config.group, &one.config.data_id, &one.app]),
            ]
            .concat(),
        );
    }
    target.report(&all, &table.to_string())
}

/// Runs `roster config history`: prints the versions of a config and of its gray releases.
async fn history(config: &ConfigArgs) -> anyhow::Result<ExitCode> {
    let all: Vec<HistoricalVersion> = config
        .target
        .get("/configs/versions", &config.reference().query())
        .await?;
    let mut table = table(&[&VERSION_COLUMNS[..], &["FOR", "MESSAGE", "STATE"]].concat());
    for HistoricalVersion {
        version,
        current,
        removed,
    } in &all
    {
        let clients = if version.gray.is_empty() {
            "all".into()
        } else {
            format!("{} {}", version.gray, version.gray_clients)
        };
        let state = match removed {
            Some(removal) => format!(
                "removed {} by {} {}",
                moment(removal.at),
                removal.by.name(),
                removal.by.message
            ),
            None if *current => "current".into(),
            None => String::new(),
        };
        table.add_row(
            [
                version_cells(version),
                row(&[&clients, &version.by.message, &state]),
            ]
            .concat(),
        );
    }
    config.target.report(&all, &table.to_string())
}

/// The columns with which each table of versions begins.
const VERSION_COLUMNS: [&str; 5] = ["REVISION", "CHANGED", "BY", "BYTES", "FORMAT"];

/// The cells of a version for [`VERSION_COLUMNS`].
fn version_cells(version: &ConfigVersion) -> Vec<String> {
    row(&[
        &version.revision,
        &moment(version.changed_at),
        &version.by.name(),
        &version.bytes,
        &version.format,
    ])
}

/// Formats a diff so that it is safe to print. Each hunk begins with its header, and each line with
/// its numbers in both contents.
fn format_diff(diff: &ContentDiff) -> String {
    let all = diff.hunks.iter().flat_map(|hunk| &hunk.lines);
    let width = all
        .filter_map(|line| line.before.max(line.after))
        .max()
        .unwrap_or_default()
        .to_string()
        .len();
    let number = |number: Option<u32>| number.map(|number| number.to_string()).unwrap_or_default();
    let mut lines = Vec::new();
    for hunk in &diff.hunks {
        lines.push(hunk.header.clone());
        lines.extend(hunk.lines.iter().map(|line| {
            format!(
                "{:>width$} {:>width$} {} {}",
                number(line.before),
                number(line.after),
                line.sign(),
                printable(&line.text)
            )
        }));
    }
    lines.join("\n")
}

/// Reads a text file, or the standard input for `-`.
fn read(file: &Path) -> anyhow::Result<String> {
    if file != Path::new("-") {
        return std::fs::read_to_string(file)
            .with_context(|| format!("cannot read {}", file.display()));
    }
    let mut text = String::new();
    std::io::stdin()
        .read_to_string(&mut text)
        .context("cannot read the standard input")?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_has_line_numbers_and_separates_its_hunks() {
        let before: String = (1..=12).map(|line| format!("k{line}\n")).collect();
        let shown = format_diff(&compare(
            &before,
            &before.replace("k1\n", "").replace("k12", "x"),
        ));
        let expected = [
            "@@ -1,4 +1,3 @@",
            " 1    - k1",
            " 2  1   k2",
            " 3  2   k3",
            " 4  3   k4",
            "@@ -9,4 +8,4 @@",
            " 9  8   k9",
            "10  9   k10",
            "11 10   k11",
            "12    - k12",
            "   11 + x",
        ];
        assert_eq!(shown.lines().collect::<Vec<_>>(), expected);
    }
}
