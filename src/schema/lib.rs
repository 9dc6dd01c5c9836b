//! The bodies of the native API (`/roster/v1`). The handlers, the web console and the commands all
//! use these types, and the OpenAPI description is derived from them, with their doc comments.
//!
//! Follow a drain. `roster instance drain` fills in a [`DrainRequest`] and posts it. The route
//! table in `roster-api` names that type and [`DrainResponse`], so the compiler checks that the
//! handler takes the one and returns the other. If the node refuses, the command gets an
//! [`ErrorResponse`], and reads its [`ErrorCode`].
//!
//! The API only grows. A new member of a response needs `#[serde(default)]` or an `Option`, so that
//! the commands still work with a node of the previous release. Leave a new member out of a request
//! unless it is set, because an older node refuses it.
//!
//! A few responses are records that other crates store or send between nodes, such as
//! `OriginStatus`. These derive their schemas where they are defined.

mod access;
mod cluster;
mod configs;
mod diagnostics;
mod error;
mod instances;
mod origins;
mod services;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::{
    access::*, cluster::*, configs::*, diagnostics::*, error::*, instances::*, origins::*,
    services::*,
};

/// Confirms a change that has no other result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeResponse {
    /// Always true.
    pub changed: bool,
}

/// The response to a change that has no other result.
pub const CHANGED: ChangeResponse = ChangeResponse { changed: true };
