//! Synchronizes a config and its gray releases: from Nacos before `switch-config`, and to Nacos
//! after it.

use compact_str::CompactString;
use roster_cluster::raft::GroupError;
use roster_engine::{import::copy::digest, state_machine::State};
use roster_model::{
    Audience, CommittedKey, CommittedValue, Config, ConfigKey, OriginOperation, ValueCopy,
};

use super::{Differences, MigrationSession, SessionMode, describe, originates_in_roster};
use crate::{
    blocker::{BlockerKind, Difference},
    remote::BridgeError,
};

/// The gray name of the release that is no gray release.
const NORMAL_RELEASE: &str = "";
/// In the error of a Nacos that cannot read betas.
const BETA_QUERY_ERROR: &str = "query beta data error";

/// The digests of a value in a three-way comparison. None means that the value does not exist.
struct ValueDigests {
    /// In Roster.
    ours: Option<u64>,
    /// In Nacos.
    theirs: Option<u64>,
    /// When the value was last copied, in either direction.
    base: Option<u64>,
}

impl ValueDigests {
    fn new(state: &State, key: &CommittedKey, theirs: Option<u64>) -> Self {
        Self {
            ours: state.get(key).as_ref().and_then(digest),
            theirs,
            base: state.copied(key),
        }
    }

    fn is_changed_in_roster(&self) -> bool {
        self.ours != self.base
    }

    /// A value that Nacos lacks does not count as changed, because Nacos may have lost it.
    fn is_changed_in_nacos(&self) -> bool {
        self.theirs.is_some() && self.theirs != self.base
    }

    /// The blocker for a beta that waits for its normal release, or None if it needs no copy. The
    /// beta needs its own, because a normal release that only Roster has changed does not block
    /// `finish`.
    fn explain_postponed_beta(&self) -> Option<Difference> {
        let needs_copy = self.theirs != self.base && self.theirs != self.ours;
        let why = "its beta has changed in Nacos, and is not copied while the config \
                   itself differs; make the config equal on both sides";
        needs_copy.then(|| BlockerKind::GrayReleases.because(why))
    }

    /// The differences of a config that is not written to Nacos, although the sides differ.
    fn explain_unexported(&self, key: &CommittedKey) -> Vec<Difference> {
        let name = describe(key);
        let mut differences = Vec::new();
        if self.is_changed_in_nacos() {
            let advice = "switching the configs back copies it, or make the change in Roster";
            let why = format!("{name} was changed in Nacos after switch-config; {advice}");
            differences.push(BlockerKind::Configs.because(why));
        }
        if self.is_changed_in_roster() || self.theirs.is_none() {
            let why = format!("{name} is not copied to Nacos");
            differences.push(BlockerKind::RosterConfigs.because(why));
        }
        differences
    }
}

impl MigrationSession<'_> {
    /// Synchronizes a config and its beta: from Nacos before `switch-config`, and to Nacos after
    /// it. Returns the remaining differences. If a change `was_announced`, the names of the gray
    /// releases are read again.
    pub(super) async fn sync_config(&self, key: &ConfigKey, was_announced: bool) -> Differences {
        let mut differences = Vec::new();
        let config = self.nacos.config(key, self.wall_time()).await?;
        let exists = config.is_some();
        let state = self.task.group.state()?;
        self.sync_release(&state, key, NORMAL_RELEASE, config, &mut differences)
            .await?;

        let has_read_beta = self.sync_beta(key, exists, &mut differences).await?;

        let are_cached_names_outdated = was_announced || !exists;
        if are_cached_names_outdated {
            self.gray_names.lock().remove(key);
        }

        // Gray releases other than the beta are never copied, only reported.
        if exists {
            match self.uncopied_gray_releases(key, has_read_beta).await {
                Ok(uncopied) => differences.extend(uncopied),
                Err(error) => differences.push(BlockerKind::UncheckedGrayReleases.because(error)),
            }
        }
        Ok(differences)
    }

    /// Synchronizes the beta of a config, and adds to the `differences` of that config. Returns
    /// false if this Nacos cannot read betas.
    async fn sync_beta(
        &self,
        key: &ConfigKey,
        nacos_has_config: bool,
        differences: &mut Vec<Difference>,
    ) -> Result<bool, BridgeError> {
        let state = self.task.group.state()?;
        let beta_key = CommittedKey::Config(key.clone(), Audience::BETA.into());
        let is_exported = self.roster_owns_configs()
            && (state.copied(&beta_key).is_some() || state.get(&beta_key).is_some());

        // Nacos keeps the beta of a deleted config, but serves it to nobody. So that beta counts as
        // absent, unless Roster exports it and must know what Nacos really stores.
        let mut theirs = None;
        if nacos_has_config || is_exported {
            match self.nacos.beta(key, self.wall_time()).await {
                Ok(beta) => theirs = beta,
                Err(BridgeError::Rejected { message, .. })
                    if message.contains(BETA_QUERY_ERROR) =>
                {
                    let why = "Nacos fails the query for betas, as a cluster with embedded \
                               storage does, so they are not copied";
                    let fault = BlockerKind::UncheckedGrayReleases.because(why);
                    // This affects all configs, so it is reported once, not in `differences`.
                    self.task.set_differences("betas", vec![fault]);
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }

        self.sync_release(&state, key, Audience::BETA, theirs, differences)
            .await?;
        Ok(true)
    }

    /// Synchronizes the normal release of a config if `gray` is empty, and otherwise its beta.
    /// `theirs` is the version in Nacos. Adds to `differences`, which for the beta already has
    /// those of the normal release.
    async fn sync_release(
        &self,
        state: &State,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<Config>,
        differences: &mut Vec<Difference>,
    ) -> Result<(), BridgeError> {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let theirs = theirs.map(|config| CommittedValue::Config(Box::new(config)));
        let their_digest = theirs.as_ref().and_then(digest);

        if self.roster_owns_configs() {
            differences.extend(self.export_config(config, gray, their_digest).await?);
            return Ok(());
        }

        if theirs.is_none() && originates_in_roster(state, &key) {
            let name = describe(&key);
            let why =
                format!("{name} is only in Roster; it is copied to Nacos after switch-config");
            differences.push(BlockerKind::RosterConfigs.because(why));
            return Ok(());
        }

        // A beta is not copied while its normal release has differences.
        let is_postponed_beta = gray == Audience::BETA && !differences.is_empty();
        if is_postponed_beta {
            let digests = ValueDigests::new(state, &key, their_digest);
            differences.extend(digests.explain_postponed_beta());
            return Ok(());
        }

        differences.extend(self.copy(key, theirs).await?);
        Ok(())
    }

    /// The names of the gray releases that a config has in Nacos, from the cache if possible.
    async fn cached_gray_names(&self, key: &ConfigKey) -> Result<Vec<CompactString>, BridgeError> {
        if let Some(names) = self.gray_names.lock().get(key) {
            return Ok(names.clone());
        }
        let names = self.nacos.server.gray_names(key).await?;
        self.gray_names.lock().insert(key.clone(), names.clone());
        Ok(names)
    }

    /// Returns a difference for each gray release of a config that only one side has, or whose
    /// content for a tag differs. Skips the beta if `has_read_beta`, because the bridge then copies
    /// it.
    async fn uncopied_gray_releases(&self, key: &ConfigKey, has_read_beta: bool) -> Differences {
        let theirs = self.cached_gray_names(key).await?;
        let reader = self.task.runtime().reader();
        let configs = reader.committed_configs().map_err(GroupError::from)?;

        // The releases of Nacos that the operator has not repeated in Roster.
        let mut differences = Vec::new();
        for name in &theirs {
            if has_read_beta && name == Audience::BETA {
                continue;
            }

            // Only the content of a release by tag is compared. For others the name is enough.
            let is_repeated = match configs.get(key, name) {
                Some(Config {
                    audience: Audience::Tag(tag),
                    md5,
                    ..
                }) => self.nacos.tag_md5(key, tag).await?.as_deref() == Some(md5),
                Some(_) => true,
                None => false,
            };
            if !is_repeated {
                let advice = "stop it in Nacos, or repeat its content in Roster, as a gray release \
                              for the same tag or addresses";
                differences.push(BlockerKind::GrayReleases.because(format_args!(
                    "its gray release {name} cannot move; {advice}"
                )));
            }
        }

        // The releases that Nacos lacks.
        for release in configs.gray_releases(key) {
            let name = release.audience.gray_name();
            if has_read_beta && name == Audience::BETA {
                continue;
            }
            if !theirs.contains(&name) {
                let why = format!("its gray release {name} is only in Roster");
                differences.push(BlockerKind::RosterData.because(why));
            }
        }
        Ok(differences)
    }

    /// After `switch-config`: writes a config (or its beta, named by `gray`) to Nacos if it was
    /// changed in Roster, or if Nacos has lost it. `theirs` is the digest of the version in Nacos.
    /// A change made only in Nacos is reported, not overwritten.
    async fn export_config(
        &self,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<u64>,
    ) -> Differences {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let local_digest = self.task.group.state()?.get(&key).as_ref().and_then(digest);
        if local_digest != theirs {
            // A node that is behind must not write an old text.
            self.task.group.catch_up().await?;
        }
        let state = self.task.group.state()?;
        let digests = ValueDigests::new(&state, &key, theirs);

        if digests.ours != digests.theirs {
            // Check the owner again: catching up may have applied `switch-config --back`.
            let may_write = self.roster_owns_configs()
                && !self.migration.read_only
                && self.task.may_export()
                && self.mode == SessionMode::Follow;
            let is_changed_only_in_nacos =
                digests.is_changed_in_nacos() && !digests.is_changed_in_roster();
            if !may_write || is_changed_only_in_nacos {
                return Ok(digests.explain_unexported(&key));
            }

            self.nacos.server.require_writable()?;
            match state.get(&key) {
                Some(CommittedValue::Config(release)) => self.nacos.publish(&release).await?,
                _ => self.nacos.remove(config, gray).await?,
            }
            self.task.exports.increment(1);
        }

        // Both sides are equal now, but the base (the digest of the last copy) may be older.
        let is_base_outdated = digests.ours != digests.base;
        if is_base_outdated && self.mode == SessionMode::Follow {
            self.record_base(key, digests.ours).await?;
        }
        Ok(Vec::new())
    }

    /// Records the digest that both sides have now as the base of the next comparison. The value
    /// itself does not change.
    async fn record_base(&self, key: CommittedKey, base: Option<u64>) -> Result<(), BridgeError> {
        let record = ValueCopy {
            key,
            expected: None,
            change: None,
            digest: base,
        };
        self.task
            .propose(OriginOperation::Copy(Box::new(record)))
            .await?;
        Ok(())
    }
}
