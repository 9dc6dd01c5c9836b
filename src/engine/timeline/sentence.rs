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
        phrase!(language, "the-origin", origin)
    } else if client.is_address() {
        phrase!(language, "client-over-http")
    } else {
        phrase!(language, "client", host, port)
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
                    sentences.push(phrase!(language, "hides-registration-same-address", other));
                }
                EventKind::Ended { .. } => {
                    sentences.push(phrase!(language, "address-still-registered", other));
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
                let node_of_client = moment.home.as_deref().unwrap_or_default();
                describe_registered(language, client, agent, node_of_client)
            }
            EventKind::Changed { changes, .. } => {
                let changes = describe_diff(language, changes);
                phrase!(language, "registered-again", changes)
            }
            EventKind::Health { healthy, cause, .. } => describe_health(language, *healthy, cause),
            EventKind::Ended { cause, .. } if is_also_registered_by_other_client => {
                self.describe_end_of_duplicate(cause)
            }
            EventKind::Ended { cause, .. } => self.describe_end(cause),
            EventKind::Held { lease, cause, .. } => self.describe_hold(*lease, cause),
            EventKind::StandbyAdded(site) => phrase!(language, "callers-also-get-site", site),
            EventKind::Failover(site) => describe_failover(language, site.as_deref()),
            EventKind::Checked {
                healthy,
                reason,
                by,
                ..
            } => {
                let by = self.name(*by);
                if *healthy {
                    phrase!(language, "healthy-again-health-check", by, reason)
                } else {
                    phrase!(language, "became-unhealthy-health-check", by, reason)
                }
            }

            EventKind::Set { .. }
            | EventKind::Inherited(_)
            | EventKind::Drained { .. }
            | EventKind::Maintenance(_)
            | EventKind::MaintenanceEnded(_)
            | EventKind::Configured(_) => {
                describe_operation(language, &moment.kind).unwrap_or_default()
            }
            EventKind::Listed(true) => phrase!(language, "service-appeared"),
            EventKind::Listed(false) => phrase!(language, "service-disappeared-had-no"),
            EventKind::Pushed { .. } | EventKind::Acknowledged { .. } => {
                phrase!(language, "list-pushed")
            }

            EventKind::Member(address, change) => {
                describe_member_event(language, address, *change, &seen)
            }
            EventKind::Started => phrase!(language, "started", seen),
            EventKind::Stopping => phrase!(language, "began-stop", seen),
            EventKind::Lost(count) => phrase!(language, "could-not-record-events", seen, count),
        }
    }

    /// Says why a registration ended while another one of the same address remains. After a lease,
    /// this means that the client has registered again over a new connection.
    fn describe_end_of_duplicate(&self, cause: &Cause) -> String {
        let language = self.language;
        match cause.original() {
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(language, "down-or-cut-off", node)
            }
            Cause::ReconnectLeaseOver(_) => phrase!(language, "lease-former-connection-ended"),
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
                phrase!(language, "client-connected-which-stopped", node)
            }
            _ => phrase!(language, "heartbeat-late-may-be"),
        };
        language.join(&[why, phrase!(language, "stays-lists-client-can", lease)])
    }

    /// Says in the timeline's language why a registration ended. For a cause that another node
    /// reported, describes the original cause.
    pub fn describe_end(&self, cause: &Cause) -> String {
        let language = self.language;
        match cause.original() {
            Cause::Client => phrase!(language, "client-deregistered"),
            Cause::Request(by) => {
                let Requester { address, user } = &**by;
                let user = user.as_ref().map(|user| phrase!(language, "by", user));
                let user = user.unwrap_or_default();
                phrase!(language, "deregistered-over-http", user, address)
            }
            Cause::Closed(reason) => describe_close(language, *reason),
            Cause::ReconnectLeaseOver(reason) => {
                let late = phrase!(language, "not-registered-again-during");
                language.join(&[describe_close(language, *reason), late])
            }
            Cause::Silence(millis) => {
                let silence = span(language, *millis);
                phrase!(language, "expired-sent-no-heartbeat", silence)
            }
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(language, "client-connected-which-down", node)
            }
            Cause::AddressReused => phrase!(language, "address-reused"),
            Cause::Replaced => phrase!(language, "client-had-reconnected-then"),
            Cause::Unknown => phrase!(language, "node-does-not-know"),
            Cause::Committed(by) => {
                let who = person(language, by.as_deref());
                phrase!(language, "deregistered", who)
            }
            // `original` has unwrapped all reports that include a cause, so this one has none.
            Cause::Reported(node, _) => {
                let node = self.name(*node);
                phrase!(language, "said-gone-not-why", node)
            }
            Cause::Instead => phrase!(language, "client-registered-something-else"),
            Cause::Origin(origin) => {
                phrase!(language, "no-longer-imported", origin)
            }
            Cause::Heard
            | Cause::Loaded
            | Cause::Unanswered
            | Cause::Answered
            | Cause::SuspicionLimit => phrase!(language, "ended"),
        }
    }

    /// The main address of a node, or a description if the node is no longer a member.
    pub fn name(&self, node: NodeId) -> CompactString {
        let gone = || phrase!(self.language, "node-no-member-any");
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
        return phrase!(language, "some-subscribers-not-acknowledged");
    };
    let late = span(language, at.millis().saturating_sub(moment.at.millis()));
    let all = subscribers + missed;
    match (subscribers, missed) {
        (1, 0) => phrase!(language, "only-subscriber-had-new", late),
        (_, 0) => phrase!(language, "all-subscribers-had-new", all, late),
        _ => phrase!(language, "subscribers-left-without-ack", missed, all),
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
        phrase!(language, "at", home)
    };

    if let Some(origin) = client.origin() {
        phrase!(language, "imported", origin)
    } else if client.is_persistent() {
        phrase!(language, "registered-persistent-instance")
    } else if client.is_address() {
        phrase!(language, "registered-over-http", home)
    } else {
        phrase!(language, "client-registered", host, port, agent, home)
    }
}

/// Describes a failover to a standby site or, for `None`, the failback to the own site.
pub(super) fn describe_failover(language: Language, site: Option<&str>) -> String {
    match site {
        Some(site) => phrase!(language, "callers-get-instances-site", site),
        None => phrase!(language, "callers-get-local-instances"),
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
            phrase!(language, "lists-healthy", origin)
        }
        Cause::Origin(origin) => phrase!(language, "lists-unhealthy", origin),
        Cause::Unanswered => phrase!(language, "became-unhealthy-suspected"),
        Cause::Answered => phrase!(language, "healthy-again-not-suspected"),
        Cause::SuspicionLimit => phrase!(language, "healthy-although-suspected"),
        _ if healthy => phrase!(language, "healthy-again-sent-heartbeat"),
        Cause::Silence(millis) => {
            let silence = span(language, *millis);
            phrase!(language, "became-unhealthy-sent-no", silence)
        }
        _ => phrase!(language, "became-unhealthy-heartbeats-missing"),
    }
}

/// Describes why the connection of an instance's client ended.
fn describe_close(language: Language, reason: CloseReason) -> String {
    match reason {
        CloseReason::TransportBroke | CloseReason::ProxiedTransportBroke => {
            phrase!(language, "connection-client-broke-process")
        }
        CloseReason::TransportEnded | CloseReason::StreamEnded => {
            phrase!(language, "client-closed-connection")
        }
        CloseReason::Silent => phrase!(language, "client-did-not-respond"),
        CloseReason::TooSlow => phrase!(language, "client-too-slow-read"),
        CloseReason::PermissionsChanged | CloseReason::Reauthorization => {
            phrase!(language, "permissions-user-changed-connection")
        }
        CloseReason::ProxyOutage => phrase!(language, "connection-client-broke-together"),
        CloseReason::Moved => {
            phrase!(language, "client-asked-move-another")
        }
        CloseReason::Stalled => {
            phrase!(language, "connection-client-stalled-then")
        }
        CloseReason::ShuttingDown => phrase!(language, "node-stopped"),
        CloseReason::NeverSetUp | CloseReason::Refused => {
            phrase!(language, "connection-client-refused")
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
    let weight = weight.map(|(before, now)| phrase!(language, "weight-instead", now, before));
    let enabled = enabled.map(|enabled| enabled_word(language, enabled));
    let keys = metadata.join(", ");
    let metadata = (!keys.is_empty()).then(|| phrase!(language, "other-metadata", keys));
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
                sentences.push(phrase!(language, "noticed-later", node, late));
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
            phrase!(language, "did-not-hear-node", seen, address)
        }
        MemberEvent::Down => {
            phrase!(language, "node-down", address, seen)
        }
        MemberEvent::Up => {
            phrase!(language, "heard-node-again", seen, address)
        }
        MemberEvent::Restarted => phrase!(language, "node-restarted", address),
        MemberEvent::Joined => {
            phrase!(language, "node-joined-cluster", address)
        }
        MemberEvent::Removed => {
            phrase!(language, "node-removed-cluster", address)
        }
    }
}
