//! The list of services, and the search for services, addresses, subscribers and configs.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use askama::Template;
use futures_util::future::join_all;
use roster_model::{DEFAULT_GROUP, Language, ServiceKey};
use roster_schema::{
    ClientSearchParams, ClientSearchResult, ConfigList, ConfigListParams, ExplainParams,
    FoundService, InstanceAvailability, InstanceTotals, ServiceName, ServiceSearchParams,
    ServiceSearchResult, endpoints,
};

use crate::{
    frame::{Frame, Section},
    incidents::{harmless_losses, read_incidents},
    links::{self, url},
    page_context::{PageContext, PageError, PageResult},
    widgets::{Badge, KeyFigure, Texts, sum_of_nodes},
};

/// The most configs that a search shows.
const CONFIGS: usize = 50;
/// The most services with denied registrations that a search without results explains.
const DENIED_SERVICES: usize = 3;

/// Whether the searched namespaces have no service at all, as opposed to no match. Pages then
/// explain how to register the first instance. False if the visitor may not see the totals.
pub(super) fn has_no_service(found: &ServiceSearchResult) -> bool {
    found.totals.is_some_and(|totals| totals.service_count == 0) && found.services.is_empty()
}

/// The key figures of a namespace, or of all for `*`. Each links to the services that it counts.
/// Empty if the visitor may not see the totals.
pub(super) fn key_figures(
    context: &PageContext,
    namespace: &str,
    found: &ServiceSearchResult,
    harmless: &BTreeSet<ServiceName>,
) -> Vec<KeyFigure> {
    let Some(totals) = found.totals else {
        return Vec::new();
    };
    let unhealthy = totals.instance_count - totals.healthy_count;

    let list_url = links::in_namespace("/console/services", namespace);
    let failing_url = format!("{list_url}&failing=true");
    let unhealthy_url = format!("{list_url}&unhealthy=true");
    vec![
        KeyFigure::new(context.t("services"), totals.service_count, &list_url),
        KeyFigure {
            is_alarming: totals.failing_count > harmless.len(),
            ..KeyFigure::new(context.t("only-failing"), totals.failing_count, failing_url)
        },
        KeyFigure::new(context.t("instances"), totals.instance_count, &list_url),
        KeyFigure::of_failures(context.t("unhealthy"), unhealthy, unhealthy_url),
    ]
}

/// The state of a service.
pub(super) fn service_state(language: Language, totals: &InstanceTotals) -> Badge {
    if totals.instance_count == 0 && totals.lost_count > 0 {
        Badge::bad(language.t("all-lost"))
    } else if totals.instance_count == 0 {
        Badge::idle(language.t("no-instances"))
    } else if totals.ready_count == 0 {
        Badge::bad(language.t("only-failing"))
    } else if totals.lost_count > 0 {
        Badge::weak(language.t("some-lost"))
    } else if totals.healthy_count < totals.instance_count {
        Badge::weak(language.t("some-healthy"))
    } else if totals.availability.available_count < totals.instance_count {
        Badge::weak(language.t("partly-available"))
    } else if totals.not_checked_count > 0 {
        Badge::idle(language.t("not-checked"))
    } else {
        Badge::good(language.t("healthy"))
    }
}

/// The state of a service in a list. One that has vanished without losing instances is no failure.
pub(super) fn found_state(
    frame: &Frame<'_>,
    found: &FoundService,
    harmless: &BTreeSet<ServiceName>,
) -> Badge {
    if harmless.contains(&found.service) {
        return Badge::idle(frame.t("deregistered"));
    }
    if found.vanished && found.lost_count == 0 {
        return Badge::idle(frame.t("vanished"));
    }

    let totals = InstanceTotals {
        instance_count: found.instance_count,
        healthy_count: found.healthy_count,
        not_checked_count: found.not_checked_count,
        ready_count: found.ready_count,
        lost_count: found.lost_count,
        availability: found.availability,
        ..Default::default()
    };
    service_state(frame.language, &totals)
}

/// Why instances receive no traffic, or do although they are unhealthy. Example: `2 drained`.
/// Empty if all instances are healthy and available.
pub(super) fn availability_details(frame: &Frame<'_>, counts: &InstanceAvailability) -> String {
    let mut parts = Vec::new();
    if let count @ 1.. = counts.maintenance_count {
        parts.push(frame.t_with("count-in-maintenance", "count", count));
    }
    if let count @ 1.. = counts.drained_count {
        parts.push(frame.t_with("count-drained", "count", count));
    }
    if let count @ 1.. = counts.disabled_count {
        parts.push(frame.t_with("count-disabled", "count", count));
    }
    if let count @ 1.. = counts.zero_weight_count {
        parts.push(frame.t_with("count-zero-weight", "count", count));
    }
    if let count @ 1.. = counts.unhealthy_count {
        parts.push(frame.t_with("count-unhealthy", "count", count));
    }
    if let count @ 1.. = counts.failed_over_count {
        parts.push(frame.t_with("count-failed-over", "count", count));
    }
    if let count @ 1.. = counts.protected_count {
        parts.push(frame.t_with("count-protected", "count", count));
    }
    parts.join(" · ")
}

/// The number of subscribers of a service. It is a lower bound unless all nodes have answered.
pub(super) fn subscriber_count(page: &ServiceSearchResult, found: &FoundService) -> String {
    let is_complete = page.unresponsive_nodes.is_empty() && page.down_nodes.is_empty();
    sum_of_nodes(found.subscriber_count.unwrap_or_default(), is_complete)
}

/// The text that matched the search, such as an address. None if the name of the service shows the
/// match already.
pub(super) fn matched_text(found: &FoundService) -> Option<&str> {
    found
        .matching
        .as_deref()
        .filter(|text| !found.service.name.to_lowercase().contains(text))
}

/// The IP address, if the whole search text is an IP address or `ip:port`.
fn ip_in(words: &str) -> Option<String> {
    let ip = words
        .parse::<SocketAddr>()
        .map(|address| address.ip())
        .or_else(|_| words.parse::<IpAddr>());
    ip.ok().map(|ip| ip.to_string())
}

#[derive(Template)]
#[template(path = "services.html")]
struct ServicesPage<'a> {
    frame: Frame<'a>,
    /// The searched namespace, or `*`.
    namespace: &'a str,
    words: &'a str,
    failing: bool,
    unhealthy: bool,
    may_register: bool,
    /// Whether there is no service at all, and the visitor does not search.
    is_empty: bool,
    figures: Vec<KeyFigure>,
    /// Configs that match the words.
    config_list: ConfigList,
    found: ServiceSearchResult,
    harmless: BTreeSet<ServiceName>,
    /// Clients that match the words.
    clients: Option<ClientSearchResult>,
    /// The page of the address that somebody searches for.
    address: Option<String>,
    /// Only if the search has found no service.
    hints: SearchHints,
    first: Option<String>,
    next: Option<String>,
}

/// Where a service may be that a search has not found.
#[derive(Default)]
struct SearchHints {
    /// The same search in all namespaces, if that finds something.
    elsewhere: Option<String>,
    /// The matching services whose registration is denied, each with the explanation.
    denied: Vec<(ServiceName, String)>,
}

/// What the visitor searches for, as the URL of the page says.
struct SearchForm<'a> {
    namespace: &'a str,
    words: &'a str,
    failing: bool,
    unhealthy: bool,
    /// The cursor of this page. Empty on the first one.
    after: &'a str,
    sort: &'a str,
}

impl<'a> SearchForm<'a> {
    fn read(context: &'a PageContext) -> Self {
        Self {
            namespace: context.namespace(),
            words: context.param("query"),
            sort: context.param("sort"),
            failing: !context.param("failing").is_empty(),
            unhealthy: !context.param("unhealthy").is_empty(),
            after: context.param("after"),
        }
    }

    /// The URL of the page of this search that has the cursor `after`.
    fn page_url(&self, after: &str) -> String {
        let query = [
            ("namespace", self.namespace),
            ("query", self.words),
            ("failing", if self.failing { "true" } else { "" }),
            ("unhealthy", if self.unhealthy { "true" } else { "" }),
            ("sort", self.sort),
            ("after", after),
        ];
        url("/console/services", query)
    }

    /// Clients and configs are only on the first page of a search for words.
    fn is_only_for_services(&self) -> bool {
        self.words.is_empty() || !self.after.is_empty()
    }

    async fn find_services(&self, context: &PageContext) -> Result<ServiceSearchResult, PageError> {
        let params = ServiceSearchParams {
            namespace: self.namespace.into(),
            query: self.words.into(),
            failing: self.failing.into(),
            unhealthy: self.unhealthy.into(),
            count_subscribers: true.into(),
            after: self.after.into(),
            sort: self.sort.into(),
            ..Default::default()
        };
        context.ask(endpoints::SEARCH_SERVICES, &params).await
    }

    /// Looks for the service in other namespaces, and among the denied registrations. The page
    /// works without these hints, so errors are ignored.
    async fn find_hints(&self, context: &PageContext) -> SearchHints {
        let mut hints = SearchHints::default();
        if self.namespace != "*" {
            let everywhere = Self {
                namespace: "*",
                ..*self
            };
            let found = everywhere.find_services(context).await;
            if found.is_ok_and(|found| !found.services.is_empty()) {
                hints.elsewhere = Some(everywhere.page_url(""));
            }
        }

        let denied = self.match_denied_services(context);
        let questions = denied.iter().map(|key| explain_denial(context, key));
        hints
            .denied
            .extend(join_all(questions).await.into_iter().flatten());
        hints
    }

    /// The readable services that match the words, and whose registration this node has denied.
    /// Other nodes can only be asked for a name, so without a match the words are taken as one.
    fn match_denied_services(&self, context: &PageContext) -> Vec<ServiceKey> {
        let words = self.words.to_lowercase();
        let mut matches = Vec::new();
        for key in context.console.ops.authorizer.denied_services() {
            let text = format!("{}@@{}", key.group, key.name).to_lowercase();
            if matches.len() < DENIED_SERVICES
                && (self.namespace == "*" || key.namespace == self.namespace)
                && words.split_whitespace().all(|word| text.contains(word))
                && context.principal.may_read(&key)
                && !matches.contains(&key)
            {
                matches.push(key);
            }
        }

        if matches.is_empty() {
            let namespace = match self.namespace {
                "*" => context.home.as_str(),
                one => one,
            };
            let named = ServiceKey::new(namespace, DEFAULT_GROUP, self.words).ok();
            // The API would record a denied request.
            matches.extend(named.filter(|key| context.principal.may_read(key)));
        }
        matches
    }

    async fn find_clients(
        &self,
        context: &PageContext,
    ) -> Result<Option<ClientSearchResult>, PageError> {
        if self.is_only_for_services() {
            return Ok(None);
        }

        let params = ClientSearchParams {
            query: self.words.into(),
            ..Default::default()
        };
        let result = context.ask(endpoints::FIND_CLIENTS, &params).await?;
        if result.clients.is_empty()
            && result.unresponsive_nodes.is_empty()
            && result.down_nodes.is_empty()
        {
            return Ok(None);
        }
        Ok(Some(result))
    }

    async fn find_configs(&self, context: &PageContext) -> Result<ConfigList, PageError> {
        if self.is_only_for_services() {
            return Ok(ConfigList::default());
        }

        let params = ConfigListParams {
            namespace: self.namespace.into(),
            query: self.words.into(),
            limit: CONFIGS.into(),
            after: context.param("configsAfter").into(),
            ..Default::default()
        };
        context.ask(endpoints::LIST_CONFIGS, &params).await
    }
}

/// The explanation for a service that has no instance because its registration is denied.
async fn explain_denial(context: &PageContext, key: &ServiceKey) -> Option<(ServiceName, String)> {
    let service = ServiceName::from(key);
    let params = ExplainParams {
        service: service.reference(),
        limit: 1.into(),
        ..Default::default()
    };
    let explanation = context.ask(endpoints::EXPLAIN, &params).await.ok()?;
    let is_denied = explanation.has_problem && explanation.instances.is_empty();
    let why = explanation.answer.into_iter().next()?;
    is_denied.then_some((service, why))
}

/// `GET /console/services?namespace=&query=&failing=&unhealthy=&after=`: one page of the matching
/// services. The first page of a search also has matching clients and configs.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let search = SearchForm::read(context);
    let (services, clients, configs) = tokio::join!(
        search.find_services(context),
        search.find_clients(context),
        search.find_configs(context)
    );
    let services = services?;
    let harmless = match services.totals {
        Some(totals) if totals.failing_count == 0 => BTreeSet::new(),
        _ => harmless_losses(read_incidents(context).await?.as_ref()),
    };

    let mut hints = SearchHints::default();
    if services.services.is_empty() && !search.is_only_for_services() {
        hints = search.find_hints(context).await;
    }

    let title = if search.words.is_empty() {
        context.t("services")
    } else {
        context.t("search")
    };
    let frame = context.frame(Section::Services, title);
    let first_page_url = if search.after.is_empty() {
        None
    } else {
        Some(search.page_url(""))
    };

    let page = ServicesPage {
        may_register: !frame.namespaces_for_instances().is_empty(),
        frame,
        namespace: search.namespace,
        words: search.words,
        failing: search.failing,
        unhealthy: search.unhealthy,
        is_empty: has_no_service(&services) && search.words.is_empty(),
        figures: key_figures(context, search.namespace, &services, &harmless),
        harmless,
        config_list: configs?,
        first: first_page_url,
        next: services.next.as_ref().map(|next| search.page_url(next)),
        clients: clients?,
        address: ip_in(search.words).map(|ip| links::host(&ip)),
        hints,
        found: services,
    };
    Ok(page.render()?)
}
