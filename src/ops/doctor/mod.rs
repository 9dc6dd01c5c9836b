//! `roster doctor`: what is wrong with the cluster and its clients, and what to do.
//!
//! Each node runs the diagnostics in `findings.rs`. This file merges their results, and adds what only a comparison of nodes shows.

mod findings;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_engine::registry::StateHash;
use roster_model::{Language, phrase};
use roster_wire::proto::operator as proto;
use tokio::time::{Instant, sleep};

pub use self::findings::Finding;
use crate::{Ops, OpsError, scatter_gather::OtherNodes};

/// Nodes that still have other lists after this time, and whose lists did not change meanwhile, will not converge by themselves.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The findings of several nodes.
pub struct Diagnosis {
    /// Serious ones and causes first, each with the nodes that have it. These are none if only a comparison of nodes shows it.
    pub findings: Vec<(Finding, Vec<CompactString>)>,
    /// Main addresses of the nodes that responded.
    pub nodes: Vec<CompactString>,
}

impl Ops {
    /// Examines all nodes, or only this one. Without `recorded`, this node skips the events of the last hour. If nodes have
    /// different lists, this takes a while, because changes may be in flight.
    pub async fn diagnose(
        self: &Arc<Self>,
        language: Language,
        local_only: bool,
        recorded: bool,
    ) -> Result<Diagnosis, OpsError> {
        let others = self.other_nodes();
        let remote = async {
            if local_only {
                return (Vec::new(), None);
            }
            let request = proto::ExamineRequest { language: language.code().to_owned() };
            let findings = others.gather(request, |mut node, request| async move { node.examine(request).await }, Some);
            tokio::join!(findings, divergence(language, self, &others))
        };
        let (own, (responses, different)) = tokio::join!(self.local_findings(language, recorded), remote);
        let mut nodes = vec![self.cluster().address.clone()];
        nodes.extend(responses.iter().map(|(node, _)| node.clone()));
        let mut modes = BTreeMap::from([(nodes[0].clone(), self.authorizer.mode().to_string())]);
        modes.extend(
            responses
                .iter()
                .filter(|(_, one)| !one.auth.is_empty())
                .map(|(node, one)| (node.clone(), one.auth.clone())),
        );
        let responses = responses.into_iter().map(|(node, response)| (node, decode(response))).collect();
        let (merged, mut all) = (others.merge(own?, responses), BTreeMap::<Finding, Vec<CompactString>>::new());
        for (node, finding) in merged.entries {
            all.entry(finding).or_default().push(node);
        }
        let silent = merged.silent.iter().filter(|_| !local_only).map(|node| of_silent(language, node));
        all.extend(silent.chain(different).chain(of_auth_modes(language, &modes)).map(|finding| (finding, Vec::new())));
        let mut findings = Vec::from_iter(all);
        findings.sort_by_key(|(finding, _)| finding.rank());
        Ok(Diagnosis { findings, nodes })
    }
}

fn decode(response: proto::ExamineAnswer) -> Vec<Finding> {
    let finding = |proto::Finding { serious, kind, problem, advice }| Finding { serious, kind, problem, advice };
    response.findings.into_iter().map(finding).collect()
}

/// Whether nodes differ in the setting `auth`. `modes` has it by the address of each node.
fn of_auth_modes(language: Language, modes: &BTreeMap<CompactString, String>) -> Option<Finding> {
    let all = modes.iter().map(|(node, mode)| format!("{mode} at {node}")).collect::<Vec<_>>().join(", ");
    let problem = phrase!(language, "nodes differ in the setting `auth`: {all}", "节点的 `auth` 设置不一致：{all}");
    let advice = phrase!(
        language,
        "Give all nodes the same value. One node without `auth = on` lets everybody change the whole cluster.",
        "请为所有节点设置相同的值。只要有一个节点没有 `auth = on`，任何人都能修改整个集群。"
    );
    (modes.values().min() != modes.values().max()).then(|| Finding::new(true, "auth_differs", problem, advice))
}

fn of_silent(language: Language, node: &str) -> Finding {
    Finding::new(
        true,
        "no_response",
        phrase!(language, "{node} does not answer other nodes", "{node} 不回答其他节点"),
        phrase!(language, "Check its log and its load.", "检查它的日志和负载。"),
    )
}

/// Whether nodes have different lists, and these do not change for a while.
async fn divergence(language: Language, ops: &Ops, others: &OtherNodes) -> Option<Finding> {
    let begin = Instant::now();
    let before = states(ops, others).await;
    while before.len() > 1 && begin.elapsed() < CONVERGENCE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        if states(ops, others).await != before {
            return None;
        }
    }
    different(language, &before)
}

/// The nodes with each state of all lists.
async fn states(ops: &Ops, others: &OtherNodes) -> BTreeMap<StateHash, Vec<CompactString>> {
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
    states.values_mut().for_each(|nodes| nodes.sort());
    states
}

fn different(language: Language, states: &BTreeMap<StateHash, Vec<CompactString>>) -> Option<Finding> {
    let groups = states.values().map(|nodes| nodes.join(", ")).collect::<Vec<_>>().join(" | ");
    let problem =
        phrase!(language, "nodes have different lists of instances: {groups}", "节点的实例列表不一致：{groups}");
    let advice = phrase!(
        language,
        "Check the network between them. `roster cluster status` on each node shows what it lacks.",
        "检查它们之间的网络。在每个节点上运行 `roster cluster status` 可查看缺少的内容。"
    );
    (states.len() > 1).then(|| Finding::new(true, "divergence", problem, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_different_lists_are_named() {
        let states = [(StateHash(1), vec!["n0".into(), "n2".into()]), (StateHash(2), vec!["n1".into()])];
        let found = different(Language::English, &states.clone().into()).expect("different");
        assert_eq!(found.problem, "nodes have different lists of instances: n0, n2 | n1");
        assert_eq!(different(Language::English, &[states[0].clone()].into()), None);
    }
}
