//! Describes events in plain sentences.

use compact_str::CompactString;
use roster_model::{
    Cause, ClientId, CloseReason, EventKind, InstanceDiff, Language, MemberEvent, Millis, NodeId, Requester, phrase,
};

use crate::timeline::{
    AckState, Timeline, TimelineEvent,
    operator::{describe_operation, enabled_word, person},
};

/// A node that notices something this much later than the first one was cut off, or did not run.
const LATE: Millis = 2_000;

/// Formats milliseconds since 1970 as date and time in UTC, for people.
pub(super) fn time(at: Millis) -> String {
    roster_model::moment(at).replace('T', " ").replace('Z', " UTC")
}

/// A duration for people, such as `250 ms` or `3 min`.
pub fn span(language: Language, millis: Millis) -> String {
    let seconds = (millis + 500) / 1_000;
    let minutes = millis / 60_000;
    match millis {
        0..1_000 => phrase!(language, "{millis} ms", "{millis} 毫秒"),
        1_000..120_000 => phrase!(language, "{seconds} s", "{seconds} 秒"),
        _ => phrase!(language, "{minutes} min", "{minutes} 分钟"),
    }
}

/// Names a client in a sentence: an origin, a client over HTTP, or the address of a connection.
fn client(language: Language, client: &ClientId) -> String {
    let (host, port) = client.host_port();
    if let Some(origin) = client.origin() {
        phrase!(language, "the origin {origin}", "来源 {origin}")
    } else if client.is_address() {
        phrase!(language, "a client over HTTP", "一个 HTTP 客户端")
    } else {
        phrase!(language, "the client {host}:{port}", "客户端 {host}:{port}")
    }
}

impl Timeline {
    /// Describes an event: what happened, whether subscribers got the new list, and which nodes noticed it late.
    pub fn describe(&self, moment: &TimelineEvent) -> String {
        let language = self.language;
        let mut sentences = vec![self.describe_kind(moment)];
        let other = moment.other.as_ref().map(|other| client(language, other)).unwrap_or_default();
        match &moment.kind {
            _ if other.is_empty() => {}
            EventKind::Registered { .. } | EventKind::Changed { .. } => sentences.push(phrase!(
                language,
                "This hides the registration of the same address by {other}.",
                "它覆盖了{other}对同一地址的注册。"
            )),
            EventKind::Ended { .. } => {
                sentences.push(phrase!(
                    language,
                    "The address is still registered by {other}.",
                    "该地址仍由{other}注册。"
                ));
            }
            _ => {}
        }
        if let Some(ack_state) = moment.ack_state {
            sentences.push(describe_acks(language, moment, ack_state));
        }
        // Other things may be different events that look the same.
        let is_one = matches!(moment.kind, EventKind::Registered { .. } | EventKind::Ended { .. });
        for (node, at) in moment.seen.iter().filter(|_| is_one) {
            let late = at.millis().saturating_sub(moment.at.millis());
            if late >= LATE {
                let late = span(language, late);
                sentences.push(phrase!(language, "{node} noticed it {late} later.", "{node} 在 {late}后才发现。"));
            }
        }
        language.join(&sentences)
    }

    /// The main sentence for an event: what happened, and why.
    fn describe_kind(&self, moment: &TimelineEvent) -> String {
        let language = self.language;
        let seen = seen_by(moment);
        match &moment.kind {
            EventKind::Registered { client, agent, .. } => {
                let home = moment.home.as_deref().unwrap_or_default();
                describe_registered(language, client, agent, home)
            }
            EventKind::Changed { changes, .. } => {
                let changes = describe_diff(language, changes);
                phrase!(language, "It was registered again with {changes}.", "它被重新注册：{changes}。")
            }
            EventKind::Health { healthy, cause, .. } => describe_health(language, *healthy, cause),
            // Its client did come, so this was only the old registration.
            EventKind::Ended { cause, .. } if moment.other.is_some() => match cause.origin().0 {
                Cause::LeaseOver(node) => {
                    let node = self.name(*node);
                    phrase!(language, "{node} was down or cut off.", "{node} 故障或失联。")
                }
                Cause::ReconnectLeaseOver(_) => {
                    phrase!(language, "The lease of its former connection ended.", "它先前连接的租约已到期。")
                }
                _ => self.describe_end(cause),
            },
            EventKind::Ended { cause, .. } => self.describe_end(cause),
            EventKind::Held { lease, cause, .. } => self.describe_hold(*lease, cause),
            EventKind::Failover(site) => describe_failover(language, site.as_deref()),
            EventKind::Checked { healthy, reason, by, .. } => {
                let by = self.name(*by);
                if *healthy {
                    phrase!(
                        language,
                        "It is healthy again by the health check of {by}: {reason}.",
                        "{by} 的健康检查显示它已恢复健康：{reason}。"
                    )
                } else {
                    phrase!(
                        language,
                        "It became unhealthy by the health check of {by}: {reason}.",
                        "{by} 的健康检查显示它不健康：{reason}。"
                    )
                }
            }
            EventKind::Set { .. } | EventKind::Inherited(_) | EventKind::Drained { .. } | EventKind::Configured(_) => {
                describe_operation(language, &moment.kind).unwrap_or_default()
            }
            EventKind::Listed(true) => phrase!(language, "The service appeared.", "服务出现。"),
            EventKind::Listed(false) => phrase!(
                language,
                "The service disappeared, because it had no instances for a while.",
                "服务消失，因为它有一段时间没有实例。"
            ),
            EventKind::Pushed { .. } | EventKind::Acknowledged { .. } => {
                phrase!(language, "The list was pushed.", "列表已推送。")
            }
            EventKind::Member(address, change) => describe_member_event(language, address, *change, &seen),
            EventKind::Started => phrase!(language, "{seen} started.", "{seen} 启动。"),
            EventKind::Stopping => phrase!(language, "{seen} began to stop.", "{seen} 开始停止。"),
            EventKind::Lost(count) => phrase!(
                language,
                "{seen} could not record {count} events, because too much happened at once or its disk failed.",
                "{seen} 未能记录 {count} 个事件，因为同时发生的事件太多或其磁盘故障。"
            ),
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
                phrase!(
                    language,
                    "Its client was connected to {node}, which stopped or did not answer.",
                    "它的客户端连接的是 {node}，该节点已停止或没有响应。"
                )
            }
            _ => phrase!(
                language,
                "Its heartbeat is late, and may be waiting for a node that does not answer.",
                "它的心跳迟到，可能正在等待一个没有响应的节点。"
            ),
        };
        language.join(&[
            why,
            phrase!(
                language,
                "It stays in the lists for {lease}, so that its client can come back.",
                "它会在列表中保留 {lease}，以便客户端恢复。"
            ),
        ])
    }

    /// Says in the timeline's language why a registration ended. For a cause that another node reported, describes the
    /// original cause.
    pub fn describe_end(&self, cause: &Cause) -> String {
        let language = self.language;
        match cause.origin().0 {
            Cause::Client => phrase!(language, "Its client deregistered it.", "它的客户端注销了它。"),
            Cause::Request(by) => {
                let Requester { address, user } = &**by;
                let user = user.as_ref().map(|user| phrase!(language, " by {user}", "用户 {user} "));
                let user = user.unwrap_or_default();
                phrase!(
                    language,
                    "It was deregistered over HTTP{user} from {address}.",
                    "{user}从 {address} 通过 HTTP 注销了它。"
                )
            }
            Cause::Closed(reason) => describe_close(language, *reason),
            Cause::ReconnectLeaseOver(reason) => {
                let late =
                    phrase!(language, "It was not registered again during its lease.", "它没有在租约期内重新注册。");
                language.join(&[describe_close(language, *reason), late])
            }
            Cause::Silence(millis) => {
                let silence = span(language, *millis);
                phrase!(
                    language,
                    "It expired: it sent no heartbeat for {silence}.",
                    "它已过期：{silence}没有发送心跳。"
                )
            }
            Cause::LeaseOver(node) => {
                let node = self.name(*node);
                phrase!(
                    language,
                    "Its client was connected to {node}, which was down or cut off. It did not come to another node in time.",
                    "它的客户端连接的是 {node}，该节点故障或失联，而客户端没有及时连接到其他节点。"
                )
            }
            Cause::Replaced => phrase!(
                language,
                "Its client had reconnected, and then replaced or ended this registration.",
                "它的客户端已重新连接，随后替换或结束了此注册。"
            ),
            Cause::Unknown => phrase!(language, "Its node does not know it any more.", "它所在的节点已没有它的记录。"),
            Cause::Committed(by) => {
                let who = person(language, by.as_deref());
                phrase!(language, "{who} deregistered it.", "{who}注销了它。")
            }
            Cause::Reported(node, _) => {
                let node = self.name(*node);
                phrase!(language, "{node} said that it is gone, and not why.", "{node} 报告它已消失，但没有说明原因。")
            }
            Cause::Instead => phrase!(
                language,
                "Its client registered something else in its place.",
                "它的客户端注册了其他内容来代替它。"
            ),
            Cause::Origin(origin) => {
                phrase!(language, "It is no longer imported from {origin}.", "它不再从 {origin} 导入。")
            }
            Cause::Heard | Cause::Loaded => phrase!(language, "It ended.", "它已结束。"),
        }
    }

    /// The main address of a node, or a description if the node is no longer a member.
    pub fn name(&self, node: NodeId) -> CompactString {
        let gone = || match self.language {
            Language::English => "a node that is no member any more",
            Language::Chinese => "一个已不是成员的节点",
        };
        self.names.get(&node).cloned().unwrap_or_else(|| gone().into())
    }
}

/// Describes how many subscribers acknowledged the list after an event, and how long that took.
fn describe_acks(language: Language, moment: &TimelineEvent, ack_state: AckState) -> String {
    let AckState::Done { at, subscribers, missed } = ack_state else {
        return phrase!(language, "Some subscribers have not acknowledged the new list.", "部分订阅者尚未确认新列表。");
    };
    let late = span(language, at.millis().saturating_sub(moment.at.millis()));
    let all = subscribers + missed;
    match (subscribers, missed) {
        (1, 0) => phrase!(
            language,
            "The only subscriber had the new list after {late}.",
            "唯一的订阅者在 {late}后获得了新列表。"
        ),
        (_, 0) => phrase!(
            language,
            "All {all} subscribers had the new list after {late}.",
            "全部 {all} 个订阅者在 {late}后获得了新列表。"
        ),
        _ => phrase!(
            language,
            "{missed} of {all} subscribers left without an ack, or could not get the new list.",
            "{all} 个订阅者中有 {missed} 个未确认即离开，或无法获得新列表。"
        ),
    }
}

/// Describes who registered an instance, and how. `home` is the node of the client, or empty if it is unknown.
fn describe_registered(language: Language, client: &ClientId, agent: &str, home: &str) -> String {
    let (host, port) = client.host_port();
    let agent = if agent.is_empty() { String::new() } else { format!(" ({agent})") };
    let home = if home.is_empty() { String::new() } else { phrase!(language, " at {home}", "在 {home} 上") };
    if let Some(origin) = client.origin() {
        phrase!(language, "It was imported from {origin}.", "它从 {origin} 导入。")
    } else if client.is_persistent() {
        phrase!(language, "It was registered as a persistent instance.", "它被注册为持久实例。")
    } else if client.is_address() {
        phrase!(language, "It was registered over HTTP{home}.", "它通过 HTTP {home}注册。")
    } else {
        phrase!(
            language,
            "The client {host}:{port}{agent} registered it{home}.",
            "客户端 {host}:{port}{agent} {home}注册了它。"
        )
    }
}

/// Describes a failover to a standby site or, for `None`, the failback to the own site.
pub(super) fn describe_failover(language: Language, site: Option<&str>) -> String {
    match site {
        Some(site) => phrase!(
            language,
            "Callers get the instances of the site {site} instead of the local ones.",
            "调用方获得站点 {site} 的实例，而不是本地实例。"
        ),
        None => phrase!(language, "Callers get the local instances again.", "调用方重新获得本地实例。"),
    }
}

/// Describes why an instance became healthy or unhealthy: heartbeats, an operator or its origin.
fn describe_health(language: Language, healthy: bool, cause: &Cause) -> String {
    match cause.origin().0 {
        Cause::Committed(by) => match (person(language, by.as_deref()), healthy) {
            (who, true) => phrase!(language, "{who} set it as healthy.", "{who}将它设为健康。"),
            (who, false) => phrase!(language, "{who} set it as unhealthy.", "{who}将它设为不健康。"),
        },
        Cause::Origin(origin) if healthy => {
            phrase!(language, "{origin} lists it as healthy.", "{origin} 将它列为健康。")
        }
        Cause::Origin(origin) => phrase!(language, "{origin} lists it as unhealthy.", "{origin} 将它列为不健康。"),
        _ if healthy => phrase!(language, "It is healthy again: it sent a heartbeat.", "它恢复健康：收到了心跳。"),
        Cause::Silence(millis) => {
            let silence = span(language, *millis);
            phrase!(
                language,
                "It became unhealthy: it sent no heartbeat for {silence}.",
                "它变为不健康：{silence}没有发送心跳。"
            )
        }
        _ => phrase!(language, "It became unhealthy: its heartbeats were missing.", "它变为不健康：缺少心跳。"),
    }
}

/// Describes why the connection of an instance's client ended.
fn describe_close(language: Language, reason: CloseReason) -> String {
    match reason {
        CloseReason::TransportBroke | CloseReason::ProxiedTransportBroke => phrase!(
            language,
            "The connection of its client broke: the process was killed or crashed, or the network failed.",
            "它的客户端连接中断：进程被杀死或崩溃，或者网络故障。"
        ),
        CloseReason::TransportEnded | CloseReason::StreamEnded => {
            phrase!(language, "Its client closed its connection.", "它的客户端关闭了连接。")
        }
        CloseReason::Silent => phrase!(
            language,
            "Its client did not respond to a probe, so its connection was closed.",
            "它的客户端没有响应探测，因此连接被关闭。"
        ),
        CloseReason::TooSlow => phrase!(
            language,
            "Its client was too slow to read its pushes, so its connection was closed.",
            "它的客户端读取推送太慢，因此连接被关闭。"
        ),
        CloseReason::PermissionsChanged | CloseReason::Reauthorization => phrase!(
            language,
            "The permissions of its user changed, so the connection of its client was closed.",
            "它的用户权限发生变化，因此客户端的连接被关闭。"
        ),
        CloseReason::ProxyOutage => phrase!(
            language,
            "The connection of its client broke together with others behind the same proxy.",
            "它的客户端连接与同一代理后的其他连接同时中断。"
        ),
        CloseReason::Moved => {
            phrase!(language, "Its client was asked to move to another node.", "它的客户端被要求迁移到另一个节点。")
        }
        CloseReason::Stalled => {
            phrase!(language, "The connection of its client stalled, and then ended.", "它的客户端连接停滞，随后中断。")
        }
        CloseReason::ShuttingDown => phrase!(language, "Its node stopped.", "它所在的节点已停止。"),
        CloseReason::NeverSetUp | CloseReason::Refused => {
            phrase!(language, "The connection of its client was refused.", "它的客户端连接被拒绝。")
        }
    }
}

/// Lists what a repeated registration changed, such as "weight 2 instead of 1, disabled".
fn describe_diff(language: Language, InstanceDiff { weight, enabled, metadata }: &InstanceDiff) -> String {
    let weight =
        weight.map(|(before, now)| phrase!(language, "weight {now} instead of {before}", "权重由 {before} 改为 {now}"));
    let enabled = enabled.map(|enabled| enabled_word(language, enabled).to_owned());
    let keys = metadata.join(", ");
    let metadata = (!keys.is_empty()).then(|| phrase!(language, "other metadata ({keys})", "元数据变化（{keys}）"));
    [weight, enabled, metadata].into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// The addresses of the nodes that recorded an event, separated by commas.
fn seen_by(moment: &TimelineEvent) -> String {
    moment.seen.iter().map(|(node, _)| node.as_str()).collect::<Vec<_>>().join(", ")
}

/// Describes a change in the status of the member at `address`, as observed by the nodes named in `seen`.
fn describe_member_event(language: Language, address: &str, change: MemberEvent, seen: &str) -> String {
    match change {
        MemberEvent::Suspect => {
            phrase!(language, "{seen} did not hear the node {address}.", "{seen} 没有收到节点 {address} 的消息。")
        }
        MemberEvent::Down => {
            phrase!(language, "The node {address} was down for {seen}.", "{seen} 认为节点 {address} 已故障。")
        }
        MemberEvent::Up => {
            phrase!(language, "{seen} heard the node {address} again.", "{seen} 重新收到节点 {address} 的消息。")
        }
        MemberEvent::Restarted => phrase!(language, "The node {address} restarted.", "节点 {address} 已重启。"),
        MemberEvent::Joined => {
            phrase!(language, "The node {address} joined the cluster.", "节点 {address} 加入了集群。")
        }
        MemberEvent::Removed => {
            phrase!(language, "The node {address} was removed from the cluster.", "节点 {address} 已从集群中移除。")
        }
    }
}
