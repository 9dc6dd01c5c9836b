//! Parses DNS queries, with the size limit that their senders announce (EDNS).

use domain::base::{
    Header, Message, Name, Rtype,
    iana::{Class, Opcode, Rcode},
    name::{ToLabelIter as _, ToName as _},
};

/// Length of the header of a message.
pub(super) const HEADER_BYTES: usize = 12;
/// Length of the OPT record that each answer to a query with EDNS has.
pub(super) const OPT_BYTES: usize = 11;
/// The largest answer over UDP, whatever the client takes. Larger datagrams may be lost in
/// fragments.
pub(super) const UDP_BYTES: usize = 1_232;
/// The largest answer over UDP for a client that names no size.
const PLAIN_BYTES: usize = 512;
/// The largest answer over TCP.
pub(super) const TCP_BYTES: usize = 65_535;
/// The longest name in its encoded form.
const NAME: usize = 255;

/// How a query arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsTransport {
    /// As a datagram. Long answers are cut, and the client asks again over TCP.
    Udp,
    /// On a connection.
    Tcp,
}

/// EDNS of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edns {
    None,
    Version0,
    /// Only version 0 exists.
    Newer,
}

/// A query. It may still be one that gets an error.
#[derive(Clone, Copy, Debug)]
pub(super) struct DnsQuery<'a> {
    /// The header of the message.
    header: Header,
    /// The query as it was sent: name, type and class. Empty if there is none that can be read.
    pub(super) question_bytes: &'a [u8],
    pub(super) rtype: Rtype,
    pub(super) edns: Edns,
    /// The size of the largest answer, without the OPT record.
    pub(super) max_bytes: usize,
    /// The error code to answer with. `None` for a valid query.
    pub(super) fault: Option<Rcode>,
}

impl<'a> DnsQuery<'a> {
    /// Parses a message. An invalid query gets a `fault`. `None` if the message must not be
    /// answered: it is too short for a header, or is itself a response.
    pub(super) fn read(bytes: &'a [u8], transport: DnsTransport) -> Option<Self> {
        let message = Message::from_slice(bytes).ok()?;
        let header = message.header();
        if header.qr() {
            // An answer to an answer could go on forever.
            return None;
        }

        // The query counts as malformed until its question has been read.
        let mut query = Self {
            header,
            question_bytes: &[],
            rtype: Rtype::ANY,
            edns: Edns::None,
            max_bytes: PLAIN_BYTES,
            fault: Some(Rcode::FORMERR),
        };
        if header.opcode() != Opcode::QUERY {
            query.fault = Some(Rcode::NOTIMP);
            return Some(query);
        }

        let Ok(asked) = message.sole_question() else {
            return Some(query);
        };
        // The name is followed by two bytes each for the type and the class.
        let end = HEADER_BYTES + usize::from(asked.qname().compose_len()) + 4;
        // The answer copies the question's bytes, so the name must be spelled out right after the
        // header. `as_flat_slice` alone does not prove that: in version 0.12.3 of the crate
        // `domain` it also accepts a name that is only a compression pointer.
        let is_in_place = asked
            .qname()
            .as_flat_slice()
            .is_some_and(|name| bytes[HEADER_BYTES..].starts_with(name));
        if !is_in_place || end > bytes.len() {
            return Some(query);
        }

        query.question_bytes = &bytes[HEADER_BYTES..end];
        query.rtype = asked.qtype();
        query.fault = match asked.qclass() {
            Class::IN | Class::ANY => None,
            _ => Some(Rcode::REFUSED),
        };
        query.read_size_limit(message, transport);
        Some(query)
    }

    /// Reads the version of EDNS, and works out how long the answer may be.
    fn read_size_limit(&mut self, message: &Message<[u8]>, transport: DnsTransport) {
        let mut announced = PLAIN_BYTES;
        if let Some(opt) = message.opt() {
            announced = opt.udp_payload_size().into();
            self.edns = match opt.version() {
                0 => Edns::Version0,
                _ => Edns::Newer,
            };
        }

        self.max_bytes = match transport {
            DnsTransport::Udp => announced.clamp(PLAIN_BYTES, UDP_BYTES),
            DnsTransport::Tcp => TCP_BYTES,
        };
        if self.edns != Edns::None {
            self.max_bytes -= OPT_BYTES;
        }
    }

    /// The queried name as it was sent: in the encoding of DNS, and in its original case. Empty if
    /// the query is unreadable.
    pub(super) fn name(&self) -> &'a [u8] {
        &self.question_bytes[..self.question_bytes.len().saturating_sub(4)]
    }

    /// The queried name as people write it, for the log. Empty if the query is unreadable.
    pub(super) fn dotted_name(&self) -> String {
        match Name::from_slice(self.name()) {
            Ok(name) => name.to_string(),
            Err(_) => String::new(),
        }
    }

    /// The byte offset in the response at which its records begin, after the header and the
    /// repeated question.
    pub(super) fn records_offset(&self) -> usize {
        HEADER_BYTES + self.question_bytes.len()
    }

    /// Starts the header of the response. It repeats the query's id, opcode and RD flag, and the
    /// caller adds the response code.
    pub(super) fn reply(&self) -> Header {
        let mut header = Header::new();
        header.set_id(self.header.id());
        header.set_opcode(self.header.opcode());
        header.set_rd(self.header.rd());
        header.set_qr(true);
        header
    }
}

/// A name in its encoded form, in lower case. Equal names are equal here.
#[derive(Clone, Copy)]
pub(super) struct LowercaseName {
    bytes: [u8; NAME],
    length: usize,
}

impl LowercaseName {
    /// Copies the queried name in lower case, as the key for the cache.
    pub(super) fn of(query: &DnsQuery<'_>) -> Self {
        // A name that can be read is never longer than NAME.
        let name = query.name();
        let mut bytes = [0; NAME];
        let length = name.len();
        bytes[..length].copy_from_slice(name);
        // The lengths of labels are below 64, so they are no letters.
        bytes[..length].make_ascii_lowercase();
        Self { bytes, length }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Splits the part of this name in front of `zone` into its labels, such as `orders` and
    /// `service` for `orders.service.nacos`. `zone` is an encoded name in lower case. `None` if
    /// this name is not in the zone.
    pub(super) fn labels_in(&self, zone: &[u8]) -> Option<Vec<&[u8]>> {
        let mut rest = self.as_bytes();
        let mut labels = Vec::new();
        while rest != zone {
            let length = usize::from(*rest.first()?);
            // The root is the last label.
            if length == 0 {
                return None;
            }
            labels.push(rest.get(1..=length)?);
            rest = &rest[length + 1..];
        }
        Some(labels)
    }
}
