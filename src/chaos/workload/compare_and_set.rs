//! Callers that append numbers to shared configs with compare-and-set. In the end each config must
//! have all numbers whose change was acknowledged, and none whose change was rejected.

use std::{
    collections::BTreeMap,
    ops::RangeBounds,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use anyhow::Result;
use fastrand::Rng;
use parking_lot::Mutex;
use reqwest::Method;
use roster_model::md5_of;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::persistent::{NAMES, PersistentWorkload, retry_read};
use crate::{promise::Promise, random::jitter};

/// By the era of its config and by its number: whether a change was made. Changes with an unknown
/// outcome are not here.
#[derive(Default)]
pub(crate) struct Appends(Mutex<BTreeMap<usize, BTreeMap<u64, bool>>>);

impl Appends {
    /// Records whether the change `number` was acknowledged or rejected.
    fn record(&self, era: usize, number: u64, is_made: bool) {
        self.0
            .lock()
            .entry(era)
            .or_default()
            .insert(number, is_made);
    }

    /// A copy of the changes of these eras.
    fn copy_eras(&self, eras: impl RangeBounds<usize>) -> Vec<(usize, BTreeMap<u64, bool>)> {
        let appends = self.0.lock();
        appends
            .range(eras)
            .map(|(era, changes)| (*era, changes.clone()))
            .collect()
    }

    /// The number of changes with a known outcome.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().values().map(BTreeMap::len).sum()
    }
}

/// The path and query of the config that callers append to during an era.
fn target(era: usize) -> String {
    format!("/v2/cs/config?group=chaos-appends&dataId={}", era % NAMES)
}

impl PersistentWorkload {
    /// Appends unique numbers to a shared config with compare-and-set until `quiet` is cancelled,
    /// and records the outcomes. Reads and writes go to random nodes, so the content that was read
    /// may be stale.
    pub(crate) async fn append(self: Arc<Self>, mut rng: Rng, quiet: CancellationToken) {
        while !quiet.is_cancelled() {
            let read_node = &self.nodes[rng.usize(..self.nodes.len())];
            let write_node = &self.nodes[rng.usize(..self.nodes.len())];
            self.append_once(read_node, write_node).await;
            sleep(jitter(&mut rng, 2 * self.pause)).await;
        }
    }

    /// Reads the config of the current era, and writes it back with one more number.
    async fn append_once(&self, read_node: &str, write_node: &str) {
        let era = self.era();
        let target = target(era);
        let Ok(old_content) = self.content(read_node, &target).await else {
            return;
        };
        let old_content = old_content.unwrap_or_default();

        // The first change of an era replaces the numbers of the era that had this config before.
        // A content is the era and the numbers so far, as in `era3.17.21`.
        let head = format!("era{era}");
        let is_same_era = old_content.split('.').next() == Some(&head);
        let prefix = if is_same_era { &old_content } else { &head };
        let number = self.versions.fetch_add(1, Relaxed);
        let form = format!("casMd5={}&content={prefix}.{number}", md5_of(&old_content));

        let response = self
            .http
            .call(Method::POST, write_node, &target, form.into());
        match response.await {
            Ok((200, _)) => self.appends.record(era, number, true),
            Ok((500 | 503, _)) => self.appends.record(era, number, false),
            // The outcome is unknown, so the number may be there or not.
            _ => {}
        }
    }

    /// Reads the configs of these eras at a node. Records a violation unless each acknowledged
    /// number occurs exactly once, and no rejected number occurs.
    pub(crate) async fn check_appends(
        &self,
        node: &str,
        eras: impl RangeBounds<usize>,
    ) -> Result<()> {
        for (era, changes) in &self.appends.copy_eras(eras) {
            let target = format!("{}&consistency=strong", target(*era));
            let content = retry_read(|| self.content(node, &target))
                .await?
                .unwrap_or_default();

            for (number, is_made) in changes {
                let count = content
                    .split('.')
                    .filter(|part| part.parse() == Ok(*number))
                    .count();
                let expected_count = usize::from(*is_made);
                if count != expected_count {
                    let outcome = if *is_made { "acknowledged" } else { "rejected" };
                    let what = format!(
                        "compare-and-set {number} of config {era} was {outcome}, and is there \
                         {count} times"
                    );
                    self.journal.violated(Promise::Linearizable, what);
                }
            }
        }
        Ok(())
    }
}
