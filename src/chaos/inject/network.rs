//! Faults of the network between nodes.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use super::{Injection, Injector, name};
use crate::chaos::proxy::LinkCondition;

/// How long a cut lasts: longer than an election, and shorter than a lease.
const LENGTH: Duration = Duration::from_secs(8);

const CUT: LinkCondition = LinkCondition { cut: true, delay: Duration::ZERO, loss: 0, rate: None };

impl Injector {
    pub(super) async fn cut_off(&mut self, node: usize) -> Result<Injection> {
        let ways = self.around(node);
        Ok(self.hold(name(node), &ways, CUT).await)
    }

    pub(super) async fn halves(&mut self, first: usize) -> Result<Injection> {
        let count = self.nodes.all.len();
        let is_small = |node: usize| (node + count - first) % count < count / 2;
        let mut ways = self.nodes.links.all();
        ways.retain(|(from, to)| is_small(*from) != is_small(*to));
        let small: Vec<String> = (0..count).filter(|node| is_small(*node)).map(name).collect();
        Ok(self.hold(format!("{} and the others", small.join(", ")), &ways, CUT).await)
    }

    pub(super) async fn one_way(&mut self, node: usize) -> Result<Injection> {
        let mut ways = self.around(node);
        ways.retain(|(from, _)| *from == node);
        Ok(self.hold(name(node), &ways, CUT).await)
    }

    pub(super) async fn late(&mut self) -> Result<Injection> {
        let ways = self.nodes.links.all();
        Ok(self
            .hold("all".into(), &ways, LinkCondition { delay: Duration::from_millis(80), ..LinkCondition::default() })
            .await)
    }

    pub(super) async fn lossy(&mut self) -> Result<Injection> {
        let ways = self.nodes.links.all();
        Ok(self.hold("all".into(), &ways, LinkCondition { loss: 10, ..LinkCondition::default() }).await)
    }

    pub(super) async fn slow(&mut self, node: usize) -> Result<Injection> {
        let ways = self.around(node);
        Ok(self.hold(name(node), &ways, LinkCondition { rate: Some(64 << 10), ..LinkCondition::default() }).await)
    }

    /// All links from and to a node.
    fn around(&self, node: usize) -> Vec<(usize, usize)> {
        let mut ways = self.nodes.links.all();
        ways.retain(|(from, to)| *from == node || *to == node);
        ways
    }

    async fn hold(&self, target: String, ways: &[(usize, usize)], condition: LinkCondition) -> Injection {
        let links = &self.nodes.links;
        let before = links.held(ways);
        links.set(ways, condition);
        sleep(LENGTH).await;
        let held = links.held(ways) - before;
        links.set(ways, LinkCondition::default());
        Injection { target, evidence: (held > 0).then(|| format!("{held} chunks were held back")) }
    }
}
