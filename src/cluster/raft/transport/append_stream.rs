//! The stream on which the leader sends its entries to one member (`docs/design/raft.md`).
//!
//! A call for each request would cost both nodes new tasks, headers and several packets. On an open
//! stream, a small request and its answer are one packet each.

use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use roster_store::types::TypeConfig;
use roster_wire::proto::raft as proto;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::raft::transport::network::MemberClient;

/// Entries belong to a burst if they come within this time after the member has acknowledged the
/// previous ones. The time of that round does not count, or slow disks would never see a burst.
const BURST_GAP: Duration = Duration::from_millis(5);
/// How long a new commit index waits for the next entries of a burst.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(2);

/// An open call of `Replicate` on which all requests were answered.
pub(super) struct AppendStream {
    requests: mpsc::Sender<proto::AppendRequest>,
    answers: Streaming<proto::AppendAnswer>,
}

impl AppendStream {
    /// Sends `request` on the `previous` stream if that is still open, and otherwise on a new one.
    /// Returns the stream only with the answer, so a late answer is never taken for that of the
    /// next request.
    pub(super) async fn send(
        mut previous: Option<Self>,
        mut client: MemberClient,
        request: proto::AppendRequest,
    ) -> Result<(Self, proto::AppendAnswer), Status> {
        let ended = || Status::unavailable("the member has ended the stream");

        let mut stream = match previous.take_if(Self::is_open) {
            Some(stream) => {
                stream.requests.send(request).await.map_err(|_| ended())?;
                stream
            }
            None => {
                let (requests, later) = mpsc::channel(1);
                let all = stream::iter([request]).chain(ReceiverStream::new(later));
                let answers = Box::pin(client.replicate(all)).await?.into_inner();
                Self { requests, answers }
            }
        };

        let answer = stream.answers.message().await?.ok_or_else(ended)?;
        Ok((stream, answer))
    }

    /// No answer is due, so whatever has arrived is the end, as after a restart of the member.
    fn is_open(&mut self) -> bool {
        self.answers.message().now_or_never().is_none()
    }
}

/// Leaves out those of openraft's `requests` that only carry a new commit index, if the next entries
/// follow at once and so carry it too. That halves the messages of a caller that writes in a loop.
///
/// Nothing is delayed after a lone write, or while `is_commit_awaited`.
pub(super) fn piggyback_commits(
    requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    is_commit_awaited: impl Fn() -> bool,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    let piggyback = CommitPiggyback {
        requests: requests.fuse(),
        is_commit_awaited,
        has_sent_entries: false,
        acknowledged_at: None,
        is_in_burst: false,
    };
    stream::unfold(piggyback, |mut piggyback| async move {
        Some((piggyback.next_request().await?, piggyback))
    })
}

struct CommitPiggyback<S, F> {
    requests: S,
    is_commit_awaited: F,
    /// Whether the last request had entries.
    has_sent_entries: bool,
    /// When the member last answered a request with entries.
    acknowledged_at: Option<Instant>,
    /// Whether the last request had entries, and closely followed earlier ones.
    is_in_burst: bool,
}

impl<S, F> CommitPiggyback<S, F>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    F: Fn() -> bool,
{
    async fn next_request(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        // The next request is taken only after the answer to the previous one.
        if self.has_sent_entries {
            self.acknowledged_at = Some(Instant::now());
        }
        let mut request = self.requests.next().await?;

        let may_wait =
            request.entries.is_empty() && self.is_in_burst && !(self.is_commit_awaited)();
        if may_wait && let Ok(Some(next)) = timeout(PIGGYBACK_DELAY, self.requests.next()).await {
            request = next;
        }

        let follows_closely = self
            .acknowledged_at
            .is_some_and(|at| at.elapsed() < BURST_GAP);
        self.has_sent_entries = !request.entries.is_empty();
        self.is_in_burst = self.has_sent_entries && follows_closely;
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use tokio::time::{sleep, sleep_until};

    use super::*;
    use crate::raft::transport::signals::RaftSignals;
    use roster_store::types::{Entry, LogId, Vote};

    /// When the requests of this schedule are sent. Each has a time in milliseconds, and a number of
    /// entries.
    async fn sent(schedule: &[(u64, usize)], is_commit_awaited: bool) -> Vec<(u64, usize)> {
        sent_to_disk(schedule, is_commit_awaited, Duration::ZERO).await
    }

    /// Like [`sent`], for a member that answers entries after `sync`.
    async fn sent_to_disk(
        schedule: &[(u64, usize)],
        is_commit_awaited: bool,
        sync: Duration,
    ) -> Vec<(u64, usize)> {
        let began = Instant::now();
        let vote = Vote::new_committed(1, 1);
        let requests = stream::iter(schedule).then(|&(millis, count)| async move {
            sleep_until(began + Duration::from_millis(millis)).await;
            let entry = Entry {
                log_id: LogId::new(vote.leader_id, millis),
                payload: EntryPayload::Blank,
            };
            AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: vec![entry; count],
                leader_commit: None,
            }
        });

        piggyback_commits(Box::pin(requests), || is_commit_awaited)
            .map(|request| (began.elapsed().as_millis() as u64, request.entries.len()))
            .then(|(millis, count)| async move {
                if count > 0 {
                    sleep(sync).await;
                }
                (millis, count)
            })
            .collect()
            .await
    }

    const BURST: [(u64, usize); 7] = [(0, 1), (1, 0), (2, 1), (3, 0), (4, 1), (5, 0), (99, 1)];

    #[tokio::test(start_paused = true)]
    async fn commits_travel_with_the_entries_of_a_burst_and_the_last_one_follows_soon() {
        let expected = [(0, 1), (1, 0), (2, 1), (4, 1), (7, 0), (99, 1)];
        assert_eq!(sent(&BURST, false).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn lone_writes_awaited_commits_and_the_end_of_a_stream_are_not_delayed() {
        let lone = [(0, 1), (1, 0), (50, 1), (51, 0), (99, 1)];
        assert_eq!(sent(&lone, false).await, lone);
        assert_eq!(sent(&BURST, true).await, BURST);
        assert_eq!(sent(&BURST[..4], false).await, BURST[..4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_neither_hides_a_burst_nor_makes_one_of_lone_writes() {
        let sync = Duration::from_millis(20);

        let burst = [(0, 1), (21, 0), (22, 1), (43, 0), (44, 1), (65, 0), (99, 1)];
        let expected = [(0, 1), (21, 0), (22, 1), (44, 1), (67, 0), (99, 1)];
        assert_eq!(sent_to_disk(&burst, false, sync).await, expected);

        let lone = [(0, 1), (21, 0), (30, 1), (51, 0), (99, 1)];
        assert_eq!(sent_to_disk(&lone, false, sync).await, lone);
    }

    #[tokio::test(start_paused = true)]
    async fn only_members_with_a_recent_caller_await_the_commit() {
        let signals = RaftSignals::default();
        let awaiting = || ["a:1", "b:1", "c:1"].map(|member| signals.is_commit_awaited(member));

        signals.record_member_request("a:1".into());
        sleep(Duration::from_millis(60)).await;
        signals.record_member_request("b:1".into());
        assert_eq!(awaiting(), [true, true, false]);

        sleep(Duration::from_millis(60)).await;
        assert_eq!(awaiting(), [false, true, false]);
    }
}
