//! Changes weight, state and metadata of instances for operators, without changing what the clients
//! publish.

use compact_str::CompactString;
use roster_engine::registry::address;
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, DEFAULT_CLUSTER, Instance, Metadata,
    MetadataOperation, Proposal, ServiceKey,
};
use serde_json::{Value, json};

use super::{
    instance::PublishedInstance,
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
const REQUIRED_2: [(&str, &str); 5] = [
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
/// the request does not give are removed. `ephemeral` is the default kind, which only appears in
/// the error text.
fn replace(call: &NacosCall<'_>, ephemeral: bool) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    let instance = call.settings()?;
    if call.detail(&service)?.is_none() {
        let ephemeral = call.flag("ephemeral", ephemeral).unwrap_or(ephemeral);
        let ServiceKey {
            namespace,
            group,
            name,
        } = &service;
        return Err(NacosError::instance(format!(
            "service not found, namespace: {namespace}, service: \
             Service{{namespace='{namespace}', group='{group}', name='{name}', \
             ephemeral={ephemeral}, revision=0}}"
        )));
    }
    let enabled = call
        .given("enabled")
        .or(call.given("enable").filter(|_| call.version == V1));
    let amendment = Amendment {
        weight: call
            .given("weight")
            .map_or(Amended::Unset, |_| Amended::Set(instance.weight)),
        enabled: enabled.map_or(Amended::Unset, |_| Amended::Set(instance.enabled)),
        metadata: AmendedMetadata::Replace(instance.metadata.clone()),
        ..Amendment::default()
    };
    Ok(propose(MetadataOperation::Override {
        service,
        amendments: vec![(address(&instance), amendment)],
    }))
}

/// Overrides those of weight, `enabled` and metadata of an existing instance that the request
/// gives. The rest stays.
fn amend(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.grouped_service()?;
    if call.version == V2 {
        for (name, kind) in REQUIRED_2 {
            call.required_single(name, kind)?;
        }
    }
    let (ip, port) = call.address()?;
    let cluster = match call.version {
        V2 => call.legal_clusters(call.given("cluster").unwrap_or(DEFAULT_CLUSTER))?,
        _ => call.cluster()?,
    };
    let shown = call.find(&service, (ip, port, cluster))?.instance;
    let weight = call.weight()?;
    let enabled = call.flag("enabled", true)?;
    let amendment = Amendment {
        weight: call
            .given("weight")
            .map_or(Amended::Unchanged, |_| Amended::Set(weight)),
        enabled: call
            .given("enabled")
            .map_or(Amended::Unchanged, |_| Amended::Set(enabled)),
        metadata: if call.given("metadata").is_none() {
            AmendedMetadata::Keep
        } else {
            AmendedMetadata::Replace(call.metadata()?)
        },
        ..Amendment::default()
    };
    let operation = MetadataOperation::Override {
        service,
        amendments: vec![(address(&shown), amendment)],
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
/// service, and answers with their addresses. The function `metadata` decides whether the given
/// entries are merged or removed. Unknown instances are skipped, and an unknown service is no
/// error.
fn batch(
    call: &NacosCall<'_>,
    metadata: fn(Metadata) -> AmendedMetadata,
) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    call.required("metadata", "String")?;
    let labels = call.metadata()?;
    let wanted = wanted(call.params.text("instances"))?;
    let mut all = call.publishers(&service)?.unwrap_or_default();
    if !wanted.is_empty() {
        all.retain(|it| wanted.contains(&address(&it.instance)));
    }
    let amendment = Amendment {
        metadata: metadata(labels),
        ..Amendment::default()
    };
    let amendments = all
        .iter()
        .map(|it| (address(&it.instance), amendment.clone()))
        .collect();
    let shown = |it: &PublishedInstance| {
        let Instance {
            ip, port, cluster, ..
        } = &it.instance;
        format!(
            "{ip}:{port}:unknown:{cluster}:{}",
            if it.is_ephemeral() {
                "ephemeral"
            } else {
                "persist"
            }
        )
    };
    let updated: Vec<String> = all.iter().map(shown).collect();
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
fn wanted(given: &str) -> Result<Vec<Address>, NacosError> {
    if given.trim().is_empty() {
        return Ok(Vec::new());
    }
    let illegal =
        || NacosError::validation("instances is not a JSON array of objects with ip and port");
    let all: Option<Vec<Value>> = serde_json::from_str(given).map_err(|_| illegal())?;
    let read = |one: &Value| {
        let port = &one["port"];
        let port = port
            .as_u64()
            .or_else(|| port.as_str()?.trim().parse().ok())?;
        let cluster = one["clusterName"]
            .as_str()
            .filter(|name| !name.trim().is_empty())
            .unwrap_or(DEFAULT_CLUSTER);
        Some(Address {
            ip: CompactString::from(one["ip"].as_str()?),
            port: u16::try_from(port).ok()?,
            cluster: cluster.into(),
        })
    };
    all.iter()
        .flatten()
        .map(|one| read(one).ok_or_else(illegal))
        .collect()
}
