//! Requests whose changes are interleaved, or stop halfway as in a crash. The test decides the
//! order of all changes, and reads the entry after each of them.

use std::sync::Arc;

use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{node::Reply, state_machine::State};
use roster_model::Command;
use roster_test_support::{Handlers, InstantConsensus};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::{MCP, direct, each, form, server};
use crate::support::{HttpRequest, parsed};

const TARGET: &str = "/nacos/v3/admin/ai/mcp?mcpName=forecast";

/// What a request does next.
enum Step {
    /// It proposes a change, and waits for the test to say whether that is committed.
    Propose(oneshot::Sender<bool>),
    /// It has ended with this status.
    End(u16),
}

struct GatedGroup {
    group: Arc<InstantConsensus>,
    steps: mpsc::Sender<Step>,
}

#[tonic::async_trait]
impl Consensus for GatedGroup {
    #[expect(clippy::disallowed_methods, reason = "it only forwards the call")]
    async fn propose(&self, command: Command) -> Result<Reply, GroupError> {
        let (decision, is_committed) = oneshot::channel();
        self.steps
            .send(Step::Propose(decision))
            .await
            .expect("the test runs");
        if !is_committed.await.expect("the test decides") {
            return Err(GroupError::Unavailable("no leader".to_owned()));
        }
        self.group.propose(command).await
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        Ok(())
    }

    fn state(&self) -> Result<State, GroupError> {
        self.group.state()
    }
}

struct Scene {
    handlers: Handlers,
    sender: mpsc::Sender<Step>,
    steps: mpsc::Receiver<Step>,
}

impl Scene {
    fn new() -> Self {
        let (sender, steps) = mpsc::channel(1);
        let (handlers, _) = Handlers::start(|runtime| {
            Arc::new(GatedGroup {
                group: InstantConsensus::new(runtime.clone()),
                steps: sender.clone(),
            })
        });
        Self {
            handlers,
            sender,
            steps,
        }
    }

    async fn get(&self, target: &str) -> (u16, Value) {
        let request = HttpRequest::new("GET", target);
        let answer = request
            .ask(self.handlers.router.clone())
            .await
            .expect("an answer");
        (answer.status, parsed(&answer.text()))
    }

    /// Which release a version shows. `None` if it does not exist. Panics if it is a mixture.
    async fn read(&self, version: &str) -> Option<u64> {
        let (status, body) = self.get(&format!("{TARGET}&version={version}")).await;
        if status == 404 {
            return None;
        }
        assert_eq!(status, 200, "{body}");
        let detail = &body["data"];
        let mark = detail["description"].as_str().expect("a text");
        assert_eq!(each(&detail["toolSpec"]["tools"], "name"), json!([mark]));

        // Another request may briefly remove the endpoint of a version that is being released.
        let mark = mark.parse().expect("a number");
        let ports = each(&detail["backendEndpoints"], "port");
        assert!(ports == json!([mark]) || ports == json!([]), "{detail}");
        Some(mark)
    }

    /// Runs requests concurrently, and returns their statuses in ascending order. `decide` picks
    /// one of the waiting proposals, and says whether it is committed.
    async fn run(
        &mut self,
        requests: &[HttpRequest],
        mut decide: impl FnMut(usize) -> (usize, bool),
    ) -> Vec<u16> {
        let mut statuses = Vec::new();
        let mut waiting = Vec::new();
        let mut unstarted = requests.iter();
        while statuses.len() < requests.len() {
            // Only one request runs at a time, so that a seed always gives the same order.
            if let Some(request) = unstarted.next().cloned() {
                let (router, steps) = (self.handlers.router.clone(), self.sender.clone());
                tokio::spawn(async move {
                    let status = request.ask(router).await.expect("an answer").status;
                    steps.send(Step::End(status)).await.expect("the test runs");
                });
            } else {
                let (position, is_committed) = decide(waiting.len());
                let decision: oneshot::Sender<bool> = waiting.remove(position);
                decision.send(is_committed).expect("the request waits");
            }

            match self.steps.recv().await.expect("a step") {
                Step::Propose(decision) => waiting.push(decision),
                Step::End(status) => statuses.push(status),
            }
            for version in ["1", "2"] {
                self.read(version).await;
            }
        }
        statuses.sort_unstable();
        statuses
    }

    async fn complete(&mut self, request: &HttpRequest) -> u16 {
        self.run(std::slice::from_ref(request), |_| (0, true)).await[0]
    }

    /// Checks what a gateway reads: the configs and the services are those of the listed versions.
    async fn assert_settled(&self) {
        let mut configs = Vec::new();
        for version in ["1", "2"] {
            let service = format!(
                "/nacos/v3/client/ns/instance/list?groupName=mcp-endpoints&serviceName=forecast::{version}"
            );
            let mark = self.read(version).await;
            let ports = each(&self.get(&service).await.1["data"], "port");
            assert_eq!(ports, json!(Vec::from_iter(mark)), "version {version}");
            let Some(mark) = mark else { continue };

            let id = self.get(TARGET).await.1["data"]["id"].take();
            for group in ["mcp-server", "mcp-tools"] {
                let name = format!("{}-{version}-{group}.json", id.as_str().expect("an id"));
                let target = format!("/nacos/v1/cs/configs?group={group}&dataId={name}");
                let content = self.get(&target).await.1.to_string();
                assert!(
                    content.contains(&format!("\"{mark}\"")),
                    "{mark}: {content}"
                );
                configs.push(name);
            }
        }

        let stored = self.get("/roster/v1/configs").await.1;
        let indexes = usize::from(!configs.is_empty());
        let count = stored["configs"].as_array().expect("a list").len();
        assert_eq!(count, configs.len() + indexes, "{stored}");
    }
}

/// A release whose description, tool and port are all `mark`.
fn release(method: &str, version: &str, mark: u16) -> HttpRequest {
    let release = direct(server("forecast", version, &mark.to_string()), mark);
    form(method, MCP, &release)
}

fn deletion(version: &str) -> HttpRequest {
    HttpRequest::new("DELETE", &format!("{TARGET}&version={version}"))
}

#[tokio::test]
async fn a_request_that_stops_at_any_change_leaves_the_old_entry_or_the_new_one() {
    // Each request, and which releases the two versions show after it.
    let history = [
        (release("POST", "1", 10), [Some(10), None]),
        (release("PUT", "2", 20), [Some(10), Some(20)]),
        (release("PUT", "1", 30), [Some(30), Some(20)]),
        (deletion("1"), [None, Some(20)]),
        (deletion(""), [None, None]),
    ];

    for commits in 0..7 {
        let mut scene = Scene::new();
        let mut before = [None, None];
        for (request, after) in &history {
            let mut decisions = 0..;
            let decide = |_| (0, decisions.next() < Some(commits));
            let status = scene.run(std::slice::from_ref(request), decide).await[0];
            let shown = [scene.read("1").await, scene.read("2").await];

            match status {
                200 => assert_eq!(shown, *after),
                503 => assert_eq!((commits, shown), (0, before)),
                504 => assert!([before, *after].contains(&shown), "{shown:?}"),
                other => panic!("status {other}"),
            }
            for (version, mark) in ["1", "2"].into_iter().zip(shown) {
                let detail = scene.get(&format!("{TARGET}&version={version}")).await.1;
                assert_eq!(detail["data"]["backendEndpoints"][0]["port"], json!(mark));
            }

            if status != 200 {
                assert_eq!(
                    scene.complete(request).await,
                    200,
                    "after {commits} commits"
                );
            }
            scene.assert_settled().await;
            before = *after;
        }
    }
}

#[tokio::test]
async fn concurrent_requests_in_any_order_leave_whole_versions() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut decide = |waiting| (random.usize(..waiting), true);
        let mut scene = Scene::new();

        let first = [
            release("POST", "1", 10),
            release("POST", "1", 11),
            release("POST", "2", 12),
        ];
        assert_eq!(
            scene.run(&first, &mut decide).await,
            [200, 409, 409],
            "seed {seed}"
        );
        scene.assert_settled().await;

        let updates = [
            release("PUT", "1", 20),
            release("PUT", "1", 21),
            release("PUT", "2", 22),
        ];
        assert_eq!(
            scene.run(&updates, &mut decide).await,
            [200; 3],
            "seed {seed}"
        );
        assert!(
            matches!(scene.read("1").await, Some(20 | 21)),
            "seed {seed}"
        );
        assert_eq!(scene.read("2").await, Some(22), "seed {seed}");
        scene.assert_settled().await;

        let mixed = [
            deletion("1"),
            release("PUT", "1", 30),
            release("PUT", "2", 31),
        ];
        assert_eq!(
            scene.run(&mixed, &mut decide).await,
            [200; 3],
            "seed {seed}"
        );
        assert_eq!(scene.read("2").await, Some(31), "seed {seed}");
        scene.assert_settled().await;
    }
}
