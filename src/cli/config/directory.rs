//! Compares a directory with the configs, and applies it. Each config is a file `GROUP/dataId`, as
//! in an unpacked export.
//!
//! Both commands note in `.roster/` which MD5 each config had. `apply` replaces only that content.
//! So it does not overwrite a change by somebody else that no `diff` has shown.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, ensure};
use clap::Args;
use roster_model::{ConfigFormat, ConfigKey, DEFAULT_NAMESPACE, md5_of};
use roster_ops::configs::{compare::compare, syntax};
use roster_process::terminal::say;
use roster_schema::{
    ConfigContentParams, ConfigListParams, ConfigReference, ConfigVersion, EndpointRequest,
    NoInput, PlanAction, PlannedChange, PublishRequest, RemoveConfigParams, endpoints,
};
use serde_json::json;

use super::{ChangeOptions, NO_QUORUM, format_diff, read};
use crate::{
    ApiArgs, cluster_health::lacks_quorum, grammar, plan::check_all, success_if,
    wrong_names::CreateFlag,
};

#[derive(Args)]
pub(crate) struct DirectoryArgs {
    /// Directory with the files GROUP/dataId. Hidden files, and files outside of a group, are
    /// ignored.
    dir: PathBuf,
    /// Namespace of the configs.
    #[arg(long, short, default_value = DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    /// Also remove the configs without a file, in the groups that have a directory.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    target: ApiArgs,
}

/// The MD5 of each config by `GROUP/dataId`. Empty if there was none.
type Md5ByPath = BTreeMap<String, String>;

/// What the directory asks for.
#[derive(Default)]
struct DirectoryContents {
    /// The groups that have a subdirectory.
    groups: BTreeSet<String>,
    /// The content of each config. `None` for a config that is to be removed.
    configs: BTreeMap<ConfigKey, Option<String>>,
}

impl DirectoryContents {
    /// For `--prune`: asks for the removal of a stored config, if its group has a subdirectory
    /// without a file for it.
    fn mark_for_removal_if_no_file(&mut self, key: &ConfigKey) {
        // Hidden files are not read, so their configs only seem to have none.
        let is_hidden = key.id.starts_with('.');
        if self.groups.contains(key.group.as_str()) && !is_hidden {
            self.configs.entry(key.clone()).or_insert(None);
        }
    }
}

/// How the cluster differs from the directory.
#[derive(Default)]
struct DirectoryPlan {
    changes: Vec<FileChange>,
    /// The configs that are equal to their files.
    unchanged: Vec<ConfigReference>,
    /// What the cluster has now, also for the configs that do not differ.
    stored_md5s: Md5ByPath,
}

/// A config that differs from its file.
struct FileChange {
    key: ConfigKey,
    /// The content of the file. None if there is none.
    content: Option<String>,
    /// The MD5 of the config in the cluster. Empty if the config does not exist.
    stored_md5: String,
    format: ConfigFormat,
    /// Whether a plug-in of the clients has encrypted the config in the cluster.
    is_encrypted: bool,
}

impl FileChange {
    /// The change from the version `stored` in the cluster to `content`.
    fn new(key: ConfigKey, content: Option<String>, stored: Option<&ConfigVersion>) -> Self {
        let mut change = Self {
            format: ConfigFormat::of_file(&key.id),
            key,
            content,
            stored_md5: String::new(),
            is_encrypted: false,
        };

        if let Some(stored) = stored {
            let stored_format = ConfigFormat::named(&stored.format).unwrap_or_default();
            change.format = stored_format.or(change.format);
            change.stored_md5 = stored.md5.to_string();
            change.is_encrypted = change.key.is_cipher() && stored.has_data_key;
        }
        change
    }

    /// The MD5 of the config after the change. Empty for a removal.
    fn new_md5(&self) -> String {
        match &self.content {
            Some(content) => md5_of(content).into(),
            None => String::new(),
        }
    }

    /// The path `GROUP/dataId` of the config's file in the directory. It also names the config in
    /// the output and in `.roster/`.
    fn path(&self) -> String {
        format!("{}/{}", self.key.group, self.key.id)
    }

    fn reference(&self) -> ConfigReference {
        let ConfigKey {
            namespace,
            group,
            id,
        } = self.key.clone();
        ConfigReference {
            namespace,
            group,
            data_id: id,
        }
    }

    fn action(&self) -> PlanAction {
        match self.content {
            None => PlanAction::Remove,
            Some(_) if self.stored_md5.is_empty() => PlanAction::Create,
            Some(_) => PlanAction::Replace,
        }
    }

    /// The verb for this change in the output.
    fn verb(&self) -> &'static str {
        match self.action() {
            PlanAction::Remove => "remove",
            PlanAction::Create => "create",
            _ => "change",
        }
    }

    /// The change as the native API describes one, without its diff.
    fn summary(&self) -> PlannedChange {
        PlannedChange {
            name: self.key.to_string(),
            action: self.action(),
            ..PlannedChange::default()
        }
    }

    /// The request that publishes or removes the config, if that still has the MD5 that was seen.
    fn request(&self, message: &str) -> EndpointRequest {
        let Some(content) = &self.content else {
            return endpoints::REMOVE_CONFIG.request(&RemoveConfigParams {
                config: self.reference(),
                expected_md5: self.stored_md5.as_str().into(),
                message: message.into(),
                ..Default::default()
            });
        };
        endpoints::PUBLISH_CONFIG.request(&PublishRequest {
            config: self.reference(),
            content: content.clone(),
            expected_md5: Some(self.stored_md5.as_str().into()),
            message: message.into(),
            // `check_changes` has checked the syntax, unless the operator opted out.
            skip_check: true,
            ..Default::default()
        })
    }

    /// Refuses a file that is blank or too large, that would replace an encrypted config, or that
    /// has invalid syntax unless `skip_syntax`. A removal always passes.
    fn check(&self, skip_syntax: bool) -> anyhow::Result<()> {
        let Some(content) = &self.content else {
            return Ok(());
        };
        ensure!(
            !self.is_encrypted,
            "its clients encrypt it; publish it with a client that has their plug-in"
        );
        let sizes = 1..=roster_model::limits::CONFIG_BYTES;
        ensure!(
            sizes.contains(&content.len()),
            "a config has 1 to {} bytes",
            sizes.end()
        );
        roster_model::Config::check_new_content(content)?;
        if skip_syntax {
            Ok(())
        } else {
            Ok(syntax::check(self.format, content)?)
        }
    }
}

/// The names and paths in a directory, without hidden ones.
fn entries(dir: &Path) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let all = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.with_context(|| format!("cannot read {}", dir.display()))?;
    let named = all.into_iter().map(|entry| {
        (
            entry.file_name().to_string_lossy().into_owned(),
            entry.path(),
        )
    });
    Ok(named.filter(|(name, _)| !name.starts_with('.')).collect())
}

/// Reads what [`save_seen`] has saved. `None` if there is no such file.
fn load_seen(file: &Path) -> anyhow::Result<Option<Md5ByPath>> {
    let Ok(bytes) = fs::read(file) else {
        return Ok(None);
    };
    let seen =
        serde_json::from_slice(&bytes).with_context(|| format!("remove {}", file.display()))?;
    Ok(Some(seen))
}

/// Fails if a file is invalid, or if a config that would change is not as it was last `seen`.
fn check_changes(
    changes: &[FileChange],
    seen: Option<&Md5ByPath>,
    skip_syntax: bool,
) -> anyhow::Result<()> {
    for change in changes {
        let path = change.path();
        change
            .check(skip_syntax)
            .with_context(|| format!("nothing was changed: {path}"))?;

        if let Some(seen) = seen {
            // An empty MD5 means "does not exist", so a config that was never seen must be new.
            let seen_md5 = seen.get(&path).map(String::as_str).unwrap_or_default();
            ensure!(
                seen_md5 == change.stored_md5,
                "nothing was changed: {path} is not as the last diff or apply here saw it; run \
                 `roster config diff`"
            );
        }
    }
    Ok(())
}

/// Saves the MD5 of each config in `file`, so that the next `apply` notices changes by others. Adds
/// a `.gitignore` beside it. A failure is only a warning.
fn save_seen(file: &Path, seen: &Md5ByPath) {
    let written = fs::create_dir_all(file.with_file_name(""))
        .and_then(|()| fs::write(file.with_file_name(".gitignore"), "*\n"))
        .and_then(|()| fs::write(file, json!(seen).to_string()));
    if let Err(error) = written {
        say(format_args!(
            "cannot write {}: {error}; the next apply will not notice changes by others",
            file.display()
        ));
    }
}

impl DirectoryArgs {
    /// Reads all files of all groups. Fails if there is no group.
    fn read_files(&self) -> anyhow::Result<DirectoryContents> {
        let mut contents = DirectoryContents::default();
        for (group, dir) in entries(&self.dir)? {
            if !dir.is_dir() {
                continue;
            }
            for (id, path) in entries(&dir)? {
                let key = ConfigKey::new(&self.namespace, &group, &id)
                    .with_context(|| path.display().to_string())?;
                contents.configs.insert(key, Some(read(&path)?));
            }
            contents.groups.insert(group);
        }

        ensure!(
            !contents.groups.is_empty(),
            "{} has no group; put each config into a file GROUP/dataId",
            self.dir.display()
        );
        Ok(contents)
    }

    /// Asks the cluster for the current version of each config in the namespace.
    async fn stored_versions(&self) -> anyhow::Result<BTreeMap<ConfigKey, ConfigVersion>> {
        let params = ConfigListParams {
            namespace: self.namespace.as_str().into(),
            ..Default::default()
        };
        let versions = self.target.call(endpoints::LIST_CONFIGS, &params).await?;
        if versions.is_empty() {
            say(format_args!(
                "the namespace {} has no configs yet, or none that you may read; check its name",
                self.namespace
            ));
        }

        let mut by_key = BTreeMap::new();
        for version in versions {
            let names = &version.config;
            // Skip a config with an invalid name: `read_files` accepts no file for it.
            if let Ok(key) = ConfigKey::new(&self.namespace, &names.group, &names.data_id) {
                by_key.insert(key, version);
            }
        }
        Ok(by_key)
    }

    /// Compares the files with the configs in the cluster.
    async fn plan(&self) -> anyhow::Result<DirectoryPlan> {
        let mut wanted = self.read_files()?;
        let stored = self.stored_versions().await?;

        if self.prune {
            for key in stored.keys() {
                wanted.mark_for_removal_if_no_file(key);
            }
        }

        let mut plan = DirectoryPlan::default();
        for (key, content) in wanted.configs {
            let version = stored.get(&key);
            let change = FileChange::new(key, content, version);
            plan.stored_md5s
                .insert(change.path(), change.stored_md5.clone());
            if change.new_md5() != change.stored_md5 {
                plan.changes.push(change);
            } else {
                plan.unchanged.push(change.reference());
            }
        }
        Ok(plan)
    }

    /// Reads the content that a change replaces. Empty for a new config.
    async fn stored_content(&self, change: &FileChange) -> anyhow::Result<String> {
        if change.stored_md5.is_empty() {
            return Ok(String::new());
        }

        let params = ConfigContentParams {
            config: change.reference(),
            ..Default::default()
        };
        let document = self.target.call(endpoints::GET_CONFIG, &params).await?;
        Ok(document.content)
    }

    /// The path in `.roster/` where the last seen MD5s are saved. It is named after the Raft group
    /// and the namespace, so it does not depend on which node is asked. Fails if the node has no
    /// quorum, because what it has shown may then be outdated.
    async fn seen_file(&self) -> anyhow::Result<PathBuf> {
        let cluster = self.target.call(endpoints::GET_CLUSTER, &NoInput).await?;
        ensure!(
            !lacks_quorum(&cluster.raft),
            "{NO_QUORUM}; nothing was changed"
        );

        let raft_group = cluster.raft.member.unwrap_or_default().group;
        let name = format!("{raft_group} {}", self.namespace);
        Ok(self
            .dir
            .join(".roster")
            .join(name.replace(|c: char| !c.is_alphanumeric() && c != '.', "-") + ".json"))
    }

    /// Runs `roster config diff`: prints what `apply` would change, and saves the MD5s that it saw.
    /// The exit code is 1 if anything differs.
    pub(super) async fn diff(&self) -> anyhow::Result<ExitCode> {
        let plan = self.plan().await?;

        let mut sections = Vec::new();
        let mut json = Vec::new();
        for change in &plan.changes {
            let before = self.stored_content(change).await?;
            let diff = compare(&before, change.content.as_deref().unwrap_or_default());
            let skip_syntax = false;
            let problem = change
                .check(skip_syntax)
                .err()
                .map(|error| error.to_string());

            let mut heading = format!("{} {}", change.verb(), change.path());
            if let Some(problem) = &problem {
                heading += &format!(" ({problem})");
            }
            sections.push(format!("{heading}\n{}", format_diff(&diff)));
            json.push(PlannedChange {
                refusal: problem,
                diff,
                ..change.summary()
            });
        }
        if sections.is_empty() {
            sections.push("no differences".into());
        }

        save_seen(&self.seen_file().await?, &plan.stored_md5s);
        self.target.report(&json, &sections.join("\n\n"))?;
        Ok(success_if(plan.changes.is_empty()))
    }

    /// Runs `roster config apply`: makes the configs equal to the files, one by one. Changes
    /// nothing if a file is invalid, or if an affected config was changed since the last `diff` or
    /// `apply`.
    pub(super) async fn apply(
        &self,
        skip_check: bool,
        options: &ChangeOptions,
    ) -> anyhow::Result<ExitCode> {
        let DirectoryPlan {
            changes,
            unchanged,
            mut stored_md5s,
        } = self.plan().await?;
        let seen_file = self.seen_file().await?;
        check_changes(&changes, load_seen(&seen_file)?.as_ref(), skip_check)?;

        let requests: Vec<_> = changes
            .iter()
            .map(|change| change.request(&options.message))
            .collect();
        // New names are checked before the first change, and not again. Otherwise a slip would
        // leave half a release, and one new file could be taken for a slip for another.
        let has_new_names = changes.iter().any(|change| change.stored_md5.is_empty());
        if has_new_names && !options.plan.dry_run {
            check_all(&self.target, &requests)
                .await
                .context("nothing was changed")?;
        }
        let Some(requests) = options.plan.review(&self.target, requests).await? else {
            return Ok(ExitCode::SUCCESS);
        };

        let mut done = Vec::new();
        for (change, request) in changes.iter().zip(requests) {
            let sending = CreateFlag::GIVEN.around(self.target.send_change(request));
            if let Err(error) = sending.await {
                // The next `apply` must not take the changes so far for somebody else's.
                save_seen(&seen_file, &stored_md5s);
                return Err(error.context(format!(
                    "{} of {} changes were made, but not {}",
                    done.len(),
                    changes.len(),
                    change.path()
                )));
            }
            stored_md5s.insert(change.path(), change.new_md5());
            // The `d` makes the past tense: created, changed, removed.
            done.push(format!("{}d {}", change.verb(), change.path()));
        }
        save_seen(&seen_file, &stored_md5s);

        let text = if done.is_empty() {
            "nothing to do".into()
        } else {
            done.join("\n")
        };
        let json: Vec<_> = changes.iter().map(FileChange::summary).collect();
        self.target.report(&json, &text)?;

        // A run without changes may repeat one whose wait has failed.
        let configs = if changes.is_empty() {
            unchanged
        } else {
            changes.iter().map(FileChange::reference).collect()
        };
        options
            .wait
            .until_delivered(&self.target, &configs, None)
            .await
    }
}
