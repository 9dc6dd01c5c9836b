//! Creates, changes, deletes and lists services.

use roster_engine::registry::ServiceDetail;
use roster_model::{
    ClusterMetadata, MetadataOperation, Proposal, Selector, ServiceKey, ServiceMetadata,
};
use roster_wire as wire;
use roster_wire::{CheckerJson, MetadataJson, SelectorError, SelectorJson};
use serde_json::{Map, Value, json};

use super::{
    param::{GROUP, METADATA, NAMESPACE, PAGE, PAGE_SIZE, SERVICE},
    prelude::*,
};
use crate::http::caller::is_sdk;

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/service/list", V1, &NAMES),
    Route::nacos(Get, "/v2/ns/service/list", V2, &NAMES),
    Route::nacos(Post, "/v1/ns/service", V1, &CREATE),
    Route::nacos(Post, "/v2/ns/service", V2, &CREATE),
    Route::nacos(Post, "/v3/admin/ns/service", V3, &CREATE),
    Route::nacos(Post, "/v3/console/ns/service", V3, &CREATE),
    Route::nacos(Put, "/v1/ns/service", V1, &UPDATE),
    Route::nacos(Put, "/v2/ns/service", V2, &UPDATE),
    Route::nacos(Put, "/v3/admin/ns/service", V3, &UPDATE),
    Route::nacos(Put, "/v3/console/ns/service", V3, &CONSOLE_UPDATE),
    Route::nacos(Delete, "/v1/ns/service", V1, &REMOVE),
    Route::nacos(Delete, "/v2/ns/service", V2, &REMOVE),
    Route::nacos(Delete, "/v3/admin/ns/service", V3, &REMOVE),
    Route::nacos(Delete, "/v3/console/ns/service", V3, &REMOVE),
    Route::nacos(Get, "/v1/ns/service", V1, &DETAIL),
    Route::nacos(Get, "/v2/ns/service", V2, &DETAIL),
    Route::nacos(Get, "/v3/admin/ns/service", V3, &DETAIL),
    Route::nacos(Get, "/v3/console/ns/service", V3, &CONSOLE_DETAIL),
    Route::nacos(Get, "/v1/ns/service/selector/types", V1, &SELECTOR_TYPES),
    Route::nacos(
        Get,
        "/v3/admin/ns/service/selector/types",
        V3,
        &SELECTOR_TYPES,
    ),
    Route::nacos(
        Get,
        "/v3/console/ns/service/selector/types",
        V3,
        &SELECTOR_TYPES,
    ),
];

const NAMES: Operation = Operation::new(OperationId::ListServiceNames, names).params(&[
    PAGE.required().only(&[V1]),
    PAGE_SIZE.required().only(&[V1]),
    PAGE.only(&[V2]),
    PAGE_SIZE.only(&[V2]),
    NAMESPACE,
    GROUP,
]);

/// The service of examples that need a service without instances.
const EMPTY: Param = Param {
    example: "billing",
    ..SERVICE
};
const THRESHOLD: Param = Param::number(
    "protectThreshold",
    "0.5",
    "If this share of healthy instances or less is left, clients see all instances as healthy.",
);
const SELECTOR: Param = Param::json(
    "selector",
    "{\"type\":\"none\"}",
    "Filter for subscribers. It is stored and returned, but has no effect.",
);
const EPHEMERAL: Param = Param::boolean(
    "ephemeral",
    "true",
    "Whether the instances of the service are ephemeral. Default: `false`.",
)
.only(&[V2, V3]);

const CREATE: Operation = Operation::new(OperationId::CreateService, create)
    .params(&[
        EMPTY, NAMESPACE, GROUP, THRESHOLD, METADATA, SELECTOR, EPHEMERAL,
    ])
    .faults(&[500, 503, 504]);

const UPDATE: Operation = Operation::new(OperationId::UpdateService, update)
    .params(&[
        EMPTY,
        THRESHOLD.required().only(&[V1]),
        THRESHOLD.only(&[V2, V3]),
        NAMESPACE,
        GROUP,
        METADATA,
        SELECTOR,
    ])
    .faults(&[500, 503, 504]);

const CONSOLE_UPDATE: Operation = Operation {
    faults: &[404, 500, 503, 504],
    run: console_update,
    ..UPDATE
};

const REMOVE: Operation = Operation::new(OperationId::RemoveService, remove)
    .params(&[EMPTY, NAMESPACE, GROUP])
    .faults(&[503, 504]);

const DETAIL: Operation =
    Operation::new(OperationId::GetService, detail).params(&[SERVICE, NAMESPACE, GROUP]);

const CONSOLE_DETAIL: Operation = Operation {
    faults: &[404],
    run: console_detail,
    ..DETAIL
};

const SELECTOR_TYPES: Operation = Operation::new(OperationId::ListSelectorTypes, selector_types);

/// Answers with a page of the names of the services in one group, and their total number.
fn names(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    // The v1 API has no defaults for the page.
    let (default_page, default_size) = match call.version {
        V1 => (None, None),
        _ => (Some(1), Some(20)),
    };
    let page = call.number("pageNo", default_page)?;
    let size = call.number("pageSize", default_size)?;
    let page = usize::try_from(page).unwrap_or(1).max(1);
    // A negative size gets the text of Java's exception, as in Nacos.
    let size = usize::try_from(size)
        .map_err(|_| NacosError::validation(format!("fromIndex(0) > toIndex({size})")))?;

    let group = call.authorize(call.group()?)?;
    let views = call.api.reader(&group).available()?;
    let (count, names) = views.names(&group, page, size);
    if !is_sdk(call.context.agent()) {
        call.api.check_list(count)?;
    } else if count == 0 {
        call.api.policy().check_registered(None)?;
    }

    Ok(NacosAnswer::json(&match call.version {
        V1 => json!({"count": count, "doms": names}),
        _ => json!({"count": count, "services": names}),
    }))
}

/// Creates a service without instances, with its protection threshold, selector and metadata.
fn create(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = if call.version == V1 {
        call.single_service()?
    } else {
        call.service()?
    };
    let ephemeral = call.version != V1 && call.flag("ephemeral", false)?;
    let threshold = call.threshold(true)?;
    let metadata = call.service_metadata(threshold)?;
    Ok(propose(MetadataOperation::Create {
        service,
        ephemeral,
        metadata,
    }))
}

/// Replaces the protection threshold, the selector and the metadata of a service.
fn update(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    if call.version == V1 {
        call.required("protectThreshold", "float")?;
    }
    let threshold = call.threshold(call.version != V1)?;
    let metadata = call.service_metadata(threshold)?;
    Ok(propose(MetadataOperation::Update { service, metadata }))
}

/// Replaces the settings of a service like [`update`], but answers with status 404 if the service
/// does not exist.
fn console_update(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    match call.detail(&service)? {
        Some(_) => update(call),
        None => Err(NacosError::no_console_service(format!(
            "service {} not found!",
            service.grouped()
        ))),
    }
}

/// Deletes a service. That is rejected while it has instances.
fn remove(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.single_service()?;
    Ok(propose(MetadataOperation::Remove { service }))
}

/// Answers with the settings of a service and of its clusters. A missing service gets status 400.
fn detail(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.single_service()?;
    let Some(detail) = call.detail(&service)? else {
        let namespace = &service.namespace;
        let name = service.grouped();
        return Err(NacosError::no_service(format!(
            "service not found, namespace: {namespace}, serviceName: {name}"
        )));
    };
    Ok(service_response(call, &service, &detail))
}

/// Answers with the settings of a service and of its clusters. A missing service gets status 404.
fn console_detail(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    match call.detail(&service)? {
        Some(detail) => Ok(service_response(call, &service, &detail)),
        None => Err(NacosError::absent_service(&service)),
    }
}

/// Answers with the types of selectors that a service can have.
fn selector_types(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    Ok(NacosAnswer::wrapped(
        call.version,
        &json!(wire::SELECTOR_TYPES),
    ))
}

/// Builds the step that proposes a change of a service, a cluster or an instance's overrides to
/// Raft, and then answers `ok`.
pub(super) fn propose(operation: MetadataOperation) -> NextStep {
    NextStep::propose(Proposal::Metadata(operation))
}

impl NacosCall<'_> {
    /// Checks the sender's permission for a service, and returns its settings and those of its
    /// clusters. `None` if the service does not exist.
    pub(super) fn detail(&self, service: &ServiceKey) -> Result<Option<ServiceDetail>, NacosError> {
        Ok(self.listed(service)?.map(|view| view.detail()))
    }

    /// The JSON form of the health check of a service's cluster. Only admins see its secrets.
    pub(super) fn checker<'a>(&self, cluster: &'a ClusterMetadata) -> CheckerJson<'a> {
        CheckerJson::new(&cluster.checker, cluster.timing).with_secrets(self.principal.is_admin())
    }

    /// Parses the parameter `protectThreshold`, 0 if it is missing. As in Nacos, it need not be
    /// between 0 and 1, but infinity and NaN are errors. A text that is no number is an error if
    /// `strict`, and otherwise counts as 0.
    fn threshold(&self, strict: bool) -> Result<f64, NacosError> {
        match self
            .given("protectThreshold")
            .map_or(Ok(0.0), NacosError::parsed::<f64>)
        {
            Ok(threshold) if threshold.is_finite() => Ok(threshold),
            Ok(_) => Err(NacosError::validation(
                "protectThreshold is not a finite number",
            )),
            Err(_) if !strict => Ok(0.0),
            Err(fault) => Err(fault),
        }
    }

    /// Builds the settings of a service from this threshold and the parameters `selector` and
    /// `metadata`.
    fn service_metadata(&self, threshold: f64) -> Result<ServiceMetadata, NacosError> {
        Ok(ServiceMetadata {
            protect_threshold: Some(threshold),
            selector: self.selector()?,
            metadata: self.metadata()?,
        })
    }

    /// Parses the parameter `selector` of a service, which may be percent-encoded twice. An empty
    /// text means no selector, and so does the `null` that consoles send.
    fn selector(&self) -> Result<Selector, NacosError> {
        let given = self.params.text("selector").trim();
        if matches!(given, "" | "null") {
            return Ok(Selector::None);
        }
        let decoded = percent_encoding::percent_decode_str(given).decode_utf8_lossy();
        wire::decode_selector(&decoded).map_err(NacosError::from)
    }
}

impl From<SelectorError> for NacosError {
    fn from(illegal: SelectorError) -> Self {
        match illegal {
            SelectorError::Unreadable | SelectorError::Type => Self::selector(illegal.to_string()),
            SelectorError::Expression => Self::server_error(illegal.to_string()),
        }
    }
}

/// The response with the settings of a service and of its clusters, in the request's API version.
fn service_response(
    call: &NacosCall<'_>,
    service: &ServiceKey,
    detail: &ServiceDetail,
) -> NextStep {
    let threshold = detail.metadata.protect_threshold.unwrap_or(0.0);
    let metadata = MetadataJson(&detail.metadata.metadata);
    let selector = SelectorJson(&detail.metadata.selector);

    if call.version == V1 {
        let mut clusters = Vec::new();
        for (name, settings) in &detail.clusters {
            clusters.push(json!({
                "name": name,
                "healthChecker": call.checker(settings),
                "metadata": MetadataJson(&settings.metadata),
            }));
        }
        return NacosAnswer::json(&json!({
            "namespaceId": service.namespace,
            "groupName": service.group,
            "name": service.name,
            "protectThreshold": threshold,
            "metadata": metadata,
            "selector": selector,
            "clusters": clusters,
        }));
    }

    let mut clusters = Map::new();
    for (name, settings) in &detail.clusters {
        clusters.insert(name.to_string(), cluster(call, name, settings));
    }
    let namespace_member = match call.version {
        V2 => "namespace",
        _ => "namespaceId",
    };
    NacosAnswer::json(&json!({
        namespace_member: service.namespace,
        "serviceName": service.name,
        "groupName": service.group,
        "clusterMap": clusters,
        "metadata": metadata,
        "protectThreshold": threshold,
        "selector": selector,
        "ephemeral": detail.ephemeral,
    }))
}

/// The health check and the metadata of a service's cluster, as JSON of the v2 or v3 API.
fn cluster(call: &NacosCall<'_>, name: &str, set: &ClusterMetadata) -> Value {
    let mut cluster = json!({
        "clusterName": name,
        "healthChecker": call.checker(set),
        "metadata": MetadataJson(&set.metadata),
        "hosts": null,
    });
    if call.version == V3 {
        cluster["healthyCheckPort"] = set.check_port.into();
        cluster["useInstancePortForCheck"] = set.use_instance_port.into();
    }
    cluster
}
