//! Finds out whether the promotion of a gray release would undo a change of its config.

use roster_auth::{Authorized, Principal};
use roster_engine::{acl::OperationId, configs::Configs};
use roster_model::{Audience, Config, ConfigKey};

use super::merge::merge;
use crate::{OpsError, configs::ConfigOps};

impl ConfigOps<'_> {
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
