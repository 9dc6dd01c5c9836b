//! The diagnostics that one node runs, each with its advice.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use roster_auth::Refusal;
use roster_bridge::task::{BridgeReport, Direction};
use roster_cluster::raft::{GroupProblem, MemberStatus, Status};
use roster_engine::{
    membership::Peer,
    node::MemberDetail,
    registry::{Service, Views},
};
use roster_model::{
    Attributes, DEFAULT_GROUP, DEFAULT_NAMESPACE, Language, Millis, Origin, RaftRole, Sdk,
    ServiceKey, limits, phrase,
};
use roster_runtime::{Party, admission::OverloadReport, connection::Connection};
use roster_wire::peer::MemberState;

use crate::{
    Ops, OpsError,
    origins::frozen_notice,
    recorder::FlappingInstance,
    search::{SearchIndex, SearchQuery},
};

/// Without a message from a majority or a leader for so long, in milliseconds, nobody leads the
/// Raft group.
const LEADERLESS: Millis = 10_000;
/// A certificate should be renewed when it expires within this time.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// Older refusals and changes say little about today's clients.
const RECENT_MILLIS: Millis = 3_600_000;
/// The most findings of one kind about services and clients.
const MAX_PER_KIND: usize = 20;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Whether something does not work now. Otherwise it may fail later.
    pub serious: bool,
    /// A stable identifier for scripts, such as `node_down`.
    pub kind: String,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub advice: String,
}

impl Finding {
    pub(super) fn new(serious: bool, kind: &str, problem: String, advice: String) -> Self {
        Self {
            serious,
            kind: kind.to_owned(),
            problem,
            advice,
        }
    }

    /// The sort key of a finding: serious findings come first, and causes come before their
    /// consequences.
    pub(super) fn rank(&self) -> (bool, usize) {
        let mut causes = ["certificate", "handshake_refused", "auth_differs"]
            .iter()
            .chain(GroupProblem::KINDS)
            .chain(&["no_group"]);
        (
            !self.serious,
            causes
                .position(|kind| *kind == self.kind)
                .unwrap_or(usize::MAX),
        )
    }
}

/// The finding that the handshake with the member at `address` failed, with `why` as given. The
/// advice is always the same, and covers the usual causes: a foreign CA, a refused certificate,
/// another secret or cluster name.
fn of_handshake(language: Language, address: &str, why: &str) -> Finding {
    let advice = phrase!(language, "all-nodes-need-same");
    Finding::new(
        true,
        "handshake_refused",
        format!("{address} {why}"),
        advice,
    )
}

/// Reports a problem that the Raft group has detected, and decides whether it is serious.
fn of_problem(language: Language, problem: &GroupProblem, group: &Status) -> Finding {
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
        problem.kind(),
        problem.description(language),
        problem.advice(language),
    )
}

/// Reports renewed certificate files that the node has refused. `users` is `clients` or `nodes`.
fn of_renewal(language: Language, users: &str, why: &str) -> Finding {
    let problem = phrase!(language, "new-certificate-refused", users, why);
    let advice = phrase!(language, "correct-files-node-still");
    Finding::new(false, "certificate", problem, advice)
}

/// Reports a member that is down or suspect, or whose clock is skewed. `None` if the member is
/// fine.
fn of_member(language: Language, member: &MemberDetail) -> Option<Finding> {
    let Peer {
        address,
        state,
        skewed,
        ..
    } = &member.peer;
    let silence = member.heard.map_or_else(
        || phrase!(language, "never-responded"),
        |ago| {
            let seconds = ago / 1_000;
            phrase!(language, "not-responded-s", seconds)
        },
    );
    Some(match state {
        MemberState::Down => Finding::new(
            true,
            "node_down",
            phrase!(language, "down", address, silence),
            phrase!(language, "check-machine-runs-other", address),
        ),
        MemberState::Suspect => Finding::new(
            false,
            "node_silent",
            format!("{address} {silence}"),
            phrase!(language, "check-network-between-nodes"),
        ),
        MemberState::Up if *skewed => Finding::new(
            false,
            "wrong_clock",
            phrase!(language, "clock-differs-much-clock", address),
            phrase!(language, "set-clocks-all-machines"),
        ),
        MemberState::Up => return None,
    })
}

/// Reports that persistent data cannot be changed, because this node is not in the Raft group or
/// the group has no leader. `None` otherwise, and for a diverged node, which `of_problem` reports.
fn of_group(language: Language, group: &Status) -> Option<Finding> {
    let Some(member) = &group.member else {
        let advice = match group.part {
            "broken" if group.problems.contains(&GroupProblem::Diverged) => return None,
            "broken" => phrase!(language, "if-disk-full-or"),
            "removed" => phrase!(language, "node-removed-cluster-stop"),
            _ => phrase!(language, "first-start-all-nodes"),
        };
        let why = &group.why;
        let problem = phrase!(language, "node-cannot-change-persistent", why);
        return Some(Finding::new(true, "no_group", problem, advice));
    };
    let silence = if member.role == RaftRole::Leader {
        member.quorum_ago
    } else {
        member.leader_ago
    };
    let has_leader = member.leader.is_some() && silence.is_some_and(|ago| ago < LEADERLESS);
    (!has_leader).then(|| {
        Finding::new(
            true,
            "no_leader",
            phrase!(language, "cluster-no-leader-persistent"),
            phrase!(language, "majority-voters-must-run"),
        )
    })
}

/// Reports an origin whose import is stale, whose export fails, or whose data differs from
/// Roster's. `None` if the bridge is fine.
fn of_bridge(language: Language, report: BridgeReport) -> Option<Finding> {
    let BridgeReport {
        origin,
        age,
        error,
        difference_count: count,
        differences,
        ..
    } = report;
    let seconds = age / 1_000;
    let why = error.map(|error| format!(": {error}")).unwrap_or_default();
    let (kind, problem) = match (report.is_stale, report.direction) {
        (true, Direction::Import) => (
            "origin_stale",
            phrase!(language, "list-stale-s-old", origin, seconds, why),
        ),
        (true, Direction::Export) => (
            "export_fails",
            phrase!(language, "node-cannot-mirror-instances", origin, why),
        ),
        (false, _) => {
            let first = differences.first()?;
            (
                "origin_differs",
                phrase!(language, "things-differ-such", count, origin, first),
            )
        }
    };
    let command = if origin == Origin::NACOS {
        "roster migrate status"
    } else {
        "roster site status"
    };
    let advice = phrase!(language, "see-last-list-stays", command);
    Some(Finding::new(report.is_stale, kind, problem, advice))
}

/// Reports that Nacos keeps outdated exports of Roster's instances until `until`, in milliseconds
/// since 1970.
fn of_frozen(language: Language, until: Millis) -> Finding {
    let advice = phrase!(language, "stop-no-providers-until");
    Finding::new(
        false,
        "export_frozen",
        frozen_notice(language, until),
        advice,
    )
}

/// Reports that the callers of `count` services, such as `first`, have failed over to a standby
/// site.
fn of_failover(language: Language, site: &str, count: usize, first: &str) -> Finding {
    let problem = phrase!(
        language,
        "failover-callers-services-get",
        count,
        site,
        first
    );
    let advice = phrase!(language, "bring-back-instances-site");
    Finding::new(false, "failover", problem, advice)
}

/// Reports an unfinished upgrade: this node supports a newer cluster version than the one in use.
/// `None` otherwise.
fn of_version(language: Language, member: &MemberStatus) -> Option<Finding> {
    let version = member.version;
    let (newest, allowed) = member.possible_versions;
    let (problem, advice) = if allowed > version {
        (
            phrase!(language, "node-ready-cluster-version", allowed, version),
            phrase!(language, "upgrade-other-nodes-all"),
        )
    } else {
        (
            phrase!(language, "max-cluster-version-holds", version),
            phrase!(language, "remove-setting-when-you"),
        )
    };
    (newest > version).then(|| Finding::new(false, "upgrade_unfinished", problem, advice))
}

/// Reports a service that clients subscribe to, but nobody registers. The advice points to a
/// service of the same name in another group or namespace if there is one, because the clients may
/// have meant that one.
fn of_awaited(language: Language, service: &Service, views: &Views) -> Finding {
    let view = service.view();
    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service.key;
    let example = view
        .subscriptions()
        .first()
        .map_or_else(String::new, |subscription| {
            let ip = subscription.client.id.host_port().0;
            let app = &subscription.attributes().app;
            if app.is_empty() {
                ip.to_owned()
            } else {
                format!("{ip} ({app})")
            }
        });
    let problem = phrase!(
        language,
        "clients-such-subscribe-group",
        example,
        name,
        group,
        namespace
    );
    let advice = match views
        .namesakes(name)
        .find(|other| other.view().instances > 0)
    {
        None => phrase!(language, "start-service-or-correct"),
        Some(other) => {
            let ServiceKey {
                namespace,
                group,
                name,
            } = &*other.key;
            phrase!(
                language,
                "there-service-group-namespace",
                name,
                group,
                namespace
            )
        }
    };
    Finding::new(false, "not_registered", problem, advice)
}

/// Builds the `roster explain` command line for a service, or for its instance if `address` is not
/// empty. Clients choose these names, so they are quoted for the shell.
fn explain_command(
    ServiceKey {
        namespace,
        group,
        name,
    }: &ServiceKey,
    address: &str,
) -> String {
    let default = |name: &&str| ![DEFAULT_GROUP, DEFAULT_NAMESPACE].contains(name);
    let options = [("--group", &**group), ("--namespace", &**namespace)]
        .into_iter()
        .filter(|(_, value)| default(value));
    let words = ["roster", "explain", name, address]
        .into_iter()
        .filter(|word| !word.is_empty());
    let words = words.chain(options.flat_map(|(option, value)| [option, value]));
    let quoted = words.map(|word| {
        if word
            .chars()
            .all(|it| it.is_alphanumeric() || "-_.:@/[]".contains(it))
        {
            word.to_owned()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

/// Reports the services whose instances are all uncallable, and the subscribed services that lost
/// all instances.
fn of_failing(language: Language, search: &SearchIndex, views: &Views) -> Vec<Finding> {
    let query = SearchQuery {
        failing: true,
        size: MAX_PER_KIND,
        ..SearchQuery::default()
    };
    let matters = |key: &ServiceKey| {
        views
            .find(key)
            .map(|service| service.view())
            .is_some_and(|view| view.instances > 0 || !view.subscribers.is_empty())
    };
    let found = search.find(&query, matters).unwrap_or_default().found;
    let all = found.into_iter().map(|found| {
        let ServiceKey {
            namespace,
            group,
            name,
        } = &*found.service;
        let count = found.instances;
        let command = explain_command(&found.service, "");
        let lost = phrase!(language, "group-namespace-lost-all", name, group, namespace);
        let problem = phrase!(
            language,
            "clients-call-no-instance",
            name,
            group,
            namespace,
            count
        );
        let advice = phrase!(language, "tells-why", command);
        Finding::new(
            true,
            "none_callable",
            if count == 0 { lost } else { problem },
            advice,
        )
    });
    all.collect()
}

/// Reports a service whose name is too long for the disk cache of the Java SDK. The caller has
/// checked the length. `None` if no Java client subscribes to the service.
fn of_long_name(language: Language, service: &Service) -> Option<Finding> {
    let view = service.view();
    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service.key;
    let subscriptions = view.subscriptions();
    let client = subscriptions
        .iter()
        .find(|it| it.attributes().sdk() == Sdk::Java)?;
    let ip = client.client.id.host_port().0;
    let agent = &client.attributes().agent;
    let problem = phrase!(
        language,
        "clients-such-cannot-keep",
        ip,
        agent,
        name,
        group,
        namespace
    );
    let advice = phrase!(language, "if-such-client-starts");
    Some(Finding::new(false, "long_name", problem, advice))
}

/// The host of a client, and its application and SDK as one text. Prefers the host that the client
/// reports, because the address of its connection may be that of a proxy.
fn host_and_program(connection: &Connection) -> (String, String) {
    let Attributes { agent, app, host } = connection.attributes().unwrap_or_default();
    let host = if host.is_empty() {
        connection.peer().ip().to_string()
    } else {
        host.to_string()
    };
    (
        host,
        if app.is_empty() {
            agent.to_string()
        } else {
            format!("{app}, {agent}")
        },
    )
}

/// Reports that this node has been saturated for a while, and names its heaviest callers.
fn of_overload(
    language: Language,
    report: &OverloadReport,
    connections: &[Arc<Connection>],
) -> Finding {
    let describe = |(party, share): &(Party, f64)| {
        let percent = (share * 100.0).round();
        let caller = match party {
            Party::User(user) => phrase!(language, "user", user),
            Party::Address(source) => source.to_string(),
            Party::Anonymous(source) if *source != Default::default() => {
                phrase!(language, "new-connections", source)
            }
            Party::Anonymous(_) => phrase!(language, "new-connections-in-list"),
        };
        let own = connections
            .iter()
            .filter(|connection| connection.load().party.as_ref() == Some(party));
        match own
            .max_by_key(|connection| connection.load().used)
            .map(|heaviest| host_and_program(heaviest))
        {
            Some((host, program)) => phrase!(
                language,
                "caller-share-with-example",
                caller,
                percent,
                host,
                program
            ),
            None => phrase!(language, "caller-share", caller, percent),
        }
    };
    let millis = report.delay.as_millis();
    let callers = Vec::from_iter(report.heaviest.iter().map(describe)).join("; ");
    let problem = phrase!(
        language,
        "node-overloaded-busy-connections",
        millis,
        callers
    );
    let advice = phrase!(language, "look-loop-requests-callers");
    Finding::new(false, "overloaded", problem, advice)
}

/// Reports a client that has never acknowledged a push.
fn of_ignored_pushes(language: Language, connection: &Connection) -> Finding {
    let (host, program) = host_and_program(connection);
    let problem = phrase!(language, "client-never-acknowledged-push", host, program);
    let advice = match Sdk::of(&connection.agent()) {
        Sdk::Go => phrase!(language, "upgrade-nacos-sdk-go"),
        _ => phrase!(language, "look-errors-log-sdk"),
    };
    Finding::new(true, "pushes_ignored", problem, advice)
}

/// Reports an instance that disappears and returns again and again.
fn of_flapping(
    language: Language,
    FlappingInstance { service, address }: FlappingInstance,
) -> Finding {
    let ServiceKey {
        namespace,
        group,
        name,
    } = &*service;
    let address = address.host_port();
    let command = explain_command(&service, &address);
    Finding::new(
        false,
        "flapping",
        phrase!(
            language,
            "group-namespace-comes-goes",
            address,
            name,
            group,
            namespace
        ),
        phrase!(language, "tells-why", command),
    )
}

/// Reports requests that were refused for lack of authorization within the last hour. `None` for
/// older refusals, and for those of a click or a command, because a person has seen that error
/// already.
fn of_refusal(language: Language, now: Millis, refusal: &Refusal) -> Option<Finding> {
    let Refusal {
        why,
        operation,
        target,
        from,
        count,
        last,
        ..
    } = refusal;
    let operation = operation.name();
    (!refusal.is_interactive && now.saturating_sub(*last) < RECENT_MILLIS).then(|| {
        Finding::new(
            false,
            "refused",
            phrase!(
                language,
                "requests-refused-count",
                from,
                operation,
                target,
                count,
                why
            ),
            phrase!(language, "give-client-user-permission"),
        )
    })
}

/// Reports a certificate that has expired or will within [`EXPIRES_SOON`]. Both times count
/// from 1970. `users` is `clients` or `nodes`. `None` if it is valid for longer.
fn of_certificate(
    language: Language,
    now: Duration,
    users: &str,
    expires: Duration,
) -> Option<Finding> {
    let left = expires.saturating_sub(now);
    (left < EXPIRES_SOON).then(|| {
        let problem = match left.as_secs() / 86_400 {
            0 if left.is_zero() => {
                phrase!(language, "certificate-expired", users)
            }
            days => phrase!(language, "certificate-expires-days", users, days),
        };
        let advice = phrase!(language, "renew-files-node-loads");
        Finding::new(left.is_zero(), "certificate", problem, advice)
    })
}

impl Ops {
    /// Runs all diagnostics of this node, and returns the findings, the serious ones first. With
    /// `recorded` it also searches the last hour of the flight recorder for flapping instances.
    pub(crate) async fn local_findings(
        self: &Arc<Self>,
        language: Language,
        recorded: bool,
    ) -> Result<Vec<Finding>, OpsError> {
        let node = self.authorizer.node();
        let runtime = self.connections.runtime();
        let time = runtime.clock().now().wall;
        let mut all: Vec<Finding> = runtime
            .members()
            .iter()
            .filter_map(|member| of_member(language, member))
            .collect();
        let group = self.group.status();
        all.extend(
            self.peers
                .failed_handshakes()
                .iter()
                .map(|(address, why)| of_handshake(language, address, why)),
        );
        all.extend(
            self.refused_certificates
                .lock()
                .iter()
                .map(|(users, why)| of_renewal(language, users, why)),
        );
        all.extend(
            group
                .problems
                .iter()
                .map(|problem| of_problem(language, problem, &group)),
        );
        all.extend(
            of_group(language, &group).into_iter().chain(
                group
                    .member
                    .and_then(|member| of_version(language, &member)),
            ),
        );
        let reports = self.bridges.reports();
        all.extend(
            reports
                .iter()
                .filter_map(|report| Some(of_frozen(language, report.frozen_until?))),
        );
        all.extend(
            self.local_failovers()
                .iter()
                .filter_map(|(site, services)| {
                    Some(of_failover(
                        language,
                        site,
                        services.len(),
                        services.first()?,
                    ))
                }),
        );
        all.extend(
            reports
                .into_iter()
                .filter_map(|report| of_bridge(language, report)),
        );
        let tick = runtime.clock().tick();
        let connections = self.connections.all();
        all.extend(
            runtime
                .admission()
                .overload()
                .map(|report| of_overload(language, &report, &connections)),
        );
        let ignoring = connections
            .iter()
            .filter(|connection| connection.ignores_pushes(tick));
        let ignoring = ignoring.map(|connection| of_ignored_pushes(language, connection));
        all.extend(BTreeSet::from_iter(ignoring).into_iter().take(MAX_PER_KIND));
        let refusals = self.authorizer.refusals();
        all.extend(
            refusals
                .iter()
                .filter_map(|refusal| of_refusal(language, time, refusal))
                .take(MAX_PER_KIND),
        );
        let now = Duration::from_millis(time);
        let certificates = self.metrics.certificate_expiries();
        all.extend(
            certificates
                .iter()
                .filter_map(|(users, expires)| of_certificate(language, now, users, *expires)),
        );
        let of_services = self.with_index(&node, false, move |search, views| {
            let mut awaited = views.awaited();
            let empty = search
                .empty()
                .take(limits::FOUND)
                .filter_map(|name| views.find(name));
            awaited.extend(empty.filter(|service| !service.view().subscribers.is_empty()));
            awaited.retain(|service| !search.is_lost(&service.key));
            let awaited = awaited
                .iter()
                .take(MAX_PER_KIND)
                .map(|service| of_awaited(language, service, views));
            let long = search
                .long_names()
                .take(limits::FOUND)
                .filter_map(|name| views.find(name));
            let long = long
                .filter_map(|service| of_long_name(language, &service))
                .take(MAX_PER_KIND);
            of_failing(language, search, views)
                .into_iter()
                .chain(awaited)
                .chain(long)
                .collect::<Vec<_>>()
        });
        match of_services.await {
            // The node refuses to read its data. The findings above say why.
            Err(OpsError::Node(_)) if !all.is_empty() => {}
            found => all.extend(found?),
        }
        if let Some(recorder) = self.recorder.as_ref().filter(|_| recorded) {
            let flapping = recorder
                .flapping(runtime.time().saturating_sub(RECENT_MILLIS), MAX_PER_KIND)
                .await;
            // The log of the node says it if the recorder fails.
            all.extend(
                flapping
                    .unwrap_or_default()
                    .into_iter()
                    .map(|instance| of_flapping(language, instance)),
            );
        }
        all.sort_by_key(Finding::rank);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use roster_cluster::raft::MemberStatus;
    use roster_model::ClusterVersion;

    use super::*;

    fn member(state: MemberState, skewed: bool) -> MemberDetail {
        let peer = Peer {
            state,
            skewed,
            ..Peer::unheard("n2:8848".into())
        };
        let (linked, heard, owns, behind, verified, replicas_verified) =
            (true, Some(3_000), 0, 0, None, None);
        MemberDetail {
            peer,
            linked,
            heard,
            owns,
            behind,
            verified,
            replicas_verified,
        }
    }

    #[test]
    fn members_are_judged_by_their_state_and_clock() {
        let problem = |state, skewed| {
            of_member(Language::English, &member(state, skewed))
                .map(|found| (found.serious, found.problem))
        };
        assert_eq!(problem(MemberState::Up, false), None);
        let down = "n2:8848 is down: it has not responded for 3 s".to_owned();
        assert_eq!(problem(MemberState::Down, true), Some((true, down)));
        assert_eq!(
            problem(MemberState::Suspect, false).map(|found| found.0),
            Some(false)
        );
        assert!(
            problem(MemberState::Up, true).is_some_and(|(_, problem)| problem.contains("clock"))
        );
    }

    #[test]
    fn names_in_commands_are_quoted() {
        let of = |group, name, address| {
            explain_command(&ServiceKey::new("", group, name).expect("legal"), address)
        };
        assert_eq!(
            of("", "orders", "[::1]:80"),
            "roster explain orders [::1]:80"
        );
        assert_eq!(
            of("shop", "it's;reboot", ""),
            r"roster explain 'it'\''s;reboot' --group shop"
        );
    }

    #[test]
    fn a_group_needs_a_leader_that_is_heard() {
        let status = |role, leader_ago, quorum_ago| {
            let leader = Some("n1:8848".to_owned());
            let member = Some(MemberStatus {
                role,
                leader,
                leader_ago,
                quorum_ago,
                ..MemberStatus::default()
            });
            of_group(
                Language::English,
                &Status {
                    part: "member",
                    member,
                    ..Status::default()
                },
            )
            .is_some()
        };
        assert!(
            !status(RaftRole::Follower, Some(100), None)
                && !status(RaftRole::Leader, None, Some(0))
        );
        assert!(
            status(RaftRole::Follower, Some(LEADERLESS), None)
                && status(RaftRole::Leader, Some(1), Some(LEADERLESS))
        );
        let waiting = Status {
            part: "waiting",
            why: "n3 is missing".into(),
            ..Status::default()
        };
        assert!(
            of_group(Language::English, &waiting)
                .is_some_and(|found| found.serious && found.problem.contains("n3 is missing"))
        );
    }

    #[test]
    fn an_unfinished_upgrade_is_reported() {
        let problem = |newest, allowed| {
            let member = MemberStatus {
                possible_versions: (ClusterVersion(newest), ClusterVersion(allowed)),
                ..MemberStatus::default()
            };
            of_version(Language::English, &member)
                .map(|found| found.problem)
                .unwrap_or_default()
        };
        assert_eq!(problem(1, 1), "");
        assert_eq!(
            problem(2, 2),
            "this node is ready for cluster version 2, and the cluster has 1"
        );
        assert_eq!(
            problem(2, 1),
            "max_cluster_version holds this node at cluster version 1"
        );
    }

    #[test]
    fn certificates_are_reported_two_weeks_before_they_expire() {
        let days = |days: u64| Duration::from_secs(days * 86_400);
        let problem = |expires| {
            of_certificate(Language::English, days(100), "clients", expires)
                .map(|found| (found.serious, found.problem))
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
