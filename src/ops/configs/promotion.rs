//! Finds out whether the promotion of a gray release would undo a change of its config.

use roster_auth::{Authorized, Principal};
use roster_engine::{acl::OperationId, configs::Configs};
use roster_model::{Audience, Config, ConfigKey};

use super::merge::{MergedAttributes, merge, merge_attributes};
use crate::{OpsError, configs::ConfigOps};

impl ConfigOps<'_> {
    /// The attributes after the gray release `gray` has replaced the version `current`: those that
    /// the release has changed, and otherwise the current ones.
    pub fn promoted_attributes(
        self,
        key: &Authorized<ConfigKey>,
        current: &Config,
        gray: &Config,
    ) -> Result<MergedAttributes, OpsError> {
        let configs = self.ops.all_configs()?;
        let bases: Option<Vec<_>> = [gray.serial, gray.revision]
            .into_iter()
            .map(|revision| version_at(&configs, key, revision).map(|base| &base.attributes))
            .collect();

        // Nacos clients start a gray release without a format.
        let mut ours = gray.attributes.clone();
        ours.format = ours.format.or(current.attributes.format);
        Ok(merge_attributes(
            &bases.unwrap_or_default(),
            &ours,
            &current.attributes,
        ))
    }

    /// Whether the config has changed during the gray release `gray`, in a way that the content of
    /// the release lacks. `current` is the version that a promotion would replace.
    pub async fn is_undone_by_promotion(
        self,
        principal: &Principal,
        key: &Authorized<ConfigKey>,
        current: &Config,
        gray: &Config,
    ) -> Result<bool, OpsError> {
        // The serial number of a gray release is the revision at which it began.
        if current.revision < gray.serial || current.md5 == gray.md5 {
            return Ok(false);
        }

        // A release may have been edited since it began, from the config as it was then.
        let configs = self.ops.all_configs()?;
        let mut bases = Vec::new();
        for revision in [gray.serial, gray.revision] {
            match version_at(&configs, key, revision) {
                Some(base) if base.md5 == current.md5 => {}
                Some(base) => bases.push(base.content.clone()),
                // The config was created later, or the history has dropped that version.
                None => return Ok(true),
            }
        }
        bases.dedup();
        if bases.is_empty() {
            return Ok(false);
        }

        // Whether a merge succeeds tells something about the content.
        if principal.filter(OperationId::GetConfig, &**key).is_none() {
            return Ok(true);
        }

        // The release has a change already if merging that into it adds nothing.
        let current = current.content.clone();
        let gray = gray.content.clone();
        self.ops
            .work_on_configs(principal, move || {
                let (current, gray) = (current.text(), gray.text());
                bases
                    .iter()
                    .any(|base| merge(&base.text(), &gray, &current).as_ref() != Some(&gray))
            })
            .await
    }
}

/// The version that clients without a gray release got at a revision.
fn version_at<'a>(configs: &'a Configs, key: &ConfigKey, revision: u64) -> Option<&'a Config> {
    for (config, end) in configs.versions(key) {
        let was_current =
            config.revision < revision && end.is_none_or(|end| end.revision > revision);
        if was_current && config.audience == Audience::All {
            return Some(config);
        }
    }
    None
}
