//! Lists the subscribers of services.

use roster_ops::{
    reads::AllServices,
    subscribers::{SubscriberQuery, SubscriberSummary},
};
use serde::Serialize;

use super::{
    page::{PageRange, PagedList},
    param::{GROUP, NAMESPACE, PAGE, PAGE_SIZE, SERVICE},
    prelude::*,
};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/service/subscribers", V1, &SUBSCRIBERS),
    Route::nacos(Get, "/v3/admin/ns/service/subscribers", V3, &SUBSCRIBERS),
    Route::nacos(Get, "/v3/console/ns/service/subscribers", V3, &SUBSCRIBERS),
];

const AGGREGATION: Param = Param::boolean(
    "aggregation",
    "true",
    "`true` for the subscribers of all nodes, `false` for those of this node.",
);

const SUBSCRIBERS: Operation = Operation::new(OperationId::ListSubscribers, subscribers).params(&[
    SERVICE,
    NAMESPACE,
    GROUP,
    PAGE,
    PAGE_SIZE,
    AGGREGATION,
]);

/// Default page size of the v1 API.
const SIZE_V1: i32 = 1_000;

/// Answers with a page of a service's subscribers on all nodes, or only on this one with
/// `aggregation=false`. In v1 the name of the service is a pattern.
fn subscribers(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let version = call.version;
    let wanted = SubscriberQuery {
        service: call.service()?,
        patterns: version == V1,
    };
    call.authorize(AllServices(Some(wanted.service.namespace.clone())))?;
    let page = if version == V1 {
        let number = |name, default| -> Result<usize, NacosError> {
            Ok(usize::try_from(call.number(name, Some(default))?).unwrap_or(0))
        };
        PageRange {
            number: number("pageNo", 1)?,
            size: number("pageSize", SIZE_V1)?,
        }
    } else {
        call.page()?
    };
    let of_all_nodes =
        call.given(AGGREGATION.name).is_none() || call.read_flag(AGGREGATION.name)?;
    let mut all = call.api.local_subscribers(call.principal, &wanted)?;
    if !of_all_nodes {
        return Ok(to_json(version, page, all).into());
    }
    let ops = call.api.ops.clone();
    Ok(NextStep::wait(async move {
        all.extend(ops.remote_subscribers(&wanted).await);
        Ok(to_json(version, page, all))
    }))
}

/// Sorts the subscribers, drops duplicates of polling clients, and encodes one page for this API
/// version.
fn to_json(version: ApiVersion, page: PageRange, mut all: Vec<SubscriberSummary>) -> NacosAnswer {
    if version != V1 {
        // The cluster filter is not part of this response.
        for one in &mut all {
            one.clusters.clear();
        }
    }
    all.sort_unstable();
    // A client that polls may be known to several nodes. Each connection is a subscriber of its
    // own.
    all.dedup_by(|a, b| a.port != 0 && a == b);
    let count = all.len();
    let chosen = page.of(all);
    if version == V1 {
        return NacosAnswer::of(&SubscriberListV1 {
            subscribers: chosen.iter().map(SubscriberV1::new).collect(),
            count,
        });
    }
    NacosAnswer::of(&PagedList::new(
        page,
        count,
        chosen.iter().map(SubscriberV3::new).collect(),
    ))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubscriberV3<'a> {
    namespace_id: &'a str,
    group_name: &'a str,
    service_name: &'a str,
    ip: &'a str,
    port: u16,
    agent: &'a str,
    app_name: &'a str,
    address: String,
}

impl<'a> SubscriberV3<'a> {
    fn new(subscriber: &'a SubscriberSummary) -> Self {
        let SubscriberSummary {
            service,
            ip,
            port,
            agent,
            app,
            clusters: _,
        } = subscriber;
        Self {
            namespace_id: &service.namespace,
            group_name: &service.group,
            service_name: &service.name,
            ip,
            port: *port,
            agent,
            app_name: app,
            address: format!("{ip}:{port}"),
        }
    }
}

#[derive(Serialize)]
struct SubscriberListV1<'a> {
    subscribers: Vec<SubscriberV1<'a>>,
    count: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubscriberV1<'a> {
    addr_str: String,
    agent: &'a str,
    app: &'a str,
    ip: &'a str,
    port: u16,
    namespace_id: &'a str,
    service_name: String,
    cluster: &'a str,
}

impl<'a> SubscriberV1<'a> {
    fn new(subscriber: &'a SubscriberSummary) -> Self {
        let SubscriberSummary {
            service,
            ip,
            port,
            agent,
            app,
            clusters,
        } = subscriber;
        Self {
            // The v1 API shows only the IP address of clients over gRPC.
            addr_str: if *port == 0 {
                ip.to_string()
            } else {
                format!("{ip}:{port}")
            },
            agent,
            app,
            ip,
            port: *port,
            namespace_id: &service.namespace,
            service_name: service.grouped().to_string(),
            cluster: clusters,
        }
    }
}
