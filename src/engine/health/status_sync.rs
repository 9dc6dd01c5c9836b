//! Replicates health statuses to the other nodes.
//!
//! A new health status is sent to all members at once. Messages may be lost, so heartbeats between
//! nodes have a digest of all health statuses. If two nodes find for a while that theirs differ,
//! each sends the other all that it has. The newer health status counts on both.

use std::collections::BTreeMap;

use roster_model::{
    Address, HealthStatus, InstanceHealth, Millis, NodeId, PublicationId, Tick, limits,
};
use roster_wire::peer::Message;

use crate::registry::{Registry, StatusKey};

/// How long the digests of two nodes may differ, because a health status is on its way.
const GRACE_MILLIS: Millis = 1_500;
/// Pause between two messages to a member. A slow member must not have to queue many of them.
const PAUSE: Millis = 50;
/// Health statuses that may wait to be sent, or for their instances. More are left to the
/// comparison of digests.
const MAX_QUEUED: usize = 64 * limits::HEALTH_STATUSES;
/// The longest delay of Distro's digest for a starting member. It is about the time to send
/// [`MAX_QUEUED`] health statuses.
const MAX_DIGEST_DELAY: Millis = PAUSE * (MAX_QUEUED / limits::HEALTH_STATUSES) as Millis;

/// The health statuses that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct StatusSync {
    /// The results of this node's probes that are still to be broadcast.
    news: Vec<InstanceHealth>,
    /// When the next messages may be sent.
    next: Tick,
    /// Members whose health statuses differ from those of this node.
    members: BTreeMap<NodeId, DivergedMember>,
    /// Health statuses that arrived while this node was starting. Their instances may arrive later,
    /// from a member or from the Raft log.
    pub(crate) early: BTreeMap<(PublicationId, Address), HealthStatus>,
}

/// A member that has other health statuses.
#[derive(Debug)]
struct DivergedMember {
    since: Tick,
    /// When this node last began to send all health statuses.
    sent: Option<Tick>,
    /// `None` if no full sync to the member is running.
    full_sync: Option<FullSync>,
}

/// The progress of sending all health statuses to a member, page by page.
#[derive(Debug, Default)]
struct FullSync {
    /// The last key that was sent. `None` before the first page.
    after: Option<StatusKey>,
}

impl StatusSync {
    /// Queues a new health status for all members. If the queue is full it is dropped, and the
    /// comparison of digests repairs that.
    pub(crate) fn broadcast(&mut self, status: InstanceHealth) {
        if self.news.len() < MAX_QUEUED {
            self.news.push(status);
        }
    }

    /// Buffers a health status that arrived while this node starts, because its instance may arrive
    /// later. Drops it if a newer one is buffered, or if the buffer has no room.
    pub(crate) fn keep(
        &mut self,
        InstanceHealth {
            publication,
            address,
            status,
        }: InstanceHealth,
    ) {
        let key = (publication, address);
        if self
            .early
            .get(&key)
            .map_or(self.early.len() < MAX_QUEUED, |known| {
                known.rank() < status.rank()
            })
        {
            self.early.insert(key, status);
        }
    }

    /// Starts sending all health statuses to a newly connected member, which may need them before
    /// it serves. `poll` sends them in batches.
    pub(crate) fn member_connected(&mut self, now: Tick, member: NodeId) {
        self.members.insert(
            member,
            DivergedMember {
                since: now,
                sent: Some(now),
                full_sync: Some(FullSync::default()),
            },
        );
    }

    /// The earliest time for Distro's digest to a newly connected member. None if all health
    /// statuses were sent. They must arrive first, because a starting member may serve once it has
    /// the digest.
    pub(crate) fn digest_not_before(&self, member: NodeId) -> Option<Tick> {
        let member = self
            .members
            .get(&member)
            .filter(|member| member.full_sync.is_some())?;
        let is_initial_sync = member.sent == Some(member.since);
        is_initial_sync.then(|| self.next.min(member.since + MAX_DIGEST_DELAY))
    }

    /// Records whether a member's digest of health statuses `differs` from the local one. Starts a
    /// full sync if the difference lasts. A match cancels a running one.
    pub(crate) fn compare(&mut self, now: Tick, member: NodeId, differs: bool) {
        if !differs {
            self.members.remove(&member);
            return;
        }
        let known = self.members.entry(member).or_insert(DivergedMember {
            since: now,
            sent: None,
            full_sync: None,
        });
        let is_recent = now.since(known.since) < GRACE_MILLIS;
        let was_sent = known
            .sent
            .is_some_and(|sent| now.since(sent) < limits::VERIFY_MILLIS);
        if !is_recent && !was_sent && known.full_sync.is_none() {
            known.sent = Some(now);
            known.full_sync = Some(FullSync::default());
        }
    }

    /// When [`StatusSync::poll`] may send the next batch of health statuses. `None` if no new
    /// status waits and no full sync runs.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let is_due = !self.news.is_empty()
            || self
                .members
                .values()
                .any(|member| member.full_sync.is_some());
        is_due.then_some(self.next)
    }

    /// Appends one batch of new health statuses for all `members` to `out`, and one batch of each
    /// running full sync.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        registry: &Registry,
        members: &[NodeId],
        out: &mut Vec<(NodeId, Message)>,
    ) {
        self.next = now + PAUSE;
        self.members.retain(|member, _| members.contains(member));

        // All members get the new results of this node's probes.
        let count = self.news.len().min(limits::HEALTH_STATUSES);
        let news: Vec<InstanceHealth> = self.news.drain(..count).collect();
        if !news.is_empty() {
            for member in members {
                out.push((*member, Message::HealthStatuses(news.clone())));
            }
        }

        // A member whose statuses differ gets the next page of all statuses.
        for (member, diverged) in &mut self.members {
            let Some(FullSync { after }) = diverged.full_sync.take() else {
                continue;
            };
            // `last_key` is `None` after the last page, which ends the full sync.
            let (statuses, last_key) = registry.statuses(after.as_ref(), limits::HEALTH_STATUSES);
            diverged.full_sync = last_key.map(|key| FullSync { after: Some(key) });
            if !statuses.is_empty() {
                out.push((*member, Message::HealthStatuses(statuses)));
            }
        }
    }
}
