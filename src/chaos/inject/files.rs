//! Faults of the files in a data directory. They hit one follower while the other voters are
//! healthy.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{
    data_files::{copy_directory, files_below, flip_bit},
    inject::{Injection, Injector, name, processes::POLL_INTERVAL},
    nodes::READY,
};

/// How long a node acknowledges entries that its rollback takes away.
const LOST_WORK: Duration = Duration::from_secs(1);
/// A rollback goes unnoticed if the leader changes at that moment. Then it is repeated.
const ATTEMPTS: usize = 3;

impl Injector {
    /// Stops a follower, flips a random bit in its Raft store, and starts it. If the node notices
    /// the damage, its data is removed so that it rejoins, as its error message advises.
    pub(super) async fn damage_file(&mut self, wanted: usize) -> Result<Injection> {
        let node = self.healthy_follower(wanted).await?;
        let before = self
            .member(node)
            .await
            .context("the node is not a member")?;
        let process = &self.nodes.all[node];
        process.terminate().await?;
        let files = files_below(&process.data.join("raft/store"));
        let file = &files[self.rng.usize(..files.len())];
        let bit = flip_bit(file, self.rng.u64(..))?;
        let damage = format!(
            "bit {bit} of {}",
            file.strip_prefix(&process.data)?.display()
        );
        self.nodes.launch(node)?;
        // With a damaged store it becomes a read replica, and the callers check what it answers.
        self.nodes.ready(node).await?;
        if self.raft(node).await["part"] == "member" {
            return Ok(Injection {
                target: name(node),
                evidence: Some(format!("{damage} was not in use")),
            });
        }
        sleep(LOST_WORK).await;
        process.terminate().await?;
        process.empty()?;
        self.nodes.launch(node)?;
        let rejoined = self.rejoined(node, before).await?;
        self.nodes.ready(node).await?;
        Ok(Injection {
            target: name(node),
            evidence: Some(format!("it noticed {damage}, and {rejoined}")),
        })
    }

    /// Restarts a follower with an older copy of its data directory, so that it lacks entries that
    /// it has acknowledged. The node must quarantine the data and rejoin as a new member. An
    /// attempt that goes unnoticed because of an election is repeated. If all do, the result has no
    /// evidence.
    pub(super) async fn roll_back_disk(&mut self, wanted: usize) -> Result<Injection> {
        for _ in 0..ATTEMPTS {
            let node = self.healthy_follower(wanted).await?;
            let before = self
                .member(node)
                .await
                .context("the node is not a member")?;
            let process = &self.nodes.all[node];
            let copy = process.data.with_extension("copy");
            let quarantine = process.data.join("raft.quarantine");
            process.terminate().await?;
            copy_directory(&process.data, &copy)?;
            self.nodes.launch(node)?;
            self.nodes.ready(node).await?;
            sleep(LOST_WORK).await;
            self.healthy_follower(node).await?;
            let term = self.raft(node).await["term"].take();
            process.terminate().await?;
            process.empty()?;
            fs::rename(&copy, &process.data)?;
            self.nodes.launch(node)?;
            self.nodes.ready(node).await?;
            if quarantine.exists() || self.raft(node).await["term"] == term {
                let evidence = self.rejoined(node, before).await?;
                self.nodes.ready(node).await?;
                fs::remove_dir_all(&quarantine)
                    .context("the node has not kept its rolled-back data")?;
                return Ok(Injection {
                    target: name(node),
                    evidence: Some(evidence),
                });
            }
        }
        Ok(Injection {
            target: name(wanted),
            evidence: None,
        })
    }

    /// Chooses a follower whose files can be damaged safely: `wanted`, or the next node if `wanted`
    /// is the leader. First waits until all nodes have joined and applied what the leader has
    /// committed so far. Fails if that takes longer than `READY`.
    async fn healthy_follower(&self, wanted: usize) -> Result<usize> {
        let count = self.nodes.all.len();
        let committed = self.raft(self.nodes.leader().await?).await["committed"].as_u64();
        let all_current = async {
            for node in 0..count {
                while self.member(node).await.is_none()
                    || self.raft(node).await["applied"].as_u64() < committed
                {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        timeout(READY, all_current)
            .await
            .context("not all nodes catch up, although the network is healthy")?;
        Ok(if self.nodes.leader().await? == wanted {
            (wanted + 1) % count
        } else {
            wanted
        })
    }

    /// The Raft status of a node. Null if it does not answer.
    async fn raft(&self, node: usize) -> Value {
        self.nodes.cluster(node).await.unwrap_or_default()["raft"].take()
    }
}
