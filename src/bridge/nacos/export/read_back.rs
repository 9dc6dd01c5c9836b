//! Checks that what one member of Nacos has accepted arrives at another.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use roster_engine::registry::address;
use roster_model::{Address, ServiceKey};
use tokio::time::{Instant, timeout};

use crate::{
    nacos::{
        NacosServer,
        members::{MEMBER_TIMEOUT, SourceEndpoints},
    },
    remote::BridgeError,
};

/// How long an export may take to reach another member. Nacos needs under 2 s, and repairs a lost
/// message within 5 s.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A part of an export that stands for the whole. Nacos replicates all instances of a connection
/// together.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum ExportSample {
    /// The id of the connection. Unlike an instance, no other connection can have supplied it.
    Connection(String),
    /// An instance that Nacos has accepted.
    Instance(Arc<ServiceKey>, Address),
}

impl ExportSample {
    async fn is_listed_at(&self, server: &NacosServer) -> Result<bool, BridgeError> {
        match self {
            Self::Connection(id) => Ok(server.client_ids().await?.contains(id)),
            Self::Instance(key, wanted) => {
                let service = server.service(key).await?;
                Ok(service
                    .ephemeral
                    .iter()
                    .any(|instance| address(instance) == *wanted))
            }
        }
    }
}

/// What the members say about a sample.
pub(super) enum Replication {
    /// Two members list it.
    Confirmed,
    /// It may still be on its way.
    Pending,
    /// The member with this address still lacks it after [`REPLICATION_TIMEOUT`].
    Missing(String),
    /// No second member could be asked for as long.
    Unknown,
}

/// The search for one sample at the members.
pub(super) struct ReadBack {
    pub(super) sample: ExportSample,
    /// The addresses of the members that have the sample.
    listed_at: BTreeSet<String>,
    began: Instant,
    first_missed: Option<Instant>,
}

impl ReadBack {
    pub(super) fn new(sample: ExportSample) -> Self {
        Self {
            sample,
            listed_at: BTreeSet::new(),
            began: Instant::now(),
            first_missed: None,
        }
    }

    /// Asks the members that have not shown the sample yet. `url` is where it was registered.
    pub(super) async fn poll(&mut self, endpoints: &SourceEndpoints<'_>, url: &str) -> Replication {
        // Behind a load balancer the own member is unknown, so any two must list the sample.
        if let Some(own) = endpoints.get(url)
            && own.server().is_some()
            && !own.is_balanced
        {
            self.listed_at.insert(own.member.clone());
        }

        let mut lacking = None;
        for endpoint in &endpoints.all {
            // A member that is cut off lacks the sample through its own fault. But a split cluster
            // of two has no better side.
            let is_witness = endpoint.has_majority() || endpoints.member_count == Some(2);
            if !is_witness || self.listed_at.contains(&endpoint.member) {
                continue;
            }
            let Some(server) = endpoint.server() else {
                continue;
            };

            match timeout(MEMBER_TIMEOUT, self.sample.is_listed_at(server)).await {
                Ok(Ok(true)) => {
                    self.listed_at.insert(endpoint.member.clone());
                }
                Ok(Ok(false)) => lacking = Some(endpoint.member.clone()),
                Ok(Err(_)) | Err(_) => {}
            }
            if self.listed_at.len() >= 2 {
                return Replication::Confirmed;
            }
        }

        if let Some(member) = lacking {
            let first_missed = self.first_missed.get_or_insert_with(Instant::now);
            if first_missed.elapsed() >= REPLICATION_TIMEOUT {
                return Replication::Missing(member);
            }
        } else if self.began.elapsed() >= REPLICATION_TIMEOUT {
            return Replication::Unknown;
        }
        Replication::Pending
    }
}
