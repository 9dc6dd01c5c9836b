//! The values that audit entries show before and after a change.
//!
//! The audit trail is not encrypted, so each kind lists the fields that are safe to show. Not even
//! the MD5 of a config is: it would let a reader test guesses of a password in it.

use roster_engine::configs::Configs;
use roster_model::{
    Audience, ClusterMetadata, CommittedKey, CommittedValue, ConfigKey, HealthChecker, Instance,
    Selector,
};
use roster_wire::JsonSize;
use serde_json::{Value, json};

use crate::Authorizer;

/// The current value of a key as a JSON object without secrets. Null if it does not exist, cannot
/// be read now, or has nothing to show.
pub(crate) fn read_value(authorizer: &Authorizer, key: Option<&CommittedKey>) -> Value {
    let mut value = key
        .and_then(|key| show_value(authorizer, key))
        .unwrap_or_default();
    hide_passwords(&mut value);
    value
}

fn show_value(authorizer: &Authorizer, key: &CommittedKey) -> Option<Value> {
    let reader = authorizer.runtime.reader();
    let view = |service| Some(reader.views().find(service)?.view());

    // The registry shows what clients get. That includes defaults, and what instances publish.
    match key {
        CommittedKey::Config(key, _) => show_config(&reader.committed_configs().ok()?, key),
        CommittedKey::Override(service, address) | CommittedKey::Drained(service, address) => {
            let view = view(service)?;
            let mut shown = show_instance(&view.instance(address)?.1);
            shown["drained"] = view.is_drained(address).into();
            Some(shown)
        }
        CommittedKey::Service(service) => {
            let view = view(service).filter(|view| view.listed)?;
            let settings = view.metadata();
            let selector = match settings.selector {
                Selector::None => None,
                Selector::Label { expression, .. } => expression,
            };
            Some(json!({
                "ephemeral": view.ephemeral,
                "protectThreshold": settings.protect_threshold.unwrap_or_default(),
                "selector": selector,
                "metadata": settings.metadata,
            }))
        }
        CommittedKey::Cluster(service, cluster) => {
            Some(show_cluster(&view(service)?.settings(cluster)))
        }
        key => match authorizer.group.state().ok()?.get(key)? {
            CommittedValue::Instance { instance, .. } => Some(show_instance(&instance)),
            CommittedValue::Namespace(namespace) => {
                Some(json!({"name": namespace.name, "description": namespace.description}))
            }
            CommittedValue::Switch(switch) => Some(json!({switch.name.as_str(): switch.value})),
            CommittedValue::Permission(permission) => {
                let resource = permission.resource.as_str();
                Some(json!({resource: permission.action.text()}))
            }
            // Other kinds may contain secrets, so only the parameters of their requests are shown.
            _ => None,
        },
    }
}

fn show_instance(instance: &Instance) -> Value {
    json!({
        "cluster": instance.cluster,
        "weight": instance.weight,
        "healthy": instance.healthy,
        "enabled": instance.enabled,
        "metadata": instance.metadata,
    })
}

fn show_cluster(settings: &ClusterMetadata) -> Value {
    let check = match &settings.checker {
        HealthChecker::Tcp => json!({"type": "tcp"}),
        HealthChecker::Http {
            path,
            expected_response_code,
            headers: _,
        } => json!({"type": "http", "path": path, "expectedResponseCode": expected_response_code}),
        HealthChecker::Mysql { user, command, .. } => {
            json!({"type": "mysql", "user": user, "command": command})
        }
        HealthChecker::None => json!({"type": "none"}),
    };
    json!({
        "check": check,
        "port": (!settings.use_instance_port).then_some(settings.check_port),
        "schedule": settings.pace,
        "metadata": settings.metadata,
    })
}

/// The attributes of a config, and the revisions under which its history has the content of the
/// config and of its gray releases.
fn show_config(configs: &Configs, key: &ConfigKey) -> Option<Value> {
    let mut shown = Value::Null;
    for config in configs
        .get(key, "")
        .into_iter()
        .chain(configs.gray_releases(key))
    {
        if config.audience != Audience::All {
            shown[format!("gray release {}", config.audience.gray_name())] = config.revision.into();
            continue;
        }

        let attributes = &config.attributes;
        shown["revision"] = config.revision.into();
        shown["bytes"] = config.content.len().into();
        shown["format"] = attributes.format.name().into();
        for (name, text) in [
            ("description", &attributes.description),
            ("app", &attributes.app),
            ("tags", &attributes.tags),
        ] {
            if let Some(text) = text {
                shown[name] = text.as_str().into();
            }
        }
    }
    shown.is_object().then_some(shown)
}

/// Parses a health check that is JSON inside a string. Null if it is malformed, or if it has more
/// objects and arrays than any check, because no memory is reserved for them.
fn parse_checker(text: &str) -> Value {
    const MAX_CONTAINERS: usize = 2;

    if JsonSize::of(text.as_bytes()).containers() > MAX_CONTAINERS {
        return Value::Null;
    }
    serde_json::from_str(text).unwrap_or_default()
}

/// Removes the members `pwd`, `password` and `headers` at any depth, as in health checks and metadata. A
/// `healthChecker` that is JSON inside a string, as in Nacos requests, is first replaced by its
/// parsed value, or by null if it is malformed.
pub(crate) fn hide_passwords(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.remove("pwd");
            members.remove("password");
            members.remove("headers");
            for (name, member) in members {
                // A checker may be JSON inside a string. Parse it to reach its secrets.
                if name == "healthChecker"
                    && let Some(text) = member.as_str()
                {
                    *member = parse_checker(text);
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
