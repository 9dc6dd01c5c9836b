//! Asks all nodes which clients listen to configs, and which content they have.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{acl::OperationId, configs::Configs, node::NodeError, registry::HeldContent};
use roster_model::{Config, ConfigKey, Recipient, ServiceKey};
use roster_schema::{ConfigListenerEntry, ConfigListenerList, ListenedConfig};
use roster_wire::proto::operator::{ConfigListener, ConfigListenersRequest};

use crate::{Gathered, OpsError, configs::ConfigOps};

/// The most hosts of a service whose listeners are looked up. Its instances usually run the same
/// application, so further hosts rarely add a config.
const MAX_HOSTS: usize = 100;
/// The most configs that are listed for a service.
const MAX_CONFIGS: usize = 100;

/// The configs that clients on some hosts listen to, such as those of a service.
#[derive(Debug, Default)]
pub struct ServiceConfigs {
    /// Those that exist come first.
    pub configs: Vec<ListenedConfig>,
    /// Whether some hosts or configs are left out because of their number.
    pub is_truncated: bool,
    /// The nodes that are not down, and whose listeners are missing.
    pub unresponsive_nodes: Vec<CompactString>,
}

/// The release of a config that a listener should get, which may be a gray one.
fn served_to<'a>(
    configs: &'a Configs,
    key: &ConfigKey,
    listener: &ConfigListener,
) -> Option<&'a Config> {
    let recipient = Recipient::new(&listener.address, &listener.tag, &listener.labels);
    configs.served(key, &recipient)
}

/// Whether a listener has the `served` content, or no content if none is served.
fn has_content(listener: &ConfigListener, served: Option<&Config>) -> bool {
    match served {
        Some(config) => listener.md5 == config.md5,
        None => listener.md5.is_empty(),
    }
}

/// Groups listeners by config, without the configs that the principal may not read.
fn group_by_config(
    configs: &Configs,
    principal: &Principal,
    listeners: Vec<(CompactString, ConfigListener)>,
) -> Vec<ListenedConfig> {
    let mut by_config = BTreeMap::<_, Vec<_>>::new();
    for listener in listeners {
        let key = key_of(&listener.1);
        by_config.entry(key).or_default().push(listener);
    }

    let mut entries = Vec::new();
    for (key, listeners) in by_config {
        let permission = principal.filter(OperationId::ListConfigListeners, &key);
        if permission.is_none() {
            continue;
        }

        let mut entry = ListenedConfig {
            config: (&key).into(),
            ..ListenedConfig::default()
        };
        let mut gray_releases = BTreeSet::new();
        for (_, listener) in without_superseded_polls(listeners) {
            let served = served_to(configs, &key, &listener);
            entry.exists |= served.is_some();
            entry.listener_count += 1;
            entry.outdated_count += usize::from(!has_content(&listener, served));
            gray_releases.extend(served.map(|config| config.audience.gray_name()));
        }
        // The config itself has no name as a gray release.
        gray_releases.remove("");
        entry.gray_releases = gray_releases.into_iter().collect();
        entries.push(entry);
    }

    entries.sort_by_key(|entry| !entry.exists);
    entries
}

/// The name of the config that a listener listens to. It is not validated.
fn key_of(listener: &ConfigListener) -> ConfigKey {
    ConfigKey {
        namespace: (&listener.namespace).into(),
        group: (&listener.group).into(),
        id: (&listener.data_id).into(),
    }
}

/// Converts a listener of this node into the form in which nodes exchange it.
fn encode_listener(held: HeldContent) -> ConfigListener {
    ConfigListener {
        namespace: held.key.namespace.to_string(),
        group: held.key.group.to_string(),
        data_id: held.key.id.to_string(),
        address: held.client.recipient.address.to_string(),
        tag: held.client.recipient.tag.to_string(),
        labels: held.client.recipient.label_list(),
        agent: held.client.agent.to_string(),
        app: held.client.app.to_string(),
        md5: held.md5.into(),
        answered: held.answer_age.is_some(),
        answer_age: held.answer_age.unwrap_or_default(),
        arrived: held.arrived,
        age: held.age,
    }
}

/// Whether `poll` may be the next poll of the client that made the `answered` one: it has another
/// content, or it began after that answer.
fn is_successor(poll: &ConfigListener, answered: &ConfigListener) -> bool {
    answered.md5 != poll.md5 || poll.age < answered.answer_age
}

/// Drops each answered long poll whose client has since polled another node, as clients do behind a
/// load balancer. Otherwise that client would be listed twice, once with an outdated content. The
/// order of the entries changes.
fn without_superseded_polls(
    mut listeners: Vec<(CompactString, ConfigListener)>,
) -> Vec<(CompactString, ConfigListener)> {
    // The oldest first, so that each poll finds its predecessor.
    listeners.sort_by_key(|(_, listener)| Reverse(listener.age));

    let mut answered = BTreeMap::<_, Vec<(_, ConfigListener)>>::new();
    let mut waiting = Vec::new();
    for (node, listener) in listeners {
        let earlier_polls = answered.entry(client_identity(&listener)).or_default();

        // A poll has `arrived` if it follows no answered poll at its own node. It supersedes only
        // one earlier poll, because several clients can have the same identity.
        let may_come_from_other_node = listener.arrived;
        if may_come_from_other_node
            && let Some(superseded) = earlier_polls
                .iter()
                .position(|(_, earlier)| is_successor(&listener, earlier))
        {
            earlier_polls.swap_remove(superseded);
        }

        if listener.answered {
            earlier_polls.push((node, listener));
        } else {
            waiting.push((node, listener));
        }
    }

    waiting
        .into_iter()
        .chain(answered.into_values().flatten())
        .collect()
}

/// The attributes that stand for the client of a long poll, which has no client id.
fn client_identity(listener: &ConfigListener) -> [String; 4] {
    [
        &listener.address,
        &listener.tag,
        &listener.app,
        &listener.agent,
    ]
    .map(String::clone)
}

impl ConfigOps<'_> {
    /// Gathers the listeners of a config from all nodes, each with the version that this node would
    /// serve it, and whether it has that content. Listeners that lack it come first.
    pub async fn config_listeners(
        self,
        key: &Authorized<ConfigKey>,
    ) -> Result<ConfigListenerList, NodeError> {
        let request = ConfigListenersRequest {
            namespace: key.namespace.to_string(),
            group: key.group.to_string(),
            data_id: key.id.to_string(),
            ..Default::default()
        };
        let gathered = self.gather_listeners(request).await;

        let configs = self.ops.all_configs()?;
        let mut listeners = Vec::new();
        for (node, listener) in without_superseded_polls(gathered.entries) {
            let served = served_to(&configs, key, &listener);
            let gray = served.map(|config| config.audience.gray_name());
            let current = has_content(&listener, served);

            listeners.push(ConfigListenerEntry {
                address: listener.address,
                gray_tag: listener.tag,
                labels: listener.labels,
                agent: listener.agent,
                app: listener.app,
                gray: gray.unwrap_or_default(),
                md5: listener.md5,
                current,
                answered: listener.answered,
                node,
            });
        }

        // Listeners with an outdated content come first.
        listeners.sort_by(|a, b| (a.current, &a.address).cmp(&(b.current, &b.address)));
        Ok(ConfigListenerList {
            listeners,
            unresponsive_nodes: gathered.silent,
            down_nodes: gathered.down,
        })
    }

    /// Gathers from all nodes which configs the clients at an IP address listen to, as far as the
    /// principal may read these, each with its node. Nodes that do not respond are silently left out.
    pub async fn listened_configs(
        self,
        principal: &Principal,
        address: String,
    ) -> Vec<(CompactString, ConfigListener)> {
        let request = ConfigListenersRequest {
            addresses: vec![address],
            ..Default::default()
        };

        let mut readable = Vec::new();
        for (node, listener) in self.gather_listeners(request).await.entries {
            let key = key_of(&listener);
            if principal.filter(OperationId::GetConfig, key).is_some() {
                readable.push((node, listener));
            }
        }
        readable
    }

    /// Finds the configs that the instances of a service listen to. The IP address must connect the
    /// two, because SDKs use separate connections for configs and for services.
    pub async fn of_service(
        self,
        principal: &Principal,
        service: &Authorized<ServiceKey>,
    ) -> Result<ServiceConfigs, OpsError> {
        let mut hosts = BTreeSet::new();
        let mut has_more_hosts = false;
        if let Some((_, view)) = self.ops.service(service)? {
            for (_, instance) in view.visible() {
                if hosts.len() == MAX_HOSTS && !hosts.contains(instance.ip.as_str()) {
                    has_more_hosts = true;
                    break;
                }
                hosts.insert(instance.ip.to_string());
            }
        }

        let mut listened = self.of_hosts(principal, hosts).await?;
        listened.is_truncated |= has_more_hosts;
        Ok(listened)
    }

    /// Finds the configs that the clients at these IP addresses listen to.
    pub async fn of_hosts(
        self,
        principal: &Principal,
        hosts: BTreeSet<String>,
    ) -> Result<ServiceConfigs, OpsError> {
        if hosts.is_empty() {
            return Ok(ServiceConfigs::default());
        }

        let request = ConfigListenersRequest {
            addresses: hosts.into_iter().collect(),
            ..Default::default()
        };
        let Gathered {
            entries, silent, ..
        } = self.gather_listeners(request).await;

        let stored = self.ops.all_configs()?;
        let reader = principal.clone();
        let mut configs = self
            .ops
            .work_on_configs(principal, move || {
                group_by_config(&stored, &reader, entries)
            })
            .await?;

        let is_truncated = configs.len() > MAX_CONFIGS;
        configs.truncate(MAX_CONFIGS);
        Ok(ServiceConfigs {
            configs,
            is_truncated,
            unresponsive_nodes: silent,
        })
    }

    /// Collects the matching config listeners from all nodes. A node whose answer was truncated
    /// counts as silent.
    async fn gather_listeners(self, request: ConfigListenersRequest) -> Gathered<ConfigListener> {
        let others = self.ops.other_nodes();
        let responses = others
            .gather_with(request.clone(), |answer| {
                if answer.cut {
                    None
                } else {
                    Some(answer.listeners)
                }
            })
            .await;
        others.merge(self.local_listeners(request), responses)
    }

    /// This node's config listeners: those at the request's client addresses if it has any,
    /// otherwise those of its config.
    pub(crate) fn local_listeners(self, request: ConfigListenersRequest) -> Vec<ConfigListener> {
        let table = self.ops.connections.listeners();
        let now = self.ops.connections.runtime().clock().tick();

        let listeners = if request.addresses.is_empty() {
            let key = ConfigKey {
                namespace: request.namespace.into(),
                group: request.group.into(),
                id: request.data_id.into(),
            };
            table.of_config(now, &key)
        } else {
            let addresses = request.addresses.iter();
            addresses
                .flat_map(|address| table.at_address(now, address))
                .collect()
        };
        listeners.into_iter().map(encode_listener).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poll_at_another_node_takes_the_place_of_one_earlier_poll() {
        let left = |polls: &[(&str, bool, bool)]| {
            let all = polls
                .iter()
                .rev()
                .zip(0..)
                .map(|(&(md5, answered, arrived), age)| {
                    (
                        "node".into(),
                        ConfigListener {
                            md5: md5.into(),
                            answered,
                            arrived,
                            age,
                            ..Default::default()
                        },
                    )
                });
            without_superseded_polls(all.collect())
                .into_iter()
                .map(|(_, one)| one.md5)
                .collect::<String>()
        };

        assert_eq!(
            left(&[("a", true, true), ("b", true, true), ("c", false, true)]),
            "c"
        );
        assert_eq!(
            left(&[("a", true, true), ("a", true, true), ("b", false, true)]),
            "ba",
            "one of two clients moved"
        );
        assert_eq!(
            left(&[("a", true, true), ("b", false, false)]),
            "ba",
            "the other client stayed at its node"
        );
    }
}
