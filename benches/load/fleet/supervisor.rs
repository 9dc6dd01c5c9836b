//! Watches the nodes while the fleet runs. Load alone must cause no suspicion and no election.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use roster_harness::client::CallCounters;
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
        let mut tasks = JoinSet::new();
        for node in 0..session.target.size() {
            let watch = NodeWatch {
                name: session.target.node(node).name.clone(),
                victim: session.target.node(leader).name.clone(),
                tally: session.tally.clone(),
                suspects: Vec::new(),
                terms: BTreeSet::from([term]),
            };
            tasks.spawn(watch.run(HttpCaller::new(session, node), is_killed.clone()));
        }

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

/// What one node has reported so far.
struct NodeWatch {
    name: String,
    /// The address of the leader, which will be killed.
    victim: String,
    tally: Arc<CallCounters>,
    /// The living nodes that it suspected at the last poll.
    suspects: Vec<String>,
    /// The terms in which it knew a leader.
    terms: BTreeSet<Option<u64>>,
}

impl NodeWatch {
    /// Polls the node. Returns only if it is the victim, and is dead.
    async fn run(mut self, mut caller: HttpCaller, is_killed: Arc<AtomicBool>) {
        loop {
            let status = RaftStatus::read(&mut caller).await;
            let is_killed = is_killed.load(SeqCst);
            match status {
                Ok(status) => self.check(status, is_killed),
                Err(_) if is_killed && self.name == self.victim => return,
                Err(error) => self.tally.failure(&error),
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// Counts each new suspicion and each new election that the kill does not explain.
    fn check(&mut self, status: RaftStatus, is_victim_killed: bool) {
        self.check_suspects(status.not_up, is_victim_killed);
        // An election may need several terms, so only those with a leader count.
        if status.knows_leader {
            self.check_term(status.term, is_victim_killed);
        }
    }

    /// Counts each living node among `suspects` that was not yet suspected at the last poll.
    fn check_suspects(&mut self, mut suspects: Vec<String>, is_victim_killed: bool) {
        let name = &self.name;
        if is_victim_killed {
            suspects.retain(|suspect| *suspect != self.victim);
        }
        for suspect in &suspects {
            if !self.suspects.contains(suspect) {
                self.tally.wrong(&format!("{name} suspects {suspect}"));
            }
        }
        self.suspects = suspects;
    }

    /// Counts a new `term` as a needless election, unless the kill explains it.
    fn check_term(&mut self, term: Option<u64>, is_victim_killed: bool) {
        let name = &self.name;
        let is_new_term = self.terms.insert(term);
        // The victim is the leader, so its death causes one election.
        let expected_terms = if is_victim_killed { 2 } else { 1 };
        if is_new_term && self.terms.len() > expected_terms {
            self.tally.wrong(&format!("{name} saw a needless election"));
        }
    }
}
