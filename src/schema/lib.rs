//! The endpoints of the native API (`/roster/v1`), with their parameters and bodies. The handlers,
//! the web console and the commands all use these declarations, and the OpenAPI description is
//! derived from them, with the doc comments of the bodies.
//!
//! Follow a drain. [`endpoints::DRAIN_INSTANCE`] says that it takes a [`DrainRequest`], and returns
//! a [`DrainResponse`]. `roster instance drain` calls that endpoint, and the route table in
//! `roster-native-api` gives it a handler. Neither compiles with other types. If the node rejects,
//! the command gets an [`ErrorResponse`], and reads its [`ErrorCode`].
//!
//! Start in `endpoints.rs`. `params.rs` has the queries, and the files named by topic have the
//! bodies. `endpoint.rs` and `query.rs` encode and decode them.
//!
//! Each response is an object, so that it can get further members. A list with pages takes `limit`
//! and `after`, and has `next`. `docs/reference/openapi.json` is a snapshot of the description, in
//! which each change of the API shows.
//!
//! The API only grows, so a command works with the nodes of later releases. A rolling upgrade also
//! runs `status`, `health` and `cluster ok-to-stop` against older nodes, so a new member of their
//! responses must be optional.
//!
//! A few responses are records that other crates store or send between nodes, such as
//! `OriginStatus`. These derive their schemas where they are defined.

mod access;
mod cluster;
mod configs;
mod diagnostics;
mod endpoint;
pub mod endpoints;
mod error;
mod health;
mod hosts;
mod instances;
mod open_enum;
mod origins;
mod params;
mod plans;
mod query;
mod rollouts;
mod services;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::{
    access::*, cluster::*, configs::*, diagnostics::*, endpoint::*, error::*, health::*, hosts::*,
    instances::*, open_enum::*, origins::*, params::*, plans::*, query::*, rollouts::*,
    services::*,
};

/// The name and the value of the header with which tools for people ask a node to reject what is
/// probably a mistake.
pub const STRICT_HANDLING: (&str, &str) = ("prefer", "handling=strict");

/// Confirms a request that has no result. It does not say whether anything was different before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeResponse {}

/// The response to a change that has no other result.
pub const CHANGED: ChangeResponse = ChangeResponse {};
