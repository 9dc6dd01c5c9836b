//! Decodes the request of a unary call, and builds its HTTP response.
//!
//! tonic's server cannot send a list that is compressed already, so unary calls do not use it
//! (`docs/design/pushes.md`). This follows the specification "gRPC over HTTP2".

use std::{convert::Infallible, io::Read as _};

use axum::body::{Bytes, HttpBody};
use flate2::bufread::GzDecoder;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::{
    HeaderMap, Response,
    body::Frame,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use prost::{DecodeError, Message as _, encoding};
use roster_model::limits;
use roster_wire::{
    BodyParts, Compression,
    envelope::{PREFIX_BYTES, write_message},
    proto::Payload,
};
use tonic::{Status, metadata::GRPC_CONTENT_TYPE};

use crate::nacos::grpc::status;

/// The header that names the compression of a call's messages, in one direction.
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The header that lists the compressions which its sender can decode.
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Field number of the metadata in a `Payload`.
pub(super) const METADATA_FIELD: u32 = 2;

/// The compression that the client of a call can decode, according to the `headers` of its request.
pub(super) fn accepted_compression(headers: &HeaderMap) -> Compression {
    Compression::accepted(
        headers
            .get_all(ACCEPT_ENCODING)
            .iter()
            .map(HeaderValue::as_bytes),
    )
}

/// Adds the header that allows compressed messages in a response, unless `compression` is none.
pub(super) fn announce_compression(headers: &mut HeaderMap, compression: Compression) {
    if compression == Compression::Gzip {
        headers.insert(ENCODING, GZIP);
    }
}

/// Decodes the first message of a request `body`. Fails with the status that Nacos sends if the
/// message is too long, incomplete or malformed, or if its compression is unknown.
pub(super) fn decode(headers: &HeaderMap, body: &Bytes) -> Result<Payload, Status> {
    let is_gzip = match headers.get(ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => false,
        Some(b"gzip") => true,
        Some(other) => return Err(status::unknown_compression(other)),
    };

    // The prefix has a flag for compression, and the length of the message.
    let ([flag, length @ ..], rest) = body
        .split_first_chunk::<PREFIX_BYTES>()
        .ok_or_else(status::unreadable)?;
    let length = u32::from_be_bytes(*length) as usize;
    if length > limits::MESSAGE_BYTES {
        return Err(status::too_large(Some(length)));
    }

    let message = rest.get(..length).ok_or_else(status::unreadable)?;
    let message = match flag {
        0 => body.slice_ref(message),
        1 if is_gzip => decompress(message)?,
        _ => return Err(status::unreadable()),
    };
    decode_payload(message)
}

/// Decodes the envelope of a message, and leaves the JSON in it as bytes. The sender is not known
/// yet, so the headers are limited: each takes twenty times the bytes that it may have on the wire.
fn decode_payload(message: Bytes) -> Result<Payload, Status> {
    if message.len() > limits::ENVELOPE_BYTES
        && metadata_bytes(&message).map_err(|_| status::unreadable())? > limits::ENVELOPE_BYTES
    {
        return Err(status::headers_too_large());
    }

    let payload = Payload::decode(message).map_err(|_| status::unreadable())?;
    if let Some(metadata) = &payload.metadata
        && metadata.headers.len() > limits::ENVELOPE_HEADERS
    {
        return Err(status::headers_too_large());
    }
    Ok(payload)
}

/// The bytes of the metadata in an encoded `Payload`. The field may be repeated, and a decoder
/// merges all its values.
fn metadata_bytes(mut message: &[u8]) -> Result<usize, DecodeError> {
    let mut bytes = 0;
    while !message.is_empty() {
        let (field, wire_type) = encoding::decode_key(&mut message)?;
        let before = message.len();
        encoding::skip_field(wire_type, field, &mut message, Default::default())?;
        if field == METADATA_FIELD {
            bytes += before - message.len();
        }
    }
    Ok(bytes)
}

/// Decompresses a message. Stops, and fails, as soon as the result exceeds the size limit.
fn decompress(message: &[u8]) -> Result<Bytes, Status> {
    let mut plain = Vec::new();
    let mut decoder = GzDecoder::new(message).take(limits::MESSAGE_BYTES as u64 + 1);
    decoder
        .read_to_end(&mut plain)
        .map_err(|_| status::unreadable())?;
    if plain.len() > limits::MESSAGE_BYTES {
        return Err(status::too_large(None));
    }
    Ok(plain.into())
}

/// The successful response to a unary call: one message of the class `kind`, and the status `OK`.
pub(super) fn response(
    kind: &str,
    body: &BodyParts,
    compression: Compression,
) -> Response<impl HttpBody<Data = Bytes, Error = Infallible> + use<>> {
    // A long list is not copied into the first frame. It follows in frames of its own.
    let mut first = Vec::new();
    let rest = write_message(&mut first, kind, "", body, compression);
    // The first byte of a gRPC message is its flag for compression.
    let is_compressed = first[0] == 1;

    let data = [Bytes::from(first)]
        .into_iter()
        .chain(rest.into_iter().flatten())
        .map(Frame::data);
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let frames = data.chain([Frame::trailers(trailers)]).map(Ok);

    let mut response = Response::new(StreamBody::new(stream::iter(frames)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    if is_compressed {
        announce_compression(response.headers_mut(), compression);
    }
    response
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;
    use roster_wire::envelope::payload;
    use tonic::Code;

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Bytes {
        [&[flag], &(message.len() as u32).to_be_bytes()[..], message]
            .concat()
            .into()
    }

    fn zipped(plain: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(plain).expect("in memory");
        encoder.finish().expect("in memory")
    }

    fn decoded(encoding: Option<&'static str>, body: &Bytes) -> Result<Payload, Code> {
        let headers = encoding
            .map(|name| (ENCODING, HeaderValue::from_static(name)))
            .into_iter()
            .collect();
        decode(&headers, body).map_err(|status| status.code())
    }

    #[test]
    fn a_request_may_be_compressed_if_its_header_says_so() {
        let request = payload("HealthCheckRequest", "{}");
        let plain = framed(0, &request.encode_to_vec());
        let compressed = framed(1, &zipped(&request.encode_to_vec()));
        for (encoding, body) in [
            (None, &plain),
            (Some("identity"), &plain),
            (Some("gzip"), &plain),
            (Some("gzip"), &compressed),
        ] {
            assert_eq!(
                decoded(encoding, body).as_ref(),
                Ok(&request),
                "{encoding:?}"
            );
        }
        assert_eq!(decoded(None, &compressed), Err(Code::Unknown));
        assert_eq!(decoded(Some("zstd"), &plain), Err(Code::Unimplemented));
    }

    #[test]
    fn headers_are_limited_however_long_the_body_is() {
        let with_headers = |count: usize, bytes: usize| {
            let mut request = payload("InstanceRequest", vec![b' '; 2 * limits::ENVELOPE_BYTES]);
            let headers = (0..count).map(|number| (number.to_string(), "x".repeat(bytes)));
            request.metadata.get_or_insert_default().headers = headers.collect();
            request.encode_to_vec()
        };
        let rejection = |message: &[u8]| decoded(None, &framed(0, message)).err();
        let rejected = Some(Code::ResourceExhausted);

        assert_eq!(
            rejection(&with_headers(limits::ENVELOPE_HEADERS, 500)),
            None
        );
        assert_eq!(
            rejection(&with_headers(limits::ENVELOPE_HEADERS + 1, 1)),
            rejected
        );
        assert_eq!(
            rejection(&with_headers(1, limits::ENVELOPE_BYTES)),
            rejected
        );

        let half = with_headers(1, limits::ENVELOPE_BYTES / 2);
        assert_eq!(rejection(&half), None);
        assert_eq!(rejection(&half.repeat(2)), rejected);
    }

    #[test]
    fn incomplete_and_oversized_requests_are_rejected() {
        let whole = framed(0, &payload("HealthCheckRequest", "{}").encode_to_vec());
        for end in 0..whole.len() {
            assert_eq!(
                decoded(None, &whole.slice(..end)),
                Err(Code::Unknown),
                "{end}"
            );
        }
        assert_eq!(
            decoded(Some("gzip"), &framed(1, b"no gzip")),
            Err(Code::Unknown)
        );
        let long = vec![0; limits::MESSAGE_BYTES + 1];
        assert_eq!(
            decoded(None, &framed(0, &long).slice(..100)),
            Err(Code::ResourceExhausted)
        );
        assert_eq!(
            decoded(Some("gzip"), &framed(1, &zipped(&long))),
            Err(Code::ResourceExhausted)
        );
    }
}
