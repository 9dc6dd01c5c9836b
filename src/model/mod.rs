//! The types that all other folders use. Constructors validate, and refuse with the messages that Nacos clients know.
//!
//! Start in `instance.rs` and `name.rs`.
//!
//! - Naming: `instance.rs`, `publication.rs` (a client's instances of one service), `service_metadata.rs`, `probe.rs`.
//! - Raft: `proposal.rs` goes into the log, `committed.rs` comes out of the state machine. `cluster_version.rs` says
//!   which of them all members understand.
//! - Configs and access control: `config.rs`, `config_content.rs`, `acl.rs`.
//! - `origin.rs`: migrations, linked sites and Kubernetes.
//! - Clocks: `time.rs` (monotonic and hybrid) and `steady.rs` (orders writes across nodes).
//! - `limits.rs` has all fixed limits, `switches.rs` the Nacos switches.

mod acl;
mod attributes;
mod cause;
mod client_id;
mod cluster_filter;
mod cluster_version;
mod committed;
mod config;
mod config_content;
mod consistency;
mod error;
mod event;
mod fingerprint;
mod host_port;
mod instance;
mod language;
pub mod limits;
mod metadata;
mod name;
mod name_pattern;
mod namespace;
mod node_id;
mod origin;
mod probe;
mod proposal;
mod publication;
mod service_metadata;
mod steady;
mod switches;
mod time;

pub(crate) use acl::check_account_name;
pub(crate) use acl::{ADMIN_ROLE, AccessError, matches_pattern};
pub use acl::{
    AccessOperation, Action, ActionError, Permission, Resource, ResourceError, ResourceKind, RoleMember, TokenId,
    TokenKeys, User,
};
pub use attributes::Attributes;
pub use cause::{Cause, CloseReason, Requester};
pub use client_id::ClientId;
pub use cluster_filter::ClusterFilter;
pub use cluster_version::{BinaryTooOld, ClusterVersion};
pub use committed::{CommittedChange, CommittedKey, CommittedValue};
pub(crate) use config::ConfigError;
pub use config::{
    Audience, ChangedBy, Config, ConfigKey, ConfigOperation, FormerConfig, Precondition, Recipient, VersionEnd,
};
pub(crate) use config_content::md5_of;
pub use config_content::{ConfigAttributes, ConfigContent, ConfigFormat};
pub(crate) use consistency::{CONSISTENCY, Consistency, ConsistencyError};
pub use error::RegistryError;
pub use event::{Event, EventKind, InstanceDiff, MemberEvent};
pub(crate) use fingerprint::Fingerprint;
pub(crate) use host_port::numeric_order;
pub use host_port::{GRPC_OFFSET, HostPort, HostPortError};
pub(crate) use instance::{HeartBeat, IdGeneratorError, InstanceError};
pub use instance::{Instance, InstanceId, Published};
pub use language::Language;
pub(crate) use language::phrase;
pub use metadata::Metadata;
pub(crate) use name::{DEFAULT_CLUSTER, DEFAULT_GROUP, DEFAULT_NAMESPACE, ParamName, check_param, check_port};
pub use name::{ParamError, ServiceKey};
pub use name_pattern::{NamePattern, WatchedName};
pub use namespace::{Namespace, NamespaceOperation};
pub use node_id::{Incarnation, NodeId, NodeIdError};
pub use origin::{Migration, Origin, OriginOperation, OriginSettings, Remote, SiteLink, SitePolicy, ValueCopy};
pub(crate) use probe::ProbePaceError;
pub use probe::{HealthStatus, HttpProbeError, InstanceHealth, Probe, ProbePace, ProbeResult};
pub use proposal::{ExpiredValue, MetadataOperation, Outcome, PersistentOperation, Proposal, ProposalId};
pub use publication::{Publication, PublicationId, PublicationState, Version};
pub use service_metadata::{
    Address, Amended, AmendedMetadata, Amendment, ClusterMetadata, HealthChecker, Override, Selector, ServiceMetadata,
};
pub(crate) use steady::SteadyClock;
pub use steady::SteadyTime;
pub(crate) use switches::{SWITCHES, ServerStatus, SwitchKind};
pub use switches::{Switch, Switches};
pub(crate) use time::{ClockMerge, HybridClock, SharedClock};
pub use time::{HybridTime, Millis, Now, Tick};
