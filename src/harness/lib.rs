//! What `roster chaos`, `roster bench` and the tests put around a real cluster.
//!
//! - [`client`] is a Nacos client for gRPC that counts its traffic and hides no error. Start at
//!   [`client::NacosClient`].
//! - [`proxy`] stands between the nodes, and delays or holds back their data.
//!
//! Both see the nodes only from outside, so this crate depends on neither the engine nor the
//! server.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes are measured in real time"
)]

pub mod client;
pub mod proxy;
