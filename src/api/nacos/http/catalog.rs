//! Lists of services and their instances for operators.
//!
//! The page size is not limited, so that a caller can read everything in one request. Services are
//! read one by one, without the lock of the node.

use std::{collections::BTreeMap, sync::Arc};

use roster_engine::registry::{Service, ServiceDetail, ServiceSummary, ServiceView};
use roster_model::{ClusterMetadata, Instance, ServiceKey};
use roster_ops::{name_patterns::NamePatterns, reads::AllServices};
use roster_wire as wire;
use roster_wire::{MetadataJson, SelectorJson};
use serde::Serialize;
use serde_json::json;

use super::{
    instance,
    instance::{ONE_CLUSTER, PublishedInstance},
    page::{PageRange, PagedList},
    param::{CLUSTER, GROUP, HEALTHY_ONLY, NAMESPACE, PAGE, PAGE_SIZE, SERVICE, STRONG},
    prelude::*,
};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/catalog/services", V1, &SERVICES),
    Route::nacos(Get, "/v3/admin/ns/service/list", V3, &SERVICES),
    Route::nacos(Get, "/v3/console/ns/service/list", V3, &SERVICES),
    Route::nacos(Get, "/v1/ns/catalog/service", V1, &CATALOG_SERVICE),
    Route::nacos(Get, "/v1/ns/catalog/instances", V1, &CATALOG_INSTANCES),
    Route::nacos(Any, "/v2/ns/catalog/instances", V2, &CATALOG_INSTANCES),
    Route::nacos(Any, "/v3/console/ns/instance/list", V3, &CONSOLE_INSTANCES),
];

const NAME_PATTERN: Param = Param::text(
    "serviceNameParam",
    "ord*rs",
    "Only services whose name contains this; `*` matches anything.",
);
const GROUP_PATTERN: Param = Param::text(
    "groupNameParam",
    "DEFAULT",
    "Only services whose group contains this; `*` matches anything.",
);
const WITH_INSTANCES: Param = Param::boolean(
    "withInstances",
    "false",
    "Return the instances of each service instead of their number.",
);
const HIDE_EMPTY: Param = Param::boolean("hasIpCount", "false", "Omit services without instances.");
const HIDE_EMPTY_V3: Param = Param {
    name: "ignoreEmptyService",
    ..HIDE_EMPTY
};

const SERVICES: Operation = Operation::new(OperationId::ListServices, services).params(&[
    NAMESPACE,
    NAME_PATTERN,
    GROUP_PATTERN,
    WITH_INSTANCES.reshaping().only(&[V1]),
    WITH_INSTANCES.only(&[V3]),
    HIDE_EMPTY.only(&[V1]),
    HIDE_EMPTY_V3.only(&[V3]),
    PAGE.required().only(&[V1]),
    PAGE_SIZE.required().only(&[V1]),
    PAGE.only(&[V3]),
    PAGE_SIZE.only(&[V3]),
]);

const CATALOG_SERVICE: Operation = Operation::new(OperationId::GetService, service)
    .params(&[SERVICE, NAMESPACE, GROUP])
    .faults(&[404]);

const ENABLED_ONLY: Param = Param::boolean(
    "enabledOnly",
    "true",
    "`true` for enabled instances, `false` for disabled ones.",
);
const HEALTHY_IS: Param = Param {
    example: "true",
    about: "`true` for healthy instances, `false` for unhealthy ones.",
    ..HEALTHY_ONLY
};

const CATALOG_INSTANCES: Operation = Operation::new(OperationId::ListAllInstances, instances)
    .params(&[
        SERVICE,
        CLUSTER.required().only(&[V1]),
        PAGE.required(),
        PAGE_SIZE.required(),
        NAMESPACE,
        GROUP,
        HEALTHY_IS.only(&[V2]),
        ENABLED_ONLY.only(&[V2]),
        STRONG,
    ])
    .faults(&[404, 503]);

const CONSOLE_INSTANCES: Operation =
    Operation::new(OperationId::ListAllInstances, console_instances)
        .params(&[
            SERVICE,
            NAMESPACE,
            GROUP,
            ONE_CLUSTER,
            HEALTHY_ONLY,
            PAGE,
            PAGE_SIZE,
            STRONG,
        ])
        .faults(&[404, 503]);

/// Answers with a page of the services that match the name patterns, each with its counts or with
/// its instances.
fn services(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let v1 = call.version == V1;
    // In the v1 API numbers below 1 mean 1.
    let page = if v1 {
        call.required_page_at_least(1)?
    } else {
        call.page()?
    };

    let hide_empty_param = if v1 { HIDE_EMPTY } else { HIDE_EMPTY_V3 };
    let hides_empty = call.read_flag(hide_empty_param.name)?;
    let search = NamePatterns {
        within: call.authorize(AllServices(Some(call.group()?.namespace)))?,
        // A service stays `listed` for a while after its last instance has gone.
        wanted: if hides_empty {
            |view| view.instances > 0
        } else {
            |view| view.listed
        },
        group: call.params.text(GROUP_PATTERN.name).trim(),
        name: call.params.text(NAME_PATTERN.name).trim(),
    };

    // All matches are counted, but only those of the page are kept.
    let mut count = 0;
    let mut on_page = Vec::new();
    for service in call.api.matching_services(&search)? {
        if page.range().contains(&count) {
            on_page.push(service);
        }
        count += 1;
    }
    call.api.check_list(count)?;

    if call.read_flag(WITH_INSTANCES.name)? {
        let services: Vec<_> = on_page
            .into_iter()
            .map(ServiceWithInstances::from)
            .collect();
        let entries: Vec<_> = services
            .iter()
            .map(|service| service.view(call.version))
            .collect();
        if v1 {
            return Ok(NacosAnswer::json(&entries));
        }
        return Ok(NacosAnswer::json(&PagedList::new(page, count, entries)));
    }

    let entries: Vec<_> = on_page
        .iter()
        .map(|(service, view)| CatalogEntry::new(&service.key, view.summary()))
        .collect();
    if v1 {
        return Ok(NacosAnswer::json(&CatalogPage {
            count,
            service_list: entries,
        }));
    }
    Ok(NacosAnswer::json(&PagedList::new(page, count, entries)))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CatalogPage {
    count: usize,
    service_list: Vec<CatalogEntry>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CatalogEntry {
    name: String,
    group_name: String,
    cluster_count: usize,
    ip_count: usize,
    healthy_instance_count: usize,
    /// Whether protection is active, as a string. Without a threshold it is computed with threshold
    /// 0, as in Nacos.
    trigger_flag: String,
}

impl CatalogEntry {
    /// The row of a service in the catalog: its counts, and whether its protection threshold is
    /// reached.
    fn new(service: &ServiceKey, summary: ServiceSummary) -> Self {
        let ServiceSummary {
            clusters,
            instances,
            healthy,
            threshold,
        } = summary;
        let protects =
            instances > 0 && healthy as f64 / instances as f64 <= threshold.unwrap_or(0.0);
        Self {
            name: service.name.to_string(),
            group_name: service.group.to_string(),
            cluster_count: clusters,
            ip_count: instances,
            healthy_instance_count: healthy,
            trigger_flag: protects.to_string(),
        }
    }
}

/// A service with its instances.
struct ServiceWithInstances {
    service: Arc<ServiceKey>,
    detail: ServiceDetail,
    instances: Vec<PublishedInstance>,
}

/// A service in a list with instances. Nacos leaves some members null there.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceWithInstancesView<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<()>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace_id: Option<()>,
    service_name: &'a str,
    group_name: &'a str,
    cluster_map: BTreeMap<&'a str, ClusterView<'a>>,
    metadata: MetadataJson<'a>,
    protect_threshold: f64,
    selector: (),
    ephemeral: (),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterView<'a> {
    cluster_name: (),
    health_checker: (),
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy_check_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    use_instance_port_for_check: Option<bool>,
    metadata: (),
    hosts: Vec<HostView<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum HostView<'a> {
    Short {
        ip: &'a str,
        port: u16,
        weight: f64,
        enabled: bool,
        valid: bool,
        metadata: MetadataJson<'a>,
    },
    Full(wire::HostJson<'a>),
}

impl From<(Arc<Service>, ServiceView)> for ServiceWithInstances {
    fn from((service, view): (Arc<Service>, ServiceView)) -> Self {
        Self {
            service: service.key.clone(),
            detail: view.detail(),
            instances: PublishedInstance::all(&view),
        }
    }
}

impl ServiceWithInstances {
    /// The JSON form of the service, with its instances grouped by cluster, for the v1 or the v3
    /// API.
    fn view(&self, version: ApiVersion) -> ServiceWithInstancesView<'_> {
        let v1 = version == V1;
        let mut clusters = BTreeMap::new();
        for published in &self.instances {
            let host = if v1 {
                HostView::short(&published.instance)
            } else {
                HostView::Full(published.host(&self.service))
            };
            let name = published.instance.cluster.as_str();
            let cluster = clusters
                .entry(name)
                .or_insert_with(|| self.empty_cluster(name, version));
            cluster.hosts.push(host);
        }

        // In the JSON, `()` becomes null, and `None` leaves the member out.
        ServiceWithInstancesView {
            namespace: v1.then_some(()),
            namespace_id: (!v1).then_some(()),
            service_name: &self.service.name,
            group_name: &self.service.group,
            cluster_map: clusters,
            metadata: MetadataJson(&self.detail.metadata.metadata),
            protect_threshold: self.detail.metadata.protect_threshold.unwrap_or(0.0),
            selector: (),
            ephemeral: (),
        }
    }

    /// The JSON form of a cluster, without instances yet. The v1 API does not show its ports.
    fn empty_cluster(&self, name: &str, version: ApiVersion) -> ClusterView<'_> {
        let defaults = ClusterMetadata::default();
        let settings = self.detail.clusters.get(name).unwrap_or(&defaults);
        let shows_ports = version != V1;
        ClusterView {
            cluster_name: (),
            health_checker: (),
            healthy_check_port: shows_ports.then_some(settings.check_port),
            use_instance_port_for_check: shows_ports.then_some(settings.use_instance_port),
            metadata: (),
            hosts: Vec::new(),
        }
    }
}

impl<'a> HostView<'a> {
    /// The reduced JSON form of an instance in the v1 catalog.
    fn short(instance: &'a Instance) -> Self {
        let Instance {
            ip,
            port,
            weight,
            enabled,
            healthy,
            metadata,
            ..
        } = instance;
        Self::Short {
            ip,
            port: *port,
            weight: *weight,
            enabled: *enabled,
            valid: *healthy,
            metadata: MetadataJson(metadata),
        }
    }
}

/// Answers with the settings of one service and of its clusters, in the form of the v1 catalog.
fn service(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    if call.given("serviceName").is_none() {
        // The text has `group@@name`, with both parts empty.
        return Err(NacosError::absent("service @@ is not found!"));
    }
    let service = call.service()?;
    let detail = call
        .detail(&service)?
        .ok_or_else(|| NacosError::absent_service(&service))?;

    let mut clusters = Vec::new();
    for (name, settings) in &detail.clusters {
        clusters.push(json!({
            "serviceName": service.grouped().to_string(),
            "name": name,
            "healthChecker": call.checker(settings),
            "defaultPort": 80,
            "defaultCheckPort": settings.check_port,
            "useIPPort4Check": settings.use_instance_port,
            "metadata": MetadataJson(&settings.metadata),
        }));
    }

    Ok(NacosAnswer::json(&json!({
        "service": {
            "name": service.name,
            "groupName": service.group,
            "protectThreshold": detail.metadata.protect_threshold.unwrap_or(0.0),
            "selector": SelectorJson(&detail.metadata.selector),
            "metadata": MetadataJson(&detail.metadata.metadata),
        },
        "clusters": clusters,
    })))
}

/// Answers with a page of a service's instances: those of one cluster in v1, and filtered by health
/// and `enabled` in v2.
fn instances(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    call.required_spring_param("serviceName", "String")?;
    if call.version == V1 {
        call.required_spring_param("clusterName", "String")?;
    }
    let page = call.required_page_at_least(0)?;
    // `required_page_at_least` has turned a negative size into 0, so look at the parameter itself.
    if call.integer(PAGE_SIZE.name)?.is_some_and(|size| size < 0) {
        return Err(NacosError::validation("pageSize is negative"));
    }

    let service = call.service()?;
    if call.version == V1 {
        return instances_of_cluster(call, page);
    }

    // Despite the names, `false` filters too: it selects the unhealthy or the disabled instances.
    let healthy = call.optional_flag("healthyOnly")?;
    let enabled = call.optional_flag("enabledOnly")?;
    let mut instances = call.publishers(&service)?.unwrap_or_default();
    if let Some(healthy) = healthy {
        instances.retain(|published| published.instance.healthy == healthy);
    }
    if let Some(enabled) = enabled {
        instances.retain(|published| published.instance.enabled == enabled);
    }
    instances.sort_by(|a, b| a.instance.cluster.cmp(&b.instance.cluster));

    let count = instances.len();
    call.api.check_instances(&service, count)?;
    let on_page = page.of(instances);
    if on_page.is_empty() {
        return Ok(NacosAnswer::json(&json!({"count": count})));
    }
    Ok(NacosAnswer::json(&CatalogInstancesV2 {
        instances: hosts(&service, &on_page),
        count,
    }))
}

/// The response in the v2 API.
#[derive(Serialize)]
struct CatalogInstancesV2<'a> {
    instances: Vec<wire::HostJson<'a>>,
    count: usize,
}

/// The JSON forms of instances, as operators see them.
fn hosts<'a>(
    service: &'a ServiceKey,
    instances: &'a [PublishedInstance],
) -> Vec<wire::HostJson<'a>> {
    instances.iter().map(|it| it.host(service)).collect()
}

/// Answers with a page of the instances in one cluster of a service, for the v1 catalog.
fn instances_of_cluster(call: &NacosCall<'_>, page: PageRange) -> Result<NextStep, NacosError> {
    #[derive(Serialize)]
    struct List<'a> {
        list: Vec<wire::HostJson<'a>>,
        count: usize,
    }
    let (service, mut chosen) = instance::listed(call)?;
    let count = chosen.len();
    // Unlike in other lists, page 0 is empty here.
    if page.number == 0 {
        chosen.clear();
    }
    Ok(NacosAnswer::json(&List {
        list: hosts(&service, &page.of(chosen)),
        count,
    }))
}

/// Answers with a page of a service's instances, including disabled ones, for the v3 console API.
fn console_instances(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let page = call.console_page()?;
    let (service, chosen) = instance::listed(call)?;
    let count = chosen.len();
    let chosen = page.of(chosen);
    let items = hosts(&service, &chosen);
    // Nacos computes the number of pages correctly only in this list.
    let pages_available = count.div_ceil(page.size);
    Ok(NacosAnswer::json(&PagedList {
        pages_available,
        ..PagedList::new(page, count, items)
    }))
}
