//! Wraps JSON messages in the protobuf message of the Nacos gRPC protocol, and unwraps them.
//!
//! Clients use [`payload`] and [`open`] with the codec of tonic. The server uses [`write_message`],
//! because that codec would copy and compress a shared instance list again for each client.

use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use serde::Serialize;

use crate::{
    Body, CompressedJson, Compression, EncodedContent, EncodedList,
    proto::{Metadata, Payload, google::protobuf::Any},
    response::json,
};

/// Wraps a JSON body in the protobuf message of the Nacos gRPC protocol. `kind` is its class name,
/// such as `InstanceResponse`.
pub fn payload(kind: &str, body: impl Into<Bytes>) -> Payload {
    Payload {
        metadata: Some(Metadata {
            r#type: kind.to_owned(),
            ..Metadata::default()
        }),
        body: Some(Any {
            type_url: String::new(),
            value: body.into(),
        }),
    }
}

/// Unwraps a message of the Nacos gRPC protocol into its class name and its JSON body. Each is
/// empty if it is missing.
pub fn open(payload: Payload) -> (String, Bytes) {
    let kind = payload
        .metadata
        .map(|metadata| metadata.r#type)
        .unwrap_or_default();
    (
        kind,
        payload.body.map(|body| body.value).unwrap_or_default(),
    )
}

/// The length of the prefix of a gRPC message: a byte that says whether it is compressed, and its
/// length.
pub const PREFIX_BYTES: usize = 5;
/// A list up to this length is copied into its message. For a longer one, separate frames cost
/// less than a copy.
pub const COPIED_LIST_BYTES: usize = 16 * 1024;
/// A list is sent compressed only if that saves so many bytes. It is more than gzip adds around the
/// list, so a message that is within a client's limit without compression is also within it with
/// compression.
const MIN_SAVED_BYTES: usize = 256;

// The numbers of the fields in `proto/nacos.proto`.
const PAYLOAD_METADATA: u32 = 2;
const PAYLOAD_BODY: u32 = 3;
const METADATA_TYPE: u32 = 3;
const METADATA_CLIENT_IP: u32 = 8;
const ANY_VALUE: u32 = 2;

/// The JSON of a message from the server, in three parts. If it has an instance list or the content
/// of a config, that is the middle part, which all clients share without a copy.
#[derive(Debug, Default)]
pub struct BodyParts {
    head: Bytes,
    middle: Bytes,
    /// Whether a cache has counted the memory of the middle part, for as long as anybody uses it.
    is_counted: bool,
    compressed: Option<Arc<CompressedJson>>,
    tail: &'static [u8],
}

impl From<Body> for BodyParts {
    fn from(head: Body) -> Self {
        Self {
            head,
            ..Self::default()
        }
    }
}

impl From<EncodedContent> for BodyParts {
    fn from(content: EncodedContent) -> Self {
        Self {
            middle: content.bytes,
            is_counted: content.is_counted,
            compressed: content.compressed,
            ..Self::default()
        }
    }
}

impl BodyParts {
    /// The JSON that consists of `head`, the hosts of `list`, and `tail`.
    pub(crate) fn around(head: Vec<u8>, list: &EncodedList, tail: &'static [u8]) -> Self {
        Self {
            head: head.into(),
            middle: list.hosts.clone(),
            is_counted: false,
            compressed: list.compressed.clone(),
            tail,
        }
    }

    /// The JSON object `members`, with the JSON string `content` as its last member.
    pub fn with_content(members: &impl Serialize, content: EncodedContent) -> Self {
        let object = json(members);
        let without_brace = &object[..object.len() - 1];
        Self {
            head: [without_brace, br#","content":"#].concat().into(),
            tail: b"}",
            ..content.into()
        }
    }

    /// The bytes that a cache has counted already. They cost the client no memory of its own.
    pub fn counted_bytes(&self) -> usize {
        if self.is_counted {
            self.middle.len()
        } else {
            0
        }
    }

    /// The length of the JSON without compression, which is what all size limits count.
    pub fn plain_bytes(&self) -> usize {
        self.head.len() + self.middle.len() + self.tail.len()
    }

    /// The whole JSON in one buffer.
    pub fn concat(&self) -> Vec<u8> {
        [&self.head, &self.middle, self.tail].concat()
    }

    /// The three parts of the JSON in their order, without compression and without a copy.
    pub fn into_plain(self) -> [Bytes; 3] {
        [self.head, self.middle, Bytes::from_static(self.tail)]
    }
}

/// Appends a gRPC message with its prefix to `out`. `kind` is its class name, and `sender` the IP
/// address of this node, or empty. The message is compressed if `compression` allows it and its
/// list was compressed before.
///
/// A long list is not copied. Then the rest of the message is returned, as the list and what
/// follows it, and the caller must send both after `out`.
#[must_use]
pub fn write_message(
    out: &mut Vec<u8>,
    kind: &str,
    sender: &str,
    body: &BodyParts,
    compression: Compression,
) -> Option<[Bytes; 2]> {
    // Use the compressed list if the client accepts it, and it saves enough.
    let mut compressed: Option<&CompressedJson> = None;
    let mut list = &body.middle;
    if compression == Compression::Gzip
        && let Some(candidate) = body.compressed.as_deref()
        && candidate.blocks().len() + MIN_SAVED_BYTES <= candidate.plain().len()
    {
        compressed = Some(candidate);
        list = candidate.blocks();
    }

    let is_copied = list.len() <= COPIED_LIST_BYTES;
    let copied_bytes = if is_copied { list.len() } else { 0 };
    // The constant is room for the protobuf keys and lengths, and for the header and the trailer of
    // gzip.
    out.reserve(96 + kind.len() + sender.len() + body.head.len() + copied_bytes);

    // Leave room for the prefix of gRPC, and write all that comes before the list.
    let prefix = out.len();
    let start = prefix + PREFIX_BYTES;
    out.resize(start, 0);
    write_payload_head(out, kind, sender, body.plain_bytes());
    out.extend_from_slice(&body.head);

    // With a compressed list, the head and the tail must become part of its gzip stream.
    let tail = match compressed {
        None => Bytes::from_static(body.tail),
        Some(compressed) => {
            let (before, after) = compressed.surround(&out[start..], body.tail);
            out.truncate(start);
            out.extend_from_slice(&before);
            after.into()
        }
    };

    // The prefix is a flag for compression, and the length of the message.
    let length = out.len() - start + list.len() + tail.len();
    out[prefix] = u8::from(compressed.is_some());
    out[prefix + 1..start].copy_from_slice(&(length as u32).to_be_bytes());

    if !is_copied {
        return Some([list.clone(), tail]);
    }
    out.extend_from_slice(list);
    out.extend_from_slice(&tail);
    None
}

/// Appends the protobuf encoding of a [`Payload`], up to where its JSON of `json_bytes` begins.
fn write_payload_head(out: &mut Vec<u8>, kind: &str, sender: &str, json_bytes: usize) {
    // Protobuf leaves out empty texts.
    let texts = [(METADATA_TYPE, kind), (METADATA_CLIENT_IP, sender)]
        .into_iter()
        .filter(|(_, text)| !text.is_empty());
    let metadata_bytes = texts.clone().map(|(_, text)| field_bytes(text.len())).sum();
    begin_field(out, PAYLOAD_METADATA, metadata_bytes);
    for (number, text) in texts {
        begin_field(out, number, text.len());
        out.extend_from_slice(text.as_bytes());
    }

    begin_field(out, PAYLOAD_BODY, field_bytes(json_bytes));
    begin_field(out, ANY_VALUE, json_bytes);
}

/// The encoded size of a protobuf field with so many `bytes` of content, and a key of one byte.
fn field_bytes(bytes: usize) -> usize {
    1 + encoded_len_varint(bytes as u64) + bytes
}

/// Writes the key and the length of a protobuf field. Its content must follow.
fn begin_field(out: &mut Vec<u8>, number: u32, bytes: usize) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes as u64, out);
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::GzDecoder;
    use prost::Message as _;

    use super::*;

    #[test]
    fn messages_are_what_prost_would_write_with_or_without_gzip() {
        for (length, compression, sender) in [
            (0, Compression::Gzip, ""),
            (100, Compression::Gzip, "10.0.0.1"),
            (COPIED_LIST_BYTES, Compression::None, "10.0.0.1"),
            (COPIED_LIST_BYTES, Compression::Gzip, ""),
            (COPIED_LIST_BYTES + 1, Compression::None, ""),
            (300_000, Compression::Gzip, "::1"),
        ] {
            let hosts: Bytes = (0_u64..)
                .flat_map(|number| number.pow(3).to_string().into_bytes())
                .take(length)
                .collect();
            let compressed = Some(Arc::new(CompressedJson::new(&hosts, None)));
            let body = BodyParts {
                head: Bytes::from_static(b"{"),
                middle: hosts,
                is_counted: false,
                compressed,
                tail: b"}",
            };
            let mut expected = payload("Kind", body.concat());
            expected.metadata.get_or_insert_default().client_ip = sender.to_owned();

            let mut out = b"earlier".to_vec();
            let rest = write_message(&mut out, "Kind", sender, &body, compression);
            out.extend(rest.into_iter().flatten().flatten());
            let framed = out.strip_prefix(b"earlier").expect("earlier messages stay");
            let ([flag, announced @ ..], message) = framed
                .split_first_chunk::<PREFIX_BYTES>()
                .expect("a prefix");
            assert_eq!(u32::from_be_bytes(*announced) as usize, message.len());
            assert_eq!(
                *flag == 1,
                compression == Compression::Gzip && length > 100,
                "{length} {compression:?}"
            );
            let mut plain = message.to_vec();
            if *flag == 1 {
                plain.clear();
                GzDecoder::new(message)
                    .read_to_end(&mut plain)
                    .expect("valid gzip");
            }
            assert!(
                plain == expected.encode_to_vec(),
                "{length} {compression:?}"
            );
        }
    }
}
