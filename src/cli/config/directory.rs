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

use anyhow::{Context, bail, ensure};
use clap::Args;
use roster_model::{ConfigFormat, ConfigKey, DEFAULT_NAMESPACE, md5_of};
use roster_ops::configs::{compare::compare, syntax};
use roster_process::terminal::say;
use roster_schema::{
    ClusterStatus, ConfigDocument, ConfigReference, ConfigVersion, PublishRequest, PublishResponse,
    RemoveConfigResponse,
};
use serde_json::json;

use super::{ChangeOptions, format_diff, query, read};
use crate::ApiArgs;

#[derive(Args)]
pub(crate) struct DirectoryArgs {
    /// Directory with the files GROUP/dataId. Hidden files, and files outside of a group, are
    /// ignored.
    dir: PathBuf,
    /// Namespace of the configs.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// Also remove the configs without a file, in the groups that have a directory.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    target: ApiArgs,
}

/// The MD5 of each config by `GROUP/dataId`. Empty if there was none.
type SeenContents = BTreeMap<String, String>;

/// A config that differs from its file.
struct PlannedChange {
    key: ConfigKey,
    /// The content of the file. None if there is none.
    content: Option<String>,
    /// The MD5 of the config in the cluster. Empty if the config does not exist.
    md5: String,
    format: ConfigFormat,
    /// Whether a plug-in of the clients has encrypted the config in the cluster.
    is_encrypted: bool,
}

impl PlannedChange {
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

    /// The verb for this change in the output.
    fn action(&self) -> &'static str {
        match self.content {
            None => "remove",
            Some(_) if self.md5.is_empty() => "create",
            Some(_) => "change",
        }
    }

    /// Refuses a file that is empty or too large, that would replace an encrypted config, or that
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

/// Saves the MD5 of each config in `file`, so that the next `apply` notices changes by others. Adds
/// a `.gitignore` beside it. A failure is only a warning.
fn remember(file: &Path, seen: &SeenContents) {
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
    /// Compares the files with the configs in the cluster. Returns the changes that `apply` would
    /// make, and the current MD5 of each compared config.
    async fn plan(&self) -> anyhow::Result<(Vec<PlannedChange>, SeenContents)> {
        let mut files = BTreeMap::new();
        let mut groups = BTreeSet::new();
        for (group, dir) in entries(&self.dir)?
            .into_iter()
            .filter(|(_, path)| path.is_dir())
        {
            for (id, path) in entries(&dir)? {
                let key = ConfigKey::new(&self.namespace, &group, &id)
                    .with_context(|| path.display().to_string())?;
                files.insert(key, Some(read(&path)?));
            }
            groups.insert(group);
        }
        ensure!(
            !groups.is_empty(),
            "{} has no group; put each config into a file GROUP/dataId",
            self.dir.display()
        );
        let all: Vec<ConfigVersion> = self
            .target
            .get("/configs", &[("namespace", &self.namespace)])
            .await?;
        if all.is_empty() {
            say(format_args!(
                "the namespace {} has no configs yet; check its name",
                self.namespace
            ));
        }
        let key = |one: &ConfigVersion| {
            ConfigKey::new(&self.namespace, &one.config.group, &one.config.data_id).ok()
        };
        let known: BTreeMap<ConfigKey, &ConfigVersion> = all
            .iter()
            .filter_map(|one| Some((key(one)?, one)))
            .collect();
        for key in known.keys().filter(|key| {
            self.prune && groups.contains(key.group.as_str()) && !key.id.starts_with('.')
        }) {
            files.entry(key.clone()).or_default();
        }
        let mut changes = Vec::new();
        let mut current = SeenContents::new();
        for (key, content) in files {
            let version = known.get(&key);
            let format = version
                .and_then(|version| ConfigFormat::named(&version.format))
                .unwrap_or_default();
            let format = format.or(ConfigFormat::of_file(&key.id));
            let md5 = version
                .map(|version| version.md5.to_string())
                .unwrap_or_default();
            let is_encrypted =
                key.is_cipher() && version.is_some_and(|version| version.has_data_key);
            let change = PlannedChange {
                md5,
                format,
                is_encrypted,
                key,
                content,
            };
            current.insert(change.path(), change.md5.clone());
            if change
                .content
                .as_deref()
                .is_none_or(|content| md5_of(content) != change.md5)
            {
                changes.push(change);
            }
        }
        Ok((changes, current))
    }

    /// The path in `.roster/` where the last seen MD5s are saved. It is named after the Raft group
    /// and the namespace, so it does not depend on which node is asked.
    async fn seen_file(&self) -> anyhow::Result<PathBuf> {
        let cluster: ClusterStatus = self.target.get("/cluster", &[]).await?;
        let name = format!(
            "{} {}",
            cluster
                .raft
                .member
                .map(|member| member.group)
                .unwrap_or_default(),
            self.namespace
        );
        Ok(self
            .dir
            .join(".roster")
            .join(name.replace(|c: char| !c.is_alphanumeric() && c != '.', "-") + ".json"))
    }

    /// Runs `roster config diff`: prints what `apply` would change, and saves the MD5s that it saw.
    /// The exit code is 1 if anything differs.
    pub(super) async fn diff(&self) -> anyhow::Result<ExitCode> {
        let (changes, current) = self.plan().await?;
        let mut shown = Vec::new();
        let mut listed = Vec::new();
        for change in &changes {
            let before = match change.md5.as_str() {
                "" => ConfigDocument::default(),
                _ => {
                    self.target
                        .get("/configs/content", &change.reference().query())
                        .await?
                }
            };
            let diff = compare(
                &before.content,
                change.content.as_deref().unwrap_or_default(),
            );
            let problem = change.check(false).err().map(|error| error.to_string());
            let warning = problem
                .as_ref()
                .map(|problem| format!(" ({problem})"))
                .unwrap_or_default();
            shown.push(format!(
                "{} {}{warning}\n{}",
                change.action(),
                change.path(),
                format_diff(&diff)
            ));
            listed.push(
                json!({"config": change.path(), "action": change.action(), "lines": diff.lines, "problem": problem}),
            );
        }
        remember(&self.seen_file().await?, &current);
        self.target.report(
            &listed,
            &if shown.is_empty() {
                "no differences".into()
            } else {
                shown.join("\n\n")
            },
        )?;
        Ok(if changes.is_empty() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    /// Runs `roster config apply`: makes the configs equal to the files, one by one. Changes
    /// nothing if a file is invalid, or if an affected config was changed since the last `diff` or
    /// `apply`.
    pub(super) async fn apply(
        &self,
        skip_check: bool,
        options: &ChangeOptions,
    ) -> anyhow::Result<ExitCode> {
        let (changes, mut current) = self.plan().await?;
        let file = self.seen_file().await?;
        let seen = fs::read(&file)
            .ok()
            .map(|bytes| serde_json::from_slice::<SeenContents>(&bytes))
            .transpose();
        let seen = seen.with_context(|| format!("remove {}", file.display()))?;
        for change in &changes {
            change
                .check(skip_check)
                .with_context(|| format!("nothing was changed: {}", change.path()))?;
            if seen.as_ref().is_some_and(|seen| {
                seen.get(&change.path()).map_or("", String::as_str) != change.md5
            }) {
                bail!(
                    "nothing was changed: {} is not as the last diff or apply here saw it; run \
                     `roster config diff`",
                    change.path()
                );
            }
        }
        let mut done = Vec::new();
        for change in &changes {
            let sent = self.send(change, &options.message).await;
            sent.inspect_err(|_| remember(&file, &current))
                .with_context(|| {
                    format!(
                        "{} of {} changes were made, but not {}",
                        done.len(),
                        changes.len(),
                        change.path()
                    )
                })?;
            current.insert(
                change.path(),
                change
                    .content
                    .as_deref()
                    .map(md5_of)
                    .unwrap_or_default()
                    .into(),
            );
            done.push(format!("{}d {}", change.action(), change.path()));
        }
        remember(&file, &current);
        self.target.report(
            &done,
            &if done.is_empty() {
                "nothing to do".into()
            } else {
                done.join("\n")
            },
        )?;
        options
            .wait
            .until_delivered(
                &self.target,
                &changes
                    .iter()
                    .map(PlannedChange::reference)
                    .collect::<Vec<_>>(),
                None,
            )
            .await
    }

    /// Publishes or removes one config, on the condition that it still has the MD5 that the plan
    /// saw. The node skips the syntax check, which the caller has done.
    async fn send(&self, change: &PlannedChange, message: &str) -> anyhow::Result<()> {
        let config = change.reference();
        let Some(content) = change.content.clone() else {
            let query = query(
                &config,
                &[("expectedMd5", &change.md5), ("message", message)],
            );
            return self
                .target
                .delete::<RemoveConfigResponse>("/configs/content", &query)
                .await
                .map(drop);
        };
        let expected_md5 = Some((&change.md5).into());
        let request = PublishRequest {
            config,
            content,
            expected_md5,
            message: message.into(),
            skip_check: true,
            ..Default::default()
        };
        self.target
            .post::<PublishResponse>("/configs/content", &request)
            .await
            .map(drop)
    }
}
