//! Takes each request to its protocol. This is the only module that knows all protocols.

mod grpc;
mod http;

pub use grpc::Grpc;
pub use http::{http_router, http_routes};
