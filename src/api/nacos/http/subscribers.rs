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
    "`true` for the subscribers of all nodes, `false` for this node only.",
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
    // The caller needs the permission for the whole namespace, even if it names only one service.
    call.authorize(AllServices(Some(wanted.service.namespace.clone())))?;

    let page = if version == V1 {
        // Negative numbers count as 0.
        PageRange {
            number: call.number("pageNo", Some(1))?.max(0) as usize,
            size: call.number("pageSize", Some(SIZE_V1))?.max(0) as usize,
        }
    } else {
        call.page()?
    };
    // The flag is on by default.
    let of_all_nodes =
        call.given(AGGREGATION.name).is_none() || call.read_flag(AGGREGATION.name)?;

    let mut subscribers = call.api.local_subscribers(call.principal, &wanted)?;
    if !of_all_nodes {
        return Ok(to_json(version, page, subscribers).into());
    }

    let ops = call.api.ops.clone();
    Ok(NextStep::wait(async move {
        subscribers.extend(ops.remote_subscribers(&wanted).await);
        Ok(to_json(version, page, subscribers))
    }))
}

/// Sorts the subscribers, drops duplicates of polling clients, and encodes one page for this API
/// version.
fn to_json(
    version: ApiVersion,
    page: PageRange,
    mut subscribers: Vec<SubscriberSummary>,
) -> NacosAnswer {
    if version != V1 {
        // The cluster filter is not part of this response.
        for subscriber in &mut subscribers {
            subscriber.clusters.clear();
        }
    }

    // A client that polls may be known to several nodes. Connections, which have port 0, are each a
    // subscriber of their own.
    subscribers.sort_unstable();
    subscribers.dedup_by(|a, b| a.port != 0 && a == b);

    let count = subscribers.len();
    let on_page = page.of(subscribers);
    if version == V1 {
        let subscribers = on_page.iter().map(SubscriberV1::new).collect();
        return NacosAnswer::of(&SubscriberListV1 { subscribers, count });
    }
    let entries = on_page.iter().map(SubscriberV3::new).collect();
    NacosAnswer::of(&PagedList::new(page, count, entries))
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
