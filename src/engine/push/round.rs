//! The state that all pushes of one push task share.

use compact_str::CompactString;

use crate::{
    engine::{
        push::{LargeList, pace::Burst},
        registry::{ClientNo, EncodedHosts, ListTooLongError, Registry, Selection, ServiceNo, Topic},
    },
    model::{Now, SharedClock, limits},
};

/// About how many instances are encoded in the time of one push.
const HOSTS_PER_PUSH: usize = 8;
/// About the bytes of a push that tells of a changed config.
const CONFIG_PUSH_BYTES: usize = 256;

/// The pushes of one mark.
pub(super) struct Round<'a> {
    pub(super) now: Now,
    pub(super) burst: Burst,
    pub(super) registry: &'a Registry,
    pub(super) clock: &'a SharedClock,
    /// Lists that were made for earlier subscribers.
    encoded: Vec<(Selection, Result<EncodedHosts, ListTooLongError>)>,
    /// A warning for operators.
    pub(super) news: Option<LargeList>,
    /// The work so far, in pushes.
    pub(super) cost: usize,
}

impl<'a> Round<'a> {
    pub(super) fn new(now: Now, burst: Burst, registry: &'a Registry, clock: &'a SharedClock) -> Self {
        Self { now, burst, registry, clock, encoded: Vec::new(), news: None, cost: 1 }
    }

    /// About the bytes of one push.
    pub(super) fn bytes(&self, topic: Topic) -> usize {
        match topic {
            Topic::Service(service) => self.registry.list_bytes(service),
            Topic::Config(_) => CONFIG_PUSH_BYTES,
        }
    }

    /// The clusters as the subscriber named them, and its list.
    pub(super) fn hosts(
        &mut self,
        service: ServiceNo,
        client: ClientNo,
    ) -> Option<(CompactString, Result<EncodedHosts, ListTooLongError>)> {
        let subscription = self.registry.subscriber(service, client)?;
        let clusters = subscription.subscriber.clusters.clone();
        let selection = Selection { filter: subscription.subscriber.filter.clone(), ..Selection::default() };
        let selection = self.registry.select_for(service, &subscription.client.id, selection);
        if let Some((_, encoded)) = self.encoded.iter().find(|(known, _)| *known == selection) {
            return Some((clusters, encoded.clone()));
        }
        let most = limits::LARGE_CLIENT_MESSAGE_BYTES;
        let encoded = self.registry.encoded(self.now.tick, service, &selection, most);
        self.cost += encoded.as_ref().map_or(0, |encoded| encoded.count) / HOSTS_PER_PUSH;
        self.encoded.push((selection, encoded.clone()));
        Some((clusters, encoded))
    }
}

pub(super) fn bytes_of(encoded: &Result<EncodedHosts, ListTooLongError>) -> usize {
    encoded.as_ref().map_or_else(|long| long.bytes, |encoded| encoded.hosts.len())
}
