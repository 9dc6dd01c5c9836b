//! Bytes to types and back: the JSON of Nacos gRPC payloads and datagrams, and the codes and texts Nacos clients know.
//!
//! Promises: whatever arrives becomes a typed request or a [`RequestError`]; nothing here panics on input, and no byte from
//! outside gets past here unchecked. Never decides what a request means, never keeps anything.

mod ability;
mod beat;
mod config;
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

pub use beat::{FullBeat, decode_beat};
pub use config::{ConfigRequest, ListenContext, changed_configs, config, notify_listener};
pub use error::{RequestError, ResponseShape};
pub use fuzzy_watch::{FuzzyWatchParams, FuzzyWatchRequest, notify_name_changed, notify_names};
pub use push::{ack, client_detection, connect_reset, notify_subscriber, setup_ack};
pub use request::{InstanceOperation, PersistentInstanceOperation, Request, decode};
pub use request_type::RequestType;
pub use response::{Body, batch_registered, deregistered, done, registered, server_check, service_list, service_view};
pub use service_info::{EncodedList, HostJson, ServiceInfo, encode_host, room_for_hosts};
pub use service_metadata::{
    CheckerJson, HealthCheckerError, MASK, MetadataJson, PaceForm, SELECTOR_TYPES, SelectorError, SelectorJson,
    decode_checker, decode_selector,
};
pub use setup::{Setup, decode_setup};
pub use udp::{DatagramTooLargeError, decode_udp_ack, udp_push};
