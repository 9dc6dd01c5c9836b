//! Asks all nodes which clients listen to configs, and which content they have.

use std::{cmp::Reverse, collections::BTreeMap};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{acl::OperationId, node::NodeError, registry::HeldContent};
use roster_model::{ConfigKey, Recipient};
use roster_schema::{ConfigListenerEntry, ConfigListenerList};
use roster_wire::proto::operator::{ConfigListener, ConfigListenersAnswer, ConfigListenersRequest};

use crate::{Gathered, Ops};

/// The name of the config that a listener listens to. It is not validated.
fn key_of(listener: &ConfigListener) -> ConfigKey {
    ConfigKey {
        namespace: (&listener.namespace).into(),
        group: (&listener.group).into(),
        id: (&listener.data_id).into(),
    }
}

/// Drops each answered long poll whose client has since polled another node, as clients do behind a
/// load balancer. Otherwise that client would be listed twice, once with an outdated content. The
/// order of the entries changes.
fn without_moved(
    mut all: Vec<(CompactString, ConfigListener)>,
) -> Vec<(CompactString, ConfigListener)> {
    all.sort_by_key(|(_, one)| Reverse(one.age));
    let mut answered = BTreeMap::<_, Vec<(_, ConfigListener)>>::new();
    let mut others = Vec::new();
    for (node, one) in all {
        let earlier = answered
            .entry([&one.address, &one.tag, &one.app, &one.agent].map(String::clone))
            .or_default();
        if one.arrived
            && let Some(moved) = earlier
                .iter()
                .position(|(_, old)| old.md5 != one.md5 || one.age < old.answer_age)
        {
            earlier.swap_remove(moved);
        }
        if one.answered {
            earlier.push((node, one));
        } else {
            others.push((node, one));
        }
    }
    others
        .into_iter()
        .chain(answered.into_values().flatten())
        .collect()
}

impl Ops {
    /// Gathers the listeners of a config from all nodes, each with the version that this node would
    /// serve it, and whether it has that content. Listeners that lack it come first.
    pub async fn config_listeners(
        &self,
        key: &Authorized<ConfigKey>,
    ) -> Result<ConfigListenerList, NodeError> {
        let [namespace, group, data_id] =
            [&key.namespace, &key.group, &key.id].map(|name| name.to_string());
        let Gathered {
            entries,
            silent,
            down,
        } = self
            .gather_listeners(ConfigListenersRequest {
                namespace,
                group,
                data_id,
                address: None,
            })
            .await;
        let configs = self.all_configs()?;
        let entry = |(
            node,
            ConfigListener {
                address,
                tag,
                agent,
                app,
                md5,
                answered,
                ..
            },
        )| {
            let served = configs.served(
                key,
                &Recipient {
                    address: (&address).into(),
                    tag: (&tag).into(),
                },
            );
            let gray = served
                .map(|config| config.audience.gray_name())
                .unwrap_or_default();
            let current = served.map_or("", |config| &config.md5) == md5;
            ConfigListenerEntry {
                address,
                tag,
                agent,
                app,
                gray,
                md5,
                current,
                answered,
                node,
            }
        };
        let mut listeners: Vec<_> = without_moved(entries).into_iter().map(entry).collect();
        listeners.sort_by(|a, b| (a.current, &a.address).cmp(&(b.current, &b.address)));
        Ok(ConfigListenerList {
            listeners,
            silent_nodes: silent,
            down_nodes: down,
        })
    }

    /// Gathers from all nodes which configs the clients at an IP address listen to, as far as the
    /// principal may read these. Nodes that do not respond are silently left out.
    pub async fn listened_configs(
        &self,
        principal: &Principal,
        address: String,
    ) -> Vec<ConfigListener> {
        let all = self
            .gather_listeners(ConfigListenersRequest {
                address: Some(address),
                ..Default::default()
            })
            .await;
        let may_read = |one: &ConfigListener| {
            principal
                .filter(OperationId::GetConfig, key_of(one))
                .is_some()
        };
        all.entries
            .into_iter()
            .map(|(_, listener)| listener)
            .filter(may_read)
            .collect()
    }

    /// Collects the matching config listeners from all nodes. A node whose answer was truncated
    /// counts as silent.
    async fn gather_listeners(&self, request: ConfigListenersRequest) -> Gathered<ConfigListener> {
        let others = self.other_nodes();
        let whole = |answer: ConfigListenersAnswer| (!answer.cut).then_some(answer.listeners);
        let call = |mut node: roster_net::grpc::operator_client::OperatorClient<_>, request| async move {
            node.config_listeners(request).await
        };
        let responses = others.gather(request.clone(), call, whole).await;
        others.merge(self.local_listeners(request), responses)
    }

    /// This node's config listeners: those at the request's client address if it has one, otherwise
    /// those of its config.
    pub(crate) fn local_listeners(&self, request: ConfigListenersRequest) -> Vec<ConfigListener> {
        let table = self.connections.listeners();
        let now = self.connections.runtime().clock().tick();
        let ConfigListenersRequest {
            namespace,
            group,
            data_id,
            address,
        } = request;
        let all = match address {
            Some(address) => table.at_address(now, &address),
            None => table.of_config(
                now,
                &ConfigKey {
                    namespace: namespace.into(),
                    group: group.into(),
                    id: data_id.into(),
                },
            ),
        };
        let encoded = all.into_iter().map(
            |HeldContent {
                 client,
                 key,
                 md5,
                 answer_age,
                 arrived,
                 age,
             }| ConfigListener {
                namespace: key.namespace.to_string(),
                group: key.group.to_string(),
                data_id: key.id.to_string(),
                address: client.recipient.address.to_string(),
                tag: client.recipient.tag.to_string(),
                agent: client.agent.to_string(),
                app: client.app.to_string(),
                md5: md5.into(),
                answered: answer_age.is_some(),
                answer_age: answer_age.unwrap_or_default(),
                arrived,
                age,
            },
        );
        encoded.collect()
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
            without_moved(all.collect())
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
