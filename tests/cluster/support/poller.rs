//! Queries all nodes again and again, and records which instances were missing in their responses.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Cluster, Ports, call, shown};

const PAUSE: Duration = Duration::from_millis(50);

/// Instances that a node did not show for a while. `since` is relative to the first query.
#[derive(Clone)]
pub struct Gap {
    pub node: String,
    pub missing: Ports,
    since: Duration,
    pub lasted: Duration,
}

impl fmt::Display for Gap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gap {
            node,
            missing,
            since,
            lasted,
        } = self;
        write!(
            out,
            "{node} did not show {missing:?} from {since:.1?} on for {lasted:.1?}"
        )
    }
}

/// Queries all nodes of a cluster until dropped. Nodes that do not answer are ignored.
pub struct Poller {
    gaps: Arc<Mutex<Vec<Gap>>>,
    queries: Arc<Mutex<usize>>,
    _tasks: JoinSet<()>,
}

impl Poller {
    /// Expects these instances of the service in every response.
    pub fn start(cluster: &Cluster, service: &str, expected: &Ports) -> Self {
        let (gaps, queries) = (Arc::default(), Arc::default());
        let mut tasks = JoinSet::new();
        for node in &cluster.nodes {
            let target = format!("/roster/v1/instances?service={service}");
            tasks.spawn(poll(
                node.address.clone(),
                target,
                expected.clone(),
                Arc::clone(&gaps),
                Arc::clone(&queries),
            ));
        }
        Self {
            gaps,
            queries,
            _tasks: tasks,
        }
    }

    pub fn gaps(&self) -> Vec<Gap> {
        self.gaps.lock().clone()
    }

    /// Panics if an instance was ever missing.
    pub fn never_lost(&self) {
        let gaps = self.gaps();
        assert!(
            gaps.is_empty(),
            "missing: {:?}",
            gaps.iter().map(ToString::to_string).collect::<Vec<_>>()
        );
        assert!(*self.queries.lock() > 20, "there were enough queries");
    }
}

async fn poll(
    node: String,
    target: String,
    expected: Ports,
    gaps: Arc<Mutex<Vec<Gap>>>,
    queries: Arc<Mutex<usize>>,
) {
    // What the last response lacked.
    let (began, mut before) = (Instant::now(), Ports::new());
    loop {
        if let Ok((200, body)) = call(&node, "GET", &target, "").await {
            *queries.lock() += 1;
            let missing = &expected - &shown(&serde_json::from_str(&body).expect("JSON"));
            let (mut gaps, now) = (gaps.lock(), began.elapsed());
            if let Some(open) = gaps
                .iter_mut()
                .rfind(|gap| gap.node == node)
                .filter(|_| !before.is_empty())
            {
                open.lasted = now - open.since;
            }
            if missing != before && !missing.is_empty() {
                gaps.push(Gap {
                    node: node.clone(),
                    missing: missing.clone(),
                    since: now,
                    lasted: Duration::ZERO,
                });
            }
            before = missing;
        }
        sleep(PAUSE).await;
    }
}
