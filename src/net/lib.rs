//! Network code that nodes, bridges, commands and test clients share. It knows nothing of the
//! registry.
//!
//! Follow a bridge that subscribes to a service of a Nacos server. The bridge opens an HTTP/2
//! connection, with the CAs that `tls/` has loaded if the server uses TLS.
//! [`nacos::NacosChannel::handshake`] sets the connection up as an SDK would.
//! [`nacos::NacosChannel::send`] wraps the JSON of the request in protobuf, and sends it with the
//! generated gRPC client. From then on a task acknowledges each push of the server, and passes it
//! to the bridge's callback.
//!
//! - `channel.rs` opens gRPC channels.
//! - `grpc.rs`: the generated clients and servers of all gRPC services.
//! - `nacos.rs`: the client's side of the Nacos gRPC handshake.
//! - `http.rs`: the settings that all HTTP clients share.
//! - `tls/` loads certificates.

pub mod channel;
pub mod grpc;
pub mod http;
pub mod nacos;
mod refused;
pub mod tls;

pub use refused::is_refused;
