//! The protocols. Each one only translates: requests into inputs of the engine or calls of `ops`, and results into responses.
//!
//! - `nacos/` serves Nacos clients over gRPC, HTTP and UDP. To follow a registration, start at `nacos/grpc/request.rs`.
//! - `native/` is Roster's own API below `/roster/v1`, for the command line and the console. `native/routes.rs` lists it.
//! - `http/` has what all HTTP routes share. `http/router.rs` takes a request from its route to its response.
//! - `xds/` and `dns/` serve programs without a Nacos client.

pub mod dns;
pub mod http;
pub mod nacos;
mod native;
pub mod xds;
