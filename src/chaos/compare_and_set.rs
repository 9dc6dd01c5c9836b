//! Callers that append numbers to shared configs with compare-and-set. In the end each config must
//! have all numbers whose change was acknowledged, and none whose change was refused.

use std::{
    collections::BTreeMap,
    ops::RangeBounds,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::Result;
use fastrand::Rng;
use parking_lot::Mutex;
use reqwest::Method;
use roster_model::md5_of;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    journal::Promise,
    persistent::{NAMES, PersistentWorkload, retry_read},
    random::jitter,
};

const PAUSE: Duration = Duration::from_millis(40);

/// By the era of its config and by its number: whether a change was made. Changes with an unknown
/// outcome are not here.
#[derive(Default)]
pub(crate) struct Appends(Mutex<BTreeMap<usize, BTreeMap<u64, bool>>>);

impl Appends {
    /// The number of changes with a known outcome.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().values().map(BTreeMap::len).sum()
    }
}

/// The path and query of the config that callers append to during an era.
fn target(era: usize) -> String {
    format!(
        "/nacos/v2/cs/config?group=chaos-appends&dataId={}",
        era % NAMES
    )
}

impl PersistentWorkload {
    /// Appends unique numbers to a shared config with compare-and-set until `quiet` is cancelled,
    /// and records the outcomes. Reads and writes go to random nodes, so the content that was read
    /// may be stale.
    pub(crate) async fn append(self: Arc<Self>, mut rng: Rng, quiet: CancellationToken) {
        while !quiet.is_cancelled() {
            let [from, to] = [(); 2].map(|()| &self.nodes[rng.usize(..self.nodes.len())]);
            let era = self.era();
            if let Ok(before) = self.content(from, &target(era)).await {
                let before = before.unwrap_or_default();
                let number = self.versions.fetch_add(1, Relaxed);
                // The first change of an era replaces the numbers of the era that had this config
                // before.
                let head = format!("era{era}");
                let kept = if before.split('.').next() == Some(&head) {
                    &before
                } else {
                    &head
                };
                let form = format!("casMd5={}&content={kept}.{number}", md5_of(&before));
                let is_made = match self
                    .http
                    .call(Method::POST, to, &target(era), form.into())
                    .await
                {
                    Ok((200, _)) => Some(true),
                    Ok((500 | 503, _)) => Some(false),
                    _ => None,
                };
                self.appends
                    .0
                    .lock()
                    .entry(era)
                    .or_default()
                    .extend(is_made.map(|is_made| (number, is_made)));
            }
            sleep(jitter(&mut rng, PAUSE)).await;
        }
    }

    /// Reads the configs of these eras at a node. Records a violation unless each acknowledged
    /// number occurs exactly once, and no refused number occurs.
    pub(crate) async fn check_appends(
        &self,
        node: &str,
        eras: impl RangeBounds<usize>,
    ) -> Result<()> {
        let all: Vec<_> = self
            .appends
            .0
            .lock()
            .range(eras)
            .map(|(era, changes)| (*era, changes.clone()))
            .collect();
        for (era, changes) in &all {
            let target = format!("{}&consistency=strong", target(*era));
            let content = retry_read(|| self.content(node, &target))
                .await?
                .unwrap_or_default();
            for (number, is_made) in changes {
                let count = content
                    .split('.')
                    .filter(|part| part.parse() == Ok(*number))
                    .count();
                if count != usize::from(*is_made) {
                    let outcome = if *is_made { "acknowledged" } else { "refused" };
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
