//! Chooses among the nodes of `--server`.
//!
//! A change goes to a second node only if it certainly had no effect at the first. A frozen node
//! accepts connections, so a change to it would have an unknown outcome. Each node is therefore
//! probed before it gets a request.

use roster_process::terminal::warn;
use roster_schema::ErrorCode;

use crate::{
    client::{probe, reason_of},
    failure::note_possible_change,
    node_address::NodeAddress,
};

/// What a request does, which decides after which failures it may be sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestEffect {
    /// It changes nothing.
    Read,
    /// A change for which a rejection means that nothing has changed. The change may have several
    /// steps, like a drain: if a later step fails, the node answers `outcome-unknown` instead.
    Change,
    /// Like `Change`, but a rejected request is not sent to another node. Each node would ask the
    /// same leader, and each rejection may take a minute.
    MemberChange,
    /// It has several steps, and a rejection may follow steps that were done.
    LongChange,
}

impl RequestEffect {
    /// Whether it is safe to send the request to another node after `error`, and may help.
    pub(super) fn may_repeat_after(self, error: &anyhow::Error) -> bool {
        match reason_of(error) {
            Some(ErrorCode::Unavailable | ErrorCode::NoQuorum | ErrorCode::CutOff) => {
                matches!(self, Self::Read | Self::Change)
            }
            Some(ErrorCode::OutcomeUnknown | ErrorCode::Internal) => self == Self::Read,
            Some(_) => false,
            None => self == Self::Read || is_unreachable(error),
        }
    }

    /// Whether a request may have changed something, although it has failed with `error`.
    fn may_have_changed_despite(self, error: &anyhow::Error) -> bool {
        if self == Self::MemberChange {
            return Self::Change.may_have_changed_despite(error);
        }

        // These are the failures after which only a read can go to another node.
        Self::Read.may_repeat_after(error) && !self.may_repeat_after(error)
    }
}

/// Whether a request was not sent, because there was no connection.
pub(super) fn is_unreachable(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(reqwest::Error::is_connect)
}

/// Makes one node after the other the current node of `server`, until `attempt` succeeds or must
/// not be repeated. Later requests begin at that node, so a command reads its own changes.
pub(super) async fn with_failover<T>(
    server: &NodeAddress,
    effect: RequestEffect,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut untried = server.positions();
    let mut rejection = None;
    loop {
        let position = untried.remove(find_ready(server, &untried).await);
        server.select(position);

        let result = attempt().await;
        let may_have_changed = match &result {
            Ok(_) => effect != RequestEffect::Read,
            Err(error) => effect.may_have_changed_despite(error),
        };
        if may_have_changed {
            note_possible_change();
        }

        match result {
            Err(error) if !untried.is_empty() && effect.may_repeat_after(&error) => {
                warn(format_args!("{error:#}; trying another node"));
                if reason_of(&error).is_some() {
                    rejection = Some(error);
                }
            }
            // The answer of a living node says more than that the last one is dead.
            Err(error) if is_unreachable(&error) => return Err(rejection.unwrap_or(error)),
            result => return result,
        }
    }
}

/// The index of the first of `positions` whose node is ready. Otherwise 0, because a node that is
/// not ready still answers some requests, such as that for its status.
async fn find_ready(server: &NodeAddress, positions: &[usize]) -> usize {
    if positions.len() == 1 {
        return 0;
    }

    for (index, position) in positions.iter().enumerate() {
        if let Ok(true) = probe(&server.only(&[*position]), "readiness").await {
            return index;
        }
    }
    0
}
