//! Exports and imports the zip files of Nacos, and imports dumps.

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};

use anyhow::{Context, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use flate2::read::MultiGzDecoder;
use roster_model::{
    ChangedBy, Config, ConfigError, DEFAULT_NAMESPACE, Namespace,
    limits::{BATCH_TIMEOUT, CONFIG_BODY_BYTES, CONFIG_BYTES},
};
use roster_ops::configs::archive::{self, ArchiveError, ArchiveLimits, IndexFormat};
use roster_platform::input;
use roster_process::terminal::{say, warn};
use roster_runtime::connection::RequestMemory;
use roster_schema::{
    ConfigListParams, CreateNamespaceRequest, EndpointRequest, ErrorCode, ImportRequest,
    NamespaceEntry, NoInput, SkippedConfig, endpoints,
};
use serde_json::json;

use super::{
    revert::{new_changeset_id, revert_hint},
    sql_dump::{self, SqlDialect},
    warn_without_quorum,
};
use crate::{
    ApiArgs,
    client::{download, reason_of},
    failover::RequestEffect,
    grammar,
    plan::PlanArgs,
    printable, warn_if_filtered,
    wrong_names::AllowSimilar,
};

/// The export of the Nacos API. Nodes serve it without a context path too, so the command need not
/// know the context path.
const EXPORT_PATH: &str = "/v3/console/cs/config/export2";

/// The limit for a zip or a dump, and for what a compressed dump unpacks to.
const IMPORT_BYTES: usize = 1 << 30;

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// The zip file. It must not exist.
    file: PathBuf,
    /// Namespace of the configs.
    #[arg(long, short, default_value = DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    /// Only configs of this group; * is a wildcard.
    #[arg(long, short)]
    group: Option<String>,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The zip file, or a dump whose name ends with .sql or .sql.gz.
    file: PathBuf,
    /// Existing namespace to import into. For a dump, this replaces only its default namespace.
    #[arg(long, short, default_value = DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    /// Overwrite existing configs instead of skipping them.
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    similar: AllowSimilar,
    /// SQL dialect of the dump [default: detected]
    #[arg(long, value_enum)]
    dialect: Option<SqlDialect>,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

impl ExportArgs {
    /// Runs `roster config export`: downloads the matching configs as a zip file. Fails if there
    /// are none.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let group = self.group.as_deref().unwrap_or_default();
        let params = ConfigListParams {
            namespace: self.namespace.as_str().into(),
            group: group.into(),
            ..Default::default()
        };
        let list = self.target.call(endpoints::LIST_CONFIGS, &params).await?;
        let configs = list.configs;
        ensure!(
            !configs.is_empty(),
            "there are no configs to export; check the namespace, the group and your permissions"
        );

        let query = [
            ("namespaceId", self.namespace.as_str()),
            ("groupName", group),
        ];
        let zip = download(&self.target.server, EXPORT_PATH, &query, &self.file).await?;
        warn_without_quorum(&self.target).await;
        warn_if_filtered(list.filtered_by_permissions);

        self.target.report(
            &json!({"file": self.file, "bytes": zip.bytes}),
            &format!("wrote {} configs to {}", configs.len(), self.file.display()),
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
    /// What is imported, but may be wrong.
    pub(super) warnings: Vec<String>,
}

/// Whether the namespace `id` is the default one, or was created.
pub(crate) fn is_created(namespaces: &[NamespaceEntry], id: &str) -> bool {
    id == DEFAULT_NAMESPACE
        || namespaces
            .iter()
            .any(|namespace| namespace.id == id && namespace.created)
}

/// Unpacks a zip file, and checks its configs as configs of `namespace`.
fn read_zip(bytes: &[u8], namespace: &str) -> anyhow::Result<ImportContent> {
    let zip = archive::read(
        bytes,
        namespace,
        &ChangedBy::default(),
        ArchiveLimits::LOCAL,
        &RequestMemory::default(),
    )
    .map_err(|error| match error {
        // This message includes its source, which would be printed a second time.
        ArchiveError::Zip(_) => {
            anyhow!("{error}; the name of a dump must end with .sql or .sql.gz")
        }
        _ => error.into(),
    })?;
    zip.check_complete()?;
    for config in &zip.configs {
        check(config).with_context(|| config.key.to_string())?;
    }

    Ok(ImportContent {
        ignored: zip.describe_unrecognized(),
        configs: zip.configs,
        namespaces: Vec::new(),
        warnings: Vec::new(),
    })
}

/// Splits sorted configs into parts that are uploaded as one zip file each. A part has configs of
/// only one namespace, and stays below a node's size limit for requests in Base64, even if it does
/// not compress at all.
fn split_into_requests(configs: &[Config]) -> impl Iterator<Item = &[Config]> {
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
    fn is_dump(&self) -> bool {
        self.name_ends_with(".sql") || self.is_compressed_dump()
    }

    fn is_compressed_dump(&self) -> bool {
        self.name_ends_with(".sql.gz")
    }

    fn name_ends_with(&self, suffix: &str) -> bool {
        self.file.to_string_lossy().to_lowercase().ends_with(suffix)
    }

    /// A dump names its own namespaces, so nobody can have forgotten or misspelt one.
    pub(super) fn allow_similar(&self) -> AllowSimilar {
        if self.is_dump() {
            AllowSimilar::GIVEN
        } else {
            self.similar
        }
    }

    /// Runs `roster config import`: checks the whole file first, and then imports it or shows a
    /// preview.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let mut content = self
            .read()
            .with_context(|| format!("nothing was imported from {}", self.file.display()))?;

        let namespaces = self
            .target
            .call(endpoints::LIST_NAMESPACES, &NoInput)
            .await?
            .namespaces;

        // A dump would create a misspelt namespace, so let the node resolve the name first.
        let params = ConfigListParams {
            namespace: self.namespace.as_str().into(),
            limit: 1_usize.into(),
            ..Default::default()
        };
        self.target.call(endpoints::LIST_CONFIGS, &params).await?;

        // Keep only the namespaces that the import must create.
        content
            .namespaces
            .retain(|namespace| !is_created(&namespaces, &namespace.id));

        for item in &content.ignored {
            say(format_args!("ignored: {}", printable(item)));
        }

        let changeset_id = new_changeset_id()?;
        let requests = self.requests(&content, changeset_id)?;
        match self.plan.review(&self.target, requests).await? {
            Some(requests) => self.import(&content, requests, changeset_id).await,
            None => Ok(ExitCode::SUCCESS),
        }
    }

    /// Reads the file to import, as an SQL dump if its name says so, and otherwise as a zip. Returns
    /// its configs sorted by namespace, group and name. Fails if a config is invalid or would be
    /// left out, or if there is no config.
    fn read(&self) -> anyhow::Result<ImportContent> {
        let mut bytes = input::read_bytes(&self.file, IMPORT_BYTES).context("cannot read it")?;
        if self.is_compressed_dump() {
            bytes = input::read_stream(MultiGzDecoder::new(&*bytes), IMPORT_BYTES)
                .context("cannot unpack it as gzip")?;
        }
        sql_dump::reject_archive(&bytes)?;

        let mut content = if self.is_dump() {
            // The variable would not limit the import, but mix two namespaces of the dump.
            ensure!(
                self.namespace == DEFAULT_NAMESPACE
                    || !std::env::var(grammar::NAMESPACE_VARIABLE)
                        .is_ok_and(|id| id == self.namespace),
                "a dump names its own namespaces; unset {} for this command",
                grammar::NAMESPACE_VARIABLE
            );
            sql_dump::read(&bytes, &self.namespace, self.dialect)?
        } else {
            ensure!(
                self.dialect.is_none(),
                "--dialect is only for a dump, whose name must end with .sql or .sql.gz"
            );
            read_zip(&bytes, &self.namespace)?
        };

        ensure!(
            !content.configs.is_empty(),
            "it has no configs; a zip needs files GROUP/dataId, and a dump needs rows of \
             config_info and must not be zipped"
        );
        for warning in &content.warnings {
            warn(format_args!("{}", printable(warning)));
        }

        content.configs.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(content)
    }

    /// One request for each new namespace, and then zip files that fit the size limit of a node.
    fn requests(
        &self,
        content: &ImportContent,
        changeset_id: u64,
    ) -> anyhow::Result<Vec<EndpointRequest>> {
        let mut requests = Vec::new();
        for namespace in &content.namespaces {
            let request = CreateNamespaceRequest {
                id: namespace.id.clone(),
                name: namespace.name.clone(),
                description: namespace.description.clone().unwrap_or_default(),
            };
            requests.push(endpoints::CREATE_NAMESPACE.request(&request));
        }
        for part in split_into_requests(&content.configs) {
            let request = ImportRequest {
                // All configs of a part are in one namespace.
                namespace: part[0].key.namespace.clone(),
                content: BASE64_STANDARD.encode(archive::write(part, IndexFormat::Yaml)?),
                overwrite: self.overwrite,
                changeset_id: Some(changeset_id),
            };
            requests.push(endpoints::IMPORT_CONFIGS.request(&request));
        }
        Ok(requests)
    }

    /// Sends the [`Self::requests`] for `content`, and prints what was done.
    async fn import(
        &self,
        content: &ImportContent,
        requests: Vec<EndpointRequest>,
        changeset_id: u64,
    ) -> anyhow::Result<ExitCode> {
        let mut lines = Vec::new();
        let mut requests = requests.into_iter();
        for (Namespace { id, .. }, request) in content.namespaces.iter().zip(&mut requests) {
            self.target.send_change(request).await.with_context(|| {
                format!("cannot create the namespace {id}, so no config was imported")
            })?;
            lines.push(format!("new namespace: {id}"));
        }

        let total = content.configs.len();
        let mut imported = 0;
        let mut skipped = Vec::new();
        let mut changed_namespaces = BTreeSet::new();
        for (part, request) in split_into_requests(&content.configs).zip(requests) {
            let namespace = part[0].key.namespace.as_str();
            let endpoint = endpoints::IMPORT_CONFIGS;
            let response = self
                .target
                .call_encoded(RequestEffect::LongChange, BATCH_TIMEOUT, endpoint, request)
                .await
                .map_err(|error| {
                    let mut namespaces = changed_namespaces.clone();
                    if may_be_partial(&error) {
                        namespaces.insert(namespace);
                    }

                    let mut progress = format!("{imported} of {total} configs were imported");
                    for hint in revert_hints(&namespaces, changeset_id) {
                        progress += &format!(" ({hint})");
                    }
                    error.context(format!("{progress}, but the next part failed"))
                })?;
            imported += response.imported;
            skipped.extend(response.skipped);
            if response.imported > 0 {
                // A request that has changed nothing leaves no record, so its own id would not do.
                changed_namespaces.insert(namespace);
            }
        }

        lines.push(format!("imported {imported} configs"));
        for SkippedConfig { group, data_id } in &skipped {
            lines.push(printable(&format!("skipped {group}/{data_id}: it exists")));
        }
        lines.extend(revert_hints(&changed_namespaces, changeset_id));

        let json = json!({"imported": imported, "skipped": skipped, "changesetId": changeset_id});
        self.target.report(&json, &lines.join("\n"))
    }
}

/// Whether a request that has failed with this error may have imported some of its configs.
fn may_be_partial(error: &anyhow::Error) -> bool {
    matches!(
        reason_of(error),
        None | Some(ErrorCode::Conflict | ErrorCode::Internal | ErrorCode::OutcomeUnknown)
    )
}

/// Says for each namespace how to revert the import.
fn revert_hints(namespaces: &BTreeSet<&str>, changeset_id: u64) -> impl Iterator<Item = String> {
    namespaces
        .iter()
        .map(move |namespace| revert_hint(namespace, changeset_id))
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
            Vec::from_iter(split_into_requests(&configs).map(<[_]>::len)),
            [10, 10, 10, 10, 10, 10, 10, 1]
        );
    }
}
