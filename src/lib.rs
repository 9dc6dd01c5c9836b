//! Roster, a service registry that speaks the Nacos naming protocol. Start reading at `ARCHITECTURE.md`.

// `println!` and `eprintln!` panic when the pipe is closed. Use `terminal` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

// Some files are tests of this crate and of `tests/`.
#[cfg(test)]
extern crate self as roster;

pub mod api;
pub mod auth;
#[cfg(feature = "load")]
pub mod bench;
pub mod bridge;
pub mod chaos;
pub mod cli;
pub mod cluster;
pub mod engine;
pub mod model;
pub mod ops;
pub mod runtime;
pub mod server;
pub mod wire;

pub mod proto {
    //! Generated from `proto/`: the messages of the Nacos gRPC protocol and the messages between nodes.
    #![allow(non_camel_case_types, missing_docs, clippy::large_enum_variant)]
    include!("../proto/generated/proto.rs");
    pub use self::roster::{operator::v1 as operator, peer::v1 as peer, raft::v1 as raft, watch::v1 as watch};
    pub use envoy::service::discovery::v3 as xds;
}
