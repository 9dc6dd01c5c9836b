//! The clients and servers of all gRPC services, generated from `proto/`. Their messages are in
//! [`roster_wire::proto`].

#![allow(missing_docs, non_camel_case_types)]

include!("../../proto/generated/services/_.rs");
include!("../../proto/generated/services/envoy.service.discovery.v3.rs");
include!("../../proto/generated/services/roster.operator.v1.rs");
include!("../../proto/generated/services/roster.peer.v1.rs");
include!("../../proto/generated/services/roster.raft.v1.rs");
include!("../../proto/generated/services/roster.watch.v1.rs");
