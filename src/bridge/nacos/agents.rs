//! Finds the agent cards that a migration cannot carry.
//!
//! Nacos 3.1 and 3.2 keep cards in configs, which are copied like all others. Later versions keep
//! them elsewhere by default.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use roster_model::{ConfigKey, EntryKind, EntryName, EntryPart};
use serde::Deserialize;

use crate::{
    blocker::{BlockerKind, Difference},
    nacos::{Dialect, NacosServer},
    remote::BridgeError,
};

/// An entry of the list of agents.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceAgent {
    name: CompactString,
    version_details: Option<Vec<SourceVersion>>,
}

#[derive(Deserialize)]
struct SourceVersion {
    version: CompactString,
}

impl NacosServer {
    /// A difference for each agent of a namespace whose cards are not among the `configs` of Nacos.
    pub(super) async fn uncopied_agents(
        &self,
        namespace: &str,
        configs: &BTreeMap<ConfigKey, CompactString>,
    ) -> Result<Vec<Difference>, BridgeError> {
        if self.dialect != Dialect::Nacos3 || self.version.contains(" 3.0.") {
            return Ok(Vec::new());
        }

        let mut agents = Vec::new();
        let params = [("namespaceId", namespace), ("search", "blur")];
        let listed = self
            .visit_pages("/v3/admin/ai/a2a/list", &params, 100, &mut |agent| {
                agents.push(agent);
            })
            .await;
        match listed {
            Ok(_) => Ok(report_agents(namespace, &agents, configs)),
            // The registry is switched off.
            Err(BridgeError::Rejected {
                code: 404 | 501, ..
            }) => Ok(Vec::new()),
            Err(error @ BridgeError::Unreachable(_)) => Err(error),
            Err(error) => Ok(vec![BlockerKind::NotCopied.because(format_args!(
                "the agents of the namespace {namespace} cannot be listed, so their cards may be \
                 missing: {error}"
            ))]),
        }
    }
}

fn report_agents(
    namespace: &str,
    agents: &[SourceAgent],
    configs: &BTreeMap<ConfigKey, CompactString>,
) -> Vec<Difference> {
    let kind = EntryKind::Agent;
    let mut indexes: BTreeSet<&ConfigKey> = configs
        .keys()
        .filter(|key| key.namespace == namespace && key.group == kind.index_group())
        .collect();

    let mut missing = Vec::new();
    let mut encoded = Vec::new();
    for agent in agents {
        let Ok(key) = EntryName::new(kind, namespace, &agent.name).map(|name| name.key()) else {
            missing.push(agent);
            continue;
        };
        let has_card =
            |one: &SourceVersion| configs.contains_key(&key.part(EntryPart::Card, &one.version));
        if !indexes.remove(&key.index()) {
            encoded.push(agent);
        } else if !agent.version_details.iter().flatten().all(has_card) {
            missing.push(agent);
        }
    }
    // Nacos encodes unusual names in its own way, so their indexes can only be counted.
    if encoded.len() > indexes.len() {
        missing.append(&mut encoded);
    }

    let report = |agent: &SourceAgent| {
        BlockerKind::NotCopied.because(format_args!(
            "the agent {:.128} in the namespace {namespace} cannot move, because Nacos does not \
             keep its cards in configs; release it again in Roster",
            agent.name
        ))
    };
    missing.into_iter().map(report).collect()
}
