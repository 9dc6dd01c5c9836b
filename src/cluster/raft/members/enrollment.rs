//! A new node gets its identity: from the leader that has added it, or by founding a group.

use std::sync::Arc;

use roster_model::NodeId;
use roster_runtime::random_bits;
use roster_store::blocking::off_thread;
use tokio::task::JoinError;

use crate::raft::{
    directory::identity::MemberIdentity, error::NotRunning, node::LocalNode, supervisor::Event,
};

/// Why a node does not take the identity that a member assigns to it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityRejection {
    #[error("another node is at this address now")]
    OtherNode,
    #[error("this node is already another member")]
    OtherMember,
    #[error("this node was removed; it needs a new data directory to join again")]
    Removed,
    #[error(transparent)]
    NotRunning(NotRunning),
    #[error(transparent)]
    Panic(#[from] JoinError),
}

/// Stores the identity of this node.
pub(crate) struct Enrollment {
    node: Arc<LocalNode>,
    /// Held while an identity is stored.
    storing: tokio::sync::Mutex<()>,
}

impl Enrollment {
    pub(crate) fn new(node: Arc<LocalNode>) -> Self {
        Self {
            node,
            storing: tokio::sync::Mutex::default(),
        }
    }

    /// Makes this node the member `id` of a new group. Failures are only logged.
    pub(crate) async fn create_identity(&self, id: u64) {
        match random_bits() {
            Ok(group) => self.store_identity(MemberIdentity { group, id }).await,
            Err(error) => tracing::error!(%error, "cannot found a group without random numbers"),
        }
    }

    /// Stores the identity that a member of the group assigns to this new node. Returns the reason
    /// for rejecting if `disk_id` is not this node's, or if the node is starting, broken, removed,
    /// or has data as another member. An error of the disk is only logged, because the sender
    /// repeats the request.
    pub(crate) async fn accept_identity(
        self: &Arc<Self>,
        disk_id: NodeId,
        identity: MemberIdentity,
    ) -> Result<(), IdentityRejection> {
        if disk_id != self.node.profile.disk_id {
            return Err(IdentityRejection::OtherNode);
        }

        match self.node.running() {
            Ok(running) if running.identity == identity => return Ok(()),
            Ok(running) if running.log.has_data() => return Err(IdentityRejection::OtherMember),
            Ok(_) | Err(NotRunning::Joining(_) | NotRunning::ChangingIdentity) => {}
            Err(NotRunning::Removed) => return Err(IdentityRejection::Removed),
            Err(cause) => return Err(IdentityRejection::NotRunning(cause)),
        }

        // The caller may give up while the disk works. Then the identity would be stored, and raft
        // would never hear of it.
        let enrollment = self.clone();
        Ok(tokio::spawn(async move { enrollment.store_identity(identity).await }).await?)
    }

    /// Writes this node's identity to disk and, if it has changed, makes Raft start anew with it.
    /// Rejects if the node has data as another member. Rejections and errors are only logged.
    async fn store_identity(&self, identity: MemberIdentity) {
        let _storing = self.storing.lock().await;
        if let Ok(running) = self.node.running()
            && running.identity != identity
            && running.log.has_data()
        {
            tracing::error!("this node has data of a group, so it does not become another member");
            return;
        }

        let file = self.node.profile.identity_file();
        let has_changed = off_thread(move || {
            // The leader repeats the identity until raft runs.
            if file.load()? == Some(identity) {
                return Ok(false);
            }
            file.store(identity).map(|()| true)
        });

        match has_changed.await {
            Ok(Ok(true)) => self.node.observe(Event::IdentityStored),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot store which member of the group this node is");
            }
            Err(panic) => {
                tracing::error!(%panic, "storing which member of the group this node is failed");
            }
        }
    }
}
