//! Faults of the network between nodes.

use std::time::Duration;

use roster_harness::proxy::LinkCondition;
use tokio::time::sleep;

use super::{Injection, Injector, name};
use crate::{journal::OutageGuard, judge::Effect, target::name_nodes};

/// How long a cut lasts: longer than an election, and shorter than a lease.
pub(super) const LENGTH: Duration = Duration::from_secs(8);

const HEALTHY: LinkCondition = LinkCondition {
    cut: false,
    blocked: false,
    delay: Duration::ZERO,
    loss: 0,
    rate: None,
};
pub(super) const CUT: LinkCondition = LinkCondition {
    cut: true,
    ..HEALTHY
};
pub(super) const DELAY: LinkCondition = LinkCondition {
    delay: Duration::from_millis(80),
    ..HEALTHY
};
pub(super) const LOSS: LinkCondition = LinkCondition {
    loss: 10,
    ..HEALTHY
};
pub(super) const SLOW: LinkCondition = LinkCondition {
    rate: Some(64 << 10),
    ..HEALTHY
};

impl Injector {
    /// For a while, cuts all links between the largest minority, which begins at node `first`, and
    /// the other nodes.
    pub(super) async fn split_in_halves(&self, first: usize) -> Injection {
        let count = self.nodes.all.len();
        let minority: Vec<usize> = (0..count / 2).map(|step| (first + step) % count).collect();
        let _outages = self.begin_outages(&minority, CUT);
        let between = |from, to| minority.contains(&from) != minority.contains(&to);
        self.degrade(
            format!("{} and the others", name_nodes(&minority)),
            &between,
            CUT,
            LENGTH,
        )
        .await
    }

    /// For a while, gives `condition` to all links.
    pub(super) async fn degrade_all(&self, condition: LinkCondition) -> Injection {
        let nodes: Vec<usize> = (0..self.nodes.all.len()).collect();
        let _outages = self.begin_outages(&nodes, condition);
        self.degrade("all".into(), &|_, _| true, condition, LENGTH)
            .await
    }

    /// For a while, gives `condition` to the links from and to `node`.
    pub(super) async fn degrade_around(
        &self,
        node: usize,
        condition: LinkCondition,
        length: Duration,
    ) -> Injection {
        let _outages = self.begin_outages(&[node], condition);
        self.degrade(
            name(node),
            &|from, to| from == node || to == node,
            condition,
            length,
        )
        .await
    }

    /// For a while, cuts the links from `node`. The node still receives.
    pub(super) async fn cut_outgoing(&self, node: usize) -> Injection {
        let _outages = self.begin_outages(&[node], CUT);
        self.degrade(name(node), &|from, _| from == node, CUT, LENGTH)
            .await
    }

    /// Records what `condition` does to these nodes. Mere delay and loss exempt nothing.
    fn begin_outages(&self, nodes: &[usize], condition: LinkCondition) -> Vec<OutageGuard> {
        let effect = if condition.cut {
            Effect::CutOff
        } else if condition.rate.is_some() {
            Effect::Slow
        } else {
            return Vec::new();
        };
        nodes
            .iter()
            .map(|node| self.journal.outage(*node, effect))
            .collect()
    }

    /// Gives `condition` to the links that `is_hit` selects by sender and receiver, and repairs
    /// them after `length`. `target` names them in the report. The result has no evidence if no
    /// data was affected.
    pub(super) async fn degrade(
        &self,
        target: String,
        is_hit: &(dyn Fn(usize, usize) -> bool + Sync),
        condition: LinkCondition,
        length: Duration,
    ) -> Injection {
        let links = &self.nodes.links;
        let mut hit_links = links.all();
        hit_links.retain(|(from, to)| is_hit(*from, *to));

        let held_before = links.held(&hit_links);
        links.set(&hit_links, condition);
        sleep(length).await;
        let held = links.held(&hit_links) - held_before;
        links.set(&hit_links, HEALTHY);

        if held == 0 {
            return Injection::without_effect(target);
        }
        Injection::proven(target, format!("{held} chunks were held back"))
    }
}
