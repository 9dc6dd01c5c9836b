//! The protobuf messages of all protocols, generated from `proto/`. Their gRPC services are in
//! `roster_net::grpc`.

#![allow(missing_docs, clippy::large_enum_variant)]
#![expect(
    clippy::disallowed_types,
    reason = "prost generates hash maps, but the messages of the engine have none"
)]

include!("../../proto/generated/messages/proto.rs");

pub use self::{
    envoy::service::discovery::v3 as xds,
    roster::{operator::v1 as operator, peer::v1 as peer, raft::v1 as raft, watch::v1 as watch},
};
