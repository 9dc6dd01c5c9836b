//! The diagnostics that one node runs, each with its advice.
//!
//! Start at [`Ops::local_findings`]. A `check_` function decides whether something is wrong. A
//! `report_` function puts into words what its caller has found to be wrong.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use roster_auth::Rejection;
use roster_bridge::task::{BridgeReport, Direction};
use roster_cluster::raft::{GroupProblem, MemberStatus, Status};
use roster_engine::{
    node::MemberDetail,
    registry::{Service, Views},
    state_machine::StorageLevel,
};
use roster_model::{
    Attributes, DEFAULT_GROUP, DEFAULT_NAMESPACE, Language, Millis, Origin, ProblemKind, RaftPart,
    Sdk, ServiceKey, StorageScope, SuggestedCommand, limits, phrase,
};
use roster_runtime::{
    MemoryLimit, QuotaKey,
    admission::OverloadReport,
    connection::{Connection, UnservedClient, UnservedFeature},
};
use roster_schema::{ClusterHealth, ClusterVerdict, FindingKind, HealthState, NodeHealth};

use crate::{
    Ops, OpsError,
    limit_usage::{Holder, Usage, ratio},
    names::describe_namesakes,
    origins::frozen_notice,
    recorder::FlappingInstance,
    search::{SearchIndex, SearchQuery},
};

/// A certificate should be renewed when it expires within this time.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// Older rejections and changes say little about today's clients.
pub(super) const RECENT_MILLIS: Millis = 3_600_000;
/// A limit is reported from this percentage on.
const NEARLY_FULL_PERCENT: u64 = 80;
/// The most findings of one kind.
const MAX_PER_KIND: usize = 20;
/// One finding more shows that the list is cut.
pub(super) const SOUGHT_PER_KIND: usize = MAX_PER_KIND + 1;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Whether something does not work now. Otherwise it may fail later.
    pub serious: bool,
    /// A stable identifier for scripts, such as `node-down`.
    pub kind: String,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub advice: String,
    /// The problem for readers who are no admins, if `problem` may quote a secret or an account.
    pub redacted_problem: Option<String>,
}

impl Finding {
    fn new(serious: bool, kind: &str, problem: String, advice: String) -> Self {
        Self {
            serious,
            kind: kind.to_owned(),
            problem,
            advice,
            redacted_problem: None,
        }
    }

    /// Gives readers who are no admins another text for the problem.
    pub(super) fn redacted_to(self, problem: String) -> Self {
        Self {
            redacted_problem: Some(problem),
            ..self
        }
    }

    /// A finding about something that does not work now.
    pub(super) fn serious(kind: FindingKind, problem: String, advice: String) -> Self {
        Self::new(true, kind.name(), problem, advice)
    }

    /// A finding about something that may fail later.
    pub(super) fn warning(kind: FindingKind, problem: String, advice: String) -> Self {
        Self::new(false, kind.name(), problem, advice)
    }

    /// The sort key of a finding: serious findings come first, and causes come before their
    /// consequences.
    pub(super) fn rank(&self) -> (bool, usize) {
        let before_raft = [
            FindingKind::Certificate,
            FindingKind::HandshakeRejected,
            FindingKind::AuthDiffers,
        ];
        let after_raft = [
            FindingKind::NoGroup,
            FindingKind::StoreStalled,
            FindingKind::Starved,
            FindingKind::PortBlocked,
            FindingKind::NoLeader,
            FindingKind::AccessLost,
        ];
        let mut causes = before_raft
            .map(FindingKind::name)
            .into_iter()
            .chain(ProblemKind::known().map(ProblemKind::name))
            .chain(after_raft.map(FindingKind::name));
        let position = causes.position(|kind| kind == self.kind);
        (!self.serious, position.unwrap_or(usize::MAX))
    }
}

/// Keeps [`MAX_PER_KIND`] findings of each kind, and replaces the rest by one that says so.
fn limit_each_kind(language: Language, findings: Vec<Finding>) -> Vec<Finding> {
    let mut kept = Vec::<Finding>::new();
    for finding in findings {
        let kind = &finding.kind;
        let count = kept.iter().filter(|other| other.kind == *kind).count();
        if count < MAX_PER_KIND {
            kept.push(finding);
        } else if count == MAX_PER_KIND {
            let problem = phrase!(language, "more-findings", kind, count);
            let advice = phrase!(language, "fix-listed-findings");
            kept.push(Finding::new(finding.serious, kind, problem, advice));
        }
    }
    kept
}

/// The finding that the handshake with the member at `address` failed, with `why` as given. The
/// advice is always the same, and covers the usual causes: a foreign CA, a rejected certificate,
/// another secret or cluster name.
fn report_failed_handshake(language: Language, address: &str, why: &str) -> Finding {
    let advice = phrase!(language, "check-peer-compatibility");
    Finding::serious(
        FindingKind::HandshakeRejected,
        format!("{address} {why}"),
        advice,
    )
}

/// Reports a problem that the Raft group has detected, and decides whether it is serious.
fn report_group_problem(language: Language, problem: &GroupProblem, group: &Status) -> Finding {
    let serious = match problem {
        GroupProblem::Quarantine(_) => false,
        GroupProblem::DiskNearlyFull(_) => group.member.is_none(),
        // The stored address may be another name of the same machine.
        GroupProblem::AddressChanged { .. } => group
            .member
            .as_ref()
            .is_none_or(|member| !member.is_led() || member.members.len() == 1),
        _ => true,
    };
    Finding::new(
        serious,
        problem.kind().name(),
        problem.description(language),
        problem.advice(language),
    )
}

/// Reports renewed certificate files that the node has rejected. `users` is `clients` or `nodes`.
fn report_rejected_renewal(language: Language, users: &str, why: &str) -> Finding {
    let problem = phrase!(language, "certificate-rejected", users, why);
    let advice = phrase!(language, "fix-certificate-files");
    Finding::warning(FindingKind::Certificate, problem, advice)
}

/// Reports what a member cannot report itself: that it is not heard, that its clock is skewed, or
/// that its health is unknown. `None` otherwise.
fn check_member(
    language: Language,
    member: &MemberDetail,
    state: HealthState,
    verdict: ClusterVerdict,
    is_cut_off: bool,
) -> Option<Finding> {
    let address = &member.peer.address;
    let silence = match member.heard {
        Some(ago) => {
            let seconds = ago / 1_000;
            phrase!(language, "silent-for-seconds", seconds)
        }
        None => phrase!(language, "never-responded"),
    };

    let finding = match state {
        HealthState::Down => {
            // Removing a member is a write, so it needs a quorum. If the cluster has one without
            // this node, the silent member is probably part of it.
            let advice = match verdict {
                ClusterVerdict::NoQuorum => phrase!(language, "bring-node-back"),
                _ if is_cut_off => phrase!(language, "check-network-and-load"),
                _ => phrase!(language, "check-or-remove-node", address),
            };
            Finding::serious(
                FindingKind::NodeDown,
                phrase!(language, "node-down", address, silence),
                advice,
            )
        }
        HealthState::Suspect | HealthState::Unreachable => Finding::warning(
            FindingKind::NodeSilent,
            format!("{address} {silence}"),
            phrase!(language, "check-network-and-load"),
        ),
        _ if member.peer.skewed => Finding::warning(
            FindingKind::WrongClock,
            phrase!(language, "clock-skew", address),
            phrase!(language, "synchronize-clocks"),
        ),
        HealthState::Unknown => Finding::warning(
            FindingKind::HealthUnknown,
            phrase!(language, "health-unknown", address),
            phrase!(language, "upgrade-other-nodes"),
        ),
        _ => return None,
    };
    Some(finding)
}

/// Reports that this node is not in the Raft group. `None` otherwise, and for a node that does not
/// trust its data, which `report_group_problem` reports.
fn check_group(language: Language, group: &Status) -> Option<Finding> {
    let advice = match group.part {
        RaftPart::Member => return None,
        RaftPart::Broken if group.problems.iter().any(GroupProblem::stops_serving) => return None,
        RaftPart::Broken => phrase!(language, "repair-disk"),
        RaftPart::Removed => phrase!(language, "stop-or-add-removed-node"),
        RaftPart::Waiting => phrase!(language, "check-bootstrap"),
    };
    let why = &group.why;
    let problem = phrase!(language, "node-outside-group", why);
    Some(Finding::serious(FindingKind::NoGroup, problem, advice))
}

/// Reports the health state of this node, unless the Raft group reports it with its reason. Also
/// reports a missing leader.
fn check_own_health(
    language: Language,
    node: &NodeHealth,
    verdict: ClusterVerdict,
) -> Vec<Finding> {
    let address = &node.address;
    let mut findings = Vec::new();
    match node.state {
        HealthState::StoreStalled => findings.push(Finding::serious(
            FindingKind::StoreStalled,
            phrase!(language, "store-stalled", address),
            phrase!(language, "check-disk"),
        )),
        HealthState::Starved => findings.push(Finding::serious(
            FindingKind::Starved,
            phrase!(language, "cpu-starved", address),
            phrase!(language, "give-node-cpu"),
        )),
        HealthState::ReadReplica => findings.push(Finding::warning(
            FindingKind::ReadReplica,
            phrase!(language, "read-replica", address),
            phrase!(language, "check-network-and-load"),
        )),
        HealthState::CutOff => {
            let problem = phrase!(language, "node-cut-off", address);
            let advice = if verdict.is_read_only() {
                phrase!(language, "restore-quorum")
            } else {
                phrase!(language, "check-cluster-port")
            };
            findings.push(Finding::serious(FindingKind::CutOff, problem, advice));
        }
        HealthState::Starting | HealthState::Joining | HealthState::CatchingUp => {
            let problem = phrase!(language, "node-catching-up", address);
            let advice = phrase!(language, "wait-for-catch-up");
            findings.push(Finding::warning(FindingKind::CatchingUp, problem, advice));
        }
        _ => {}
    }

    if verdict.is_read_only() {
        let problem = phrase!(language, "no-leader");
        let advice = phrase!(language, "restore-quorum");
        findings.push(Finding::serious(FindingKind::NoLeader, problem, advice));
    }
    if node.ready && !node.has_leader {
        let problem = phrase!(language, "stale-persistent-data", address);
        let advice = phrase!(language, "check-network-and-load");
        findings.push(Finding::serious(FindingKind::StaleData, problem, advice));
    }
    findings
}

/// Reports an origin whose import is stale, whose export fails, or whose data differs from
/// Roster's. `None` if the bridge is fine.
fn check_bridge(language: Language, report: &BridgeReport) -> Option<Finding> {
    let origin = &report.origin;
    let command = if origin == Origin::NACOS {
        "roster migrate status"
    } else {
        "roster site status"
    };
    let advice = phrase!(language, "check-origin-status", command);

    // Differences and errors may quote the accounts and the responses of the origin.
    let hidden = phrase!(language, "details-for-admins");

    if !report.is_stale {
        // A fresh origin without a difference is fine.
        let first = report.differences.first()?;
        let count = report.difference_count;
        let problem = |first: &str| phrase!(language, "origin-differs", count, origin, first);
        let finding = Finding::warning(FindingKind::OriginDiffers, problem(first), advice);
        return Some(finding.redacted_to(problem(&hidden)));
    }

    let seconds = report.age / 1_000;
    let problem = |why: &str| match report.direction {
        Direction::Import => phrase!(language, "origin-stale", origin, seconds, why),
        Direction::Export => phrase!(language, "mirroring-failed", origin, why),
    };
    let kind = match report.direction {
        Direction::Import => FindingKind::OriginStale,
        Direction::Export => FindingKind::ExportFails,
    };
    let Some(error) = &report.error else {
        return Some(Finding::serious(kind, problem(""), advice));
    };
    let finding = Finding::serious(kind, problem(&format!(": {error}")), advice);
    Some(finding.redacted_to(problem(&format!(": {hidden}"))))
}

/// Reports that Nacos keeps outdated exports of Roster's instances until `until`, in milliseconds
/// since 1970.
fn report_frozen_export(language: Language, until: Millis) -> Finding {
    let advice = phrase!(language, "keep-providers-running");
    Finding::warning(
        FindingKind::ExportFrozen,
        frozen_notice(language, until),
        advice,
    )
}

/// Reports that the callers of `count` services, such as `first`, have failed over to a standby
/// site.
fn report_failover(language: Language, site: &str, count: usize, first: &str) -> Finding {
    let problem = phrase!(language, "failover-active", count, site, first);
    let advice = phrase!(language, "restore-local-instances");
    Finding::warning(FindingKind::Failover, problem, advice)
}

/// Reports an unfinished upgrade: this node supports a newer cluster version than the one in use.
/// `None` otherwise.
fn check_version(language: Language, member: &MemberStatus) -> Option<Finding> {
    let version = member.version;
    let newest = member.newest_version;
    if newest <= version {
        return None;
    }

    let problem = phrase!(language, "upgrade-unfinished", newest, version);
    let advice = phrase!(language, "finish-upgrade");
    Some(Finding::warning(
        FindingKind::UpgradeUnfinished,
        problem,
        advice,
    ))
}

/// Reports the services that clients subscribe to, but that have no instances. Services that lost
/// their instances are left to [`check_failing_services`].
fn check_unregistered_services(
    language: Language,
    search: &SearchIndex,
    views: &Views,
) -> Vec<Finding> {
    // Clients may wait for a service that does not exist, or for one that exists but is empty.
    let mut services = views.awaited();
    for key in search.empty_services().take(limits::FOUND) {
        if let Some(service) = views.find(key)
            && !service.view().subscribers.is_empty()
        {
            services.push(service);
        }
    }

    services
        .iter()
        .filter(|service| !search.is_lost(&service.key))
        .take(SOUGHT_PER_KIND)
        .map(|service| report_unregistered(language, service, views))
        .collect()
}

/// Names the first subscriber of a service as `ip (application)`. Empty if there is none.
fn example_subscriber(service: &Service) -> String {
    let view = service.view();
    let subscriptions = view.subscriptions();
    let Some(subscription) = subscriptions.first() else {
        return String::new();
    };

    let (ip, _) = subscription.client.id.host_port();
    match subscription.attributes().app.as_str() {
        "" => ip.to_owned(),
        app => format!("{ip} ({app})"),
    }
}

/// Reports a service that clients subscribe to, but nobody registers. The advice lists the
/// services of the same name, but recommends none: they may belong to another environment.
fn report_unregistered(language: Language, service: &Service, views: &Views) -> Finding {
    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service.key;
    let example = example_subscriber(service);
    let problem = phrase!(language, "no-provider", example, name, group, namespace);

    let command = explain_command(&service.key, "");
    let advice = phrase!(language, "start-service-or-fix-name", command);

    // Frameworks also subscribe to names that nobody ever registers, so that is only a warning. A
    // name that is in use elsewhere is that of a real service, whose callers get nothing.
    match describe_namesakes(language, &service.key, views, |_| true) {
        None => Finding::warning(FindingKind::NotRegistered, problem, advice),
        Some(namesakes) => {
            let advice = language.join(&[advice, namesakes]);
            Finding::serious(FindingKind::NotRegistered, problem, advice)
        }
    }
}

/// Builds the `roster explain` command line for a service, or for its instance if `address` is not
/// empty.
fn explain_command(service: &ServiceKey, address: &str) -> String {
    let mut command = SuggestedCommand::new("explain").argument(&service.name);
    if !address.is_empty() {
        command = command.argument(address);
    }
    command
        .option_unless("--group", &service.group, DEFAULT_GROUP)
        .option_unless("--namespace", &service.namespace, DEFAULT_NAMESPACE)
        .to_string()
}

/// Reports the services whose instances are all unavailable, and the subscribed services that lost
/// all instances.
fn check_failing_services(language: Language, search: &SearchIndex, views: &Views) -> Vec<Finding> {
    let query = SearchQuery {
        failing: true,
        limit: SOUGHT_PER_KIND,
        ..SearchQuery::default()
    };
    let page = search.find(&query, |key| is_in_use(key, views));
    let hits = page.unwrap_or_default().found;
    hits.iter()
        .map(|hit| report_failing(language, &hit.service, hit.instances))
        .collect()
}

/// Whether a service has instances, or subscribers at this node.
fn is_in_use(key: &ServiceKey, views: &Views) -> bool {
    let Some(service) = views.find(key) else {
        return false;
    };
    let view = service.view();
    view.instances > 0 || !view.subscribers.is_empty()
}

/// Reports a service with `count` instances, of which clients can call none.
fn report_failing(language: Language, service: &ServiceKey, count: usize) -> Finding {
    let ServiceKey {
        namespace,
        group,
        name,
    } = service;
    let problem = if count == 0 {
        phrase!(language, "all-instances-lost", name, group, namespace)
    } else {
        phrase!(
            language,
            "no-available-instance",
            name,
            group,
            namespace,
            count
        )
    };

    let command = explain_command(service, "");
    let advice = phrase!(language, "run-explain", command);
    Finding::serious(FindingKind::NoneAvailable, problem, advice)
}

/// Reports the services whose lists Java clients cannot keep on disk.
fn check_long_names(language: Language, search: &SearchIndex, views: &Views) -> Vec<Finding> {
    search
        .long_names()
        .take(limits::FOUND)
        .filter_map(|key| views.find(key))
        .filter_map(|service| check_long_name(language, &service))
        .take(SOUGHT_PER_KIND)
        .collect()
}

/// Reports a service whose name is too long for the disk cache of the Java SDK. The caller has
/// checked the length. `None` if no Java client subscribes to the service.
fn check_long_name(language: Language, service: &Service) -> Option<Finding> {
    let view = service.view();
    let subscriptions = view.subscriptions();
    let java_subscription = subscriptions
        .iter()
        .find(|subscription| subscription.attributes().sdk() == Sdk::Java)?;
    let (ip, _) = java_subscription.client.id.host_port();
    let agent = &java_subscription.attributes().agent;

    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service.key;
    let problem = phrase!(
        language,
        "name-too-long-for-cache",
        ip,
        agent,
        name,
        group,
        namespace
    );
    let advice = phrase!(language, "shorten-service-name");
    Some(Finding::warning(FindingKind::LongName, problem, advice))
}

/// The host of a client, and its application and SDK as one text. Prefers the host that the client
/// reports, because the address of its connection may be that of a proxy.
fn host_and_program(connection: &Connection) -> (String, String) {
    let attributes = connection.attributes().unwrap_or_default();
    describe_client(&attributes, connection.peer().ip())
}

/// Like [`host_and_program`], for a client that has come from `address`.
fn describe_client(attributes: &Attributes, address: IpAddr) -> (String, String) {
    let Attributes { agent, app, host } = attributes;
    let host = if host.is_empty() {
        address.to_string()
    } else {
        host.to_string()
    };
    let program = if app.is_empty() {
        agent.to_string()
    } else {
        format!("{app}, {agent}")
    };
    (host, program)
}

/// Reports that this node has been saturated for a while, and names its heaviest callers.
fn report_overload(
    language: Language,
    report: &OverloadReport,
    connections: &[Arc<Connection>],
) -> Finding {
    let mut descriptions = Vec::new();
    for (quota_key, share) in &report.heaviest {
        descriptions.push(describe_caller(language, quota_key, *share, connections));
    }
    let callers = descriptions.join("; ");

    let millis = report.delay.as_millis();
    let problem = phrase!(language, "node-overloaded", millis, callers);
    let advice = phrase!(language, "check-heaviest-callers");
    Finding::warning(FindingKind::Overloaded, problem, advice)
}

/// Describes a caller that causes `share` of the load, with its heaviest connection as an example.
fn describe_caller(
    language: Language,
    quota_key: &QuotaKey,
    share: f64,
    connections: &[Arc<Connection>],
) -> String {
    let percent = (share * 100.0).round();
    let caller = match quota_key {
        QuotaKey::User(user) => phrase!(language, "user", user),
        QuotaKey::Address(source) => source.to_string(),
        // The listener accepts connections under the default source, which names no address.
        QuotaKey::Anonymous(source) if *source == Default::default() => {
            phrase!(language, "new-connections")
        }
        QuotaKey::Anonymous(source) => phrase!(language, "new-connections-from-source", source),
    };

    let heaviest = connections
        .iter()
        .filter(|connection| connection.load().quota_key.as_ref() == Some(quota_key))
        .max_by_key(|connection| connection.load().used);
    let Some(heaviest) = heaviest else {
        return phrase!(language, "caller-share", caller, percent);
    };

    let (host, program) = host_and_program(heaviest);
    phrase!(
        language,
        "caller-share-with-example",
        caller,
        percent,
        host,
        program
    )
}

/// Reports a client that has never acknowledged a push.
fn report_ignored_pushes(language: Language, connection: &Connection) -> Finding {
    let (host, program) = host_and_program(connection);
    let problem = phrase!(language, "client-ignores-pushes", host, program);
    let advice = match Sdk::of(&connection.agent()) {
        Sdk::Go => phrase!(language, "upgrade-go-sdk"),
        _ => phrase!(language, "check-sdk-log"),
    };
    Finding::serious(FindingKind::PushesIgnored, problem, advice)
}

/// Reports a client that wants a feature of Nacos that Roster does not have.
fn report_unserved(language: Language, client: &UnservedClient) -> Finding {
    let (host, program) = describe_client(&client.attributes, client.address);
    let problem = match client.feature {
        UnservedFeature::Locks => phrase!(language, "client-uses-locks", host, program),
        UnservedFeature::AiFeatures => phrase!(language, "client-uses-ai", host, program),
    };
    let advice = phrase!(language, "keep-nacos-for-feature");
    Finding::warning(FindingKind::NotServed, problem, advice)
}

/// Reports an instance that disappears and returns again and again.
fn report_flapping(
    language: Language,
    FlappingInstance { service, address }: FlappingInstance,
) -> Finding {
    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service;
    let address = address.host_port();
    let problem = phrase!(
        language,
        "instance-flapping",
        address,
        name,
        group,
        namespace
    );

    let command = explain_command(&service, &address);
    let advice = phrase!(language, "run-explain", command);
    Finding::warning(FindingKind::Flapping, problem, advice)
}

/// Reports requests that were rejected for lack of authorization within the last hour. `None` for
/// older rejections, and for those of a click or a command, because a person has seen that error
/// already.
fn check_rejection(language: Language, now: Millis, rejection: &Rejection) -> Option<Finding> {
    let is_recent = now.saturating_sub(rejection.last) < RECENT_MILLIS;
    if rejection.is_interactive || !is_recent {
        return None;
    }

    let Rejection {
        why,
        target,
        from,
        count,
        ..
    } = rejection;
    let operation = rejection.operation.name();
    let problem = phrase!(
        language,
        "requests-denied",
        from,
        operation,
        target,
        count,
        why
    );
    let advice = phrase!(language, "fix-client-credentials");
    Some(Finding::warning(FindingKind::Rejected, problem, advice))
}

/// Reports a certificate that has expired or will within [`EXPIRES_SOON`]. Both times count
/// from 1970. `users` is `clients` or `nodes`. `None` if it is valid for longer.
fn check_expiry(
    language: Language,
    now: Duration,
    users: &str,
    expires: Duration,
) -> Option<Finding> {
    let remaining = expires.saturating_sub(now);
    if remaining >= EXPIRES_SOON {
        return None;
    }

    let advice = phrase!(language, "renew-certificate");
    if remaining.is_zero() {
        let problem = phrase!(language, "certificate-expired", users);
        return Some(Finding::serious(FindingKind::Certificate, problem, advice));
    }

    let days = remaining.as_secs() / 86_400;
    let problem = phrase!(language, "certificate-expiring", users, days);
    Some(Finding::warning(FindingKind::Certificate, problem, advice))
}

/// Reports a memory limit that leaves no room for the peaks of the node at `address`. `state_bytes`
/// is the size of its persistent data.
fn check_memory_limit(
    language: Language,
    address: &str,
    memory: MemoryLimit,
    state_bytes: u64,
) -> Option<Finding> {
    const MIB: u64 = 1 << 20;
    let required_bytes = memory.required(state_bytes);
    if required_bytes <= memory.limit {
        return None;
    }

    let used = memory.working_set / MIB;
    let limit = memory.limit / MIB;
    let required = required_bytes.div_ceil(MIB);
    let problem = phrase!(language, "memory-low", address, used, limit, required);

    // A limit that is just enough would bring the warning back with the next change.
    let advised = (required + required / 2).next_multiple_of(128);
    let advice = phrase!(language, "raise-memory-limit", advised);
    Some(Finding::warning(FindingKind::MemoryLow, problem, advice))
}

/// Reports a part of the persistent data that is near its limit in bytes, or above it.
fn check_storage_level(language: Language, level: &StorageLevel) -> Option<Finding> {
    let limit = level.limit;
    let percent = (level.bytes as u64).saturating_mul(100) / limit.max(1) as u64;
    if percent < NEARLY_FULL_PERCENT {
        return None;
    }

    let problem = match &level.scope {
        StorageScope::Cluster => phrase!(language, "storage-low-cluster", percent, limit),
        StorageScope::Share(namespace) | StorageScope::Quota(namespace) => {
            phrase!(language, "storage-low-namespace", namespace, percent, limit)
        }
        StorageScope::Repairs(namespace) => {
            phrase!(language, "storage-low-repairs", namespace, percent, limit)
        }
        StorageScope::Rollbacks(namespace) => {
            phrase!(language, "storage-low-rollbacks", namespace, percent, limit)
        }
        StorageScope::Logouts => phrase!(language, "storage-low-logouts", percent, limit),
    };
    let advice = match level.scope {
        StorageScope::Quota(_) => phrase!(language, "raise-storage-quota"),
        _ => phrase!(language, "raise-storage-bytes"),
    };
    Some(Finding::warning(FindingKind::StorageLow, problem, advice))
}

/// Reports any other limit that is nearly reached, with its largest holder.
fn check_limit(language: Language, (kind, level): &Usage) -> Option<Finding> {
    let percent = (100.0 * ratio(level)) as u64;
    if percent < NEARLY_FULL_PERCENT {
        return None;
    }

    let (name, used, limit) = (<&str>::from(kind), level.used, level.limit);
    let holder = level.holder.describe(language);
    let problem = phrase!(
        language,
        "limit-near-with-holder",
        name,
        percent,
        used,
        limit,
        holder
    );
    let advice = match kind.setting() {
        Some(setting) => phrase!(language, "raise-limit", setting),
        None => phrase!(language, "stay-below-limit"),
    };
    let finding = Finding::warning(FindingKind::LimitNear, problem, advice);
    Some(match level.holder {
        Holder::Caller(QuotaKey::User(_)) => {
            finding.redacted_to(phrase!(language, "limit-near", name, percent, used, limit))
        }
        _ => finding,
    })
}

impl Ops {
    /// Runs all diagnostics of this node, and returns the findings, the serious ones first. With
    /// `include_history` it also searches the flight recorder for flapping instances.
    pub(crate) async fn local_findings(
        self: &Arc<Self>,
        language: Language,
        include_history: bool,
    ) -> Result<Vec<Finding>, OpsError> {
        let health = self.health();

        let mut findings = Vec::new();
        findings.extend(self.check_members(language, &health));
        findings.extend(self.check_ports(language));
        findings.extend(self.check_raft(language, &health));
        findings.extend(self.check_registration_wait(language));
        findings.extend(self.check_memory(language));
        findings.extend(self.check_storage(language));
        let limits = self.limit_usage();
        findings.extend(
            limits
                .iter()
                .filter_map(|usage| check_limit(language, usage))
                .take(SOUGHT_PER_KIND),
        );
        findings.extend(self.check_removed_configs(language));
        findings.extend(self.check_rollouts(language));
        findings.extend(self.check_withheld_secrets(language));
        findings.extend(self.check_origins(language));
        findings.extend(self.check_clients(language));
        findings.extend(self.check_unserved_clients(language));
        findings.extend(self.check_expired_tokens(language));
        findings.extend(self.check_admin_password(language).await);
        findings.extend(self.check_old_passwords(language).await);
        findings.extend(self.check_lost_access(language).await);
        findings.extend(self.check_rejections(language));
        findings.extend(self.check_certificates(language));
        findings.extend(self.check_audiences(language));
        findings.extend(self.check_peer_secret(language));

        match self.check_services(language).await {
            Ok(service_findings) => findings.extend(service_findings),
            // The node refuses to read its data. The findings above say why.
            Err(OpsError::Node(_)) if !findings.is_empty() => {}
            Err(error) => return Err(error),
        }

        if include_history {
            findings.extend(self.check_flapping(language).await);
        }

        findings.sort_by_key(Finding::rank);
        Ok(limit_each_kind(language, findings))
    }

    /// Reports the time after a restore in which services only seem to be empty.
    fn check_registration_wait(&self, language: Language) -> Option<Finding> {
        if !self.connections.runtime().policy().awaits_registrations {
            return None;
        }

        let problem = phrase!(language, "awaiting-registrations");
        let advice = phrase!(language, "wait-for-registrations");
        let kind = FindingKind::AwaitingRegistrations;
        Some(Finding::warning(kind, problem, advice))
    }

    /// Checks that single sign-on does not accept Keycloak's tokens for other applications.
    fn check_audiences(&self, language: Language) -> Option<Finding> {
        let audiences = &self.authorizer.single_sign_on()?.audiences;
        if !audiences.iter().any(|audience| audience == "account") {
            return None;
        }

        let problem = phrase!(language, "shared-audience");
        let advice = phrase!(language, "add-audience-mapper");
        Some(Finding::warning(
            FindingKind::SharedAudience,
            problem,
            advice,
        ))
    }

    /// Checks that the other members respond, agree on the time, and complete the handshake.
    fn check_members(&self, language: Language, health: &ClusterHealth) -> Vec<Finding> {
        let mut findings = Vec::new();
        let is_cut_off = self.cluster().is_cut_off();
        for member in self.connections.runtime().members() {
            if let Some(node) = health.node(&member.peer.address) {
                let finding =
                    check_member(language, &member, node.state, health.verdict, is_cut_off);
                findings.extend(finding);
            }
        }
        for (address, why) in self.peers.failed_handshakes() {
            findings.push(report_failed_handshake(language, &address, &why));
        }
        findings
    }

    /// Checks that the Raft group is sound, has a leader, and uses the newest cluster version.
    fn check_raft(&self, language: Language, health: &ClusterHealth) -> Vec<Finding> {
        let group = self.group_status(health);

        let mut findings = Vec::new();
        for problem in &group.problems {
            findings.push(report_group_problem(language, problem, &group));
        }
        findings.extend(check_group(language, &group));
        if let Some(this) = health.nodes.first() {
            findings.extend(check_own_health(language, this, health.verdict));
        }
        if let Some(member) = &group.member {
            findings.extend(check_version(language, member));
        }
        findings
    }

    /// Checks that this node has opened its ports again after it closed them.
    fn check_ports(&self, language: Language) -> Vec<Finding> {
        let address = &self.cluster().address;

        let mut findings = Vec::new();
        for blocked in &self.policy().blocked_ports {
            let (port, error) = (blocked.number.to_string(), blocked.cause.to_string());
            let problem = phrase!(language, "port-blocked", address, port, error);
            let advice = phrase!(language, "free-port", port);
            findings.push(Finding::serious(FindingKind::PortBlocked, problem, advice));
        }
        findings
    }

    /// Checks that the memory limit of this node, if it has one, is high enough.
    fn check_memory(&self, language: Language) -> Option<Finding> {
        let memory = self.metrics.memory_limit()?;
        let state_bytes = self.group.status().state_bytes;
        check_memory_limit(language, &self.cluster().address, memory, state_bytes)
    }

    /// Checks that the persistent data has room to grow under the limits of this node.
    fn check_storage(&self, language: Language) -> Vec<Finding> {
        // If this node lacks the data, other findings say why.
        let (Ok(state), Ok(configs)) = (self.group.state(), self.all_configs()) else {
            return Vec::new();
        };
        state
            .storage_levels(configs.quotas())
            .filter_map(|level| check_storage_level(language, &level))
            .take(SOUGHT_PER_KIND)
            .collect()
    }

    /// Checks the bridges to other registries, and whether callers have failed over to a site.
    fn check_origins(&self, language: Language) -> Vec<Finding> {
        let reports = self.bridges.reports();

        let mut findings = Vec::new();
        for report in &reports {
            if let Some(until) = report.frozen_until {
                findings.push(report_frozen_export(language, until));
            }
        }
        for origin in self.bridges.origins() {
            if self.bridges.gate.is_paused(&origin) {
                let origin = &origin.name;
                let problem = phrase!(language, "exports-paused", origin);
                let advice = phrase!(language, "resume-exports");
                findings.push(Finding::serious(
                    FindingKind::ExportsPaused,
                    problem,
                    advice,
                ));
            }
        }
        for (site, services) in self.local_failovers() {
            if let Some(first) = services.first() {
                findings.push(report_failover(language, &site, services.len(), first));
            }
        }
        for report in &reports {
            findings.extend(check_bridge(language, report));
        }
        findings
    }

    /// Checks for clients that overload this node, or that ignore pushes.
    fn check_clients(&self, language: Language) -> Vec<Finding> {
        let runtime = self.connections.runtime();
        let now = runtime.clock().tick();
        let connections = self.connections.all();

        let mut findings = Vec::new();
        if let Some(overload) = runtime.admission().overload() {
            findings.push(report_overload(language, &overload, &connections));
        }

        // A program may have many connections. The set reports it once.
        let mut ignored_pushes = BTreeSet::new();
        for connection in &connections {
            if connection.ignores_pushes(now) {
                ignored_pushes.insert(report_ignored_pushes(language, connection));
            }
        }
        findings.extend(ignored_pushes.into_iter().take(SOUGHT_PER_KIND));
        findings
    }

    /// Checks for clients that have asked lately for a feature that Roster does not have, or that
    /// keep a connection for it.
    fn check_unserved_clients(&self, language: Language) -> Vec<Finding> {
        let now = self.connections.runtime().clock().tick();

        // Behind proxies, one program may come from several addresses. The set reports it once.
        let mut findings = BTreeSet::new();
        for client in self.connections.unserved().all() {
            let connection = client.connection.as_ref();
            let is_connected = connection.is_some_and(|id| self.connections.contains(id));
            if is_connected || now.since(client.asked_at) < RECENT_MILLIS {
                findings.insert(report_unserved(language, &client));
            }
        }
        findings.into_iter().take(SOUGHT_PER_KIND).collect()
    }

    /// Checks for clients that would be rejected after a reconnect, because their token has
    /// expired.
    fn check_expired_tokens(&self, language: Language) -> Vec<Finding> {
        // A program may have many connections. The set reports it once.
        let mut findings = BTreeSet::new();
        for connection in self.connections.all() {
            let Some(account) = self.authorizer.expired_identity(&connection) else {
                continue;
            };
            let identity = account.label();
            let (host, program) = host_and_program(&connection);
            let problem = phrase!(language, "client-token-expired", host, program, identity);
            let advice = phrase!(language, "restart-with-new-token");
            findings.insert(Finding::warning(FindingKind::TokenExpired, problem, advice));
        }
        findings.into_iter().take(SOUGHT_PER_KIND).collect()
    }

    /// Checks for programs whose requests were rejected lately.
    fn check_rejections(&self, language: Language) -> Vec<Finding> {
        let now = self.connections.runtime().clock().now().wall;
        self.authorizer
            .rejections()
            .iter()
            .filter_map(|rejection| check_rejection(language, now, rejection))
            .take(SOUGHT_PER_KIND)
            .collect()
    }

    /// Checks that renewed certificates were accepted, and that none is about to expire.
    fn check_certificates(&self, language: Language) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (users, why) in self.rejected_certificates.lock().iter() {
            findings.push(report_rejected_renewal(language, users, why));
        }

        let now = Duration::from_millis(self.connections.runtime().clock().now().wall);
        for (users, expires) in self.metrics.certificate_expiries() {
            findings.extend(check_expiry(language, now, users, expires));
        }
        findings
    }

    /// Checks for services that clients cannot use. Fails while this node does not have all data.
    async fn check_services(
        self: &Arc<Self>,
        language: Language,
    ) -> Result<Vec<Finding>, OpsError> {
        let node = self.authorizer.node();
        self.with_index(&node, false, move |search, views| {
            let mut findings = check_failing_services(language, search, views);
            findings.extend(check_unregistered_services(language, search, views));
            findings.extend(check_long_names(language, search, views));
            findings
        })
        .await
    }

    /// Searches the last hour of the flight recorder for instances that come and go.
    async fn check_flapping(&self, language: Language) -> Vec<Finding> {
        let Some(recorder) = &self.recorder else {
            return Vec::new();
        };

        let now = self.connections.runtime().time();
        let since = now.saturating_sub(RECENT_MILLIS);
        let Ok(instances) = recorder.flapping(since, SOUGHT_PER_KIND).await else {
            // A failure of the recorder is in the log of the node.
            return Vec::new();
        };
        instances
            .into_iter()
            .map(|instance| report_flapping(language, instance))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use roster_cluster::raft::MemberStatus;
    use roster_engine::membership::Peer;
    use roster_model::ClusterVersion;

    use super::*;

    fn member() -> MemberDetail {
        MemberDetail {
            peer: Peer::from_address("n2:8848".into()),
            heard: Some(3_000),
            ..MemberDetail::default()
        }
    }

    #[test]
    fn storage_is_reported_before_it_is_full() {
        let problem = |bytes, limit| {
            let level = StorageLevel {
                scope: StorageScope::Share("shop".into()),
                bytes,
                limit,
            };
            check_storage_level(Language::English, &level).map(|finding| finding.problem)
        };

        assert_eq!(problem(799, 1_000), None);
        assert_eq!(
            problem(800, 1_000).expect("nearly full"),
            "the persistent data of namespace shop uses 80 % of its quota of 1000 bytes"
        );
        assert!(problem(800, 0).is_some());
    }

    #[test]
    fn members_are_judged_by_their_state_and_clock() {
        let mut skewed = member();
        skewed.peer.skewed = true;
        let problem = |member: &MemberDetail, state| {
            check_member(
                Language::English,
                member,
                state,
                ClusterVerdict::Degraded,
                false,
            )
            .map(|finding| (finding.serious, finding.problem))
        };

        assert_eq!(problem(&member(), HealthState::Healthy), None);
        let down = "n2:8848 is down: it has not responded for 3 s".to_owned();
        assert_eq!(problem(&skewed, HealthState::Down), Some((true, down)));
        assert_eq!(
            problem(&member(), HealthState::Suspect).map(|finding| finding.0),
            Some(false)
        );
        assert!(
            problem(&skewed, HealthState::Healthy)
                .is_some_and(|(_, problem)| problem.contains("clock"))
        );
    }

    #[test]
    fn a_removal_is_advised_only_by_a_node_that_is_part_of_a_quorum() {
        for (verdict, is_cut_off, advice) in [
            (ClusterVerdict::Degraded, false, "cluster remove"),
            (ClusterVerdict::Degraded, true, "network"),
            (ClusterVerdict::NoQuorum, true, "cluster recover"),
        ] {
            let state = HealthState::Down;
            let finding = check_member(Language::English, &member(), state, verdict, is_cut_off);
            assert!(finding.expect("it is down").advice.contains(advice));
        }
    }

    #[test]
    fn names_in_commands_are_quoted() {
        let of = |group, name, address| {
            explain_command(&ServiceKey::new("", group, name).expect("legal"), address)
        };
        assert_eq!(
            of("", "orders", "[::1]:80"),
            "roster explain orders '[::1]:80'"
        );
        assert_eq!(
            of("shop", "it's;reboot", ""),
            r#"roster explain "it's;reboot" --group shop"#
        );
    }

    #[test]
    fn an_option_is_left_out_only_for_its_own_default() {
        let defaults = ServiceKey::new("public", "DEFAULT_GROUP", "orders").expect("legal");
        assert_eq!(explain_command(&defaults, ""), "roster explain orders");

        let swapped = ServiceKey::new("DEFAULT_GROUP", "public", "orders").expect("legal");
        assert_eq!(
            explain_command(&swapped, ""),
            "roster explain orders --group public --namespace DEFAULT_GROUP"
        );
    }

    #[test]
    fn a_node_reports_its_state_and_a_missing_leader() {
        let kinds = |state, verdict| {
            let node = NodeHealth {
                state,
                has_leader: verdict != ClusterVerdict::NoQuorum,
                ready: true,
                ..NodeHealth::default()
            };
            let findings = check_own_health(Language::English, &node, verdict);
            Vec::from_iter(findings.into_iter().map(|finding| finding.kind))
        };

        assert!(kinds(HealthState::Healthy, ClusterVerdict::Degraded).is_empty());
        assert_eq!(
            kinds(HealthState::CatchingUp, ClusterVerdict::Degraded),
            ["catching-up"]
        );
        assert_eq!(
            kinds(HealthState::StoreStalled, ClusterVerdict::NoQuorum),
            ["store-stalled", "no-leader", "stale-data"]
        );

        let waiting = Status {
            part: RaftPart::Waiting,
            why: "n3 is missing".into(),
            ..Status::default()
        };
        assert!(
            check_group(Language::English, &waiting)
                .is_some_and(|finding| finding.serious && finding.problem.contains("n3 is missing"))
        );
    }

    #[test]
    fn a_memory_limit_needs_room_for_peaks() {
        let check = |limit: u64, working_set: u64, state: u64| {
            let memory = MemoryLimit {
                limit: limit << 20,
                working_set: working_set << 20,
            };
            check_memory_limit(Language::English, "n1:8848", memory, state << 20)
        };

        // With 450 configs of 100 kB an idle node uses only 60 %, but the next writes kill it.
        let finding = check(128, 77, 43).expect("too little room");
        assert!(!finding.serious);
        assert_eq!(
            finding.problem,
            "n1:8848 may run out of memory: 77 MiB of its limit of 128 MiB are in use, and a peak \
             can need 168 MiB"
        );
        assert!(finding.advice.contains("256 MiB"));
        assert_eq!(check(256, 120, 43), None, "the advice was followed");

        assert_eq!(check(128, 47, 6), None, "few configs");
        assert_eq!(check(1_024, 450, 320), None, "the most configs by default");
        assert!(check(768, 450, 320).is_some());
        assert_eq!(check(4_096, 3_200, 0), None, "only clients");
        assert!(check(4_096, 3_300, 0).is_some());
    }

    #[test]
    fn an_unfinished_upgrade_is_reported() {
        let problem = |newest| {
            let member = MemberStatus {
                version: ClusterVersion(4),
                newest_version: ClusterVersion(newest),
                ..MemberStatus::default()
            };
            check_version(Language::English, &member)
                .map(|finding| finding.problem)
                .unwrap_or_default()
        };
        assert_eq!(problem(4), "");
        assert_eq!(
            problem(5),
            "the upgrade from cluster version 4 to 5 is not finished"
        );
    }

    #[test]
    fn certificates_are_reported_two_weeks_before_they_expire() {
        let days = |days: u64| Duration::from_secs(days * 86_400);
        let problem = |expires| {
            check_expiry(Language::English, days(100), "clients", expires)
                .map(|finding| (finding.serious, finding.problem))
        };
        assert_eq!(problem(days(114)), None);
        assert_eq!(
            problem(days(113)),
            Some((
                false,
                "the certificate for clients expires in 13 days".into()
            ))
        );
        assert_eq!(
            problem(days(99)),
            Some((true, "the certificate for clients has expired".into()))
        );
    }
}
