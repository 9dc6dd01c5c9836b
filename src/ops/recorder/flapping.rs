//! Finds flapping instances: those that disappear and return again and again.

use std::{collections::HashMap, io, sync::Arc};

use roster_model::{
    Address, Cause, CloseReason, Event, EventKind, Millis, ServiceKey, is_scratch_namespace,
};

use crate::recorder::{FlightRecorder, segments::SegmentSnapshot};

/// An instance flaps if it disappeared, or became healthy again, so often within the time that is
/// searched.
const FLAPPING_THRESHOLD: u32 = 5;

/// An instance that disappears and returns again and again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlappingInstance {
    /// Its service.
    pub service: Arc<ServiceKey>,
    /// Its address in the service.
    pub address: Address,
}

/// Whether this event counts as one absence of an instance: it ended without being replaced or
/// moved, or it became healthy again. Becoming unhealthy does not count, so that no absence is
/// counted twice.
fn is_absence(kind: &EventKind) -> bool {
    match kind {
        EventKind::Ended { cause, .. } => {
            !cause.is_of_predecessor()
                && !matches!(
                    cause.original(),
                    Cause::Instead | Cause::ReconnectLeaseOver(CloseReason::Moved)
                )
        }
        EventKind::Health { healthy, .. } | EventKind::Checked { healthy, .. } => *healthy,
        _ => false,
    }
}

impl FlightRecorder {
    /// Finds up to `limit` instances that disappeared often since a hybrid time.
    pub(crate) async fn flapping(
        self: &Arc<Self>,
        since: Millis,
        limit: usize,
    ) -> io::Result<Vec<FlappingInstance>> {
        self.search(move |files| files.flapping(since, limit)).await
    }
}

impl SegmentSnapshot {
    /// Scans the files for up to `limit` instances with at least [`FLAPPING_THRESHOLD`] absences
    /// since a hybrid time.
    fn flapping(&self, since: Millis, limit: usize) -> io::Result<Vec<FlappingInstance>> {
        let candidates = self.flapping_candidates(since)?;
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        // Decode the records of the candidates, and count their absences.
        let mut absences = HashMap::<(Arc<ServiceKey>, Address), u32>::new();
        let mut flapping = Vec::new();
        self.for_each_since(since, |record| {
            let is_candidate = record
                .instance_hashes()
                .is_some_and(|instance| candidates.contains_key(&instance));
            if !is_candidate {
                return;
            }
            let Some(Event {
                service: Some(service),
                address: Some(address),
                at,
                kind,
                ..
            }) = record.decode()
            else {
                return;
            };
            let is_test_data = is_scratch_namespace(&service.namespace);
            if at.millis() < since || !is_absence(&kind) || is_test_data {
                return;
            }

            let count = absences
                .entry((service.clone(), address.clone()))
                .or_default();
            *count += 1;
            // Report each instance once, at the moment when it reaches the threshold.
            if *count == FLAPPING_THRESHOLD && flapping.len() < limit {
                flapping.push(FlappingInstance { service, address });
            }
        })?;
        Ok(flapping)
    }

    /// The hashes of the instances that have enough records to be flapping, each with its number of
    /// records. This rules out most instances without decoding, which is costly.
    fn flapping_candidates(&self, since: Millis) -> io::Result<HashMap<(u32, u32), u32>> {
        let mut record_counts = HashMap::<(u32, u32), u32>::new();
        self.for_each_since(since, |record| {
            if let Some(instance) = record.instance_hashes() {
                *record_counts.entry(instance).or_default() += 1;
            }
        })?;
        record_counts.retain(|_, count| *count >= FLAPPING_THRESHOLD);
        Ok(record_counts)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roster_model::{ClientId, HybridTime};

    use super::*;
    use crate::recorder::{RecorderSettings, record::EventBlock, segments::Segments};

    #[test]
    fn an_instance_flaps_if_it_disappears_often() {
        let dir = tempfile::tempdir().expect("a directory");
        let settings = RecorderSettings {
            bytes: 1 << 20,
            age: Duration::from_secs(10),
        };
        let mut segments = Segments::open(dir.path().into(), settings).expect("opens");
        let service = Arc::new(ServiceKey::new("", "", "orders").expect("legal"));

        for at in 1..=6 {
            let mut block = EventBlock::default();
            let mut add = |port, cause, kind: fn(ClientId, HybridTime, Cause) -> EventKind| {
                let address = Address {
                    ip: "10.0.0.5".into(),
                    port,
                    cluster: "DEFAULT".into(),
                };
                let kind = kind(
                    ClientId::address("10.0.0.5", port),
                    HybridTime::at(at),
                    cause,
                );
                block.add(&Event {
                    at: HybridTime::at(at),
                    ahead: 0,
                    service: Some(service.clone()),
                    address: Some(address),
                    kind,
                });
            };
            let registered = |client, published, cause| EventKind::Registered {
                client,
                agent: "".into(),
                published,
                cause,
            };
            let ended = |client, published, cause| EventKind::Ended {
                client,
                published,
                cause,
                zone: "".into(),
                app: "".into(),
                client_app: "".into(),
                healthy: true,
            };

            add(80, Cause::Client, registered);
            add(80, Cause::Client, ended);
            add(81, Cause::Replaced, ended);
            add(82, Cause::Client, registered);
            segments.append(at, &block).expect("writes");
        }

        let flapping = |since, limit| segments.files(6).flapping(since, limit).expect("reads");
        let ports = |found: Vec<FlappingInstance>| {
            found.iter().map(|one| one.address.port).collect::<Vec<_>>()
        };
        assert_eq!(ports(flapping(0, 9)), [80]);
        assert_eq!(ports(flapping(2, 9)), [80]);
        assert_eq!(ports(flapping(3, 9)), [0; 0], "four times are not often");
        assert_eq!(ports(flapping(0, 0)), [0; 0]);
    }
}
