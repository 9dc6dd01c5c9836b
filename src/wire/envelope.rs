//! Wraps JSON messages in the protobuf message of the Nacos gRPC protocol, and unwraps them.

use bytes::Bytes;

use crate::proto::{Metadata, Payload, google::protobuf::Any};

/// Wraps a JSON body in the protobuf message of the Nacos gRPC protocol. `kind` is its class name, such as
/// `InstanceResponse`.
pub fn payload(kind: &str, body: impl Into<Bytes>) -> Payload {
    Payload {
        metadata: Some(Metadata { r#type: kind.to_owned(), ..Metadata::default() }),
        body: Some(Any { type_url: String::new(), value: body.into() }),
    }
}

/// Unwraps a message of the Nacos gRPC protocol into its class name and its JSON body. Each is empty if it is missing.
pub fn open(payload: Payload) -> (String, Bytes) {
    let kind = payload.metadata.map(|metadata| metadata.r#type).unwrap_or_default();
    (kind, payload.body.map(|body| body.value).unwrap_or_default())
}
