//! `GET /roster/v1/services/search`: finds services for people, page by page.

use compact_str::CompactString;
use roster_api::http::{ApiResult, context::Context};
use roster_auth::Principal;
use roster_engine::{acl::OperationId, registry::ServiceView};
use roster_model::{Address, ResourceKind, ServiceKey, limits};
use roster_ops::{
    Ops,
    disabled::availability,
    reads::AllServices,
    search::{CursorError, SearchHit, SearchIndex, SearchQuery},
};
use roster_schema::{
    AddressInCluster, FoundService, InstanceAvailability, ServiceSearchParams, ServiceSearchResult,
    ServiceTotals, SortOrder,
};

use crate::{
    paging::{decode_cursor, encode_cursor, invalid_cursor},
    resolve,
};

/// Services on a page, unless the request says otherwise.
const PAGE: usize = 50;

/// `GET /roster/v1/services/search?query=&namespace=&failing=&unhealthy=&limit=&after=`: finds
/// services by the beginnings of words. Without `query` it lists all. The namespace `*` stands for
/// all of them. The totals are those of the namespaces that the user may list.
pub(crate) async fn search(
    context: &Context,
    params: ServiceSearchParams,
) -> ApiResult<ServiceSearchResult> {
    let namespace = resolve::namespace_or_all(context, &params.namespace).await?;
    let mut query = parse_query(&params, namespace)?;
    let has_words = !query.text.trim().is_empty();
    let filtered_by_permissions = context
        .principal
        .has_filtered_view(ResourceKind::Services, query.namespace.as_deref());
    let columns = [
        "name",
        "group",
        "state",
        "available",
        "healthy",
        "instances",
    ];
    let order = params.sort.parse_order(&columns)?;
    let with_subscribers = params.count_subscribers.parse_or(false)?;

    let api = context.api.clone();
    let principal = context.principal.clone();
    let search = context
        .api
        .with_index(&context.principal, has_words, move |index, _| {
            skip_unreadable_namespaces(&mut query, index, &principal);
            let totals = visible_totals(index, &principal, query.namespace.as_deref());

            let describe = |hit| found_service(&api, &principal, hit);
            let (services, next) = if let Some(order) = order {
                let hits = index.find_all(query.clone(), &|service| principal.may_read(service));
                sorted_page(hits.into_iter().map(describe).collect(), &order, &query)?
            } else {
                let page = index.find(&query, |service| principal.may_read(service))?;
                (page.found.into_iter().map(describe).collect(), page.next)
            };
            Ok(ServiceSearchResult {
                services,
                next: next.as_ref().map(encode_cursor),
                totals,
                filtered_by_permissions,
                ..ServiceSearchResult::default()
            })
        });
    let mut page = search.await?.map_err(|CursorError| invalid_cursor())?;

    if with_subscribers {
        add_subscriber_counts(context, &mut page).await?;
    }
    Ok(page)
}

/// Sorts all matches, and returns the page that the query asks for with the position of the next
/// one. A position in a sorted list is the number of services before the page.
fn sorted_page(
    mut services: Vec<FoundService>,
    order: &SortOrder,
    query: &SearchQuery,
) -> Result<(Vec<FoundService>, Option<String>), CursorError> {
    let after = query.after.as_deref().unwrap_or("0");
    let start: usize = after.parse().map_err(|_| CursorError)?;

    match order.column.as_str() {
        "name" => order.sort(&mut services, |found| found.service.name.to_lowercase()),
        "group" => order.sort(&mut services, |found| found.service.group.to_lowercase()),
        "available" => order.sort(&mut services, |found| found.availability.available_count),
        "healthy" => order.sort(&mut services, |found| {
            found.healthy_count - found.not_checked_count
        }),
        "instances" => order.sort(&mut services, |found| found.instance_count),
        // The worst state comes first.
        _ => order.sort(&mut services, |found| {
            let is_healthy = found.healthy_count == found.instance_count;
            let is_checked = found.not_checked_count == 0;
            (
                !found.failing,
                found.lost_count == 0,
                is_healthy,
                found.availability.available_count == found.instance_count,
                found.instance_count > 0,
                is_checked,
            )
        }),
    }

    let end = start.saturating_add(query.limit);
    let next = (end < services.len()).then(|| end.to_string());
    Ok((services.into_iter().take(end).skip(start).collect(), next))
}

/// Excludes the namespaces in which the user may read no service at all, so that the search need
/// not check their services one by one.
fn skip_unreadable_namespaces(query: &mut SearchQuery, index: &SearchIndex, principal: &Principal) {
    for namespace in index.namespaces() {
        if !principal.may_read_some(ResourceKind::Services, Some(namespace)) {
            query.skipped.insert(namespace.clone());
        }
    }
}

/// Validates the parameters of a search, and fills in the defaults.
fn parse_query(
    params: &ServiceSearchParams,
    namespace: Option<CompactString>,
) -> ApiResult<SearchQuery> {
    Ok(SearchQuery {
        skipped: Default::default(),
        namespace,
        text: params.query.to_string(),
        failing: params.failing.parse_or(false)?,
        unhealthy: params.unhealthy.parse_or(false)?,
        after: decode_cursor(&params.after)?,
        limit: params.limit.parse_positive_or(PAGE)?.min(limits::FOUND),
    })
}

/// The totals of `namespace`, or of all namespaces, as far as the user may list them. `None` if
/// zeros would only mean that the user lacks the permission.
fn visible_totals(
    index: &SearchIndex,
    principal: &Principal,
    namespace: Option<&str>,
) -> Option<ServiceTotals> {
    let totals = index
        .totals(&|id: &str| namespace.is_none_or(|wanted| wanted == id) && may_list(principal, id));
    if may_list(principal, namespace.unwrap_or("*")) || totals.service_count > 0 {
        Some(totals)
    } else {
        None
    }
}

/// Whether the user may list all services of a namespace, or of all namespaces for `*`.
pub(crate) fn may_list(principal: &Principal, namespace: &str) -> bool {
    let services = AllServices(Some(namespace.into()));
    principal
        .filter(OperationId::ListServices, services)
        .is_some()
}

/// The current view of a found service. It has what the index cannot know, such as drains and the
/// settings of health checks. `None` if the service is gone.
fn view_of(ops: &Ops, principal: &Principal, hit: &SearchHit) -> Option<ServiceView> {
    let readable = principal.filter(OperationId::Subscribe, &*hit.service)?;
    let (_, view) = ops.service(&readable).ok()??;
    Some(view)
}

/// The availability of a found service. Its instances are scanned only if some are unavailable.
fn availability_of(hit: &SearchHit, view: &ServiceView) -> InstanceAvailability {
    if hit.available < hit.instances || view.is_failed_over() {
        return availability(view);
    }
    InstanceAvailability {
        available_count: hit.available,
        ..InstanceAvailability::default()
    }
}

/// Adds to the services of a page the numbers of their subscribers on all nodes.
async fn add_subscriber_counts(context: &Context, page: &mut ServiceSearchResult) -> ApiResult<()> {
    let key_of = |found: &FoundService| ServiceKey {
        namespace: found.service.namespace.clone(),
        group: found.service.group.clone(),
        name: found.service.name.clone(),
    };
    let principal = &context.principal;
    let readable: Vec<_> = page
        .services
        .iter()
        .filter_map(|found| principal.filter(OperationId::ListSubscribingClients, key_of(found)))
        .collect();
    let (counts, missing) = context.api.subscriber_counts_of(&readable).await?;

    for found in &mut page.services {
        found.subscriber_count = Some(counts.get(&key_of(found)).copied().unwrap_or_default());
    }
    page.unresponsive_nodes = missing.silent;
    page.down_nodes = missing.down;
    Ok(())
}

fn found_service(ops: &Ops, principal: &Principal, hit: SearchHit) -> FoundService {
    let (not_checked_count, availability) = match view_of(ops, principal, &hit) {
        // The view may be newer than the index.
        Some(view) => (
            ops.not_checked(&view).len().min(hit.healthy),
            availability_of(&hit, &view),
        ),
        None => Default::default(),
    };
    let unhealthy = hit
        .unhealthy
        .into_iter()
        .map(|Address { ip, port, cluster }| AddressInCluster { ip, port, cluster });
    FoundService {
        service: (&*hit.service).into(),
        instance_count: hit.instances,
        healthy_count: hit.healthy,
        not_checked_count,
        ready_count: hit.available,
        availability,
        subscriber_count: None,
        failing: hit.is_failing,
        lost_count: hit.lost,
        vanished: !hit.is_listed,
        unhealthy_instances: unhealthy.collect(),
        matching: hit.matching,
    }
}
