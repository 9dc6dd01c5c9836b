//! Faults of the network between nodes.

use std::time::Duration;

use roster_harness::proxy::LinkCondition;
use tokio::time::sleep;

use super::{Injection, Injector, name};

/// How long a cut lasts: longer than an election, and shorter than a lease.
const LENGTH: Duration = Duration::from_secs(8);

const HEALTHY: LinkCondition = LinkCondition {
    cut: false,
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
        let is_small = |node: usize| (node + count - first) % count < count / 2;
        let small: Vec<String> = (0..count)
            .filter(|node| is_small(*node))
            .map(name)
            .collect();
        let between = |from, to| is_small(from) != is_small(to);
        self.degrade(
            format!("{} and the others", small.join(", ")),
            &between,
            CUT,
        )
        .await
    }

    /// For a while, gives `condition` to all links.
    pub(super) async fn degrade_all(&self, condition: LinkCondition) -> Injection {
        self.degrade("all".into(), &|_, _| true, condition).await
    }

    /// For a while, gives `condition` to the links from and to `node`.
    pub(super) async fn degrade_around(&self, node: usize, condition: LinkCondition) -> Injection {
        self.degrade(
            name(node),
            &|from, to| from == node || to == node,
            condition,
        )
        .await
    }

    /// For a while, cuts the links from `node`. The node still receives.
    pub(super) async fn cut_outgoing(&self, node: usize) -> Injection {
        self.degrade(name(node), &|from, _| from == node, CUT).await
    }

    /// Gives `condition` to the links that `is_hit` selects by sender and receiver, and repairs
    /// them after [`LENGTH`]. `target` names them in the report. The result has no evidence if no
    /// data was affected.
    async fn degrade(
        &self,
        target: String,
        is_hit: &(dyn Fn(usize, usize) -> bool + Sync),
        condition: LinkCondition,
    ) -> Injection {
        let links = &self.nodes.links;
        let mut hit_links = links.all();
        hit_links.retain(|(from, to)| is_hit(*from, *to));

        let held_before = links.held(&hit_links);
        links.set(&hit_links, condition);
        sleep(LENGTH).await;
        let held = links.held(&hit_links) - held_before;
        links.set(&hit_links, HEALTHY);

        if held == 0 {
            return Injection::without_effect(target);
        }
        Injection::proven(target, format!("{held} chunks were held back"))
    }
}
