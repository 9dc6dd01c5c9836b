//! Describes events in plain sentences.

use compact_str::CompactString;
use roster_model::{
    Cause, ClientId, CloseReason, EventKind, InstanceDiff, Language, MemberEvent, Millis, NodeId,
    Requester, phrase,
};

use crate::timeline::{
    AckState, Timeline, TimelineEvent,
    operator::{describe_operation, enabled_word, person},
};

/// A node that notices something this much later than the first one was cut off, or did not run.
const LATE: Millis = 2_000;

/// Formats milliseconds since 1970 as date and time in UTC, for people.
pub fn time(at: Millis) -> String {
    roster_model::moment(at)
        .replace('T', " ")
        .replace('Z', " UTC")
}

/// A duration for people, such as `250 ms` or `3 min`.
pub fn span(language: Language, millis: Millis) -> String {
    let seconds = (millis + 500) / 1_000;
    let minutes = millis / 60_000;
    match millis {
        0..1_000 => phrase!(language, "milliseconds", millis),
        1_000..120_000 => phrase!(language, "seconds", seconds),
        _ => phrase!(language, "minutes", minutes),
    }
}

/// Names a client in a sentence: an origin, a client over HTTP, or the address of a connection.
fn client(language: Language, client: &ClientId) -> String {
    let (host, port) = client.host_port();
    if let Some(origin) = client.origin() {
        phrase!(language, "publisher-origin", origin)
    } else if client.is_address() {
        phrase!(language, "publisher-http-client")
    } else {
        phrase!(language, "publisher-grpc-client", host, port)
    }
}

impl Timeline {
    /// Describes an event: what happened, whether subscribers got the new list, and which nodes
    /// noticed it late.
    pub fn describe(&self, moment: &TimelineEvent) -> String {
        let language = self.language;
        let mut sentences = vec![self.describe_kind(moment)];

        // If two clients have registered the same address, one registration hides the other.
        if let Some(other_client) = &moment.other {
            let other = client(language, other_client);
            match &moment.kind {
                EventKind::Registered { .. } | EventKind::Changed { .. } => {
                    sentences.push(phrase!(language, "duplicate-shadowed", other));
                }
                EventKind::Ended { .. } => {
                    sentences.push(phrase!(language, "duplicate-remains", other));
                }
                _ => {}
            }
        }

        if let Some(ack_state) = moment.ack_state {
            sentences.push(describe_acks(language, moment, ack_state));
        }

        sentences.extend(describe_late_nodes(language, moment));
        language.join(&sentences)
    }

    /// The main sentence for an event: what happened, and why.
    fn describe_kind(&self, moment: &TimelineEvent) -> String {
        let language = self.language;
        let seen = seen_by(moment);
        let is_also_registered_by_other_client = moment.other.is_some();

        match &moment.kind {
            EventKind::Registered { client, agent, .. } => {
                if client.is_persistent()
                    && let Some(by) = moment.kind.requester()
                {
                    let who = person(language, Some(by));
                    return phrase!(language, "registered-persistent-by", who);
                }
                let node_of_client = moment.home.as_deref().unwrap_or_default();
                describe_registered(language, client, agent, node_of_client)
            }
            EventKind::Changed { changes, .. } => {
                let changes = describe_diff(language, changes);
                phrase!(language, "registration-updated", changes)
            }
            EventKind::Health { .. } | EventKind::Checked { .. } => self
                .describe_health_change(&moment.kind)
                .unwrap_or_default(),
            // The end of the successor has its own event, which describes the cause.
            EventKind::Ended { cause, .. }
                if cause.is_of_predecessor() && *cause.original() != Cause::Replaced =>
            {
                phrase!(language, "predecessor-ended")
            }
            EventKind::Ended { cause, .. } if is_also_registered_by_other_client => {
                self.describe_end_of_duplicate(cause)
            }
            EventKind::Ended { cause, .. } => self.describe_end(cause),
            EventKind::Held { lease, cause, .. } => self.describe_hold(*lease, cause),
            EventKind::StandbyAdded(site) => phrase!(language, "standby-site-added", site),
            EventKind::Failover(site) => describe_failover(language, site.as_deref()),

            EventKind::Set { .. }
            | EventKind::Inherited(_)
            | EventKind::Drained { .. }
            | EventKind::Maintenance(_)
            | EventKind::MaintenanceEnded(_)
            | EventKind::Configured(_) => {
                describe_operation(language, &moment.kind).unwrap_or_default()
            }
            EventKind::Listed(true) => phrase!(language, "service-created"),
            EventKind::Listed(false) => phrase!(language, "empty-service-removed"),
            EventKind::Pushed { .. } | EventKind::Acknowledged { .. } => {
                phrase!(language, "list-pushed")
            }

            EventKind::Member(address, change) => {
                describe_member_event(language, address, *change, &seen)
            }
            EventKind::Started => phrase!(language, "node-started", seen),
            EventKind::Stopping => phrase!(language, "node-stopping", seen),
            EventKind::Lost(count) => phrase!(language, "events-dropped", seen, count),
        }
    }

    /// Says why an instance became healthy or unhealthy. `None` for other events.
    pub fn describe_health_change(&self, kind: &EventKind) -> Option<String> {
        let language = self.language;
        match kind {
            EventKind::Health { healthy, cause, .. } => {
                Some(describe_health(language, *healthy, cause))
            }
            EventKind::Checked {
                healthy,
                reason,
                by,
                ..
            } => {
                let by = self.name(*by);
                Some(if *healthy {
                    phrase!(language, "health-check-passed", by, reason)
                } else {
                    phrase!(language, "health-check-failed", by, reason)
                })
            }
            _ => None,
        }
    }

    /// Says why a registration ended while another one of the same address remains. After a lease,
    /// this means that the client has registered again over a new connection.
    fn describe_end_of_duplicate(&self, cause: &Cause) -> String {
        let language = self.language;
        match cause.original() {
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(language, "duplicate-node-down", node)
            }
            Cause::ReconnectLeaseOver(_) => phrase!(language, "duplicate-lease-expired"),
            _ => self.describe_end(cause),
        }
    }

    /// Describes why an instance got a lease, and how long the lease lasts.
    fn describe_hold(&self, lease: Millis, cause: &Cause) -> String {
        let language = self.language;
        let lease = span(self.language, lease);
        let why = match cause {
            Cause::ReconnectLeaseOver(reason) => describe_close(language, *reason),
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(language, "lease-node-unreachable", node)
            }
            _ => phrase!(language, "lease-heartbeat-late"),
        };
        language.join(&[why, phrase!(language, "lease-started", lease)])
    }

    /// Says in the timeline's language why a registration ended. For a cause that another node
    /// reported, describes the original cause.
    pub fn describe_end(&self, cause: &Cause) -> String {
        let language = self.language;
        match cause.original() {
            Cause::Client => phrase!(language, "deregistered-by-client"),
            Cause::Request(by) => {
                let Requester { address, user } = &**by;
                let user = user.as_ref().map(|user| phrase!(language, "by-user", user));
                let user = user.unwrap_or_default();
                phrase!(language, "deregistered-over-http", user, address)
            }
            Cause::Closed(reason) => describe_close(language, *reason),
            Cause::ReconnectLeaseOver(reason) => {
                let late = phrase!(language, "reconnect-lease-expired");
                language.join(&[describe_close(language, *reason), late])
            }
            Cause::Silence(millis) => {
                let silence = span(language, *millis);
                phrase!(language, "expired-without-heartbeat", silence)
            }
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(language, "node-down-lease-expired", node)
            }
            Cause::AddressReused => phrase!(language, "address-reused"),
            Cause::Replaced => phrase!(language, "replaced-after-reconnect"),
            Cause::SuccessorEnded(_) => phrase!(language, "successor-ended-unobserved"),
            Cause::Unknown => phrase!(language, "unknown-to-owner"),
            Cause::Committed(by) => {
                let who = person(language, by.as_deref());
                phrase!(language, "deregistered-by-person", who)
            }
            // `original` has unwrapped all reports that include a cause, so this one has none.
            Cause::Reported(node, _) => {
                let node = self.name(*node);
                phrase!(language, "removed-without-cause", node)
            }
            Cause::Instead => phrase!(language, "replaced-by-client"),
            Cause::Origin(origin) => {
                phrase!(language, "import-ended", origin)
            }
            Cause::Heard
            | Cause::Loaded
            | Cause::Unanswered
            | Cause::Answered
            | Cause::SuspicionLimit => phrase!(language, "instance-ended"),
        }
    }

    /// The main address of a node, or a description if the node is no longer a member.
    pub fn name(&self, node: NodeId) -> CompactString {
        let gone = || phrase!(self.language, "former-member");
        self.names
            .get(&node)
            .cloned()
            .unwrap_or_else(|| gone().into())
    }
}

/// Describes how many subscribers acknowledged the list after an event, and how long that took.
fn describe_acks(language: Language, moment: &TimelineEvent, ack_state: AckState) -> String {
    let AckState::Done {
        at,
        subscribers,
        missed,
    } = ack_state
    else {
        return phrase!(language, "push-unacknowledged");
    };
    let late = span(language, at.millis().saturating_sub(moment.at.millis()));
    let all = subscribers + missed;
    match (subscribers, missed) {
        (1, 0) => phrase!(language, "push-acknowledged-by-one", late),
        (_, 0) => phrase!(language, "push-acknowledged-by-all", all, late),
        _ => phrase!(language, "push-missed", missed, all),
    }
}

/// Describes who registered an instance, and how. `home` is the node of the client, or empty if it
/// is unknown.
fn describe_registered(language: Language, client: &ClientId, agent: &str, home: &str) -> String {
    let (host, port) = client.host_port();
    let agent = if agent.is_empty() {
        String::new()
    } else {
        format!(" ({agent})")
    };
    let home = if home.is_empty() {
        String::new()
    } else {
        phrase!(language, "at-node", home)
    };

    if let Some(origin) = client.origin() {
        phrase!(language, "imported", origin)
    } else if client.is_persistent() {
        phrase!(language, "registered-persistent")
    } else if client.is_address() {
        phrase!(language, "registered-over-http", home)
    } else {
        phrase!(language, "registered-over-grpc", host, port, agent, home)
    }
}

/// Describes a failover to a standby site or, for `None`, the failback to the own site.
pub(super) fn describe_failover(language: Language, site: Option<&str>) -> String {
    match site {
        Some(site) => phrase!(language, "failover-started", site),
        None => phrase!(language, "failover-ended"),
    }
}

/// Describes why an instance's health changed: heartbeats, suspicion, an operator or its origin.
fn describe_health(language: Language, healthy: bool, cause: &Cause) -> String {
    match cause.original() {
        Cause::Committed(by) => match (person(language, by.as_deref()), healthy) {
            (who, true) => phrase!(language, "set-healthy", who),
            (who, false) => phrase!(language, "set-unhealthy", who),
        },
        Cause::Origin(origin) if healthy => {
            phrase!(language, "healthy-at-origin", origin)
        }
        Cause::Origin(origin) => phrase!(language, "unhealthy-at-origin", origin),
        Cause::Unanswered => phrase!(language, "suspicion-started"),
        Cause::Answered => phrase!(language, "suspicion-cleared"),
        Cause::SuspicionLimit => phrase!(language, "suspicion-capped"),
        _ if healthy => phrase!(language, "heartbeat-resumed"),
        Cause::Silence(millis) => {
            let silence = span(language, *millis);
            phrase!(language, "unhealthy-without-heartbeat", silence)
        }
        _ => phrase!(language, "heartbeats-missing"),
    }
}

/// Describes why the connection of an instance's client ended.
fn describe_close(language: Language, reason: CloseReason) -> String {
    match reason {
        CloseReason::TransportBroke | CloseReason::ProxiedTransportBroke => {
            phrase!(language, "connection-broken")
        }
        CloseReason::TransportEnded | CloseReason::StreamEnded => {
            phrase!(language, "connection-closed-by-client")
        }
        CloseReason::Silent => phrase!(language, "connection-probe-timed-out"),
        CloseReason::TooSlow => phrase!(language, "connection-slow-consumer"),
        CloseReason::PermissionsChanged | CloseReason::Reauthorization => {
            phrase!(language, "connection-access-revoked")
        }
        CloseReason::MemoryLimit => phrase!(language, "connection-memory-limit"),
        CloseReason::ProxyOutage => phrase!(language, "connection-proxy-failed"),
        CloseReason::Moved => {
            phrase!(language, "connection-moved")
        }
        CloseReason::Stalled => {
            phrase!(language, "connection-stalled")
        }
        CloseReason::ShuttingDown => phrase!(language, "connection-node-stopped"),
        CloseReason::NeverSetUp | CloseReason::Rejected => {
            phrase!(language, "connection-rejected")
        }
    }
}

/// Lists what a repeated registration changed, such as "weight 2 instead of 1, disabled".
fn describe_diff(
    language: Language,
    InstanceDiff {
        weight,
        enabled,
        metadata,
    }: &InstanceDiff,
) -> String {
    let weight = weight.map(|(before, now)| phrase!(language, "difference-weight", now, before));
    let enabled = enabled.map(|enabled| enabled_word(language, enabled));
    let keys = metadata.join(", ");
    let metadata = (!keys.is_empty()).then(|| phrase!(language, "difference-metadata", keys));
    [weight, enabled, metadata]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(", ")
}

/// One sentence for each node that recorded a registration, or its end, much later than the first
/// node. Other events get none: a later record may be of another event that looks the same.
fn describe_late_nodes(language: Language, moment: &TimelineEvent) -> Vec<String> {
    let mut sentences = Vec::new();
    if let EventKind::Registered { .. } | EventKind::Ended { .. } = moment.kind {
        for (node, recorded_at) in &moment.seen {
            let delay = recorded_at.millis().saturating_sub(moment.at.millis());
            if delay >= LATE {
                let late = span(language, delay);
                sentences.push(phrase!(language, "detection-delay", node, late));
            }
        }
    }
    sentences
}

/// The addresses of the nodes that recorded an event, separated by commas.
fn seen_by(moment: &TimelineEvent) -> String {
    moment
        .seen
        .iter()
        .map(|(node, _)| node.as_str())
        .collect::<Vec<_>>()
        .join(", ")
}

/// Describes a change in the status of the member at `address`, as observed by the nodes named in
/// `seen`.
fn describe_member_event(
    language: Language,
    address: &str,
    change: MemberEvent,
    seen: &str,
) -> String {
    match change {
        MemberEvent::Suspect => {
            phrase!(language, "member-suspect", seen, address)
        }
        MemberEvent::Down => {
            phrase!(language, "member-down", address, seen)
        }
        MemberEvent::Up => {
            phrase!(language, "member-reachable", seen, address)
        }
        MemberEvent::Restarted => phrase!(language, "member-restarted", address),
        MemberEvent::Joined => {
            phrase!(language, "member-joined", address)
        }
        MemberEvent::Removed => {
            phrase!(language, "member-removed", address)
        }
    }
}
