//! Long polls for changes of configs, and the lists of all listeners.

use std::{collections::BTreeMap, time::Duration};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal, TokenError};
use roster_model::{Attributes, ConfigKey};
use roster_ops::configs::search::ConfigFilter;
use roster_runtime::connection::ListeningClient;
use roster_wire::proto::operator::ConfigListener;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{super::prelude::*, NAMESPACE, TENANT, json, with_key};

/// The longest wait for a change. Clients wait for 30 s.
pub(super) const LONGEST_POLL: Duration = Duration::from_millis(29_500);

const LISTENING: Param = Param::text(
    "Listening-Configs",
    "orders.yaml\u{2}DEFAULT_GROUP\u{2}\u{1}",
    "For each config: name, group, MD5 and optionally namespace, with the character 0x02 between them and 0x01 at the end. The \
     MD5 is empty if the sender has no content. The header `Long-Pulling-Timeout` says how many milliseconds to wait for a change.",
);
const ADDRESS: Param = Param::text("ip", "10.0.0.1", "IP address of the clients.").required();
const EVERYWHERE: Param = Param::boolean("all", "false", "In all namespaces.");

pub(super) const POLL: Operation = Operation::new(OperationId::ListenToConfigs, poll).params(&[LISTENING.required()]);

pub(super) const OF_CONFIG: Operation = Operation::new(OperationId::ListConfigListeners, |call| {
    let (api, key, version) = (call.context.api.clone(), call.config_key(&[])?, call.version);
    Ok(NextStep::wait(async move {
        let mut all = api.config_listeners(&key).await?.entries;
        // An address has one entry. It shows a client that is behind, if there is one.
        all.sort_by_key(|(_, (_, is_current))| !is_current);
        Ok(statuses("config", &all.into_iter().map(|(_, (one, _))| (one.address, one.md5)).collect(), version))
    }))
})
.params(with_key![]);

pub(super) const AT_ADDRESS: Operation =
    Operation::new(OperationId::ListListenedConfigs, at_address).params(&[ADDRESS, NAMESPACE, TENANT, EVERYWHERE]);

fn at_address(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let (address, version) = (call.required_single(ADDRESS.name, "String")?.to_owned(), call.version);
    let namespace = ConfigFilter::all_of(call.config_namespace()?)?.namespace;
    let is_everywhere = call.read_flag(EVERYWHERE.name)? && call.config_namespace()?.is_empty();
    let (api, principal) = (call.context.api.clone(), call.context.authorize_each());
    let entry = move |ConfigListener { namespace, group, data_id, md5, .. }| match json::namespace(&namespace, version)
    {
        "" => (format!("{data_id}+{group}"), md5),
        namespace => (format!("{data_id}+{group}+{namespace}"), md5),
    };
    Ok(NextStep::wait(async move {
        let all = api.listened_configs(&principal, address).await.into_iter();
        Ok(statuses("ip", &all.filter(|one| is_everywhere || one.namespace == namespace).map(entry).collect(), version))
    }))
}

fn statuses(kind: &str, md5s: &BTreeMap<String, String>, version: ApiVersion) -> NacosAnswer {
    NacosAnswer::of(&match version {
        V3 => json!({"queryType": kind, "listenersStatus": md5s}),
        _ => json!({"collectStatus": 200, "lisentersGroupkeyStatus": md5s}),
    })
}

/// A config that the sender listens to.
struct PolledConfig {
    key: Authorized<ConfigKey>,
    md5: CompactString,
    /// The answer repeats the namespace only if the request has it.
    namespace: Option<CompactString>,
}

impl PolledConfig {
    fn shown(&self) -> String {
        let namespace = self.namespace.as_ref().map(|namespace| format!("\u{2}{namespace}")).unwrap_or_default();
        format!("{}\u{2}{}{namespace}\u{1}", self.key.id, self.key.group)
    }
}

/// Clients ask again at once after an error. So configs that the user may not read are just left out.
fn read_listening(text: &str, principal: &Principal) -> impl Iterator<Item = PolledConfig> {
    text.split('\u{1}').filter_map(|entry| {
        let mut words = entry.split('\u{2}');
        let (id, group, md5, namespace) = (words.next()?, words.next()?, words.next()?, words.next());
        let key = ConfigKey::new(namespace.unwrap_or_default(), group, id).ok()?;
        let key = principal.filter(OperationId::GetConfig, key)?;
        Some(PolledConfig { key, md5: md5.into(), namespace: namespace.map(CompactString::from) })
    })
}

/// Answers which configs differ from what the sender has. If none does, waits for a change.
fn poll(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let given = call.params.get(LISTENING.name).ok_or(NacosError::Missing { name: LISTENING.name, kind: "String" })?;
    // Some clients encode it twice. No legal name has a `%`.
    let given = percent_encoding::percent_decode_str(given).decode_utf8_lossy().into_owned();
    if !given.contains('\u{2}') {
        return Err(NacosError::validation("Listening-Configs has no config"));
    }
    let until = Instant::now() + call.context.caller.poll.unwrap_or_default().min(LONGEST_POLL);
    let (api, principal, recipient) = (call.context.api.clone(), call.principal.clone(), call.recipient());
    let Attributes { agent, app, .. } = Attributes::new(&call.context.caller.agent, &call.context.caller.app);
    let listener = api.connections.listeners().add(ListeningClient { recipient: recipient.clone(), agent, app });
    read_listening(&given, &principal).for_each(|one| listener.listen(&one.key, &one.md5));
    listener.replace_last_poll();
    Ok(NextStep::wait(async move {
        let (mut watch, mut changed) = (api.connections.config_watches().begin(), String::new());
        while changed.is_empty() {
            // The permissions may have changed during the wait.
            for one in read_listening(&given, &principal) {
                watch.add(ConfigKey::clone(&one.key));
                changed.extend(api.is_outdated(&one.key, &recipient, &one.md5)?.then(|| one.shown()));
            }
            if changed.is_empty() {
                tokio::select! {
                    _ = watch.changed() => {}
                    () = sleep_until(until) => break,
                    () = principal.revoked() => return Err(NacosError::Forbidden(TokenError::Invalid.into())),
                }
            }
        }
        if !changed.is_empty() {
            listener.keep_until_next_poll();
        }
        Ok(NacosAnswer::Text(form_urlencoded::byte_serialize(changed.as_bytes()).collect::<String>().into()))
    }))
}
