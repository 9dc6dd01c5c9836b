//! The protocols. Each one only translates: requests into inputs of the engine or calls of `ops`,
//! and results into responses.
//!
//! Follow one request: a Nacos SDK registers an ephemeral instance over gRPC. The server hands the
//! call to [`router::Grpc::call`], which reads the message and reserves memory for it.
//! `UnaryService::request` authenticates the sender by the token in the payload. The JSON body is
//! decoded, and the permission check turns it into an `Authorized` request, without which no
//! handler runs. `UnaryService::perform` makes it an input of the engine, and encodes the reply as
//! the response that Nacos would send. Replication and the pushes to subscribers follow later, and
//! are decided by the engine. A registration over HTTP ends as the same kind of input, but is first
//! forwarded to the node that is responsible for its `ip:port`.
//!
//! A module uses only those below it in this list.
//!
//! - `router/` takes each request to its protocol.
//! - `nacos/` serves Nacos clients over gRPC, HTTP and UDP. To follow a registration, start at
//!   `nacos/grpc/request.rs`.
//! - `xds/`, `dns/` and `watch_grpc.rs` serve programs without a Nacos client. `pages/` has the
//!   public pages.
//! - `http/` has what all HTTP routes share, and `watcher.rs` what the watches over gRPC share.
//!
//! The handlers of Roster's own API below `/roster/v1` are in `roster-native-api`, which builds on
//! `http/`. The server passes their routes to [`router::http_routes`].

pub mod dns;
pub mod http;
pub mod nacos;
mod pages;
pub mod router;
mod watch_grpc;
mod watcher;
pub mod xds;

roster_model::catalog!("api");
