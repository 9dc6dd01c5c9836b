//! `GET /roster/v1/services/search`: finds services for people, page by page.

use roster_engine::acl::OperationId;
use roster_model::{Address, ResourceKind, ServiceKey, limits};
use roster_ops::{
    reads::AllServices,
    search::{CursorError, SearchHit, SearchPage, SearchQuery},
};
use roster_schema::{AddressInCluster, ErrorCode, FoundService, ServiceSearchResult};

use crate::http::{ApiError, ApiResult, context::Context};

/// Services on a page, unless the request says otherwise.
const PAGE: usize = 50;

/// `GET /roster/v1/services/search?text=&namespace=&failing=&unhealthy=&after=&size=`: finds
/// services by the beginnings of words. Without `text` it lists all. The namespace `*` stands for
/// all of them. The totals are those of the namespaces that the user may list.
pub(crate) async fn search(context: &Context) -> ApiResult<ServiceSearchResult> {
    let Context { api, params, .. } = context;
    let namespace = match params.text("namespace") {
        "*" => None,
        given => Some(ServiceKey::new(given, "", "")?.namespace),
    };
    let mut query = SearchQuery {
        skipped: Default::default(),
        namespace,
        text: params.text("text").to_owned(),
        failing: params.flag("failing", false)?,
        unhealthy: params.flag("unhealthy", false)?,
        after: params
            .get("after")
            .filter(|after| !after.is_empty())
            .map(str::to_owned),
        size: params.number("size")?.unwrap_or(PAGE),
    };
    if !(1..=limits::FOUND).contains(&query.size) {
        return Err(ApiError::out_of_range("size", 1, limits::FOUND));
    }
    let principal = context.principal.clone();
    let for_words = !query.text.trim().is_empty();
    let found = api.with_index(&context.principal, for_words, move |search, _| {
        let is_foreign = |id: &str| !principal.reads_some(ResourceKind::Services, Some(id));
        query
            .skipped
            .extend(search.namespaces().filter(|id| is_foreign(id)).cloned());
        let page = search.find(&query, |service| principal.may_read(service))?;
        let may_list = |id: &str| {
            principal
                .filter(OperationId::ListServices, AllServices(Some(id.into())))
                .is_some()
        };
        let is_wanted =
            |id: &str| query.namespace.as_ref().is_none_or(|wanted| wanted == id) && may_list(id);
        let totals = search.totals(&is_wanted);
        Ok((
            page,
            (may_list(query.namespace.as_deref().unwrap_or("*")) || totals.services > 0)
                .then_some(totals),
        ))
    });
    let (SearchPage { found, next }, totals) = found
        .await?
        .map_err(|CursorError| ApiError::invalid(ErrorCode::InvalidCursor))?;
    Ok(ServiceSearchResult {
        services: found.into_iter().map(found_service).collect(),
        next,
        totals,
    })
}

fn found_service(hit: SearchHit) -> FoundService {
    let SearchHit {
        service,
        instances,
        healthy,
        callable,
        is_listed,
        is_failing,
        lost,
        unhealthy,
        matching,
    } = hit;
    let unhealthy = unhealthy
        .into_iter()
        .map(|Address { ip, port, cluster }| AddressInCluster { ip, port, cluster });
    FoundService {
        service: (&*service).into(),
        instances,
        healthy,
        callable,
        failing: is_failing,
        lost,
        vanished: !is_listed,
        unhealthy: unhealthy.collect(),
        matching,
    }
}
