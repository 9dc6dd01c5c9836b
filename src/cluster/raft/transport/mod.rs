//! The gRPC service between the members: its client, its server and its encodings.

mod append_stream;
pub(super) mod client_pool;
pub(super) mod codec;
pub(super) mod network;
pub(super) mod service;
