//! Serves the instances as targets for Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_engine::{node::NodeError, serving::Unavailability};
use roster_model::{Instance, ServiceKey};
use roster_ops::{name_patterns::NamePatterns, reads::AllServices};
use serde::Serialize;

use super::{
    param::{NAMESPACE, SERVICE},
    prelude::*,
};

/// The common prefix of these paths.
pub(super) const ROOT: &str = "/prometheus";

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, ROOT, V1, &TARGETS),
    Route::nacos(
        Get,
        "/prometheus/namespaceId/{namespaceId}",
        V1,
        &TARGETS_OF_NAMESPACE,
    ),
    Route::nacos(
        Get,
        "/prometheus/namespaceId/{namespaceId}/service/{serviceName}",
        V1,
        &TARGETS_OF_SERVICE,
    ),
];

const TARGETS: Operation =
    Operation::new(OperationId::ListTargets, |call| targets(call, None, None));

const TARGETS_OF_NAMESPACE: Operation =
    Operation::new(OperationId::ListTargetsOfNamespace, |call| {
        targets(call, Some(namespace(call)?), None)
    })
    .params(&[NAMESPACE.required()]);

const TARGETS_OF_SERVICE: Operation = Operation::new(OperationId::ListTargetsOfNamespace, |call| {
    targets(
        call,
        Some(namespace(call)?),
        Some(call.params.text(SERVICE.name)),
    )
})
.params(&[
    NAMESPACE.required(),
    Param {
        about: "Name of the service, without its group.",
        ..SERVICE
    },
]);

/// One target with its labels.
#[derive(Serialize)]
struct PrometheusTarget {
    targets: [String; 1],
    labels: BTreeMap<String, CompactString>,
}

impl PrometheusTarget {
    /// The scrape target for an instance. An IPv6 address gets brackets.
    fn new(instance: &Instance) -> Self {
        let address = if instance.ip.contains(':') && !instance.ip.starts_with('[') {
            format!("[{}]:{}", instance.ip, instance.port)
        } else {
            format!("{}:{}", instance.ip, instance.port)
        };
        Self {
            targets: [address],
            labels: labels(instance),
        }
    }
}

/// Cluster and metadata of an instance as labels. Prometheus rejects the whole response if one
/// label name is invalid, so invalid keys are changed.
fn labels(instance: &Instance) -> BTreeMap<String, CompactString> {
    let mut labels = BTreeMap::from([("__meta_clusterName".to_owned(), instance.cluster.clone())]);
    // Valid keys first, so that they keep their names.
    let (legal, others): (Vec<_>, Vec<_>) = instance
        .metadata
        .iter()
        .partition(|(key, _)| label_name(key) == *key);
    for (key, value) in legal.into_iter().chain(others) {
        let mut name = label_name(key);
        if labels.contains_key(&name) {
            name = escaped(key);
        }
        while labels.contains_key(&name) {
            name.push('_');
        }
        labels.insert(name, value.into());
    }
    labels
}

fn is_label_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether Prometheus accepts this as a label name: ASCII letters, digits and `_`, not empty, and
/// with no digit first.
fn is_label_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_label_char)
}

/// Whether an instance must not set the label with this name. Labels that begin with `__` instruct
/// Prometheus: `__address__`, for example, would redirect a scrape together with its credentials.
fn is_reserved(name: &str) -> bool {
    let is_allowed =
        matches!(name, "__metrics_path__" | "__scheme__") || name.starts_with("__meta_");
    name.starts_with("__") && !is_allowed
}

/// Converts a metadata key to a label name. Invalid characters become `_`. If the result is invalid
/// or reserved, or the key has letters outside ASCII, the key is escaped instead.
fn label_name(key: &str) -> String {
    let name = key.replace(|c| !is_label_char(c), "_");
    // Prometheus would drop a label that only the replacement has given the prefix.
    let is_hidden = name.starts_with("__") && !key.starts_with("__");
    if key.is_ascii() && is_label_name(&name) && !is_hidden && !is_reserved(&name) {
        name
    } else {
        escaped(key)
    }
}

/// Escapes a key like Prometheus does: `U__`, and then `_hex_` for each invalid character.
fn escaped(key: &str) -> String {
    let mut name = "U__".to_owned();
    for (at, c) in key.char_indices() {
        match c {
            '_' => name.push_str("__"),
            c if is_label_char(c) && !(at == 0 && c.is_ascii_digit()) => name.push(c),
            c => name.push_str(&format!("_{:x}_", u32::from(c))),
        }
    }
    name
}

/// The validated namespace in the path of the request.
fn namespace(call: &NacosCall<'_>) -> Result<CompactString, NacosError> {
    Ok(ServiceKey::new(call.params.text(NAMESPACE.name), "", "")?.namespace)
}

/// Answers with a Prometheus target for each instance, including unhealthy and disabled ones.
/// `namespace` and the exact service `name` restrict them, and `None` means all.
fn targets(
    call: &NacosCall<'_>,
    namespace: Option<CompactString>,
    name: Option<&str>,
) -> Result<NextStep, NacosError> {
    // Empty patterns match all services. A pattern also matches parts of names, so the loop
    // compares the exact `name`.
    let search = NamePatterns {
        within: call.authorize(AllServices(namespace))?,
        wanted: |view| view.instances > 0 || view.is_incomplete,
        group: "",
        name: "",
    };

    // A partial answer would drop the targets that have not registered again after a restore.
    if name.is_none() {
        call.api.policy().check_registered(None)?;
    }

    let mut targets = Vec::new();
    for (service, view) in call.api.matching_services(&search)? {
        if name.is_some_and(|name| service.key.name != name) {
            continue;
        }
        if view.is_incomplete {
            // Prometheus keeps its targets after an error, but drops those that a response omits.
            return Err(NodeError::Unavailable(Unavailability::CutOff).into());
        }
        for (_, instance) in view.visible() {
            targets.push(PrometheusTarget::new(&instance));
        }
    }
    call.api.check_list(targets.len())?;
    Ok(NacosAnswer::json(&targets))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(metadata: &[(&str, &str)]) -> PrometheusTarget {
        let metadata = metadata
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        PrometheusTarget::new(&Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            metadata,
            ..Instance::default()
        })
    }

    /// The labels of one instance, except its cluster.
    fn labels_of(metadata: &[(&str, &str)]) -> Vec<(String, String)> {
        let mut labels = target(metadata).labels;
        assert_eq!(
            labels.remove("__meta_clusterName").as_deref(),
            Some("DEFAULT")
        );
        labels
            .into_iter()
            .map(|(name, value)| (name, value.into()))
            .collect()
    }

    #[test]
    fn every_metadata_key_becomes_a_valid_label_name() {
        for (key, name) in [
            ("zone", "zone"),
            ("app.kubernetes.io/name", "app_kubernetes_io_name"),
            ("a b:c", "a_b_c"),
            ("__metrics_path__", "__metrics_path__"),
            ("__meta_a.b", "__meta_a_b"),
            ("__address__", "U______address____"),
            ("__address.-", "U______address_2e__2d_"),
            ("__param_target", "U______param__target"),
            ("", "U__"),
            ("1a", "U___31_a"),
            ("1_é2", "U___31____e9_2"),
            ("--a", "U___2d__2d_a"),
            ("区域", "U___533a__57df_"),
            ("café", "U__caf_e9_"),
        ] {
            assert_eq!(
                labels_of(&[(key, "v")]),
                [(name.to_owned(), "v".to_owned())],
                "{key}"
            );
        }
    }

    #[test]
    fn different_keys_get_different_labels() {
        let metadata = [
            ("a-b", "1"),
            ("a.b", "2"),
            ("a_b", "3"),
            ("U__a_2e_b", "4"),
            ("__meta_clusterName", "5"),
            ("__meta-clusterName", "6"),
        ];
        let labels = labels_of(&metadata);
        let mut values: Vec<&str> = labels.iter().map(|(_, value)| value.as_str()).collect();
        values.sort_unstable();
        assert_eq!(values, ["1", "2", "3", "4", "5", "6"], "{labels:?}");
        assert!(
            labels.contains(&("a_b".into(), "3".into())),
            "a legal key keeps its name: {labels:?}"
        );
        assert!(
            labels.iter().all(|(name, _)| is_label_name(name)),
            "{labels:?}"
        );
    }

    #[test]
    fn an_ipv6_address_is_written_in_brackets() {
        assert_eq!(target(&[]).targets, ["10.0.0.1:80"]);
        let target = PrometheusTarget::new(&Instance {
            ip: "fe80::1".into(),
            port: 80,
            ..Instance::default()
        });
        assert_eq!(target.targets, ["[fe80::1]:80"]);
    }
}
