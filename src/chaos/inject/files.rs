//! Faults of the files in a data directory. They hit one follower while the other voters are
//! healthy.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use roster_model::RaftPart;
use tokio::time::sleep;

use crate::{
    data_files::{copy_directory, files_below, flip_bit},
    inject::{Injection, Injector, name},
    judge::Effect,
    target::READY,
    wait::retry,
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
        let old_id = self
            .member_id(node)
            .await
            .context("the node is not a member")?;

        let _outage = self.journal.outage(node, Effect::DataLost);
        let process = &self.nodes.all[node];
        process.terminate().await?;
        let files = files_below(&process.data.join("raft/store"));
        let file = &files[self.rng.usize(..files.len())];
        let bit = flip_bit(file, self.rng.u64(..))?;
        let damage = format!(
            "bit {bit} of {}",
            file.strip_prefix(&process.data)?.display()
        );

        // With a damaged store the node becomes a read replica, and the callers check its answers.
        // As a voter it does not become ready then, so that a rollout would stop.
        self.nodes.launch(node)?;
        let has_noticed = retry(READY, || async {
            let is_ready = self.target.is_ready(node).await;
            let cluster = self.target.cluster(node).await;
            let is_broken = cluster.is_some_and(|cluster| cluster.raft.state == RaftPart::Broken);
            ensure!(
                is_ready || is_broken,
                "{} is not ready, and reports no damage",
                name(node)
            );
            Ok(is_broken)
        })
        .await?;
        if !has_noticed {
            let evidence = format!("{damage} was not in use");
            return Ok(Injection::proven(name(node), evidence));
        }
        sleep(LOST_WORK).await;

        // Repair the node as an operator would.
        process.terminate().await?;
        process.empty()?;
        self.nodes.launch(node)?;
        let rejoined = self.wait_for_rejoin(node, old_id).await?;
        self.target.ready(node).await?;

        let evidence = format!("it noticed {damage}, and {rejoined}");
        Ok(Injection::proven(name(node), evidence))
    }

    /// Restarts a follower with an older copy of its data directory, so that it lacks entries that
    /// it has acknowledged. The node must quarantine the data and rejoin as a new member. An
    /// attempt that goes unnoticed because of an election is repeated. If all do, the result has no
    /// evidence.
    pub(super) async fn roll_back_disk(&mut self, wanted: usize) -> Result<Injection> {
        for _ in 0..ATTEMPTS {
            let node = self.healthy_follower(wanted).await?;
            if let Some(evidence) = self.try_rollback(node).await? {
                return Ok(Injection::proven(name(node), evidence));
            }
        }
        Ok(Injection::without_effect(name(wanted)))
    }

    /// Rolls the data of `node` back once, and returns the evidence that it has rejoined. `None` if
    /// an election has hidden the rollback.
    async fn try_rollback(&self, node: usize) -> Result<Option<String>> {
        let old_id = self
            .member_id(node)
            .await
            .context("the node is not a member")?;
        let process = &self.nodes.all[node];
        let copy = process.data.with_extension("copy");
        let quarantine = process.data.join("raft.quarantine");

        // Take a copy, and let the node acknowledge entries that the copy lacks.
        let _outage = self.journal.outage(node, Effect::DataLost);
        process.terminate().await?;
        copy_directory(&process.data, &copy)?;
        self.nodes.launch(node)?;
        self.target.ready(node).await?;
        sleep(LOST_WORK).await;
        // This only waits until all nodes have applied those entries.
        self.healthy_follower(node).await?;
        let term_before = self.term(node).await;

        // Restart the node from the copy.
        process.terminate().await?;
        process.empty()?;
        fs::rename(&copy, &process.data)?;
        self.nodes.launch(node)?;
        self.target.ready(node).await?;
        let is_noticed = quarantine.exists();
        if !is_noticed && self.term(node).await != term_before {
            return Ok(None);
        }

        let evidence = self.wait_for_rejoin(node, old_id).await?;
        self.target.ready(node).await?;
        fs::remove_dir_all(&quarantine).context("the node has not kept its rolled-back data")?;
        Ok(Some(evidence))
    }

    /// Chooses a follower whose files can be damaged safely: `wanted`, or the next node if `wanted`
    /// is the leader. First waits until all nodes have joined and applied what the leader has
    /// committed so far. Fails if that takes longer than `READY`.
    async fn healthy_follower(&self, wanted: usize) -> Result<usize> {
        let count = self.nodes.all.len();
        let leader = self.target.leader().await?;
        let committed = self
            .target
            .raft(leader)
            .await
            .unwrap_or_default()
            .commit_index;

        for node in 0..count {
            retry(READY, || async {
                // A node that reports no applied index is behind, because `None` sorts first.
                ensure!(
                    self.member_id(node).await.is_some()
                        && self
                            .target
                            .raft(node)
                            .await
                            .unwrap_or_default()
                            .applied_index
                            >= committed,
                    "{} does not catch up, although the network is healthy",
                    name(node)
                );
                Ok(())
            })
            .await?;
        }

        if self.target.leader().await? == wanted {
            return Ok((wanted + 1) % count);
        }
        Ok(wanted)
    }

    /// The Raft term of a node. `None` if it is no member, or does not answer.
    async fn term(&self, node: usize) -> Option<u64> {
        Some(self.target.raft(node).await?.term)
    }
}
