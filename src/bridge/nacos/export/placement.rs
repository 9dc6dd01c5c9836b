//! Decides at which member of Nacos a node exports, and when it moves to another.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use roster_model::Migration;
use tokio::time::{Instant, sleep};

use super::read_back::{ExportSample, ReadBack, Replication};
use crate::{
    nacos::{
        connection::NacosConnection,
        members::{
            FAILURE_BACKOFF, MEMBER_CHECK_INTERVAL, MemberOrder, SourceEndpoint, SourceEndpoints,
        },
    },
    remote::BridgeError,
    task::BridgeTask,
};

/// How long a member is avoided that has not passed the exports on. Each move registers everything
/// again, so an overloaded Nacos must not cause one move after another.
const REPLICATION_BACKOFF: Duration = Duration::from_secs(600);

/// What the loops of an export tell each other.
#[derive(Default)]
pub(super) struct ExportSignals {
    /// The instance to read back. The sender offers one, and the reader takes it away when it is
    /// confirmed.
    pub(super) sample: Mutex<Option<ExportSample>>,
    /// Whether other members lack the exports. A move does not reset this, only a confirmation.
    pub(super) is_missing: AtomicBool,
}

/// Where one node exports.
pub(super) struct ExportPlacement<'a> {
    task: &'a BridgeTask,
    pub(super) endpoints: SourceEndpoints<'a>,
    /// The limit in requests per second.
    rate: u32,
    /// The endpoint of the current connection.
    url: String,
    /// When a member that reaches most of its cluster has last answered.
    majority_seen: Option<Instant>,
}

fn ignore_push(_body: &[u8]) {}

impl<'a> ExportPlacement<'a> {
    pub(super) fn new(task: &'a BridgeTask, migration: &'a Migration) -> Self {
        Self {
            task,
            endpoints: SourceEndpoints::new(&task.origin.mark, migration),
            // Each of the two exports has a tenth of the rate. The import has the rest.
            rate: migration.rate / 10,
            url: String::new(),
            majority_seen: None,
        }
    }

    /// The two exporting nodes choose from opposite ends. Their ranks change as nodes come and go.
    fn order(&self) -> MemberOrder {
        match self.task.runtime().rank_for(&self.task.origin.name) {
            None | Some(0) => MemberOrder::Ascending,
            Some(_) => MemberOrder::Descending,
        }
    }

    /// Connects to the best member for this node.
    pub(super) async fn connect(&mut self) -> Result<NacosConnection, BridgeError> {
        let order = self.order();
        let (url, nacos) = self
            .endpoints
            .connect(order, self.rate, ignore_push)
            .await?;
        self.url = url;
        Ok(nacos)
    }

    /// Lets the next connection prefer another member.
    pub(super) fn avoid_current(&mut self) {
        self.endpoints.avoid(&self.url, FAILURE_BACKOFF);
    }

    /// Checks the members and reads the exports back, until the export should move. Returns the
    /// new connection. While none can be made, `nacos` goes on.
    pub(super) async fn find_successor(
        &mut self,
        nacos: &NacosConnection,
        signals: &ExportSignals,
    ) -> NacosConnection {
        let mut read_back = None;
        let mut unconfirmed_id = nacos.stream.connection_id.clone();
        let mut last_choice = None;

        while !self.endpoints.is_standalone() {
            sleep(MEMBER_CHECK_INTERVAL).await;
            self.endpoints.check().await;
            let replication = self
                .read_back(&mut read_back, &mut unconfirmed_id, signals)
                .await;
            self.report(&replication, signals);

            let has_failed = matches!(replication, Replication::Missing(_))
                && self.current().is_some_and(|current| !current.is_avoided());
            if has_failed {
                self.endpoints.avoid(&self.url, REPLICATION_BACKOFF);
            }

            // One slow answer of a member is no reason to move, so two checks must agree.
            let choice = self.better_endpoint();
            let is_balanced = self.current().is_some_and(|current| current.is_balanced);
            let target = if choice.is_some() && choice == last_choice {
                choice.clone()
            } else if is_balanced && (has_failed || self.is_at_cut_off_member(nacos).await) {
                // Only the load balancer can choose another member.
                Some(self.url.clone())
            } else {
                None
            };
            last_choice = choice;

            if let Some(url) = target
                && let Ok(successor) = self
                    .endpoints
                    .connect_to(&url, self.rate, ignore_push)
                    .await
            {
                tracing::info!(from = %self.url, to = %url, "the export to Nacos moves");
                self.url = url;
                return successor;
            }
        }

        self.report(&Replication::Confirmed, signals);
        std::future::pending().await
    }

    fn current(&self) -> Option<&SourceEndpoint> {
        self.endpoints.get(&self.url)
    }

    /// The URL of the endpoint at which this node should export, unless it does already.
    fn better_endpoint(&self) -> Option<String> {
        let best = *self.endpoints.ranked(self.order()).first()?;
        if best.url == self.url || best.server().is_none() {
            return None;
        }

        if let Some(current) = self.current() {
            let gains_majority = best.has_majority() && !current.has_majority();
            if (best.is_avoided() && !gains_majority) || (best.is_balanced && current.is_balanced) {
                return None;
            }
        }
        Some(best.url.clone())
    }

    /// Whether a load balancer has given `nacos` to a member that is now cut off from a majority.
    async fn is_at_cut_off_member(&mut self, nacos: &NacosConnection) -> bool {
        // Each check reaches one member, so the majority and the minority answer in different ones.
        if self.endpoints.all.iter().any(SourceEndpoint::has_majority) {
            self.majority_seen = Some(Instant::now());
        }
        if self
            .majority_seen
            .is_none_or(|seen| seen.elapsed() > FAILURE_BACKOFF)
        {
            return false;
        }

        if let Some(id) = &nacos.stream.connection_id
            && let Some(current) = self.current()
            && !current.has_majority()
            && let Some(server) = current.server()
        {
            return server
                .connections()
                .await
                .is_ok_and(|own| own.contains_key(id));
        }
        false
    }

    /// Looks for the connection at other members until that is confirmed, and from then on for the
    /// instance that the sender offers. `running` is the search of the previous round.
    async fn read_back(
        &self,
        running: &mut Option<ReadBack>,
        unconfirmed_id: &mut Option<String>,
        signals: &ExportSignals,
    ) -> Replication {
        let offered = signals.sample.lock().clone();
        let sample = match (offered, unconfirmed_id.clone()) {
            (Some(_), Some(id)) => ExportSample::Connection(id),
            (Some(instance), None) => instance,
            (None, _) => {
                *running = None;
                let exported = self.task.status.lock().exported;
                return if exported == 0 {
                    Replication::Confirmed
                } else {
                    Replication::Pending
                };
            }
        };

        running.take_if(|read_back| read_back.sample != sample);
        let read_back = running.get_or_insert_with(|| ReadBack::new(sample));
        let replication = read_back.poll(&self.endpoints, &self.url).await;
        if matches!(replication, Replication::Confirmed) {
            *running = None;
            if unconfirmed_id.take().is_none() {
                *signals.sample.lock() = None;
            }
        }
        replication
    }

    /// Tells the operator whether the exports reach other members.
    fn report(&self, replication: &Replication, signals: &ExportSignals) {
        let mut notes = Vec::new();
        match replication {
            Replication::Pending => return,
            Replication::Confirmed => signals.is_missing.store(false, Relaxed),
            Replication::Missing(member) => {
                signals.is_missing.store(true, Relaxed);
                self.task.record_error(&format!(
                    "the member {member} of Nacos is missing instances that Roster has registered \
                     at {}; check the network between the members",
                    self.url
                ));
            }
            Replication::Unknown => notes.push(
                "they cannot be read back from a second member of Nacos; give `migrate start` a \
                 reachable address for each member"
                    .to_owned(),
            ),
        }
        self.task.set_notes("exports", notes);
    }
}
