//! What the clients of xDS streams have acknowledged: for each service the revision of its last endpoints.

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
    /// By service and number of the stream.
    has: BTreeMap<(Arc<ServiceKey>, u64), (Arc<str>, HybridTime)>,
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
    /// A stream that follows nothing yet. `client` says whose it is.
    pub fn begin(self: &Arc<Self>, client: &str) -> DiscoveryReader {
        let mut index = self.0.lock();
        index.last_number += 1;
        let (number, client) = (index.last_number, client.into());
        DiscoveryReader { all: self.clone(), number, client, sent: BTreeMap::new(), follows: Default::default() }
    }

    /// The clients whose last endpoints of a service are not newer than this revision.
    pub fn unacked(&self, service: &Arc<ServiceKey>, before: HybridTime) -> Vec<Arc<str>> {
        let index = self.0.lock();
        let of_service = index.has.range((service.clone(), 0)..=(service.clone(), u64::MAX));
        of_service.filter(|(_, (_, has))| *has <= before).map(|(_, (client, _))| client.clone()).collect()
    }
}

impl DiscoveryReader {
    /// The client asked for the endpoints of a service.
    pub fn follow(&mut self, service: &Arc<ServiceKey>) {
        if self.follows.insert(service.clone()) {
            let nothing = (self.client.clone(), HybridTime::default());
            self.all.0.lock().has.insert((service.clone(), self.number), nothing);
        }
    }

    /// The client does not need them any more.
    pub fn ignore(&mut self, service: &Arc<ServiceKey>) {
        if self.follows.remove(service) {
            self.sent.remove(service);
            self.all.0.lock().has.remove(&(service.clone(), self.number));
        }
    }

    /// A response has the endpoints of this revision.
    pub fn sent(&mut self, service: &Arc<ServiceKey>, response: u64, revision: HybridTime) {
        if self.follows.contains(service) {
            self.sent.insert(service.clone(), (response, revision));
        }
    }

    /// The endpoints of this revision are those that were sent before.
    pub fn unchanged(&mut self, service: &Arc<ServiceKey>, revision: HybridTime) {
        match self.sent.get_mut(service) {
            Some((_, sent)) => *sent = revision,
            None => self.has(service, revision),
        }
    }

    /// The client accepted all responses up to this one.
    pub fn acked(&mut self, response: u64) {
        let acked: Vec<_> = self.sent.extract_if(.., |_, (number, _)| *number <= response).collect();
        for (service, (_, revision)) in acked {
            self.has(&service, revision);
        }
    }

    fn has(&self, service: &Arc<ServiceKey>, revision: HybridTime) {
        if let Some((_, has)) = self.all.0.lock().has.get_mut(&(service.clone(), self.number)) {
            *has = revision;
        }
    }
}

impl Drop for DiscoveryReader {
    fn drop(&mut self) {
        let mut index = self.all.0.lock();
        for service in std::mem::take(&mut self.follows) {
            index.has.remove(&(service, self.number));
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
