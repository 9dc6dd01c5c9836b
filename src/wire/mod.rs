//! Encoding and decoding, without I/O or state. Any input becomes a typed value or a [`RequestError`], and never a panic.
//!
//! Start in `request.rs`.
//!
//! - Nacos gRPC payloads: `request.rs`, `response.rs`, `push.rs`, `config.rs`, `fuzzy_watch.rs`, and `error.rs` for refusals.
//! - `service_info.rs` encodes instance lists, and `udp.rs` wraps them for UDP push. `json.rs` has Jackson's coercions.
//! - `config_archive.rs` has the zip files of exports, and `config_syntax.rs` checks the content of a config.
//! - `peer/` has the messages between nodes, and `raft.rs` the encoding of Raft entries.

mod beat;
pub(crate) mod compress;
mod config;
pub(crate) mod config_archive;
pub(crate) mod config_syntax;
pub mod envelope;
mod error;
mod fuzzy_watch;
mod instance;
mod json;
pub mod peer;
mod push;
pub mod raft;
mod request;
mod request_type;
mod response;
mod service_info;
mod service_metadata;
mod setup;
mod udp;

pub(crate) use beat::{FullBeat, decode_beat};
pub use config::{ConfigRequest, ListenContext};
pub(crate) use config::{changed_configs, config, notify_listener};
pub use error::{RequestError, ResponseShape};
pub use fuzzy_watch::{FuzzyWatchParams, FuzzyWatchRequest};
pub(crate) use fuzzy_watch::{notify_name_changed, notify_names};
pub(crate) use instance::decode_listed_instance;
pub use push::{ack, client_detection, notify_subscriber};
pub(crate) use push::{connect_reset, setup_ack};
pub use request::{InstanceOperation, PersistentInstanceOperation, Request, decode};
pub use request_type::RequestType;
pub use response::{Body, done, registered, service_view};
pub(crate) use response::{batch_registered, deregistered, server_check, service_list};
pub use service_info::{EncodedList, ServiceInfo, encode_host};
pub(crate) use service_info::{HostJson, append_as_healthy, room_for_hosts};
pub(crate) use service_metadata::{
    CheckerJson, MASK, MetadataJson, SELECTOR_TYPES, SelectorError, SelectorJson, decode_checker, decode_selector,
};
pub use setup::{Setup, decode_setup};
pub use udp::decode_udp_ack;
pub(crate) use udp::udp_push;
