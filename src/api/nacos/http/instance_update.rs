//! Changes weight, state and metadata of instances for operators, without changing what the clients
//! publish.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_engine::{node::NodeError, registry::address};
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, DEFAULT_CLUSTER, Metadata, MetadataOperation,
    Proposal, RegistryError, ServiceKey, limits,
};
use serde_json::{Value, json};

use super::{
    param::{CLUSTER, ENABLED, EPHEMERAL, GROUP, IP, METADATA, NAMESPACE, PORT, SERVICE, WEIGHT},
    prelude::*,
    service::propose,
};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Put, "/v1/ns/instance", V1, &REPLACE),
    Route::nacos(Put, "/v2/ns/instance", V2, &REPLACE),
    Route::nacos(Put, "/v3/admin/ns/instance", V3, &REPLACE),
    Route::nacos(Put, "/v3/console/ns/instance", V3, &CONSOLE_REPLACE),
    Route::nacos(Patch, "/v1/ns/instance", V1, &AMEND),
    Route::nacos(Patch, "/v2/ns/instance", V2, &AMEND),
    Route::nacos(Put, "/v3/admin/ns/instance/partial", V3, &AMEND),
    Route::nacos(Put, "/v1/ns/instance/metadata/batch", V1, &MERGE),
    Route::nacos(Put, "/v2/ns/instance/metadata/batch", V2, &MERGE),
    Route::nacos(Put, "/v3/admin/ns/instance/metadata/batch", V3, &MERGE),
    Route::nacos(Delete, "/v1/ns/instance/metadata/batch", V1, &REMOVE),
    Route::nacos(Delete, "/v2/ns/instance/metadata/batch", V2, &REMOVE),
    Route::nacos(Delete, "/v3/admin/ns/instance/metadata/batch", V3, &REMOVE),
];

const REPLACE: Operation = Operation::new(OperationId::UpdateInstance, |call| replace(call, true))
    .params(&[
        SERVICE, IP, PORT, NAMESPACE, GROUP, CLUSTER, WEIGHT, ENABLED, EPHEMERAL, METADATA,
    ])
    .faults(&[503, 504]);

/// In the console API instances are persistent by default.
const CONSOLE_REPLACE: Operation = Operation {
    run: |call| replace(call, false),
    ..REPLACE
};

const AMEND: Operation = Operation::new(OperationId::AmendInstance, amend)
    .params(&[
        SERVICE.only(&[V1, V3]),
        Param {
            example: "DEFAULT_GROUP@@orders",
            ..SERVICE
        }
        .only(&[V2]),
        IP,
        PORT,
        NAMESPACE,
        GROUP.only(&[V1, V3]),
        CLUSTER.only(&[V1, V3]),
        Param {
            name: "cluster",
            ..CLUSTER
        }
        .only(&[V2]),
        WEIGHT.only(&[V1, V3]),
        WEIGHT.required().only(&[V2]),
        ENABLED.only(&[V1, V3]),
        ENABLED.required().only(&[V2]),
        METADATA.only(&[V1, V3]),
        METADATA.required().only(&[V2]),
    ])
    .faults(&[404, 503, 504]);

/// Required parameters in the v2 API, in addition to the service, with their Java types.
const REQUIRED_IN_V2: [(&str, &str); 5] = [
    ("ip", "String"),
    ("port", "Integer"),
    ("metadata", "String"),
    ("weight", "Double"),
    ("enabled", "Boolean"),
];

const CONSISTENCY: Param = Param::text(
    "consistencyType",
    "ephemeral",
    "Ignored: all instances of a service are of one kind.",
);
const INSTANCES: Param = Param::json(
    "instances",
    "[{\"ip\":\"10.0.0.1\",\"port\":8080,\"clusterName\":\"DEFAULT\"}]",
    "The instances to change. Default: all instances of the service.",
);
const BATCH: &[Param] = &[
    SERVICE,
    METADATA.required(),
    NAMESPACE,
    GROUP,
    CONSISTENCY,
    INSTANCES,
];

const MERGE: Operation = Operation::new(OperationId::AddInstancesMetadata, |call| {
    batch(call, AmendedMetadata::Merge)
})
.params(BATCH)
.faults(&[503, 504]);

const REMOVE: Operation = Operation {
    id: OperationId::RemoveInstancesMetadata,
    run: |call| batch(call, AmendedMetadata::Remove),
    ..MERGE
};

/// Replaces the operator's overrides of an instance: weight, `enabled` and metadata. Overrides that
/// the request does not give are removed. `default_ephemeral` only appears in the error text.
fn replace(call: &NacosCall<'_>, default_ephemeral: bool) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    let instance = call.instance_settings()?;

    if call.detail(&service)?.is_none() {
        let ephemeral = call
            .flag("ephemeral", default_ephemeral)
            .unwrap_or(default_ephemeral);
        return Err(service_not_found(&service, ephemeral));
    }

    let mut amendment = Amendment {
        weight: Amended::Unset,
        enabled: Amended::Unset,
        metadata: AmendedMetadata::Replace(instance.metadata.clone()),
        ..Amendment::default()
    };
    if call.given("weight").is_some() {
        amendment.weight = Amended::Set(instance.weight);
    }
    // The v1 API also has the spelling `enable`.
    if call.given("enabled").is_some() || (call.version == V1 && call.given("enable").is_some()) {
        amendment.enabled = Amended::Set(instance.enabled);
    }

    Ok(propose(MetadataOperation::Override {
        service,
        amendments: vec![(address(&instance), amendment)],
    }))
}

/// The error for an update in an unknown service, in the words of Nacos.
fn service_not_found(service: &ServiceKey, ephemeral: bool) -> NacosError {
    let ServiceKey {
        namespace,
        group,
        name,
    } = service;
    NacosError::instance(format!(
        "service not found, namespace: {namespace}, service: \
         Service{{namespace='{namespace}', group='{group}', name='{name}', \
         ephemeral={ephemeral}, revision=0}}"
    ))
}

/// Overrides those of weight, `enabled` and metadata of an existing instance that the request
/// gives. The rest stays.
fn amend(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.grouped_service()?;
    if call.version == V2 {
        for (name, kind) in REQUIRED_IN_V2 {
            call.required_spring_param(name, kind)?;
        }
    }

    let (ip, port) = call.address()?;
    let cluster = match call.version {
        V2 => call.validate_clusters(call.given("cluster").unwrap_or(DEFAULT_CLUSTER))?,
        _ => call.cluster()?,
    };
    let instance = call.find(&service, (ip, port, cluster))?.instance;

    let mut amendment = Amendment::default();
    if call.given("weight").is_some() {
        amendment.weight = Amended::Set(call.weight()?);
    }
    if let Some(enabled) = call.optional_flag("enabled")? {
        amendment.enabled = Amended::Set(enabled);
    }
    if call.given("metadata").is_some() {
        amendment.metadata = AmendedMetadata::Replace(call.metadata()?);
    }

    let operation = MetadataOperation::Override {
        service,
        amendments: vec![(address(&instance), amendment)],
    };
    Ok(match call.version {
        // This operation returns plain text in the v2 API.
        V2 => NextStep::propose_for(
            Proposal::Metadata(operation),
            NacosAnswer::Text("ok".into()),
        ),
        _ => propose(operation),
    })
}

/// Overrides the metadata of the instances in the parameter `instances`, or of all instances of the
/// service, and answers with their addresses. `merge_or_remove` decides what is done with the given
/// entries. Unknown instances are skipped, and an unknown service is no error.
fn batch(
    call: &NacosCall<'_>,
    merge_or_remove: fn(Metadata) -> AmendedMetadata,
) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    call.required("metadata", "String")?;
    let labels = call.metadata()?;
    let wanted = parse_addresses(call.params.text("instances"))?;

    let mut addresses = Vec::new();
    let mut updated = Vec::new();
    for published in call.publishers(&service)?.unwrap_or_default() {
        let address = address(&published.instance);
        let is_wanted = wanted.is_empty() || wanted.contains(&address);
        if !is_wanted {
            continue;
        }

        let Address { ip, port, cluster } = &address;
        let kind = if published.is_ephemeral() {
            "ephemeral"
        } else {
            "persist"
        };
        // In this format of Nacos, the third part is the site of the instance, always `unknown`.
        updated.push(format!("{ip}:{port}:unknown:{cluster}:{kind}"));
        addresses.push(address);
    }

    // Each instance gets a copy of the labels. So check their total now, as the registry would.
    let label_bytes = labels.bytes().saturating_mul(addresses.len());
    if label_bytes > limits::LABELS_TOGETHER {
        return Err(NodeError::Registry(RegistryError::TooManyLabels(label_bytes)).into());
    }
    let amendment = Amendment {
        metadata: merge_or_remove(labels),
        ..Amendment::default()
    };
    let amendments = addresses
        .into_iter()
        .map(|address| (address, amendment.clone()))
        .collect();

    let proposal = Proposal::Metadata(MetadataOperation::Override {
        service,
        amendments,
    });
    Ok(NextStep::propose_for(
        proposal,
        NacosAnswer::of(&json!({"updated": updated})),
    ))
}

/// Parses the parameter `instances`, a JSON array with the addresses of the instances to change. An
/// empty result means all instances. The port may be a number or a string. Fails if any entry is
/// malformed.
fn parse_addresses(json: &str) -> Result<BTreeSet<Address>, NacosError> {
    const MALFORMED: &str = "instances is not a JSON array of objects with ip and port";
    if json.trim().is_empty() {
        return Ok(BTreeSet::new());
    }

    // `null` is like an empty array.
    let entries: Option<Vec<Value>> =
        serde_json::from_str(json).map_err(|_| NacosError::validation(MALFORMED))?;
    let mut addresses = BTreeSet::new();
    for entry in entries.unwrap_or_default() {
        addresses.insert(parse_address(&entry).ok_or_else(|| NacosError::validation(MALFORMED))?);
    }
    Ok(addresses)
}

/// Parses one entry of the parameter `instances`. `None` if it is malformed.
fn parse_address(entry: &Value) -> Option<Address> {
    let port = match &entry["port"] {
        Value::String(text) => text.trim().parse().ok()?,
        number => number.as_u64()?,
    };
    let cluster = match entry["clusterName"].as_str() {
        Some(name) if !name.trim().is_empty() => name,
        _ => DEFAULT_CLUSTER,
    };
    Some(Address {
        ip: CompactString::from(entry["ip"].as_str()?),
        port: u16::try_from(port).ok()?,
        cluster: cluster.into(),
    })
}
