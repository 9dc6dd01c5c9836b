//! Watches the nodes while the fleet runs. Load alone must cause no suspicion and no election.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::task::JoinSet;

use crate::{http::HttpCaller, persist::raft_status::RaftStatus, session::BenchSession};

/// A suspicion that is shorter may be missed.
const PERIOD: Duration = Duration::from_millis(100);

/// Counts false suspicions and needless elections as wrong, until it is dropped.
pub(super) struct Supervisor {
    is_killed: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl Supervisor {
    /// Starts a task for each node that polls its view of the cluster. `leader` is the number of
    /// the node that leads in `term`.
    pub(super) fn start(session: &BenchSession, leader: usize, term: Option<u64>) -> Self {
        let is_killed = Arc::new(AtomicBool::new(false));
        let watch = |(node, mut caller): (usize, HttpCaller)| {
            let is_killed = is_killed.clone();
            let tally = session.tally.clone();
            let name = session.target.node(node).name.clone();
            let victim = session.target.node(leader).name.clone();
            async move {
                let mut suspects = BTreeSet::new();
                let mut terms = BTreeSet::from([term]);
                loop {
                    let status = RaftStatus::of(&mut caller).await;
                    let is_killed = is_killed.load(SeqCst);
                    match status {
                        Err(_) if is_killed && node == leader => return,
                        Err(error) => tally.failure(&error),
                        Ok(status) => {
                            let living = status
                                .not_up
                                .into_iter()
                                .filter(|other| !is_killed || *other != victim);
                            let now: BTreeSet<String> = living.collect();
                            for other in now.difference(&suspects) {
                                tally.wrong(&format!("{name} suspects {other}"));
                            }
                            suspects = now;
                            // An election may need several terms, so only those with a leader
                            // count.
                            if status.knows_leader
                                && terms.insert(status.term)
                                && terms.len() > 1 + usize::from(is_killed)
                            {
                                tally.wrong(&format!("{name} saw a needless election"));
                            }
                        }
                    }
                    tokio::time::sleep(PERIOD).await;
                }
            }
        };
        let tasks = HttpCaller::of_all(session)
            .into_iter()
            .enumerate()
            .map(watch)
            .collect();
        Self {
            is_killed,
            _tasks: tasks,
        }
    }

    /// Call before the leader is killed. From then on, suspicion of the leader and one election are
    /// no errors.
    pub(super) fn expect_kill(&self) {
        self.is_killed.store(true, SeqCst);
    }
}
