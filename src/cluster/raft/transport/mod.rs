//! The client side of the gRPC service between the members.

mod append_stream;
pub(super) mod client_pool;
pub(super) mod network;
pub(super) mod poller;
pub(super) mod signals;
