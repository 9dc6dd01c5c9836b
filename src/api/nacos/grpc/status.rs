//! The few errors that Nacos reports as a gRPC status, with the same codes and texts.

use roster_engine::node::NodeError;
use roster_model::limits;
use tonic::{Status, metadata::MetadataValue};

/// The `UNIMPLEMENTED` status for a path that is no gRPC method of this server.
pub(crate) fn method_not_found(path: &str) -> Status {
    Status::unimplemented(format!(
        "Method not found: {}",
        path.trim_start_matches('/')
    ))
}

/// The `UNKNOWN` status with which Nacos answers a gRPC message that cannot be read or decoded.
pub(crate) fn unreadable() -> Status {
    Status::unknown("Application error processing RPC")
}

/// The `UNAVAILABLE` status for a client that this node does not take, so that it tries another.
/// Anybody may ask, so the text does not say what is wrong with the node.
pub(crate) fn not_serving(error: &NodeError) -> Status {
    Status::unavailable(match error {
        NodeError::Recovering => "the node is loading",
        _ => "the node does not serve; its log and `roster doctor` say why",
    })
}

/// The `RESOURCE_EXHAUSTED` status for a message above the size limit. `bytes` is its length, if
/// that is known.
pub(crate) fn too_large(bytes: Option<usize>) -> Status {
    let size = bytes.map_or(String::new(), |bytes| format!(": {bytes}"));
    Status::resource_exhausted(format!(
        "gRPC message exceeds maximum size {}{size}",
        limits::MESSAGE_BYTES
    ))
}

/// The `RESOURCE_EXHAUSTED` status for a message with too many or too long headers. Nacos has no
/// such limit.
pub(crate) fn headers_too_large() -> Status {
    Status::resource_exhausted(format!(
        "a message may have {} headers with {} bytes together",
        limits::ENVELOPE_HEADERS,
        limits::ENVELOPE_BYTES
    ))
}

/// The `UNIMPLEMENTED` status for a request whose `grpc-encoding` is `name`. As gRPC requires, it
/// says what is supported.
pub(crate) fn unknown_compression(name: &[u8]) -> Status {
    let name = name.escape_ascii();
    let mut status = Status::unimplemented(format!(
        "The compression '{name}' is not supported. Use gzip or none"
    ));
    status.metadata_mut().insert(
        "grpc-accept-encoding",
        MetadataValue::from_static("gzip,identity"),
    );
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_message_is_rejected_in_the_words_of_nacos() {
        assert_eq!(
            too_large(Some(10_485_761)).message(),
            "gRPC message exceeds maximum size 10485760: 10485761"
        );
    }
}
