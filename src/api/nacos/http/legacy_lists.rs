//! Two lists that only very old clients and scripts use.

use std::collections::BTreeMap;

use roster_model::ServiceKey;
use roster_ops::{
    name_patterns::{NamePatterns, matches},
    reads::AllServices,
};
use serde_json::json;

use super::{param::NAMESPACE, prelude::*};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/instance/statuses", V1, &STATUSES),
    Route::nacos(Get, "/v2/ns/instance/statuses/{key}", V2, &STATUSES),
    Route::nacos(Get, "/v1/ns/service/names", V1, &NAMES),
];

const STATUSES: Operation =
    Operation::new(OperationId::ListStatuses, statuses).params(&[Param::text(
        "key",
        "public##DEFAULT_GROUP@@orders",
        "The service as `namespace##group@@name`.",
    )
    .required()]);

const NAMES: Operation = Operation::new(OperationId::ListAllServiceNames, names).params(&[
    Param {
        about: "Namespace. Default: all namespaces.",
        ..NAMESPACE
    },
    Param::text(
        "expr",
        "orders",
        "Only services whose name contains this; `*` matches anything.",
    ),
]);

/// Answers with the health of each instance of a service, as `ip:port_true` or `ip:port_false`.
fn statuses(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let key = call.required_spring_param("key", "String")?;
    let (namespace, grouped) = key.split_once("##").unwrap_or(("", key));
    let (group, name) = grouped.split_once("@@").unwrap_or(("", grouped));
    let all = call
        .publishers(&ServiceKey::new(namespace, group, name)?)?
        .unwrap_or_default();
    let ips: Vec<_> = all
        .iter()
        .map(|it| {
            format!(
                "{}:{}_{}",
                it.instance.ip, it.instance.port, it.instance.healthy
            )
        })
        .collect();
    Ok(NacosAnswer::bare(&json!({"ips": ips})).into())
}

/// Answers with the `group@@name` of all services that match `expr`, by namespace.
fn names(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let namespace = match call.given("namespaceId") {
        Some(id) => Some(ServiceKey::new(id, "", "")?.namespace),
        None => None,
    };
    let pattern = call.params.text("expr").trim();

    // A namespace that the request names is listed even if it has no match.
    let mut names = BTreeMap::new();
    if let Some(namespace) = &namespace {
        names.insert(namespace.clone(), Vec::new());
    }

    // Empty patterns match all services. `pattern` spans the group and the name, so the loop
    // applies it.
    let search = NamePatterns {
        within: call.authorize(AllServices(namespace))?,
        wanted: |view| view.listed,
        group: "",
        name: "",
    };
    let mut count = 0;
    for (service, _) in call.api.matching_services(&search)? {
        let grouped = service.key.grouped().to_string();
        if matches(pattern, &grouped) {
            names
                .entry(service.key.namespace.clone())
                .or_default()
                .push(grouped);
            count += 1;
        }
    }

    Ok(NacosAnswer::json(
        &json!({"META-INF/services": names, "count": count}),
    ))
}
