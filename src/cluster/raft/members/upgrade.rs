//! The leader raises the cluster version.
//!
//! A new cluster gets the newest version that all members understand. Later only an operator raises
//! it, with `roster cluster finish-upgrade`.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::Proposal;

use super::error::MemberChangeError;
use crate::raft::{
    error::GroupError,
    node::{LocalNode, RunningRaft},
    requests::{propose::Proposer, reads::Reads},
    supervisor::{Answers, Query},
    transport::poller::Poller,
};

/// One raise. It exists only while the members cannot change, so that no older node joins between
/// the check and the raise.
pub(super) struct Upgrade<'a> {
    pub(super) node: &'a LocalNode,
    pub(super) running: &'a RunningRaft,
    pub(super) proposer: &'a Proposer,
}

impl Upgrade<'_> {
    /// Proposes the newest cluster version that all members of a new cluster allow. Returns the
    /// members that do not answer. They prevent a raise, because they may come back with an old
    /// binary.
    pub(super) async fn raise_first_version(&self, reads: &Arc<Reads>) -> Vec<CompactString> {
        let answers = self.ask_members().await;
        let silent = silent_members(&answers);
        if !silent.is_empty() {
            return silent;
        }

        // A leader that has not applied its whole log yet takes an upgraded cluster for a new one.
        if reads.confirm_current().await.is_ok() && !self.running.shared.version().was_raised() {
            let versions = answers.values().flatten().map(|peer| peer.newest_version);
            let version = versions.fold(self.node.profile.settings.newest_version, Ord::min);
            if let Err(error) = self
                .proposer
                .commit_own(Proposal::RaiseVersion(version))
                .await
            {
                tracing::debug!(%error, "the cluster version is not raised yet; trying again");
            }
        }
        Vec::new()
    }

    /// Raises the cluster version to that of this binary, and returns it.
    pub(super) async fn finish(&self) -> Result<u64, MemberChangeError> {
        self.check_all_upgraded().await?;

        let version = self.node.profile.settings.newest_version;
        match self
            .proposer
            .commit_own(Proposal::RaiseVersion(version))
            .await
        {
            Ok(()) => Ok(version.0.into()),
            Err(GroupError::Unknown(why)) => Err(MemberChangeError::Unknown(why)),
            Err(GroupError::Unavailable(why)) => Err(MemberChangeError::Unavailable(why)),
            Err(error) => Err(MemberChangeError::Unavailable(error.to_string())),
        }
    }

    /// Fails with a message for the operator unless all members answer, and understand the same
    /// cluster versions.
    async fn check_all_upgraded(&self) -> Result<(), MemberChangeError> {
        let answers = self.ask_members().await;
        let own = self.node.profile.settings.newest_version;

        let mut blockers = Vec::new();
        if answers
            .values()
            .flatten()
            .any(|other| other.newest_version > own)
        {
            blockers.push(format!(
                "{} runs an older release",
                self.node.profile.address
            ));
        }
        for other in answers
            .values()
            .flatten()
            .filter(|other| other.newest_version < own)
        {
            blockers.push(format!("{} runs an older release", other.address));
        }
        let has_older_release = !blockers.is_empty();
        for address in silent_members(&answers) {
            blockers.push(format!("{address} does not answer"));
        }

        if blockers.is_empty() {
            return Ok(());
        }

        let why = format!(
            "all members must run the new release, but {}. Upgrade, start or remove them first",
            blockers.join(", ")
        );
        Err(if has_older_release {
            MemberChangeError::Conflict(why)
        } else {
            MemberChangeError::Unavailable(why)
        })
    }

    async fn ask_members(&self) -> Answers {
        let addresses = self.running.facts().other_addresses();
        let queries = Vec::from_iter(addresses.iter().map(|address| Query::to(address)));
        Poller(&self.node.clients).ask_all(&queries).await
    }
}

fn silent_members(answers: &Answers) -> Vec<CompactString> {
    let silent = answers.iter().filter(|(_, answer)| answer.is_err());
    silent.map(|(address, _)| address.clone()).collect()
}
