//! Network code that nodes, bridges, commands and test clients share. It knows nothing of the registry.
//!
//! - `grpc.rs`: the generated clients and servers of all gRPC services.
//! - `nacos.rs`: the client's side of the Nacos gRPC handshake.
//! - `http.rs`: the settings that all HTTP clients share.
//! - `tls/` loads certificates.

pub mod grpc;
pub mod http;
pub mod nacos;
mod refused;
pub mod tls;

pub use refused::is_refused;
