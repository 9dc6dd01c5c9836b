//! `GET /roster/v1/services/search`: finds services for people, page by page.

use std::{sync::Arc, time::Duration};

use axum::{Json, http::StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    task::{AbortHandle, spawn_blocking},
    time::sleep,
};

use crate::{
    api::{
        http::{Api, ApiError, bad_request, context::Context, reads::AllServices},
        native::naming::flag,
    },
    auth::Principal,
    engine::{acl::OperationId, registry::Views},
    model::{ServiceKey, limits},
    ops::search::{Found, Page, Query, Search, Totals},
    runtime::connection::FairQueue,
};

/// Services on a page, unless the request says otherwise.
const PAGE: usize = 50;
/// An index that nobody used for so long is dropped. The next search builds it again.
const KEPT: Duration = Duration::from_secs(600);

/// The index for searches. It exists only while people search.
#[derive(Default)]
pub(crate) struct SearchIndex {
    /// None before the first search, after a pause, and during a search.
    idle: Arc<Mutex<Option<Search>>>,
    /// Drops the index later.
    forgetting: Mutex<Option<AbortHandle>>,
    queue: FairQueue,
}

impl SearchIndex {
    /// Runs one search at a time, on a thread that may take long. The first one reads all services, and the first one for words
    /// reads them again.
    pub(crate) async fn search<T: Send + 'static>(
        &self,
        api: &Arc<Api>,
        principal: &Principal,
        for_words: bool,
        act: impl FnOnce(&Search, &Views) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let failed = |text: &str| ApiError(StatusCode::INTERNAL_SERVER_ERROR, text.to_owned());
        let turn = self.queue.turn(principal.party()).await;
        let idle = self.idle.lock().take().filter(|search| search.has_texts || !for_words);
        let mut search = idle.unwrap_or_else(|| Search::new(for_words));
        let (api, idle) = (api.clone(), self.idle.clone());
        // The turn lasts as long as the work, even if nobody waits for the result any more.
        let searched = spawn_blocking(move || {
            let (_turn, views) = (turn, api.unfiltered()?);
            search.follow(views);
            let result = act(&search, views);
            *idle.lock() = Some(search);
            Ok(result)
        });
        let idle = self.idle.clone();
        let forgetting = tokio::spawn(async move {
            sleep(KEPT).await;
            idle.lock().take();
        });
        if let Some(earlier) = self.forgetting.lock().replace(forgetting.abort_handle()) {
            earlier.abort();
        }
        searched.await.map_err(|_| failed("the search failed; see the log of this node"))?
    }
}

/// A service in the list of results.
#[derive(Serialize)]
struct Shown<'a> {
    namespace: &'a str,
    group: &'a str,
    name: &'a str,
    instances: usize,
    healthy: usize,
    callable: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    matching: Option<&'a str>,
}

impl<'a> From<&'a Found> for Shown<'a> {
    fn from(found: &'a Found) -> Self {
        let Found { service, instances, healthy, callable, matching } = found;
        let ServiceKey { namespace, group, name } = &**service;
        let (instances, healthy, callable) = (*instances, *healthy, *callable);
        Self { namespace, group, name, instances, healthy, callable, matching: matching.as_deref() }
    }
}

/// `GET /roster/v1/services/search?text=&namespace=&failing=&after=&size=`: finds services by the beginnings of words. Without `text`
/// it lists all. The namespace `*` stands for all of them. The totals are those of all services there, for users who may list them.
pub(crate) async fn search(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let size = params.text("size");
    let namespace = match params.text("namespace") {
        "*" => None,
        given => Some(ServiceKey::new(given, "", "").map_err(bad_request)?.namespace),
    };
    let query = Query {
        namespace,
        text: params.text("text").to_owned(),
        failing: flag(params, "failing", false)?,
        after: params.get("after").filter(|after| !after.is_empty()).map(str::to_owned),
        size: if size.is_empty() { PAGE } else { size.parse().map_err(|_| bad_request("size is not a number"))? },
    };
    if !(1..=limits::FOUND).contains(&query.size) {
        return Err(bad_request(format!("size must be between 1 and {}", limits::FOUND)));
    }
    let principal = context.principal.clone();
    let for_words = !query.text.trim().is_empty();
    let found = api.search.search(api, &context.principal, for_words, move |search, _| {
        let page = search.find(&query, |service| principal.may_read(service))?;
        let may_list = principal.filter(OperationId::ListServices, AllServices(query.namespace.clone())).is_some();
        Ok((page, may_list.then(|| search.totals(query.namespace.as_deref()))))
    });
    let (Page { found, next }, totals) =
        found.await?.map_err(|error: crate::ops::search::AfterError| bad_request(error))?;
    let found: Vec<Shown<'_>> = found.iter().map(Shown::from).collect();
    let totals = totals.map(|Totals { services, failing, instances, healthy }| {
        json!({"services": services, "failing": failing, "instances": instances, "healthy": healthy})
    });
    Ok(Json(json!({"services": found, "next": next, "totals": totals})))
}
