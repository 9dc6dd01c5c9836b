//! `GET /roster/v1/services/search`: finds services for people, page by page.

use roster_engine::acl::OperationId;
use roster_model::{ResourceKind, ServiceKey, limits};
use roster_ops::{
    reads::AllServices,
    search::{CursorError, SearchHit, SearchPage, SearchQuery, ServiceTotals},
};
use serde_json::{Value, json};

use crate::http::{ApiResult, bad_request, context::Context, json_response};

/// Services on a page, unless the request says otherwise.
const PAGE: usize = 50;

/// `GET /roster/v1/services/search?text=&namespace=&failing=&unhealthy=&after=&size=`: finds services by the beginnings
/// of words. Without `text` it lists all. The namespace `*` stands for all of them. The totals are those of the
/// namespaces that the user may list.
pub(crate) async fn search(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let namespace = match params.text("namespace") {
        "*" => None,
        given => Some(ServiceKey::new(given, "", "").map_err(bad_request)?.namespace),
    };
    let mut query = SearchQuery {
        skipped: Default::default(),
        namespace,
        text: params.text("text").to_owned(),
        failing: params.flag("failing", false)?,
        unhealthy: params.flag("unhealthy", false)?,
        after: params.get("after").filter(|after| !after.is_empty()).map(str::to_owned),
        size: params.number("size")?.unwrap_or(PAGE),
    };
    if !(1..=limits::FOUND).contains(&query.size) {
        return Err(bad_request(format!("size must be between 1 and {}", limits::FOUND)));
    }
    let principal = context.principal.clone();
    let for_words = !query.text.trim().is_empty();
    let found = api.with_index(&context.principal, for_words, move |search, _| {
        let is_foreign = |id: &str| !principal.reads_some(ResourceKind::Services, Some(id));
        query.skipped.extend(search.namespaces().filter(|id| is_foreign(id)).cloned());
        let page = search.find(&query, |service| principal.may_read(service))?;
        let may_list = |id: &str| principal.filter(OperationId::ListServices, AllServices(Some(id.into()))).is_some();
        let is_wanted = |id: &str| query.namespace.as_ref().is_none_or(|wanted| wanted == id) && may_list(id);
        let totals = search.totals(&is_wanted);
        Ok((page, (may_list(query.namespace.as_deref().unwrap_or("*")) || totals.services > 0).then_some(totals)))
    });
    let (SearchPage { found, next }, totals) = found.await?.map_err(|error: CursorError| bad_request(error))?;
    let found: Value = found.iter().map(encode).collect();
    let totals = totals.map(|ServiceTotals { services, failing, instances, healthy }| {
        json!({"services": services, "failing": failing, "instances": instances, "healthy": healthy})
    });
    Ok(json_response(&json!({"services": found, "next": next, "totals": totals})))
}

/// A service that the search found, as JSON.
fn encode(
    SearchHit { service, instances, healthy, callable, is_listed, is_failing, lost, unhealthy, matching }: &SearchHit,
) -> Value {
    let mut hit = json!({
        "namespace": service.namespace,
        "group": service.group,
        "name": service.name,
        "instances": instances,
        "healthy": healthy,
        "callable": callable,
        "failing": is_failing,
        "lost": lost,
        "vanished": !is_listed,
    });
    if !unhealthy.is_empty() {
        hit["unhealthy"] = json!(unhealthy);
    }
    if let Some(matching) = matching {
        hit["matching"] = matching.as_str().into();
    }
    hit
}
