//! Reads the message of a unary request, and reserves memory for its bytes as they arrive.
//!
//! If there is not enough memory, the rest is read and dropped, and the handler gets an empty
//! message of the same type instead. So the client gets an error with the response type that it
//! expects.

use axum::body::Bytes;
use bytes::BytesMut;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::{Message, encoding};
use roster_model::limits;
use roster_runtime::{
    QuotaKey,
    connection::{BudgetError, Connection, Reservation},
};
use roster_wire::{
    RequestType,
    envelope::PREFIX_BYTES,
    proto::{Metadata, Payload},
};

use crate::nacos::grpc::{NacosGrpc, authorization::credentials, codec::METADATA_FIELD};

/// A compressed message unfolds to at most so many times its length (the limit of DEFLATE).
const INFLATION: usize = 1_032;

impl NacosGrpc {
    /// Reads a unary request's message, with its gRPC prefix, and returns it with its memory
    /// reservation. If the budget is used up, returns a message without a body and the error. Stops
    /// reading a message that exceeds the size limit.
    pub(crate) async fn read_message(
        &self,
        mut body: Incoming,
        connection: &Connection,
    ) -> hyper::Result<(Bytes, Result<Reservation, BudgetError>)> {
        let mut reservation = Reservation::default();
        // Grows the reservation to `bytes`. The token in the part of the message that has
        // `arrived` decides whose memory quota is charged.
        let mut reserve = |arrived: &[u8], bytes: usize| {
            self.reserve_for_message(&mut reservation, connection, arrived, bytes)
        };

        let mut message = BytesMut::new();
        let mut budget_check = Ok(());
        while !is_too_long(&message)
            && let Some(frame) = body.frame().await
        {
            // Once the budget is used up, the remaining frames are dropped.
            if let Ok(data) = frame?.into_data()
                && budget_check.is_ok()
            {
                message.extend_from_slice(&data);
                budget_check = reserve(&message, message.len());
                if budget_check.is_err() {
                    // Keep only the request's type, which the rejection needs.
                    message = placeholder_message(peek_metadata(&message).r#type).into();
                }
            }
        }

        // The first byte is the flag for compression. Reserve what the message may unfold to.
        let is_compressed = message.first() == Some(&1);
        if is_compressed {
            let inflated = limits::MESSAGE_BYTES.min(message.len() * INFLATION);
            if let Err(error) = reserve(&message, inflated) {
                return Ok((placeholder_message(String::new()), Err(error)));
            }
        }
        Ok((message.freeze(), budget_check.map(|()| reservation)))
    }

    /// Grows `reservation` to `bytes`, at the expense of the sender of `message`.
    fn reserve_for_message(
        &self,
        reservation: &mut Reservation,
        connection: &Connection,
        message: &[u8],
        bytes: usize,
    ) -> Result<(), BudgetError> {
        connection.reserve_memory(reservation, || self.quota_key(message, connection), bytes)
    }

    /// The caller whose memory quota pays for the message that starts with these bytes. Without a
    /// valid token in them, that is the user of the connection's last session, if any.
    fn quota_key(&self, begin: &[u8], connection: &Connection) -> QuotaKey {
        let metadata = peek_metadata(begin);
        let login = credentials(RequestType::of(&metadata.r#type), Some(&metadata.headers));
        let address = connection.peer().ip();
        let quota_key = self
            .authorizer
            .authenticate_token(login, address)
            .quota_key();
        match (quota_key, connection.login().sessions.last()) {
            (QuotaKey::Anonymous(_), Some(session)) => QuotaKey::of(&session.user, address),
            (quota_key, _) => quota_key,
        }
    }
}

/// Whether the gRPC message that starts with these bytes exceeds `limits::MESSAGE_BYTES`, by the
/// length in its prefix or by the bytes received so far.
fn is_too_long(begin: &[u8]) -> bool {
    begin
        .split_first_chunk::<PREFIX_BYTES>()
        .is_some_and(|([_, length @ ..], rest)| {
            rest.len().max(u32::from_be_bytes(*length) as usize) > limits::MESSAGE_BYTES
        })
}

/// Decodes the Nacos metadata (request type and headers) from the first bytes of a gRPC message,
/// before the rest has arrived. Empty if it is incomplete or too long, or is not the first field,
/// where all clients write it.
fn peek_metadata(begin: &[u8]) -> Metadata {
    let read = || {
        let mut rest = begin.get(PREFIX_BYTES..)?;
        let (field, _) = encoding::decode_key(&mut rest).ok()?;
        let length = encoding::decode_varint(&mut rest).ok()? as usize;
        if field != METADATA_FIELD || length > limits::ENVELOPE_BYTES {
            return None;
        }
        Metadata::decode(rest.get(..length)?).ok()
    };
    read().unwrap_or_default()
}

/// Encodes a gRPC message with the Nacos request type `kind` and no body. It replaces a request for
/// which there is no memory, so that the rejection can still have the response type that the client
/// expects.
fn placeholder_message(kind: String) -> Bytes {
    let payload = Payload {
        metadata: Some(Metadata {
            r#type: kind,
            ..Metadata::default()
        }),
        body: None,
    };
    let length = payload.encoded_len() as u32;
    [&[0], &length.to_be_bytes()[..], &payload.encode_to_vec()]
        .concat()
        .into()
}

#[cfg(test)]
mod tests {
    use roster_wire::envelope::payload;

    use super::*;

    #[test]
    fn a_message_is_known_by_its_beginning() {
        let message = payload("InstanceRequest", vec![b' '; 100_000]).encode_to_vec();
        let whole = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
        assert_eq!(peek_metadata(&whole[..1_000]).r#type, "InstanceRequest");
        for cut in 0..24 {
            assert_eq!(peek_metadata(&whole[..cut]).r#type, "");
        }
        assert!(is_too_long(&[0, 1, 0, 0, 0]) && !is_too_long(&whole));
        assert_eq!(peek_metadata(&placeholder_message("x".into())).r#type, "x");
    }
}
