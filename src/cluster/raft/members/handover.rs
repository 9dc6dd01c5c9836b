//! The leader transfers the leadership to another voter.

use std::{collections::BTreeSet, time::Duration};

use compact_str::CompactString;
use roster_model::StoreState;
use roster_runtime::Runtime;
use roster_wire::peer::MemberState;
use tokio::time::{Instant, timeout};

use super::error::MemberChangeError;
use crate::raft::{
    node::{LocalNode, RunningRaft},
    supervisor::Query,
    transport::poller::Poller,
};

/// How long a transfer of leadership may take, and how long one attempt.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);
const TRANSFER_ATTEMPT: Duration = Duration::from_secs(2);
/// How long the election that a transfer has begun may then take.
const TRANSFER_ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// One transfer of the leadership.
pub(super) struct Handover<'a> {
    pub(super) node: &'a LocalNode,
    pub(super) running: &'a RunningRaft,
}

impl Handover<'_> {
    /// Transfers the leadership to the member at `address`, or to the most up-to-date voter if that
    /// is empty. Waits for the result, and returns the id of the new leader. A transfer to this
    /// node itself does nothing.
    pub(super) async fn transfer(&self, address: &str) -> Result<u64, MemberChangeError> {
        let to_any = address.is_empty();
        let to = self.choose_successor(address)?;
        let own = self.running.identity.id;
        if to == own {
            // Openraft would step down, and any member could be elected.
            return Ok(own);
        }
        if !to_any {
            // Openraft steps down even if that member is dead.
            self.check_can_lead(address).await?;
        }

        self.ask_to_take_over(to).await?;
        // With slow disks or a busy machine, the election outlasts the request to take over.
        let elected = self
            .running
            .wait_for_role(|metrics| metrics.current_leader.is_some());
        let _ = timeout(TRANSFER_ELECTION_TIMEOUT, elected).await;

        match self.running.leader() {
            Some((id, _)) if id == to => Ok(id),
            Some((id, _)) if id == own => Err(MemberChangeError::Unavailable(
                "no other member took over the leadership".into(),
            )),
            Some((id, _)) if to_any => Ok(id),
            // A third member was elected, or the election is not over.
            leader => {
                let leads = leader.map_or("nobody".into(), |(_, address)| address);
                let asked = if to_any { "another member" } else { address };
                Err(MemberChangeError::Unknown(format!(
                    "{asked} was asked to lead and did not take over in time; {leads} leads now"
                )))
            }
        }
    }

    /// Asks the member `to` to take over, until this node no longer leads or [`TRANSFER_TIMEOUT`]
    /// is over. Returns `Ok` in both cases, so the caller must check who leads.
    async fn ask_to_take_over(&self, to: u64) -> Result<(), MemberChangeError> {
        let own = self.running.identity.id;
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        // A member that lacks the newest log entries does not take over. Writes go on meanwhile, so
        // this may take several attempts.
        while self.running.leader().is_some_and(|(id, _)| id == own) && Instant::now() < deadline {
            self.running
                .raft
                .trigger()
                .transfer_leader(to)
                .await
                .map_err(MemberChangeError::unavailable)?;

            // The condition of the loop looks at the result.
            let _ = self
                .running
                .raft
                .wait(Some(TRANSFER_ATTEMPT))
                .metrics(
                    |metrics| metrics.current_leader.is_some_and(|id| id != own),
                    "another member leads",
                )
                .await;
        }
        Ok(())
    }

    /// The id of the voter at `address`, or of the most up-to-date other voter if that is empty.
    fn choose_successor(&self, address: &str) -> Result<u64, MemberChangeError> {
        if address.is_empty() {
            let successor = self.most_up_to_date(&members_up(&self.node.runtime));
            return successor.ok_or_else(|| {
                MemberChangeError::Conflict("there is no other member that could lead".into())
            });
        }

        let facts = self.running.facts();
        let Some((id, member)) = facts.member_at(address) else {
            return Err(MemberChangeError::NoMember(address.into()));
        };
        if member.suffrage.is_non_voter() {
            let why = format!("{address} is a non-voter and cannot lead; promote it first");
            return Err(MemberChangeError::Conflict(why));
        }
        Ok(id)
    }

    /// Fails if the node at `address` does not answer, or its disk is stalled.
    async fn check_can_lead(&self, address: &str) -> Result<(), MemberChangeError> {
        let why = match Poller(&self.node.clients)
            .ask(&Query::unlisted(address))
            .await
        {
            Ok(node) if node.is_stalled() => "its disk is stalled".to_owned(),
            Ok(_) => return Ok(()),
            Err(error) => error.to_string(),
        };
        Err(MemberChangeError::Unavailable(format!(
            "{address} cannot lead: {why}"
        )))
    }

    /// Chooses a successor, the other voter that has received most of the log. Voters whose
    /// addresses are in `up` come first. `None` if this node does not lead, or is the only voter.
    fn most_up_to_date(&self, up: &BTreeSet<CompactString>) -> Option<u64> {
        let metrics = self.running.metrics();
        let replicated = metrics.replication?;
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let others = replicated
            .into_iter()
            .filter(|(id, _)| *id != self.running.identity.id && voters.contains(id));
        let is_up = |id: &u64| {
            metrics
                .membership_config
                .membership()
                .get_node(id)
                .is_some_and(|member| up.contains(&member.address))
        };
        let best = others
            .max_by_key(|(id, matched)| (is_up(id), matched.as_ref().map(|matched| matched.index)));
        best.map(|(id, _)| id)
    }
}

/// The main addresses of the other members that the failure detector sees as up, and that report no
/// fault of their store. They could take over as leader.
pub(super) fn members_up(runtime: &Runtime) -> BTreeSet<CompactString> {
    let mut up = BTreeSet::new();
    for member in runtime.members().iter() {
        let is_writable = member
            .health
            .as_ref()
            .is_none_or(|report| report.store == StoreState::Writable);
        if member.peer.state == MemberState::Up && is_writable {
            up.insert(member.peer.listed_address.clone());
        }
    }
    up
}
