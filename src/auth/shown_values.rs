//! Persistent values as plans and audit entries show them, before and after a change.
//!
//! The audit log is not encrypted, so each kind lists the fields that are safe to show. Not even
//! the MD5 of a config is: it would let a reader test guesses of a password in it.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_cluster::raft::Consensus;
use roster_engine::{
    configs::Configs,
    registry::{ServiceView, Views, address},
    state_machine::State,
};
use roster_model::{
    Address, Audience, CommittedKey, CommittedValue, HealthChecker, OWN_PROBE, Secret, Selector,
    ServiceKey,
};
use roster_runtime::Runtime;
use roster_wire::JsonSize;
use serde_json::{Value, json};

/// The data of a node, or of a dry run.
pub struct ShownValues<'a> {
    /// The state of the Raft group.
    pub state: &'a State,
    /// The configs in that state.
    pub configs: &'a Configs,
    /// The services as clients get them, with defaults and with what instances publish.
    pub views: &'a Views,
}

impl ShownValues<'_> {
    /// The value of a key as a JSON object. `None` if it does not exist, or has nothing to show.
    pub fn get(&self, key: &CommittedKey) -> Option<Value> {
        Some(match key {
            CommittedKey::Config(key, gray) => {
                let config = self.configs.get(key, gray)?;
                let attributes = &config.attributes;
                let mut shown = json!({
                    "format": attributes.format.name(),
                    "description": attributes.description,
                    "app": attributes.app,
                    "tags": attributes.tags,
                });
                // A tag is a part of the name of its release.
                match (&config.audience, config.audience.rule()) {
                    (Audience::Beta(_), Some(rule)) => shown["grayIps"] = rule.expression.into(),
                    (Audience::Labels(_), Some(rule)) => {
                        shown["grayLabels"] = rule.expression.into();
                        shown["grayPriority"] = rule.priority.into();
                    }
                    _ => {}
                }
                shown
            }
            CommittedKey::Override(service, address) | CommittedKey::Drained(service, address) => {
                self.instance(service, address)?
            }
            CommittedKey::Service(service) => {
                let view = self.view(service);
                let settings = view.listed.then(|| view.metadata())?;
                let selector = match settings.selector {
                    Selector::None => None,
                    Selector::Label { expression, .. } => expression,
                };
                let mut shown = json!({
                    "ephemeral": view.ephemeral,
                    "protectThreshold": settings.protect_threshold,
                    "selector": selector,
                    "metadata": settings.metadata,
                });
                // The removal of a service also removes its health checks.
                for (name, _) in view.configured_clusters() {
                    shown["clusters"][name] = show_cluster(&view, name);
                }
                shown
            }
            CommittedKey::Cluster(service, cluster) => show_cluster(&self.view(service), cluster),
            key => match self.state.get(key)? {
                CommittedValue::Instance { service, instance } => {
                    self.instance(&service, &address(&instance))?
                }
                CommittedValue::Namespace(namespace) => {
                    json!({"name": namespace.name, "description": namespace.description})
                }
                CommittedValue::Switch(switch) => json!({switch.name.as_str(): switch.value}),
                CommittedValue::Permission(permission) => {
                    json!({permission.resource.as_str(): permission.action.text()})
                }
                // Other kinds may contain secrets.
                _ => return None,
            },
        })
    }

    fn view(&self, service: &ServiceKey) -> ServiceView {
        let service = self.views.find(service);
        service.map_or_else(ServiceView::empty, |service| service.view())
    }

    fn instance(&self, service: &ServiceKey, address: &Address) -> Option<Value> {
        // An override may wait for its instance, or have the values that the instance has anyway.
        let mut shown = Value::Null;
        let key = CommittedKey::Override(service.clone(), address.clone());
        if let Some(CommittedValue::Override { value, .. }) = self.state.get(&key) {
            shown = json!({"weight": value.weight, "enabled": value.enabled});
            shown["metadata"] = json!(value.metadata);
            let names = Vec::from_iter(flatten(&shown).into_keys());
            shown["overrides"] = names.join(", ").into();
        }

        let view = self.view(service);
        if let Some((_, instance)) = view.instance(address) {
            shown["cluster"] = json!(instance.cluster);
            shown["weight"] = json!(instance.weight);
            shown["healthy"] = json!(instance.healthy);
            shown["enabled"] = json!(instance.enabled);
            shown["metadata"] = json!(instance.metadata);
            shown["drained"] = json!(view.is_drained(address).then_some(true));
        }
        shown.is_object().then_some(shown)
    }
}

fn show_cluster(view: &ServiceView, cluster: &str) -> Value {
    let settings = view.settings(cluster);
    let mut shown = match &settings.checker {
        HealthChecker::Tcp => json!({"check": "tcp"}),
        HealthChecker::Http {
            path,
            expected_response_code,
            headers: _,
        } => json!({
            "check": "http",
            "path": path.shown_as_url(false),
            "expectedResponseCode": expected_response_code,
        }),
        HealthChecker::Mysql { .. } => json!({"check": "mysql"}),
        HealthChecker::None => json!({"check": "none"}),
    };
    shown["port"] = json!((!settings.use_instance_port).then_some(settings.check_port));
    shown["intervalMillis"] = json!(settings.timing.interval);
    shown["timeoutMillis"] = json!(settings.timing.timeout);
    shown["failureThreshold"] = json!(settings.timing.failures);
    shown["successThreshold"] = json!(settings.timing.recoveries);
    shown["metadata"] = json!(settings.metadata);
    if let Some(recipients) = view.secret_recipients(cluster) {
        let entries = Vec::from_iter(recipients.entries().map(CompactString::as_str));
        shown["secretRecipients"] = entries.join(", ").into();
    }
    shown
}

/// The members of a JSON object as texts. Those of an inner object get names like `metadata.zone`.
pub fn flatten(object: &Value) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        match value {
            Value::Null => {}
            Value::Object(_) => {
                let inner = flatten(value).into_iter();
                fields.extend(inner.map(|(key, text)| (format!("{name}.{key}"), text)));
            }
            Value::String(text) => fields.extend([(name.clone(), text.clone())]),
            _ => {
                // A weight of 3 is not shown as 3.0.
                let number = value.as_f64().map(|number| number.to_string());
                fields.insert(name.clone(), number.unwrap_or_else(|| value.to_string()));
            }
        }
    }
    fields
}

/// The current value of a key for an audit entry. `None` also if it cannot be read now.
pub(crate) fn audited_value(
    runtime: &Runtime,
    log: &dyn Consensus,
    key: &CommittedKey,
) -> Option<Value> {
    let reader = runtime.reader();
    let values = ShownValues {
        state: &log.state().ok()?,
        configs: &reader.committed_configs().ok()?,
        views: reader.views(),
    };
    let mut shown = values.get(key)?;
    let fields = shown.as_object_mut()?;
    fields.retain(|name, value| !value.is_null() && name != "overrides");
    hide_passwords(&mut shown);

    // The history has the content under this revision.
    if let CommittedKey::Config(key, gray) = key {
        let config = values.configs.get(key, gray)?;
        let name = match gray.as_str() {
            "" => "revision".to_owned(),
            gray => format!("gray release {gray}"),
        };
        shown[name] = config.revision.into();
        shown["bytes"] = config.content.len().into();
        if let Some(rollout) = config.running_rollout() {
            shown["rolloutId"] = rollout.id.into();
        }
    }
    Some(shown)
}

/// The members that the audit log leaves out.
const SECRET_MEMBERS: [&str; 3] = ["pwd", "password", "headers"];

/// Whether a parameter of a Nacos request has members inside its text, and one may be a secret.
fn may_embed_secret(name: &str, text: &str) -> bool {
    match name {
        "healthChecker" => true,
        "metadata" | "instances" | "beat" => {
            text.contains(OWN_PROBE) || SECRET_MEMBERS.iter().any(|name| text.contains(name))
        }
        _ => false,
    }
}

/// Parses an object that is JSON inside a string. Null for any other text, or if it has more
/// objects and arrays than any check, because no memory is reserved for them.
fn parse_embedded(text: &str) -> Value {
    const MAX_CONTAINERS: usize = 2;

    if JsonSize::of(text.as_bytes()).containers() > MAX_CONTAINERS {
        return Value::Null;
    }
    serde_json::from_str(text).map_or(Value::Null, Value::Object)
}

/// Removes the members `pwd`, `password` and `headers` at any depth, as in health checks and
/// metadata, and masks the query in the path of a check. A parameter that may have these inside a
/// string, as in Nacos requests, is first replaced by its parsed value, or by null if it is no JSON
/// object.
pub(crate) fn hide_passwords(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for name in SECRET_MEMBERS {
                members.remove(name);
            }
            for (name, member) in members {
                if let Some(text) = member.as_str()
                    && may_embed_secret(name, text)
                {
                    *member = parse_embedded(text);
                }
                if (name == "path" || name == OWN_PROBE)
                    && let Some(url) = member.as_str()
                {
                    *member = json!(Secret::from(url).shown_as_url(false));
                }
                hide_passwords(member);
            }
        }
        Value::Array(elements) => {
            for element in elements {
                hide_passwords(element);
            }
        }
        _ => {}
    }
}
