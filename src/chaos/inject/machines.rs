//! Machines that never return, and a machine that starts with the disk image of another.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use roster_model::ProblemKind;
use roster_schema::{HealthState, MemberSuffrage, NoInput, endpoints};
use rustix::process::Signal;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{Injection, Injector, name};
use crate::{
    data_files::copy_directory,
    fault::NON_VOTER_TIMEOUT,
    journal::OutageGuard,
    judge::Effect,
    promise::{NODE_DOWN_LEASE, Promise},
    target::{READINESS_PATH, READY},
    wait::retry,
};

/// How much earlier or later than its timeout a non-voter may be removed. Members ask each other
/// only every few seconds.
const EARLY_REMOVAL: Duration = Duration::from_secs(10);
const LATE_REMOVAL: Duration = Duration::from_secs(25);
/// How long the cluster runs without a removed node. Providers that die meanwhile must meet their
/// normal deadline.
const AFTER_REMOVAL: Duration = Duration::from_secs(35);
/// How long a copy runs. If it replaced its original, the leases of that node would end meanwhile.
const COPY_RUNS: Duration = Duration::from_secs(NODE_DOWN_LEASE as u64 + 10);

impl Injector {
    /// Loses a voter, and replaces it when a non-voter would have been removed. Fails if the
    /// cluster has removed it.
    pub(super) async fn lose_voter(&self, node: usize) -> Result<Injection> {
        let id = self
            .member_id(node)
            .await
            .context("the node is not a member")?;
        let outage = self.journal.outage(node, Effect::DataLost);
        self.lose_machine(node).await?;

        let absence = NON_VOTER_TIMEOUT + LATE_REMOVAL;
        sleep(absence).await;
        retry(LATE_REMOVAL, || async {
            let raft = self
                .target
                .raft(self.other_voter(node))
                .await
                .unwrap_or_default();
            ensure!(
                raft.members.iter().any(
                    |member| member.member_id == id && member.suffrage == MemberSuffrage::Voter
                ),
                "{} has lost its vote, although no operator asked for that",
                name(node)
            );
            Ok(())
        })
        .await?;

        let replaced = self.replace_machine(node, id, outage).await?;
        let evidence = format!("still a voter after {absence:?}; {replaced}");
        Ok(Injection::proven(name(node), evidence))
    }

    /// Loses a non-voter, and adds a new one some time after its removal. Fails unless the cluster
    /// removes it at its timeout.
    pub(super) async fn lose_non_voter(&self, node: usize) -> Result<Injection> {
        let id = self
            .member_id(node)
            .await
            .context("the node is not a member")?;
        let outage = self.journal.outage(node, Effect::DataLost);
        let lost = Instant::now();
        self.lose_machine(node).await?;

        retry(NON_VOTER_TIMEOUT + LATE_REMOVAL, || {
            self.check_removed(node)
        })
        .await?;
        let absence = lost.elapsed();
        ensure!(
            absence >= NON_VOTER_TIMEOUT - EARLY_REMOVAL,
            "{} was removed after only {absence:.0?}",
            name(node)
        );

        // From now on, the dead node exempts no dead provider.
        let removed = self.journal.outage(node, Effect::Removed);
        drop(outage);
        sleep(AFTER_REMOVAL).await;

        let replaced = self.replace_machine(node, id, removed).await?;
        let evidence = format!("removed after {absence:.0?}; {replaced}");
        Ok(Injection::proven(name(node), evidence))
    }

    async fn lose_machine(&self, node: usize) -> Result<()> {
        self.nodes.all[node].kill_silently().await?;
        self.nodes.all[node].empty()?;
        self.expect_state(self.other_voter(node), node, HealthState::Down)
            .await;
        Ok(())
    }

    /// Starts an empty node at the address of a lost one, as an operator would.
    async fn replace_machine(
        &self,
        node: usize,
        old_id: u64,
        absence: OutageGuard,
    ) -> Result<String> {
        // The new node takes over providers before it has joined, which begins their leases anew.
        let _joining = self.journal.outage(node, Effect::DataLost);
        drop(absence);

        self.nodes.launch(node)?;
        let evidence = self.wait_for_rejoin(node, old_id).await?;
        self.target.healthy().await?;
        Ok(evidence)
    }

    /// Fails unless all other nodes report a healthy cluster without the node `lost`.
    async fn check_removed(&self, lost: usize) -> Result<()> {
        let address = &self.target.nodes[lost].advertised;
        for node in (0..self.nodes.all.len()).filter(|node| *node != lost) {
            let status = self.target.cluster(node).await;
            let status = status.with_context(|| format!("{} reports no status", name(node)))?;
            ensure!(
                status.peers.iter().all(|peer| peer.address != *address),
                "{} still has the lost {} as a member",
                name(node),
                name(lost)
            );
            self.target.check_status(node, &status)?;
        }
        Ok(())
    }

    /// Runs a copy of a node's data directory at another address, while the node itself goes on.
    /// The copy must never be ready, and exempts nothing.
    pub(super) async fn run_copy(&self, node: usize) -> Result<Injection> {
        let data = self.take_disk_image(node).await?;
        let (main, process) = self.nodes.launch_foreign_node(&data).await?;

        let http = &self.target.http;
        let readiness = retry(COPY_RUNS, || {
            http.require(Method::GET, &main, READINESS_PATH, "")
        });
        if readiness.await.is_ok() {
            let what = format!("a copy of {} is ready at another address", name(node));
            self.journal.violated(Promise::Honest, what);
        }
        let status = http.ask(&main, endpoints::GET_CLUSTER, &NoInput).await;
        self.target.healthy().await?;

        drop(process);
        fs::remove_dir_all(&data)?;

        let problems = status
            .map(|status| status.raft.problems)
            .unwrap_or_default();
        if !problems
            .iter()
            .any(|problem| problem.kind == ProblemKind::WrongAddress)
        {
            return Ok(Injection::without_effect(name(node)));
        }
        let evidence = "its copy ran at another address, and reported that".to_owned();
        Ok(Injection::proven(name(node), evidence))
    }

    /// Copies the data directory of a node, and returns the copy. The node is only paused for that,
    /// so that it keeps its clients.
    async fn take_disk_image(&self, node: usize) -> Result<PathBuf> {
        let process = &self.nodes.all[node];
        let original = process.data.clone();
        let image = original.with_file_name("copy");

        let _outage = self.journal.outage(node, Effect::Frozen);
        process.signal(Signal::STOP)?;
        retry(READY, || async {
            ensure!(process.is_paused(), "SIGSTOP does not stop {}", name(node));
            Ok(())
        })
        .await?;

        let copied =
            spawn_blocking(move || copy_directory(&original, &image).map(|()| image)).await;
        process.signal(Signal::CONT)?;
        Ok(copied??)
    }
}
