//! The gRPC service between the members: its client and its server.

mod append_stream;
pub(super) mod client_pool;
pub(super) mod network;
pub(super) mod service;
