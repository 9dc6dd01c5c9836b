//! The Nacos protocol: gRPC for clients 2.x and 3.x, the HTTP APIs v1 to v3, and UDP pushes for
//! clients 1.x.

pub(crate) mod grpc;
pub(crate) mod http;
pub mod udp;
