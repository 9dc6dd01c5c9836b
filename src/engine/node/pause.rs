//! Recovery from a pause of the process, such as a stopped VM.
//!
//! Clients leave a node that does not answer. When it runs again, it finds their last requests and their closed connections,
//! before it hears where they are now. So each connection is *in doubt* until its client has answered a detection request. Meanwhile
//! its writes wait, and its end removes nothing.

use std::collections::BTreeSet;

use roster_model::{ClientId, Now, Tick, limits};

use crate::{
    distro::ClientHold,
    node::{Node, Output},
    registry::ClientNo,
};

/// The last pause that was long enough for clients to leave.
#[derive(Debug, Default)]
pub(super) struct Pause {
    began: Tick,
    resumed: Tick,
    /// The clients that have answered a detection request since.
    stayed: BTreeSet<ClientNo>,
}

impl Node {
    /// Gives back the time that this node did not run. Comes before anything that begins to wait, or that waited too long.
    pub(super) fn wake(&mut self, now: Now) {
        let late = self.distro.late_by(now.tick, &self.members);
        if late > limits::OVERSLEPT_MILLIS {
            self.members.overslept(now.tick, late);
            self.distro.overslept(now.tick, late);
            self.probes.overslept(now.tick);
            // The ceiling did not follow meanwhile, and clients come from nodes whose clocks ran on.
            self.outputs.push(Output::Ceiling(self.clock.lock().run_on(now)));
        }
        if late > limits::ABANDONED_MILLIS {
            self.pause = Pause { began: Tick(now.tick.0 - late), resumed: now.tick, stayed: BTreeSet::new() };
            self.outputs.push(Output::Resumed(late));
        }
    }

    /// A client answered a detection request that was sent at `sent`.
    pub(super) fn detection_answered(&mut self, client: &ClientId, sent: Tick) {
        if sent >= self.pause.resumed {
            self.pause.stayed.extend(self.registry.client_no(client));
        }
    }

    /// Whether the client of a connection may have moved to another node.
    pub(super) fn is_in_doubt(&self, number: ClientNo) -> bool {
        let client = self.registry.client(number);
        client.since < self.pause.resumed && !client.id.is_address() && !self.pause.stayed.contains(&number)
    }

    /// The hold of a client that left during the last pause. Its lease runs from when the first clients may have left.
    pub(super) fn hold_after_pause(&self, client: ClientNo) -> ClientHold {
        let lease = self.distro.node_lease(self.registry.client(client).attributes());
        ClientHold {
            since: self.steady_time(self.pause.began),
            until: self.pause.began + limits::ABANDONED_MILLIS + lease,
            closed: None,
        }
    }
}
