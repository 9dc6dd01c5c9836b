//! Lists that are too long for their subscribers, or soon will be.
//!
//! SDKs that get a message above their limit reconnect again and again. So operators are warned
//! when a list has half the length that one of its subscribers accepts, and again when it is too
//! long.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{Attributes, ClusterFilter, ServiceKey, Tick, limits};

use crate::registry::{Registry, ServiceNo, ServiceView, Subscription};

/// A list that is longer than half the limit of a subscriber.
#[derive(Clone, Debug)]
pub struct LargeList {
    /// The service.
    pub service: Arc<ServiceKey>,
    /// Its length.
    pub bytes: usize,
    /// The clusters in the list.
    filter: ClusterFilter,
    view: ServiceView,
}

/// Subscribers with one SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AffectedSubscribers {
    /// How many there are.
    pub clients: usize,
    /// The largest message that they accept, in bytes.
    pub limit: usize,
}

impl LargeList {
    /// Returns how many subscribers get this list and, by SDK, those for which it exceeds half
    /// their message limit. Scans all subscribers, so do not call it under the node's lock.
    pub fn outgrown(&self) -> (usize, BTreeMap<CompactString, AffectedSubscribers>) {
        let mut subscribers = 0;
        let mut outgrown = BTreeMap::new();
        for subscription in self.view.subscribers.values() {
            if subscription.subscriber.filter != self.filter {
                continue;
            }
            subscribers += 1;

            // A client that polls reads lists of any length.
            let polls_over_http = || subscription.client.id.is_address();
            let Attributes { agent, .. } = subscription.client.attributes();
            let limit = subscription.client.attributes().profile().message_limit;
            if self.bytes > limit / 2 && !polls_over_http() {
                outgrown
                    .entry(agent.clone())
                    .or_insert(AffectedSubscribers { clients: 0, limit })
                    .clients += 1;
            }
        }
        (subscribers, outgrown)
    }
}

impl fmt::Display for LargeList {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (agent, AffectedSubscribers { clients, limit })) in
            self.outgrown().1.iter().enumerate()
        {
            let separator = if index > 0 { ", " } else { "" };
            write!(out, "{separator}{clients} of '{agent}' above {limit} bytes")?;
        }
        Ok(())
    }
}

/// Which lists are large, and which warnings operators got.
#[derive(Debug, Default)]
pub(super) struct LargeLists {
    /// The services whose last list was large.
    pub(super) services: BTreeSet<ServiceNo>,
    /// For each service and each threshold in bytes, when operators were last warned that a list
    /// exceeds it.
    warned: BTreeMap<ServiceNo, BTreeMap<usize, Tick>>,
}

impl LargeLists {
    /// A warning for operators if a list of `bytes` exceeds half or all of a subscriber's message
    /// limit. Also marks the service as large, and remembers the warning. `None` if the list is
    /// shorter, or if they were warned of that threshold recently.
    pub(super) fn warning(
        &mut self,
        now: Tick,
        service: ServiceNo,
        subscription: &Subscription,
        bytes: usize,
        registry: &Registry,
    ) -> Option<LargeList> {
        let limit = subscription.client.attributes().profile().message_limit;
        let mut should_warn = false;
        for threshold in [limit / 2, limit] {
            if bytes <= threshold {
                break;
            }
            self.services.insert(service);

            let warned = self.warned.entry(service).or_default();
            let was_warned_recently = warned
                .get(&threshold)
                .is_some_and(|last| now.since(*last) < limits::LARGE_LIST_REMINDER_MILLIS);
            if !was_warned_recently {
                warned.insert(threshold, now);
                should_warn = true;
            }
        }
        if !should_warn {
            return None;
        }

        let (service, view) = registry.shared(service);
        Some(LargeList {
            service: service.key.clone(),
            bytes,
            filter: subscription.subscriber.filter.clone(),
            view,
        })
    }

    /// Drops the state of a removed service, whose number may be reused.
    pub(super) fn forget(&mut self, service: ServiceNo) {
        self.services.remove(&service);
        self.warned.remove(&service);
    }
}
