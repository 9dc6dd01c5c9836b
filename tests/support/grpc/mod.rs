//! Clients of the Nacos gRPC protocol.
//!
//! A [`RawClient`] sends whatever a test gives it, and a [`Session`] is one with its stream. A
//! [`FakeSdk`] wraps Roster's own client, for tests in which the protocol is not the subject.

mod fake_sdk;
mod raw;
mod session;
mod stream;
mod transport;

pub use fake_sdk::FakeSdk;
pub use raw::{Answer, Outcome, RawClient, named, payload};
pub use session::{SETUP, Session};
pub use stream::{BiStream, Message, acknowledge};
