//! The list of services, and the search for services, addresses, subscribers and configs.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use askama::Template;
use roster_model::{Language, ResourceKind};
use roster_schema::{
    ClientSearchParams, ClientSearchResult, ConfigList, ConfigListParams, FoundService,
    InstanceTotals, ServiceName, ServiceSearchParams, ServiceSearchResult, endpoints,
};

use crate::{
    frame::{Frame, Section},
    incidents::{harmless_losses, read_incidents},
    links::{self, url},
    visit::{PageError, PageResult, Visit},
    widgets::{Badge, KeyFigure, Texts},
};

/// The most configs that a search shows.
const CONFIGS: usize = 50;

/// Whether the searched namespaces have no service at all, as opposed to no match. Pages then
/// explain how to register the first instance. False if the visitor may not see the totals.
pub(super) fn has_no_service(found: &ServiceSearchResult) -> bool {
    found.totals.is_some_and(|totals| totals.services == 0) && found.services.is_empty()
}

/// The key figures of a namespace, or of all for `*`. Each links to the services that it counts.
/// Empty if the visitor may not see the totals.
pub(super) fn key_figures(
    visit: &Visit,
    namespace: &str,
    found: &ServiceSearchResult,
    harmless: &BTreeSet<ServiceName>,
) -> Vec<KeyFigure> {
    let Some(totals) = found.totals else {
        return Vec::new();
    };
    let unhealthy = totals.instances - totals.healthy;

    let list_url = links::in_namespace("/console/services", namespace);
    let failing_url = format!("{list_url}&failing=true");
    let unhealthy_url = format!("{list_url}&unhealthy=true");
    vec![
        KeyFigure::new(visit.t("services"), totals.services, &list_url),
        KeyFigure {
            is_alarming: totals.failing > harmless.len(),
            ..KeyFigure::new(visit.t("only-failing"), totals.failing, failing_url)
        },
        KeyFigure::new(visit.t("instances"), totals.instances, &list_url),
        KeyFigure::of_failures(visit.t("unhealthy"), unhealthy, unhealthy_url),
    ]
}

/// The state of a service.
pub(super) fn service_state(language: Language, totals: &InstanceTotals) -> Badge {
    if totals.instances == 0 && totals.missing > 0 {
        Badge::bad(language.t("all-lost"))
    } else if totals.instances == 0 {
        Badge::idle(language.t("no-instances"))
    } else if totals.callable == 0 {
        Badge::bad(language.t("only-failing"))
    } else if totals.missing > 0 {
        Badge::weak(language.t("some-lost"))
    } else if totals.healthy < totals.instances {
        Badge::weak(language.t("some-healthy"))
    } else if totals.not_checked > 0 {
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
    if found.vanished && found.lost == 0 {
        return Badge::idle(frame.t("vanished"));
    }

    let totals = InstanceTotals {
        instances: found.instances,
        healthy: found.healthy,
        not_checked: found.not_checked,
        callable: found.callable,
        missing: found.lost,
        ..Default::default()
    };
    service_state(frame.language, &totals)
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
    first: Option<String>,
    next: Option<String>,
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
    fn read(visit: &'a Visit) -> Self {
        Self {
            namespace: visit.namespace(),
            words: visit.param("text"),
            sort: visit.param("sort"),
            failing: !visit.param("failing").is_empty(),
            unhealthy: !visit.param("unhealthy").is_empty(),
            after: visit.param("after"),
        }
    }

    /// The URL of the page of this search that has the cursor `after`.
    fn page_url(&self, after: &str) -> String {
        let query = [
            ("namespace", self.namespace),
            ("text", self.words),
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

    async fn find_services(&self, visit: &Visit) -> Result<ServiceSearchResult, PageError> {
        let params = ServiceSearchParams {
            namespace: self.namespace.into(),
            text: self.words.into(),
            failing: self.failing.into(),
            unhealthy: self.unhealthy.into(),
            after: self.after.into(),
            sort: self.sort.into(),
            ..Default::default()
        };
        visit.ask(endpoints::SEARCH_SERVICES, &params).await
    }

    async fn find_clients(&self, visit: &Visit) -> Result<Option<ClientSearchResult>, PageError> {
        if self.is_only_for_services() {
            return Ok(None);
        }

        let params = ClientSearchParams {
            text: self.words.into(),
            ..Default::default()
        };
        let result = visit.ask(endpoints::FIND_CLIENTS, &params).await?;
        if result.clients.is_empty()
            && result.silent_nodes.is_empty()
            && result.down_nodes.is_empty()
        {
            return Ok(None);
        }
        Ok(Some(result))
    }

    async fn find_configs(&self, visit: &Visit) -> Result<ConfigList, PageError> {
        if self.is_only_for_services() {
            return Ok(ConfigList::default());
        }

        let params = ConfigListParams {
            namespace: self.namespace.into(),
            words: self.words.into(),
            limit: CONFIGS.into(),
            ..Default::default()
        };
        visit.ask(endpoints::LIST_CONFIGS, &params).await
    }
}

/// `GET /console/services?namespace=&text=&failing=&unhealthy=&after=`: one page of the matching
/// services. The first page of a search also has matching clients and configs.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let search = SearchForm::read(visit);
    let (services, clients, configs) = tokio::join!(
        search.find_services(visit),
        search.find_clients(visit),
        search.find_configs(visit)
    );
    let services = services?;
    let harmless = match services.totals {
        Some(totals) if totals.failing == 0 => BTreeSet::new(),
        _ => harmless_losses(read_incidents(visit).await?.as_ref()),
    };

    let title = if search.words.is_empty() {
        visit.t("services")
    } else {
        visit.t("search")
    };
    let frame = visit.frame(Section::Services, title);
    let first_page_url = if search.after.is_empty() {
        None
    } else {
        Some(search.page_url(""))
    };

    let page = ServicesPage {
        may_register: visit.may_write_in(ResourceKind::Services, frame.namespace),
        frame,
        namespace: search.namespace,
        words: search.words,
        failing: search.failing,
        unhealthy: search.unhealthy,
        is_empty: has_no_service(&services) && search.words.is_empty(),
        figures: key_figures(visit, search.namespace, &services, &harmless),
        harmless,
        config_list: configs?,
        first: first_page_url,
        next: services.next.as_ref().map(|next| search.page_url(next)),
        clients: clients?,
        address: ip_in(search.words).map(|ip| links::host(&ip)),
        found: services,
    };
    Ok(page.render()?)
}
