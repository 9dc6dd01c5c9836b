//! For how long no member has reached each non-voter. The leader evicts those that have been silent
//! for `non_voter_timeout`.

use std::{collections::BTreeMap, time::Duration};

use roster_model::Millis;
use roster_store::types::RaftMember;

use super::{facts::MemberFacts, peers::PeerTable};

/// The most that one check adds to a silence. If it took longer, this node was paused.
const LONGEST_CHECK: Duration = Duration::from_secs(15);
/// The silence of a non-voter that has answered this node.
const ANSWERS: Millis = 0;
/// The silence of a non-voter that has answered only other members.
const ANSWERS_OTHERS: Millis = 1;

/// The silence of each other non-voter, by its member id.
#[derive(Clone, Default)]
pub(crate) struct Silences(pub(crate) BTreeMap<u64, Millis>);

impl Silences {
    /// Counts the answers of a round. `elapsed` is the time since the previous one.
    pub(super) fn count(&mut self, facts: &MemberFacts, peers: &PeerTable, elapsed: Duration) {
        // Without a leader, this node may be the one that is cut off.
        let elapsed = if facts.is_led() {
            elapsed.min(LONGEST_CHECK).as_millis() as Millis
        } else {
            0
        };
        let group = facts.identity.group;

        let before = std::mem::take(&mut self.0);
        for (id, member) in facts.others() {
            if member.suffrage.is_voter() {
                continue;
            }

            // A read replica names no group, but it is alive.
            let has_answered = matches!(
                peers.get(&member.address),
                Some(Ok(peer)) if peer.disk_id == member.node
                    && peer.group().is_none_or(|theirs| theirs == group)
            );
            let silence = if has_answered {
                ANSWERS
            } else {
                let reports = peers
                    .of_group(group)
                    .filter_map(|peer| peer.silences.get(&id).copied());
                next_silence(
                    before.get(&id).copied().unwrap_or(ANSWERS),
                    elapsed,
                    reports,
                )
            };
            self.0.insert(id, silence);
        }
    }

    /// An evicted non-voter may return with its member id before the next round, and must not be
    /// evicted again for its old silence.
    pub(super) fn forget_former_members(&mut self, facts: &MemberFacts) {
        self.0.retain(|id, _| facts.members.get_node(id).is_some());
    }

    /// The non-voters that have been silent for longer than `timeout`, with their member ids.
    pub(crate) fn longer_than<'a>(
        &'a self,
        timeout: Duration,
        facts: &'a MemberFacts,
    ) -> impl Iterator<Item = (u64, &'a RaftMember)> {
        facts.others().filter(move |(id, member)| {
            let silence = self.0.get(id).copied().map(Duration::from_millis);
            member.suffrage.is_non_voter() && silence > Some(timeout)
        })
    }
}

/// For how long no member has reached a non-voter that has not answered this node. `reports` has
/// the counts of the other members. Taking the highest makes it survive restarts and elections.
fn next_silence(before: Millis, elapsed: Millis, reports: impl Iterator<Item = Millis>) -> Millis {
    let mut silence = before.saturating_add(elapsed).max(ANSWERS_OTHERS);
    for report in reports {
        if report == ANSWERS {
            return ANSWERS_OTHERS;
        }
        silence = silence.max(report);
    }
    silence
}
