//! The diagnostics of configs that one node runs.

use roster_model::{ConfigKey, FormerConfig, Language, SuggestedCommand, phrase};
use roster_schema::FindingKind;

use super::findings::{Finding, SOUGHT_PER_KIND};
use crate::Ops;

impl Ops {
    /// Checks for configs that were removed, although clients of this node listen to them. A config
    /// that never existed is not reported, because applications also listen to optional ones.
    pub(super) fn check_removed_configs(&self, language: Language) -> Vec<Finding> {
        // If this node lacks the data, other findings say why.
        let Ok(configs) = self.all_configs() else {
            return Vec::new();
        };
        let listeners = self.connections.listeners();
        let now = self.connections.runtime().clock().tick();

        configs
            .removed()
            .into_values()
            .filter(|former| !listeners.of_config(now, &former.config.key).is_empty())
            .take(SOUGHT_PER_KIND)
            .map(|former| report_removed_config(language, former))
            .collect()
    }
}

/// Reports a removed config that has listeners. `former` is its last version.
fn report_removed_config(language: Language, former: &FormerConfig) -> Finding {
    let config = &former.config.key;
    let who = former.end.by.sender();
    let problem = phrase!(language, "removed-config-in-use", who, config);

    let ConfigKey {
        namespace,
        group,
        id,
    } = config;
    let command = SuggestedCommand::new("config rollback")
        .argument(id)
        .option("--group", group)
        .option("--namespace", namespace)
        .option("--revision", former.config.revision)
        .to_string();
    let advice = phrase!(language, "restore-removed-config", command);
    Finding::warning(FindingKind::RemovedConfigInUse, problem, advice)
}
