//! The protocols. Each one only translates: requests into inputs of the engine or calls of `ops`, and results into responses.
//!
//! `nacos/` serves Nacos clients, `native/` is Roster's own API, and `http/` has what their HTTP routes share. `xds/` and `dns/`
//! serve programs without a Nacos client. `console/` is the web console.

pub mod console;
pub mod dns;
pub mod http;
pub mod nacos;
pub(crate) mod native;
pub mod xds;
