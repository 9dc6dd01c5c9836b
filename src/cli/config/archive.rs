//! Exports and imports the zip files of Nacos, and imports dumps.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, ValueEnum};
use roster_model::{
    ChangedBy, Config, ConfigError, DEFAULT_NAMESPACE, Namespace,
    limits::{BATCH_TIMEOUT, CONFIG_BODY_BYTES, CONFIG_BYTES},
};
use roster_ops::configs::archive::{self, ArchiveLimits, IndexFormat};
use roster_schema::{ConfigVersion, ImportAction, ImportRequest, ImportResponse, NamespaceEntry};
use serde_json::{Value, json};

use super::sql_dump;
use crate::{ApiArgs, client::download, name_of, namespace, printable, row, table};

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// The zip file. It must not exist.
    file: PathBuf,
    /// Namespace of the configs.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// Only configs of this group; * is a wildcard.
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The zip file, or a dump whose name ends with .sql.
    file: PathBuf,
    /// Show what would be imported, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Namespace that gets the configs of a zip, or those of the default namespace in a dump. It
    /// must exist.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// What happens to a config that exists.
    #[arg(long, value_enum, default_value = "skip")]
    existing: ExistingConfigs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum ExistingConfigs {
    Skip,
    Overwrite,
}

impl ExportArgs {
    /// Runs `roster config export`: downloads the matching configs as a zip file. Fails if there
    /// are none.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let group = self.group.as_deref().unwrap_or_default();
        let all: Vec<ConfigVersion> = self
            .target
            .get(
                "/configs",
                &[("namespace", self.namespace.as_str()), ("group", group)],
            )
            .await?;
        ensure!(
            !all.is_empty(),
            "there are no configs to export; check the namespace and the group"
        );
        let query = [
            ("namespaceId", self.namespace.as_str()),
            ("groupName", group),
        ];
        // Nodes serve this path without a context path too, so the command need not know the
        // context path.
        let (bytes, _) = download(
            &self.target.server,
            "/v3/console/cs/config/export2",
            &query,
            &self.file,
        )
        .await?;
        self.target.report(
            &json!({"file": self.file, "bytes": bytes}),
            &format!("wrote {} configs to {}", all.len(), self.file.display()),
        )
    }
}

/// What a zip or a dump has.
#[derive(Debug, Default)]
pub(super) struct ImportContent {
    pub(super) configs: Vec<Config>,
    /// To be created unless they exist.
    pub(super) namespaces: Vec<Namespace>,
    /// What is left out, and why.
    pub(super) ignored: Vec<String>,
}

/// Splits sorted configs into parts that are uploaded as one zip file each. A part has configs of
/// only one namespace, and stays below a node's size limit for requests in Base64, even if it does
/// not compress at all.
fn parts(configs: &[Config]) -> impl Iterator<Item = &[Config]> {
    /// More than the names and attributes of a config take in a zip.
    const OVERHEAD: usize = 4 << 10;
    let mut bytes = 0;
    configs.chunk_by(move |last, next| {
        bytes += last.content.len() + OVERHEAD;
        let fits = last.key.namespace == next.key.namespace
            && bytes + 2 * CONFIG_BYTES < CONFIG_BODY_BYTES / 4 * 3;
        if !fits {
            bytes = 0;
        }
        fits
    })
}

impl ImportArgs {
    /// Runs `roster config import`: checks the whole file first, and then imports it or shows a
    /// preview.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let mut content = self
            .read()
            .with_context(|| format!("nothing was imported from {}", self.file.display()))?;
        let known: Vec<NamespaceEntry> = self.target.get("/namespaces", &[]).await?;
        let exists = |id: &str| {
            id == DEFAULT_NAMESPACE || known.iter().any(|one| one.id == id && one.created)
        };
        ensure!(
            self.namespace.is_empty() || exists(&self.namespace),
            "namespace not exist: create {} with `roster namespace add`",
            self.namespace
        );
        content
            .namespaces
            .retain(|namespace| !exists(&namespace.id));
        let (mut report, mut lines) = if self.dry_run {
            self.preview(&content).await?
        } else {
            self.import(&content).await?
        };
        if !content.ignored.is_empty() {
            report["unrecognizedCount"] = content.ignored.len().into();
            report["unrecognizedData"] = content
                .ignored
                .iter()
                .map(|name| json!({"itemName": name}))
                .collect();
        }
        report["newNamespaces"] = content
            .namespaces
            .iter()
            .map(|namespace| namespace.id.as_str())
            .collect();
        lines.extend(
            content
                .namespaces
                .iter()
                .map(|namespace| format!("new namespace: {}", namespace.id)),
        );
        lines.extend(
            content
                .ignored
                .iter()
                .map(|what| format!("ignored: {}", printable(what))),
        );
        self.target.report(&report, &lines.join("\n"))
    }

    /// Reads the file to import, as a MySQL dump if its name ends with `.sql`, and otherwise as a
    /// zip. Returns its configs sorted by namespace, group and name. Fails if a config is invalid,
    /// or if there is no config.
    fn read(&self) -> anyhow::Result<ImportContent> {
        let bytes = std::fs::read(&self.file).context("cannot read it")?;
        let mut content = if self
            .file
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("sql"))
        {
            sql_dump::read(&bytes, &self.namespace)?
        } else {
            let zip = archive::read(
                &bytes,
                &self.namespace,
                &ChangedBy::default(),
                ArchiveLimits::LOCAL,
            )?;
            for config in &zip.configs {
                check(config).with_context(|| config.key.to_string())?;
            }
            ImportContent {
                configs: zip.configs,
                namespaces: Vec::new(),
                ignored: zip.unrecognized,
            }
        };
        ensure!(
            !content.configs.is_empty(),
            "it has no configs; a zip needs files GROUP/dataId, and a dump rows of config_info"
        );
        content.configs.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(content)
    }

    /// For `--dry-run`: compares `content` with the configs in the cluster, and returns what an
    /// import would do with each config, as JSON and as text. Changes nothing.
    async fn preview(&self, content: &ImportContent) -> anyhow::Result<(Value, Vec<String>)> {
        let known: Vec<ConfigVersion> = self.target.get("/configs", &[("namespace", "*")]).await?;
        let known: BTreeMap<_, _> = known
            .iter()
            .map(|one| {
                (
                    (
                        &one.config.namespace,
                        &one.config.group,
                        &one.config.data_id,
                    ),
                    &*one.md5,
                )
            })
            .collect();
        let mut table = table(&["ACTION", "CONFIG", "FORMAT", "BYTES"]);
        let mut planned = Vec::new();
        for Config {
            key,
            md5,
            attributes,
            content,
            ..
        } in &content.configs
        {
            let existing = known.get(&(&key.namespace, &key.group, &key.id)).copied();
            let action =
                ImportAction::of(existing, md5, self.existing == ExistingConfigs::Overwrite);
            table.add_row(row(&[
                &name_of(&action),
                key,
                &attributes.format.name(),
                &content.len(),
            ]));
            planned.push(json!({"config": key.to_string(), "action": action}));
        }
        Ok((json!({"configs": planned}), vec![table.to_string()]))
    }

    /// Creates the missing namespaces, and uploads the configs as zip files that fit the size limit
    /// of a node. Returns what was done, as the JSON of Nacos and as lines of text.
    async fn import(&self, content: &ImportContent) -> anyhow::Result<(Value, Vec<String>)> {
        for Namespace {
            id,
            name,
            description,
        } in &content.namespaces
        {
            let created = namespace::create(
                &self.target,
                id,
                name,
                description.as_deref().unwrap_or_default(),
            )
            .await;
            created.with_context(|| {
                format!("cannot create the namespace {id}, so no config was imported")
            })?;
        }
        let mut imported = 0;
        let mut skipped = Vec::new();
        for part in parts(&content.configs) {
            let request = ImportRequest {
                namespace: part[0].key.namespace.clone(),
                content: BASE64_STANDARD.encode(archive::write(part, IndexFormat::Yaml)?),
                overwrite: self.existing == ExistingConfigs::Overwrite,
            };
            let report = self
                .target
                .post_within(BATCH_TIMEOUT, "/configs/import", &request)
                .await;
            let report: ImportResponse = report.with_context(|| {
                format!(
                    "{imported} of {} configs were imported, but the next part failed",
                    content.configs.len()
                )
            })?;
            imported += report.imported;
            skipped.extend(report.skipped);
        }
        let mut lines = vec![format!("imported {imported} configs")];
        lines.extend(
            skipped
                .iter()
                .map(|one| printable(&format!("skipped {}/{}: it exists", one.group, one.data_id))),
        );
        Ok((
            json!({"succCount": imported, "skipCount": skipped.len(), "skipData": skipped}),
            lines,
        ))
    }
}

/// Fails if a config is too large or otherwise invalid, so that an import can stop before it has
/// changed anything.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    if config.content.len() > CONFIG_BYTES {
        Err(ConfigError::TooLong(config.content.len(), CONFIG_BYTES))
    } else {
        config.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_import_is_split_by_size_and_by_namespace() {
        let key = |namespace| roster_model::ConfigKey::new(namespace, "", "app").expect("legal");
        let mut configs = vec![
            Config::new(
                key("a"),
                &"x".repeat(CONFIG_BYTES),
                Default::default(),
                ChangedBy::default()
            );
            71
        ];
        configs[70].key = key("b");
        assert_eq!(
            Vec::from_iter(parts(&configs).map(<[_]>::len)),
            [10, 10, 10, 10, 10, 10, 10, 1]
        );
    }
}
