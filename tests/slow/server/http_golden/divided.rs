//! Responses while the nodes cannot agree. There are no recordings of this.

use std::sync::{Arc, OnceLock};

use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{node::Reply, serving::DataState};
use roster_engine_test_support::data_state;
use roster_model::Command;
use roster_runtime::Runtime;

use super::{send::Target, simulated::on_node_of};
use crate::server::support::{HttpRequest, openapi::readers};

/// A Raft group in which every proposal fails.
struct FailingGroup(GroupError);

#[tonic::async_trait]
impl Consensus for FailingGroup {
    async fn propose(&self, _: Command) -> Result<Reply, GroupError> {
        Err(self.0.clone())
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        Err(self.0.clone())
    }
}

/// The status and the text of a response by a node with such a group.
async fn ask(target: &Target, method: &str, path: &str) -> (u16, String) {
    let answer = target
        .send(&HttpRequest::new(method, path))
        .await
        .expect("an answer");
    (
        answer.status,
        String::from_utf8_lossy(&answer.body).into_owned(),
    )
}

#[test]
fn writes_that_need_the_raft_group_fail_with_the_reason() {
    for (failure, status) in [
        (GroupError::Unavailable("no leader".to_owned()), 503),
        (GroupError::Busy, 503),
        (GroupError::Unknown("time is up".to_owned()), 504),
    ] {
        let why = failure.to_string();
        on_node_of(
            |_| Arc::new(FailingGroup(failure)),
            |target| async move {
                let at = "serviceName=store&ip=10.7.7.7&port=1";
                for (method, path) in [
                    (
                        "POST",
                        format!("/nacos/v1/ns/instance?{at}&ephemeral=false"),
                    ),
                    (
                        "DELETE",
                        format!("/nacos/v3/client/ns/instance?{at}&ephemeral=false"),
                    ),
                    (
                        "DELETE",
                        "/roster/v1/instances?service=store&ip=10.7.7.7&port=1&ephemeral=false"
                            .to_owned(),
                    ),
                    (
                        "GET",
                        "/nacos/v1/ns/instance/list?serviceName=store&consistency=strong"
                            .to_owned(),
                    ),
                    (
                        "GET",
                        format!("/nacos/v2/ns/instance?{at}&consistency=strong"),
                    ),
                    (
                        "GET",
                        "/nacos/v3/admin/ns/instance/list?serviceName=store&consistency=strong"
                            .to_owned(),
                    ),
                    (
                        "GET",
                        "/roster/v1/instances?service=store&consistency=strong".to_owned(),
                    ),
                ] {
                    let (answered, text) = ask(&target, method, &path).await;
                    assert_eq!(answered, status, "{method} {path}: {text}");
                    assert!(text.contains(&why), "{method} {path}: {text}");
                }
                // Ephemeral instances and normal reads do not need the Raft group.
                let (answered, text) =
                    ask(&target, "POST", &format!("/nacos/v1/ns/instance?{at}")).await;
                assert_eq!((answered, text.as_str()), (200, "ok"));
                assert_eq!(
                    ask(
                        &target,
                        "GET",
                        "/nacos/v1/ns/instance/list?serviceName=store"
                    )
                    .await
                    .0,
                    200
                );
            },
        );
    }
}

/// Parts of paths that are always served. They are about the node itself or about ephemeral
/// instances.
const INDEPENDENT: [&str; 23] = [
    "/ai/capabilities",
    "/roster/v1/cluster",
    "/roster/v1/access/",
    "/openapi.json",
    "/explain",
    "/health/",
    "/server/",
    "/core/cluster/",
    "/core/loader/",
    "/core/ops/",
    "/core/state",
    "/ops/metrics",
    "/operator/metrics",
    "/push/state",
    "/distro",
    "/selector/types",
    "/ns/client",
    "/client/publish/list",
    "/client/subscribe/list",
    "/cs/listener",
    "/cs/health",
    "/listener/ip",
    // It names the cause.
    "/doctor",
];

#[test]
fn a_node_that_is_catching_up_never_says_that_something_does_not_exist() {
    let made: OnceLock<Arc<Runtime>> = OnceLock::new();
    let group = |runtime: &Arc<Runtime>| -> Arc<dyn Consensus> {
        assert!(made.set(runtime.clone()).is_ok(), "one node");
        super::simulated::instant_consensus(runtime)
    };
    on_node_of(group, |target| async {
        let (target, node) = (target, made.get().expect("made"));
        let description = ask(&target, "GET", "/roster/v1/openapi.json").await.1;
        let description = serde_json::from_str(&description).expect("JSON");
        // A watch never ends. The Raft group of this test has no backups.
        let all = readers(&description)
            .into_iter()
            .filter(|one| !one.is_stream && !one.key.ends_with("/backup"));
        let all: Vec<(String, String)> = all.map(|one| (one.key, one.target)).collect();
        node.handle(data_state(DataState::CatchingUp))
            .expect("never rejected");
        let mut answered = Vec::new();
        for (key, path) in &all {
            let (status, text) = ask(&target, "GET", path).await;
            if status != 503 && !INDEPENDENT.iter().any(|part| key.contains(part)) {
                answered.push(format!("{key}: {status} {text}"));
            }
        }
        assert!(
            answered.is_empty(),
            "{} of {}:\n{}",
            answered.len(),
            all.len(),
            answered.join("\n")
        );
        // The node knows this service. But APISIX asks another node only if all its reads fail.
        assert_eq!(
            ask(
                &target,
                "POST",
                "/nacos/v1/ns/instance?serviceName=own&ip=10.7.7.7&port=1"
            )
            .await
            .0,
            200
        );
        assert_eq!(
            ask(&target, "GET", "/nacos/v1/ns/instance/list?serviceName=own")
                .await
                .0,
            503
        );
        node.handle(data_state(DataState::Current))
            .expect("never rejected");
        for (key, path) in &all {
            assert_ne!(ask(&target, "GET", path).await.0, 503, "{key}");
        }
    });
}
