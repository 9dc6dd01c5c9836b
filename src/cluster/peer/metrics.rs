//! The metrics of the traffic between nodes.

use roster_runtime::metrics::{Counter, Gauge, Meter, names};

/// The series that the streams and calls to other members update.
#[derive(Clone)]
pub(super) struct PeerMetrics {
    meter: Meter,
    pub(super) sent: Traffic,
    pub(super) received: Traffic,
}

/// The counters of the messages in one direction.
#[derive(Clone)]
pub(super) struct Traffic {
    messages: Counter,
    bytes: Counter,
}

impl PeerMetrics {
    pub(super) fn new(meter: Meter) -> Self {
        let traffic = |direction: &str| Traffic {
            messages: meter.counter(names::PEER_MESSAGES, &[("direction", direction)]),
            bytes: meter.counter(names::PEER_BYTES, &[("direction", direction)]),
        };
        Self {
            sent: traffic("sent"),
            received: traffic("received"),
            meter,
        }
    }

    /// Counts a message that was dropped.
    pub(super) fn count_dropped(&self, reason: &str) {
        let dropped = self
            .meter
            .counter(names::PEER_DROPPED, &[("reason", reason)]);
        dropped.increment(1);
    }

    /// Counts a write that was forwarded to the responsible node.
    pub(super) fn count_forward(&self, result: &str) {
        let forwards = self.meter.counter(names::FORWARDS, &[("result", result)]);
        forwards.increment(1);
    }

    /// The gauge that says whether the stream to the member at `address` is open.
    pub(super) fn connected(&self, address: &str) -> Gauge {
        self.meter
            .gauge(names::PEER_CONNECTED, &[("peer", address)])
    }
}

impl Traffic {
    /// Counts one message of this size.
    pub(super) fn count(&self, bytes: usize) {
        self.messages.increment(1);
        self.bytes.increment(bytes as u64);
    }
}
