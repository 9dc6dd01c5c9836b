//! Exports and imports the zip files of Nacos. Nodes serve its console API without a context path too.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use roster_model::{DEFAULT_NAMESPACE, limits::CONFIG_BODY_BYTES};
use serde_json::json;

use crate::{
    ApiArgs,
    client::{download, upload},
    items, text,
};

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
    /// The zip file.
    file: PathBuf,
    /// Namespace that gets the configs. It must exist.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// What happens to a config that exists.
    #[arg(long, value_enum, default_value = "skip")]
    existing: ExistingConfigs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum ExistingConfigs {
    Skip,
    Overwrite,
}

impl ExportArgs {
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let group = self.group.as_deref().unwrap_or_default();
        let all = self.target.get("/configs", &[("namespace", self.namespace.as_str()), ("group", group)]).await?;
        ensure!(!items(&all).is_empty(), "there are no configs to export; check the namespace and the group");
        let query = [("namespaceId", self.namespace.as_str()), ("groupName", group)];
        let bytes = download(&self.target.server, "/v3/console/cs/config/export2", &query, &self.file).await?;
        self.target.report(
            &json!({"file": self.file, "bytes": bytes}),
            &format!("wrote {} configs to {}", items(&all).len(), self.file.display()),
        )
    }
}

impl ImportArgs {
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let zip = std::fs::read(&self.file).with_context(|| format!("cannot read {}", self.file.display()))?;
        let mib = CONFIG_BODY_BYTES >> 20;
        ensure!(
            zip.len() < CONFIG_BODY_BYTES,
            "the zip has more than {mib} MiB; export and import one group at a time"
        );
        let policy = if matches!(self.existing, ExistingConfigs::Skip) { "SKIP" } else { "OVERWRITE" };
        let query = [("namespaceId", self.namespace.as_str()), ("policy", policy)];
        let report = upload(&self.target.server, "/v3/console/cs/config/import", &query, &zip).await?;
        let mut lines = vec![format!("imported {} configs", report["succCount"])];
        let skipped = |one| format!("skipped {}/{}: it exists", text(one, "group"), text(one, "dataId"));
        lines.extend(items(&report["skipData"]).iter().map(skipped));
        lines
            .extend(items(&report["unrecognizedData"]).iter().map(|one| format!("ignored: {}", text(one, "itemName"))));
        self.target.report(&report, &lines.join("\n"))
    }
}
