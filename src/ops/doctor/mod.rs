//! `GET /roster/v1/doctor`: what is wrong with the cluster and its clients, and what to do.

mod findings;

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use compact_str::CompactString;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) use self::findings::Finding;
use crate::{
    api::{
        http::{Api, ApiError, context::Context},
        nacos::http::{OnNode, OtherNodes},
        native::naming::flag,
    },
    engine::registry::StateHash,
    model::{Language, phrase},
};

/// Nodes that still have other lists after this time, and whose lists did not change meanwhile, will not agree by themselves.
const AGREE: Duration = Duration::from_secs(12);
/// How often it looks meanwhile.
const LOOK: Duration = Duration::from_secs(1);

/// A finding, and the nodes that have it.
#[derive(Serialize)]
struct Found {
    #[serde(flatten)]
    finding: Finding,
    /// Main addresses. Empty if only a comparison of nodes shows it.
    nodes: Vec<CompactString>,
}

/// `GET /roster/v1/doctor?here=&recorded=`: asks all nodes. `here=true`: only says what this node finds. `recorded=false`: this node
/// does not look at the events of the last hour. If nodes have different lists, the
/// response takes a while, because changes may be on their way.
pub(crate) async fn examine(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let language = context.language();
    let recorded = flag(params, "recorded", true)?;
    let others = if flag(params, "here", false)? { None } else { Some(api.other_nodes()) };
    let of_others = async {
        match &others {
            Some(others) => tokio::join!(others.examine(language), divergence(language, api, others)),
            None => (Vec::new(), None),
        }
    };
    let (own, (answers, different)) = tokio::join!(api.findings(language, recorded), of_others);
    let silent = others.map(|others| others.silent(|peer| answers.iter().any(|(node, _)| node == peer)));
    let own_address = api.cluster().address.clone();
    let nodes: Vec<CompactString> = [own_address].into_iter().chain(answers.iter().map(|it| it.0.clone())).collect();
    let mut all = BTreeMap::<Finding, Vec<CompactString>>::new();
    for OnNode { node, entry } in api.merge(own?, answers) {
        all.entry(entry).or_default().push(node);
    }
    let silent = silent.into_iter().flatten().map(|node| of_silent(language, &node));
    all.extend(silent.chain(different).map(|finding| (finding, Vec::new())));
    let mut all: Vec<Found> = all.into_iter().map(|(finding, nodes)| Found { finding, nodes }).collect();
    all.sort_by_key(|found| !found.finding.serious);
    Ok(Json(json!({"findings": all, "nodes": nodes})))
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
async fn divergence(language: Language, api: &Api, others: &OtherNodes) -> Option<Finding> {
    let begin = Instant::now();
    let before = states(api, others).await;
    while before.len() > 1 && begin.elapsed() < AGREE {
        sleep(LOOK).await;
        if states(api, others).await != before {
            return None;
        }
    }
    different(language, &before)
}

/// The nodes with each state of all lists.
async fn states(api: &Api, others: &OtherNodes) -> BTreeMap<StateHash, Vec<CompactString>> {
    let own = (api.cluster().address.clone(), api.state_hash());
    let mut states = BTreeMap::<_, Vec<_>>::new();
    for (node, state) in others.states().await.into_iter().chain([own]) {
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
