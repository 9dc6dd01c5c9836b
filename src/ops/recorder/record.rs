//! Events in the files of the flight recorder.
//!
//! A block has compressed records. It begins with their length and their CRC-32, 4 bytes each. So a
//! reader notices a block that was not written completely. Each record begins with its length and
//! the hashes of the names of its service and of its IP, 4 bytes each, or zero without one. So a
//! reader decodes only a few of all events. After that comes the event in MessagePack. Numbers are
//! big endian.

use bytes::Buf;
use roster_model::Event;
use roster_wire::{
    compress::{compress, decompress},
    raft::{append, decode},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::recorder::EventFilter;

/// Length of the header of a record, in bytes.
const RECORD_HEAD: usize = 12;

/// Encoded events.
#[derive(Default)]
pub(super) struct EventBlock {
    bytes: Vec<u8>,
    events: u64,
}

impl EventBlock {
    /// Encodes an event and appends it to the block in memory, after a header with the hashes of
    /// its service name and IP.
    pub(super) fn add(&mut self, event: &Event) {
        let start = self.bytes.len();
        let service = event
            .service
            .as_ref()
            .map_or(0, |service| hash(&service.name));
        let ip = event
            .address
            .as_ref()
            .map_or(0, |address| hash(&address.ip));
        self.bytes.extend([0; 4]);
        self.bytes.extend(service.to_be_bytes());
        self.bytes.extend(ip.to_be_bytes());
        append(event, &mut self.bytes);
        let length = (self.bytes.len() - start - RECORD_HEAD) as u32;
        self.bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
        self.events += 1;
    }

    /// The number of events.
    pub(super) fn len(&self) -> u64 {
        self.events
    }

    /// The length in bytes, before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the block as it is stored: length, CRC-32 and compressed records.
    pub(super) fn finish(&self) -> Vec<u8> {
        let records = compress(&self.bytes);
        [
            &(records.len() as u32).to_be_bytes()[..],
            &crc32fast::hash(&records).to_be_bytes(),
            &records,
        ]
        .concat()
    }
}

/// Hashes a service name or an IP for the header of a record. Never zero, because zero means
/// "none".
fn hash(text: &str) -> u32 {
    (xxh3_64(text.as_bytes()) as u32).max(1)
}

/// An event as it is in a file.
pub(super) struct EventRecord<'a> {
    /// Hashes of the name of its service and of its IP. Zero without one.
    service: u32,
    ip: u32,
    event: &'a [u8],
}

impl EventRecord<'_> {
    /// Decodes the event. `None` if a newer release wrote an event that this one does not know.
    pub(super) fn decode(&self) -> Option<Event> {
        decode(self.event).ok()
    }

    /// Whether the event may be about nodes or about this namespace. The header has no hash for
    /// that, but a search in the encoded event is much cheaper than decoding it.
    fn may_be_in(&self, namespace: &str) -> bool {
        let name = namespace.as_bytes();
        self.service == 0
            || name.is_empty()
            || self
                .event
                .windows(name.len())
                .any(|text| text[0] == name[0] && text == name)
    }

    /// The hashes of the service name and the IP, to group records by instance without decoding
    /// them. Different instances may collide. `None` if the event is about no instance.
    pub(super) fn instance_hashes(&self) -> Option<(u32, u32)> {
        (self.ip != 0).then_some((self.service, self.ip))
    }
}

/// The decompressed blocks of a file, the newest first. The first incomplete or damaged block ends
/// the file.
pub(super) fn blocks_newest_first(mut bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let blocks = std::iter::from_fn(move || {
        let length = bytes.try_get_u32().ok()?;
        let crc = bytes.try_get_u32().ok()?;
        let (block, rest) = bytes.split_at_checked(length as usize)?;
        bytes = rest;
        (crc32fast::hash(block) == crc).then_some(block)
    });
    blocks
        .collect::<Vec<_>>()
        .into_iter()
        .rev()
        .filter_map(|block| decompress(block, usize::MAX))
}

/// The events in a decompressed block, in their order.
pub(super) fn records(mut block: &[u8]) -> impl Iterator<Item = EventRecord<'_>> {
    std::iter::from_fn(move || {
        if block.len() < RECORD_HEAD {
            return None;
        }
        let [length, service, ip] = [(); 3].map(|()| block.get_u32());
        let (event, rest) = block.split_at_checked(length as usize)?;
        block = rest;
        Some(EventRecord { service, ip, event })
    })
}

/// The events of a decompressed block that match the filter, the newest first. The hashes in the
/// headers let it skip most other events without decoding them. The filter's limit is not applied.
pub(super) fn matches_newest_first<'a>(
    bytes: &'a [u8],
    filter: &'a EventFilter,
) -> impl Iterator<Item = Event> + 'a {
    let service = filter.service.as_ref().map(|service| hash(&service.name));
    let ip = filter.ip.as_ref().map(|ip| hash(ip));
    let may_match = |record: &EventRecord<'_>| match (service, ip) {
        _ if record.service == 0 => true,
        (None, _) if record.ip == 0 => false,
        _ => {
            service.is_none_or(|service| service == record.service)
                && (record.ip == 0 || ip.is_none_or(|ip| ip == record.ip))
        }
    };
    let candidates: Vec<EventRecord<'_>> = records(bytes).filter(may_match).collect();
    candidates
        .into_iter()
        .rev()
        .filter(|record| record.may_be_in(filter.namespace.as_deref().unwrap_or_default()))
        .filter_map(|record| record.decode().filter(|event| filter.matches(event)))
}

impl EventFilter {
    pub(crate) fn includes_namespace(&self, namespace: &str) -> bool {
        self.namespace
            .as_ref()
            .is_none_or(|wanted| wanted == namespace)
    }

    /// Whether an event passes the filter. An event without a service or an address passes the
    /// conditions on them.
    fn matches(&self, event: &Event) -> bool {
        let is_of_service = match (&self.service, &event.service) {
            (Some(wanted), Some(service)) => **service == *wanted,
            (None, Some(service)) => self.includes_namespace(&service.namespace),
            _ => true,
        };
        let is_at = event.address.as_ref().is_none_or(|address| {
            self.ip.as_ref().is_none_or(|ip| address.ip == *ip)
                && self.port.is_none_or(|port| address.port == port)
        });
        event.at.millis() >= self.since && is_of_service && is_at
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use roster_model::{
        Address, Cause, ClientId, EventKind, HybridTime, NodeId, Override, ServiceKey,
    };

    use super::*;

    fn event(at: u64, service: Option<&str>, ip: Option<&str>, kind: EventKind) -> Event {
        let service = service.map(|name| Arc::new(ServiceKey::new("", "", name).expect("legal")));
        let address = ip.map(|ip| Address {
            ip: ip.into(),
            port: 80,
            cluster: "DEFAULT".into(),
        });
        Event {
            at: HybridTime::at(at),
            ahead: 0,
            service,
            address,
            kind,
        }
    }

    fn ended(at: u64, service: &str, ip: &str) -> Event {
        let told = Cause::Reported(
            NodeId(u128::MAX - 7),
            Some(Box::new(Cause::Silence(30_000))),
        );
        let kind = EventKind::Ended {
            client: ClientId::address(ip, 80),
            published: HybridTime(9),
            cause: told,
            zone: "a".into(),
            app: "".into(),
            client_app: "".into(),
            healthy: true,
        };
        event(at, Some(service), Some(ip), kind)
    }

    fn found(bytes: &[u8], filter: &EventFilter) -> Vec<Event> {
        let mut all: Vec<Event> = blocks_newest_first(bytes)
            .flat_map(|block| Vec::from_iter(matches_newest_first(&block, filter)))
            .collect();
        all.reverse();
        all
    }

    /// Events at the times 1 to 6. The fourth has no address, and the last has no service either.
    fn six_events() -> [Event; 6] {
        let inherited = EventKind::Inherited(Override {
            weight: Some(0.5),
            ..Override::default()
        });
        [
            ended(1, "orders", "10.0.0.1"),
            ended(2, "orders", "10.0.0.2"),
            ended(3, "carts", "10.0.0.1"),
            event(4, Some("orders"), None, EventKind::Listed(false)),
            event(5, Some("orders"), Some("10.0.0.1"), inherited),
            event(6, None, None, EventKind::Lost(7)),
        ]
    }

    /// Records the six events, and returns those that match.
    fn matching(filter: &EventFilter) -> Vec<Event> {
        let mut block = EventBlock::default();
        for event in &six_events() {
            block.add(event);
        }

        found(&block.finish(), filter)
    }

    fn matching_times(filter: &EventFilter) -> Vec<u64> {
        matching(filter)
            .iter()
            .map(|event| event.at.millis())
            .collect()
    }

    #[test]
    fn an_event_is_read_as_it_was_recorded() {
        assert_eq!(matching(&EventFilter::default())[0], six_events()[0]);
    }

    #[test]
    fn events_are_found_by_service_address_and_time() {
        let by_service = EventFilter {
            service: Some(ServiceKey::new("", "", "orders").expect("legal")),
            ..EventFilter::default()
        };
        assert_eq!(matching_times(&by_service), [1, 2, 4, 5, 6]);

        let by_address = EventFilter {
            ip: Some("10.0.0.1".into()),
            port: Some(80),
            ..by_service
        };
        assert_eq!(matching_times(&by_address), [1, 4, 5, 6]);

        let recent = EventFilter {
            since: 5,
            ..by_address.clone()
        };
        assert_eq!(matching_times(&recent), [5, 6]);

        let in_all_services = EventFilter {
            service: None,
            ..by_address.clone()
        };
        assert_eq!(matching_times(&in_all_services), [1, 3, 5, 6]);

        let other_port = EventFilter {
            port: Some(81),
            ..by_address
        };
        assert_eq!(matching_times(&other_port), [4, 6]);
    }

    #[test]
    fn an_incomplete_or_damaged_block_is_ignored() {
        let mut bytes = Vec::new();
        for at in 1..3 {
            let mut block = EventBlock::default();
            block.add(&ended(at, "orders", "10.0.0.1"));
            bytes.extend(block.finish());
        }
        let filter = EventFilter::default();
        assert_eq!(found(&bytes, &filter).len(), 2);
        let first = 8 + (&bytes[..]).get_u32() as usize;
        for end in first..bytes.len() {
            assert_eq!(found(&bytes[..end], &filter).len(), 1, "{end}");
        }
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        assert_eq!(found(&bytes, &filter).len(), 1);
    }
}
