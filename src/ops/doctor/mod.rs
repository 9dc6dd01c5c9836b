//! `roster doctor`: what is wrong with the cluster and its clients, and what to do.
//!
//! Each node runs the diagnostics in `findings.rs`. This file merges their results, and adds what
//! only a comparison of nodes shows.

mod findings;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_engine::registry::StateHash;
use roster_model::{Language, Origin, phrase};
use roster_wire::proto::operator as proto;
use tokio::time::{Instant, sleep};

pub use self::findings::Finding;
use crate::{Ops, OpsError, origins::StatusDepth, scatter_gather::OtherNodes};

/// Nodes that still have other lists after this time, and whose lists did not change meanwhile,
/// will not converge by themselves.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The findings of several nodes.
pub struct Diagnosis {
    /// Serious findings and causes first, each with the nodes that reported it. That list is empty
    /// for a finding about the cluster as a whole.
    pub findings: Vec<(Finding, Vec<CompactString>)>,
    /// Main addresses of the nodes that responded.
    pub nodes: Vec<CompactString>,
}

impl Ops {
    /// Answers `roster doctor`: runs the diagnostics on all nodes, or with `local_only` on this
    /// node, and merges equal findings. Without `recorded`, this node does not search its flight
    /// recorder for flapping instances. If nodes have different lists, the call takes up to about
    /// 12 s, to rule out changes in flight.
    pub async fn diagnose(
        self: &Arc<Self>,
        language: Language,
        local_only: bool,
        recorded: bool,
    ) -> Result<Diagnosis, OpsError> {
        let others = self.other_nodes();
        let remote = async {
            if local_only {
                return (Vec::new(), None, Vec::new(), None);
            }
            let request = proto::ExamineRequest {
                language: language.code().to_owned(),
            };
            let findings = others.gather(
                request,
                |mut node, request| async move { node.examine(request).await },
                Some,
            );
            tokio::join!(
                findings,
                divergence(language, self, &others),
                blockers(language, self),
                unencrypted(language, self)
            )
        };
        let (own, (responses, different, blockers, unencrypted)) =
            tokio::join!(self.local_findings(language, recorded), remote);
        let mut nodes = vec![self.cluster().address.clone()];
        nodes.extend(responses.iter().map(|(node, _)| node.clone()));
        let mut modes = BTreeMap::from([(nodes[0].clone(), self.authorizer.mode().to_string())]);
        modes.extend(
            responses
                .iter()
                .map(|(node, one)| (node.clone(), one.auth.clone())),
        );
        let responses = responses
            .into_iter()
            .map(|(node, response)| (node, decode(response)))
            .collect();
        let merged = others.merge(own?, responses);
        let mut all = BTreeMap::<Finding, Vec<CompactString>>::new();
        for (node, finding) in merged.entries {
            all.entry(finding).or_default().push(node);
        }
        let silent = merged
            .silent
            .iter()
            .filter(|_| !local_only)
            .map(|node| of_silent(language, node));
        all.extend(
            silent
                .chain(different)
                .chain(blockers)
                .chain(unencrypted)
                .chain(of_auth_modes(language, &modes))
                .map(|finding| (finding, Vec::new())),
        );
        let mut findings = Vec::from_iter(all);
        findings.sort_by_key(|(finding, _)| finding.rank());
        Ok(Diagnosis { findings, nodes })
    }
}

/// Converts the response of another node into its findings.
fn decode(response: proto::ExamineAnswer) -> Vec<Finding> {
    let finding = |proto::Finding {
                       serious,
                       kind,
                       problem,
                       advice,
                   }| Finding {
        serious,
        kind,
        problem,
        advice,
    };
    response.findings.into_iter().map(finding).collect()
}

/// Reports that nodes differ in the setting `auth`, or `None` if they agree. `modes` has the value
/// by node address.
fn of_auth_modes(language: Language, modes: &BTreeMap<CompactString, String>) -> Option<Finding> {
    let all = modes
        .iter()
        .map(|(node, mode)| format!("{mode} at {node}"))
        .collect::<Vec<_>>()
        .join(", ");
    let problem = phrase!(language, "nodes-differ-setting-auth", all);
    let advice = phrase!(language, "give-all-nodes-same");
    (modes.values().min() != modes.values().max())
        .then(|| Finding::new(true, "auth_differs", problem, advice))
}

/// Reports the nodes that store their data in the clear, if others encrypt it.
async fn unencrypted(language: Language, ops: &Arc<Ops>) -> Option<Finding> {
    let reports = ops.node_reports().await;
    let with_key = |has_key: bool| {
        reports.iter().filter(move |node| {
            node.encryption
                .as_ref()
                .is_some_and(|own| own.key.is_some() == has_key)
        })
    };
    with_key(true).next()?;
    let nodes = with_key(false)
        .map(|node| node.address.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    let problem = phrase!(language, "nodes-unencrypted", nodes);
    (!nodes.is_empty()).then(|| {
        Finding::new(
            true,
            "unencrypted",
            problem,
            phrase!(language, "give-key-file"),
        )
    })
}

/// Reports each blocker that would make a next step of the migration from Nacos refuse.
async fn blockers(language: Language, ops: &Ops) -> Vec<Finding> {
    let migration = ops
        .origin_statuses(StatusDepth::Blockers)
        .await
        .into_iter()
        .filter(|status| status.name == Origin::NACOS);
    let advice = phrase!(language, "roster-migrate-status-names");
    let summaries = migration
        .flat_map(|status| status.blockers)
        .map(|blocker| blocker.summary(language));
    summaries
        .map(|summary| {
            Finding::new(
                false,
                "migration_blocker",
                phrase!(language, "migration-blocker", summary),
                advice.clone(),
            )
        })
        .collect()
}

/// Reports a node that is not down, but did not respond to the request for its findings.
fn of_silent(language: Language, node: &str) -> Finding {
    Finding::new(
        true,
        "no_response",
        phrase!(language, "does-not-answer-other", node),
        phrase!(language, "check-log-load"),
    )
}

/// Reports nodes whose instance lists differ and stay unchanged for [`CONVERGENCE_TIMEOUT`]. `None`
/// as soon as any state hash changes, because the difference may then be replication in flight.
async fn divergence(language: Language, ops: &Ops, others: &OtherNodes) -> Option<Finding> {
    let begin = Instant::now();
    let before = nodes_by_state_hash(ops, others).await;
    while before.len() > 1 && begin.elapsed() < CONVERGENCE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        if nodes_by_state_hash(ops, others).await != before {
            return None;
        }
    }
    of_divergence(language, &before)
}

/// Asks all nodes for the hash of their instance lists, and groups their addresses by hash.
async fn nodes_by_state_hash(
    ops: &Ops,
    others: &OtherNodes,
) -> BTreeMap<StateHash, Vec<CompactString>> {
    let own = (ops.cluster().address.clone(), ops.state_hash());
    let mut states = BTreeMap::<_, Vec<_>>::new();
    let remote = others.gather(
        proto::StateRequest {},
        |mut node, request| async move { node.state(request).await },
        |response| Some(StateHash(response.hash)),
    );
    for (node, state) in remote.await.into_iter().chain([own]) {
        states.entry(state).or_default().push(node);
    }
    for nodes in states.values_mut() {
        nodes.sort();
    }
    states
}

/// Reports a divergence if the nodes have more than one state hash.
fn of_divergence(
    language: Language,
    states: &BTreeMap<StateHash, Vec<CompactString>>,
) -> Option<Finding> {
    let groups = states
        .values()
        .map(|nodes| nodes.join(", "))
        .collect::<Vec<_>>()
        .join(" | ");
    let problem = phrase!(language, "nodes-different-lists-instances", groups);
    let advice = phrase!(language, "check-network-between-them");
    (states.len() > 1).then(|| Finding::new(true, "divergence", problem, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_different_lists_are_named() {
        let states = [
            (StateHash(1), vec!["n0".into(), "n2".into()]),
            (StateHash(2), vec!["n1".into()]),
        ];
        let found = of_divergence(Language::English, &states.clone().into()).expect("different");
        assert_eq!(
            found.problem,
            "nodes have different lists of instances: n0, n2 | n1"
        );
        assert_eq!(
            of_divergence(Language::English, &[states[0].clone()].into()),
            None
        );
    }
}
