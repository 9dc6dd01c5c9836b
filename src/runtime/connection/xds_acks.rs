//! What the clients of xDS streams have acknowledged: for each service the revision of its last
//! endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use roster_model::{HybridTime, ServiceKey};

/// All xDS streams, by the services that they follow.
#[derive(Debug, Default)]
pub struct DiscoveryReaders(Mutex<XdsReaderIndex>);

#[derive(Debug, Default)]
struct XdsReaderIndex {
    last_number: u64,
    /// For each service and stream number: the name of the client, and the revision that it has
    /// acknowledged.
    acknowledged: BTreeMap<(Arc<ServiceKey>, u64), (Arc<str>, HybridTime)>,
}

/// One stream. It is forgotten when this is dropped.
#[derive(Debug)]
pub struct DiscoveryReader {
    all: Arc<DiscoveryReaders>,
    number: u64,
    client: Arc<str>,
    /// Endpoints without an ack: the number of their response, and the revision of the service.
    sent: BTreeMap<Arc<ServiceKey>, (u64, HybridTime)>,
    follows: BTreeSet<Arc<ServiceKey>>,
}

impl DiscoveryReaders {
    /// Registers a new xDS stream, which follows no service yet. `client` names the stream in
    /// reports.
    pub fn begin(self: &Arc<Self>, client: &str) -> DiscoveryReader {
        let mut index = self.0.lock();
        index.last_number += 1;
        let number = index.last_number;
        let client = client.into();
        DiscoveryReader {
            all: self.clone(),
            number,
            client,
            sent: BTreeMap::new(),
            follows: Default::default(),
        }
    }

    /// The clients that follow a service but have acknowledged no revision newer than `before`, and
    /// so may still use old endpoints.
    pub fn unacked(&self, service: &Arc<ServiceKey>, before: HybridTime) -> Vec<Arc<str>> {
        let index = self.0.lock();
        let of_service = index
            .acknowledged
            .range((service.clone(), 0)..=(service.clone(), u64::MAX));
        of_service
            .filter(|(_, (_, acknowledged))| *acknowledged <= before)
            .map(|(_, (client, _))| client.clone())
            .collect()
    }
}

impl DiscoveryReader {
    /// Records that the client has subscribed to the endpoints of a service. Until the client
    /// acknowledges a revision, `unacked` reports it, so a drain waits for it. Does nothing if the
    /// client follows the service already.
    pub fn follow(&mut self, service: &Arc<ServiceKey>) {
        if self.follows.insert(service.clone()) {
            let nothing = (self.client.clone(), HybridTime::default());
            self.all
                .0
                .lock()
                .acknowledged
                .insert((service.clone(), self.number), nothing);
        }
    }

    /// Records that the client has unsubscribed from a service.
    pub fn ignore(&mut self, service: &Arc<ServiceKey>) {
        if self.follows.remove(service) {
            self.sent.remove(service);
            self.all
                .0
                .lock()
                .acknowledged
                .remove(&(service.clone(), self.number));
        }
    }

    /// Records that the response with the number `response` carries this revision of a service, and
    /// waits for an ack.
    pub fn sent(&mut self, service: &Arc<ServiceKey>, response: u64, revision: HybridTime) {
        if self.follows.contains(service) {
            self.sent.insert(service.clone(), (response, revision));
        }
    }

    /// Records a new revision that needs no response, because its endpoints equal the last ones
    /// sent. The ack of that earlier response also counts for this revision.
    pub fn unchanged(&mut self, service: &Arc<ServiceKey>, revision: HybridTime) {
        match self.sent.get_mut(service) {
            Some((_, sent)) => *sent = revision,
            None => self.set_acknowledged(service, revision),
        }
    }

    /// Records that the client has accepted all responses up to the number `response`, and so has
    /// their revisions.
    pub fn acked(&mut self, response: u64) {
        let acked: Vec<_> = self
            .sent
            .extract_if(.., |_, (number, _)| *number <= response)
            .collect();
        for (service, (_, revision)) in acked {
            self.set_acknowledged(&service, revision);
        }
    }

    /// Stores `revision` as the one that the client has acknowledged for a service that it follows.
    fn set_acknowledged(&self, service: &Arc<ServiceKey>, revision: HybridTime) {
        if let Some((_, acknowledged)) = self
            .all
            .0
            .lock()
            .acknowledged
            .get_mut(&(service.clone(), self.number))
        {
            *acknowledged = revision;
        }
    }
}

impl Drop for DiscoveryReader {
    fn drop(&mut self) {
        let mut index = self.all.0.lock();
        for service in std::mem::take(&mut self.follows) {
            index.acknowledged.remove(&(service, self.number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_unaware_until_it_acknowledges_newer_endpoints() {
        let all = Arc::new(DiscoveryReaders::default());
        let service = Arc::new(ServiceKey::new("", "", "orders").expect("legal"));
        let mut reader = all.begin("c");
        let late = |before| all.unacked(&service, HybridTime(before)).len();
        assert_eq!(late(5), 0);
        reader.follow(&service);
        assert_eq!(late(5), 1, "it has nothing yet");
        reader.sent(&service, 1, HybridTime(6));
        assert_eq!(late(5), 1);
        reader.acked(1);
        assert_eq!((late(5), late(6)), (0, 1));
        reader.unchanged(&service, HybridTime(7));
        assert_eq!(late(6), 0);
        reader.sent(&service, 2, HybridTime(8));
        reader.unchanged(&service, HybridTime(9));
        reader.acked(1);
        assert_eq!(late(8), 1, "only an older response was acknowledged");
        reader.acked(2);
        assert_eq!(late(8), 0);
        drop(reader);
        assert_eq!(late(100), 0);
    }
}
