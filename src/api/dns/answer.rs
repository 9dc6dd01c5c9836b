//! Encoded answers. The records of a service are encoded once. For each query they are copied
//! behind its header and its name, which has the same length in any case.

use std::net::IpAddr;

use domain::{
    base::{
        Name, Rtype, Serial, Ttl,
        iana::{Class, Rcode},
        rdata::ComposeRecordData,
    },
    rdata::{A, Aaaa, Soa, Srv},
};
use fastrand::Rng;

use crate::dns::{
    endpoint::{DnsEndpoint, EndpointHost},
    name::{INSTANCE, instance_label},
    query::{DnsQuery, Edns, HEADER_BYTES, OPT_BYTES, TCP_BYTES, UDP_BYTES},
};

/// A pointer to the name of the query.
const QUERY_NAME: [u8; 2] = pointer(HEADER_BYTES);
/// Pointers reach this far into a message.
const POINTER_REACH: usize = 0x4000;
/// Bytes of an SRV record before the name of its target: pointer, type, class, TTL, length,
/// priority, weight and port.
const SRV_TARGET_OFFSET: usize = 18;
/// Length of an A record, and of an AAAA record.
const A_BYTES: usize = 16;
const AAAA_BYTES: usize = 28;
/// Times for secondary servers. There are none, but an SOA record needs such times.
const HOUR: u32 = 3_600;
/// The record type of OPT (RFC 6891).
const OPT_TYPE: u8 = 41;

/// The zone, as all its answers need it.
#[derive(Clone, Debug)]
pub(super) struct Zone {
    /// Its name, in lower case.
    pub(super) name: Name<Vec<u8>>,
    /// The TTL of all records and of negative answers.
    pub(super) ttl: u32,
}

/// The records of an answer, encoded for all queries with names of one length.
#[derive(Clone, Debug)]
pub(super) struct EncodedAnswer {
    rcode: Rcode,
    /// The records of the answer section, and then the others.
    records: Vec<u8>,
    /// Where each record of the answer section ends.
    answer_ends: Vec<u16>,
    /// Records in the authority section.
    authority: u16,
    /// Records in the additional section. They can be left out.
    additional: u16,
    /// Whether there is no room for all records, even over TCP.
    pub(super) is_cut: bool,
}

/// The part of an [`EncodedAnswer`] that fits into one response.
struct FittingRecords {
    /// Their total length.
    bytes: usize,
    /// How many of them are in the answer section.
    answers: usize,
    /// How many of them are in the additional section.
    additional: u16,
}

impl EncodedAnswer {
    /// An answer that has only the response code `rcode`, and no records. The other constructors
    /// start from it.
    pub(super) fn error(rcode: Rcode) -> Self {
        Self {
            rcode,
            records: Vec::new(),
            answer_ends: Vec::new(),
            authority: 0,
            additional: 0,
            is_cut: false,
        }
    }

    /// A successful answer that has no records yet.
    fn empty() -> Self {
        Self::error(Rcode::NOERROR)
    }

    /// An answer without records of the wanted type. Its SOA record tells caches how long they may
    /// keep it.
    pub(super) fn negative(query: &DnsQuery<'_>, zone: &Zone, rcode: Rcode) -> Self {
        let mut answer = Self {
            authority: 1,
            ..Self::error(rcode)
        };
        answer.push_soa(query, zone);
        answer
    }

    /// The answer to a query for the SOA record of the zone itself.
    pub(super) fn soa(query: &DnsQuery<'_>, zone: &Zone) -> Self {
        let mut answer = Self::empty();
        answer.push_soa(query, zone);
        answer.answer_ends.push(answer.records.len() as u16);
        answer
    }

    /// Encodes the answer about these instances, which must be sorted by address: their A, AAAA or
    /// SRV records, as the query asks. If that gives no records, the answer is negative with the
    /// code NOERROR, because the name exists.
    pub(super) fn of(query: &DnsQuery<'_>, zone: &Zone, endpoints: &[DnsEndpoint]) -> Self {
        let mut answer = Self::empty();
        if query.rtype == Rtype::SRV {
            answer.push_srv(query, zone, endpoints);
        } else {
            let mut ips: Vec<IpAddr> = endpoints
                .iter()
                .filter_map(|endpoint| endpoint.host.ip())
                .filter(|ip| match query.rtype {
                    Rtype::A => ip.is_ipv4(),
                    Rtype::AAAA => ip.is_ipv6(),
                    _ => false,
                })
                .collect();
            ips.dedup();
            answer.push_all(query, &ips, |records, ip| {
                push_address(records, &QUERY_NAME, zone.ttl, *ip);
            });
        }

        if answer.answer_ends.is_empty() {
            Self::negative(query, zone, Rcode::NOERROR)
        } else {
            answer
        }
    }

    /// Appends the SOA record of the zone. Its owner name points to the zone's part of the queried
    /// name.
    fn push_soa(&mut self, query: &DnsQuery<'_>, zone: &Zone) {
        let apex = HEADER_BYTES + query.name().len() - zone.name.len();
        let administrator = [b"\x0ahostmaster", zone.name.as_slice()].concat();
        let administrator = Name::from_octets(administrator).expect("a zone is short");
        let [hour, ttl] = [HOUR, zone.ttl].map(Ttl::from_secs);
        let data = Soa::new(&zone.name, &administrator, Serial(1), hour, hour, hour, ttl);
        push(&mut self.records, &pointer(apex), zone.ttl, &data);
    }

    /// Adds a record for each item to the answer section. Items that do not fit into the longest
    /// TCP message are left out, and `is_cut` is set.
    fn push_all<T>(&mut self, query: &DnsQuery<'_>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
        for item in items {
            write(&mut self.records, item);
            if query.records_offset() + self.records.len() + OPT_BYTES > TCP_BYTES {
                self.records
                    .truncate(self.answer_ends.last().copied().unwrap_or_default().into());
                self.is_cut = true;
                return;
            }
            self.answer_ends.push(self.records.len() as u16);
        }
    }

    /// Adds SRV records, and the addresses of their targets if there is room for all of them.
    fn push_srv(&mut self, query: &DnsQuery<'_>, zone: &Zone, endpoints: &[DnsEndpoint]) {
        self.push_all(query, endpoints, |records, endpoint| {
            let data = Srv::new(0, endpoint.weight, endpoint.port, target(endpoint, zone));
            push(records, &QUERY_NAME, zone.ttl, &data);
        });

        let written = self.answer_ends.len();
        self.push_target_addresses(query, zone, endpoints.iter().take(written));
    }

    /// Fills the additional section with the address of each SRV target that is no host name.
    /// `endpoints` are those of the SRV records in the answer section, in the same order.
    fn push_target_addresses<'a>(
        &mut self,
        query: &DnsQuery<'_>,
        zone: &Zone,
        endpoints: impl Iterator<Item = &'a DnsEndpoint>,
    ) {
        let section_start = self.records.len();
        for (index, endpoint) in endpoints.enumerate() {
            let Some(ip) = endpoint.host.ip() else {
                continue;
            };

            // The SRV record already spells out the target's name. To save space, point to it
            // there, unless it lies too far into the message for a compression pointer.
            let srv_offset = query.records_offset() + self.bytes_of_first_answers(index);
            let target_offset = srv_offset + SRV_TARGET_OFFSET;
            let owner = if target_offset < POINTER_REACH {
                pointer(target_offset).to_vec()
            } else {
                self.distant_target_name(query, endpoint, ip)
            };
            push_address(&mut self.records, &owner, zone.ttl, ip);
            self.additional += 1;

            // If one address does not fit, all are left out.
            if query.records_offset() + self.records.len() + OPT_BYTES > TCP_BYTES {
                self.records.truncate(section_start);
                self.additional = 0;
                return;
            }
        }
    }

    /// Encodes the name of an SRV target that lies beyond the reach of compression pointers: its
    /// own label, and a pointer to the rest of the first target. The first target is no host name,
    /// because host names sort last.
    fn distant_target_name(&self, query: &DnsQuery<'_>, one: &DnsEndpoint, ip: IpAddr) -> Vec<u8> {
        let label = instance_label(ip, one.port);
        let first = usize::from(self.records[SRV_TARGET_OFFSET]);
        let parent = pointer(query.records_offset() + SRV_TARGET_OFFSET + 1 + first);
        [&[label.len() as u8], label.as_bytes(), &parent].concat()
    }

    /// Writes the whole response into `out`, cut to the size that the client accepts, with
    /// addresses shuffled to spread the load. Returns whether records of the answer section were
    /// cut.
    pub(super) fn write(&self, query: &DnsQuery<'_>, rng: &mut Rng, out: &mut Vec<u8>) -> bool {
        let room = query.max_bytes.saturating_sub(query.records_offset());
        let fitting = self.fit_into(room);
        let is_cut = fitting.answers < self.answer_ends.len();

        let mut header = query.reply();
        let is_authoritative = self.rcode == Rcode::NOERROR || self.rcode == Rcode::NXDOMAIN;
        header.set_aa(is_authoritative);
        header.set_tc(is_cut);
        header.set_rcode(self.rcode);

        // The sizes of the four sections. The OPT record of EDNS counts as an additional one.
        let questions = u16::from(!query.question_bytes.is_empty());
        let answers = fitting.answers;
        let additional = fitting.additional + u16::from(query.edns != Edns::None);
        let counts = [questions, answers as u16, self.authority, additional];

        out.clear();
        out.extend_from_slice(header.as_slice());
        for count in &counts {
            out.extend_from_slice(&count.to_be_bytes());
        }
        out.extend_from_slice(query.question_bytes);
        out.extend_from_slice(&self.records[..fitting.bytes]);

        // Only the order changes. If the answer is cut, the same addresses remain each time.
        let answered = &mut out[query.records_offset()..];
        match query.rtype {
            Rtype::A => shuffle::<A_BYTES>(answered, answers, rng),
            Rtype::AAAA => shuffle::<AAAA_BYTES>(answered, answers, rng),
            _ => {}
        }

        push_opt(query, out);
        is_cut
    }

    /// Selects the records that fit into `room` bytes. The additional section is dropped first, as
    /// a whole, and then answers from the end.
    fn fit_into(&self, room: usize) -> FittingRecords {
        let mut fitting = FittingRecords {
            bytes: self.records.len(),
            answers: self.answer_ends.len(),
            additional: self.additional,
        };

        if fitting.bytes > room && fitting.additional > 0 {
            fitting.additional = 0;
            fitting.bytes = self.bytes_of_first_answers(fitting.answers);
        }
        if fitting.bytes > room {
            fitting.answers = self
                .answer_ends
                .partition_point(|end| usize::from(*end) <= room);
            fitting.bytes = self.bytes_of_first_answers(fitting.answers);
        }
        fitting
    }

    /// The bytes that the first `answers` records take.
    fn bytes_of_first_answers(&self, answers: usize) -> usize {
        match answers {
            0 => 0,
            _ => self.answer_ends[answers - 1].into(),
        }
    }

    /// Whether there are records of the wanted type.
    pub(super) fn has_records(&self) -> bool {
        !self.answer_ends.is_empty()
    }
}

/// A name compression pointer to the offset `to` in the message (RFC 1035, 4.1.4).
const fn pointer(to: usize) -> [u8; 2] {
    (0xC000 | to as u16).to_be_bytes()
}

/// Appends one resource record of class IN. `owner` is its encoded name.
fn push<D: ComposeRecordData>(records: &mut Vec<u8>, owner: &[u8], ttl: u32, data: &D) {
    records.extend_from_slice(owner);
    let Ok(()) = data.rtype().compose(records);
    let Ok(()) = Class::IN.compose(records);
    let Ok(()) = Ttl::from_secs(ttl).compose(records);
    let Ok(()) = data.compose_len_rdata(records);
}

/// Appends an A or AAAA record, by the version of the IP address.
fn push_address(records: &mut Vec<u8>, owner: &[u8], ttl: u32, ip: IpAddr) {
    match ip {
        IpAddr::V4(ip) => push(records, owner, ttl, &A::new(ip)),
        IpAddr::V6(ip) => push(records, owner, ttl, &Aaaa::new(ip)),
    }
}

/// Appends the OPT record if the query used EDNS. It announces this node's UDP size limit and EDNS
/// version 0.
fn push_opt(query: &DnsQuery<'_>, out: &mut Vec<u8>) {
    if query.edns == Edns::None {
        return;
    }
    let [high, low] = (UDP_BYTES as u16).to_be_bytes();
    // Together with the code in the header, 1 is BADVERS.
    let extended = u8::from(query.edns == Edns::Newer);
    out.extend_from_slice(&[0, 0, OPT_TYPE, high, low, extended, 0, 0, 0, 0, 0]);
}

/// The target of an instance's SRV record: its host name, or a name in the zone such as
/// `10-0-0-1-8080.i.nacos`.
fn target(endpoint: &DnsEndpoint, zone: &Zone) -> Name<Vec<u8>> {
    let mut name = Vec::with_capacity(64);
    match &endpoint.host {
        EndpointHost::Name(host) => {
            for label in host.split('.') {
                push_label(&mut name, label);
            }
            // The empty label of the root.
            name.push(0);
        }
        EndpointHost::Ip(ip) => {
            push_label(&mut name, &instance_label(*ip, endpoint.port));
            push_label(&mut name, INSTANCE);
            name.extend_from_slice(zone.name.as_slice());
        }
    }
    Name::from_octets(name).expect("the labels are short")
}

/// Appends a label with its length to an encoded name.
fn push_label(name: &mut Vec<u8>, label: &str) {
    name.push(label.len() as u8);
    name.extend_from_slice(label.as_bytes());
}

/// Puts the first `count` records in a random order. Each takes `BYTES`.
fn shuffle<const BYTES: usize>(records: &mut [u8], count: usize, rng: &mut Rng) {
    if let Some(some) = records.as_chunks_mut::<BYTES>().0.get_mut(..count) {
        rng.shuffle(some);
    }
}
