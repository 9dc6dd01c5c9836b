//! The list of services, and the search for services, addresses, subscribers and configs.

use std::net::{IpAddr, SocketAddr};

use askama::Template;
use roster_model::{Action, Language, ResourceKind};
use roster_schema::{
    ClientSearchResult, ConfigVersion, FoundService, ServiceSearchResult, ServiceTotals,
};

use crate::{
    frame::{Frame, Section},
    links::{self, url},
    visit::{PageResult, Visit},
    widgets::{Badge, KeyFigure, Texts},
};

/// The most configs that a search shows.
const CONFIGS: &str = "50";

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
) -> Vec<KeyFigure> {
    let Some(ServiceTotals {
        services,
        failing,
        instances,
        healthy,
    }) = found.totals
    else {
        return Vec::new();
    };
    let all = links::in_namespace("/console/services", namespace);
    vec![
        KeyFigure::new(visit.t("services"), services, &all),
        KeyFigure::of_failures(
            visit.t("only-failing"),
            failing,
            format!("{all}&failing=true"),
        ),
        KeyFigure::new(visit.t("instances"), instances, &all),
        KeyFigure::of_failures(
            visit.t("unhealthy"),
            instances - healthy,
            format!("{all}&unhealthy=true"),
        ),
    ]
}

/// The state of a service.
pub(super) fn service_state(
    language: Language,
    [instances, healthy, callable]: [usize; 3],
    has_loss: bool,
) -> Badge {
    match callable {
        _ if instances == 0 && has_loss => Badge::bad(language.t("all-lost")),
        _ if instances == 0 => Badge::idle(language.t("no-instances")),
        0 => Badge::bad(language.t("only-failing")),
        _ if has_loss => Badge::weak(language.t("some-lost")),
        _ if healthy < instances => Badge::weak(language.t("some-healthy")),
        _ => Badge::good(language.t("healthy")),
    }
}

/// The state of a service in a list. One that has vanished without losing instances is no failure.
pub(super) fn found_state(frame: &Frame<'_>, found: &FoundService) -> Badge {
    if found.vanished && found.lost == 0 {
        Badge::idle(frame.t("vanished"))
    } else {
        service_state(
            frame.language,
            [found.instances, found.healthy, found.callable],
            found.lost > 0,
        )
    }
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
    configs: Vec<ConfigVersion>,
    found: ServiceSearchResult,
    /// Clients that match the words.
    clients: Option<ClientSearchResult>,
    /// The page of the address that somebody searches for.
    address: Option<String>,
    first: Option<String>,
    next: Option<String>,
}

/// `GET /console/services?namespace=&text=&failing=&unhealthy=&after=`: one page of the matching
/// services. The first page of a search also has matching clients and configs.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let namespace = visit.namespace();
    let words = visit.param("text");
    // Not `param`, which trims: the cursor may begin or end with a space.
    let after = visit.all("after").next().unwrap_or_default();
    let [failing, unhealthy] = ["failing", "unhealthy"].map(|name| {
        if visit.param(name).is_empty() {
            ""
        } else {
            "true"
        }
    });
    let query = [
        ("namespace", namespace),
        ("text", words),
        ("failing", failing),
        ("unhealthy", unhealthy),
    ];
    let asked = query.into_iter().chain([("after", after)]);
    let clients = async {
        if words.is_empty() || !after.is_empty() {
            Ok(None)
        } else {
            visit
                .ask::<ClientSearchResult>("/roster/v1/clients", [("text", words)])
                .await
                .map(Some)
        }
    };
    let configs = async {
        if words.is_empty() || !after.is_empty() {
            Ok(Vec::new())
        } else {
            visit
                .ask(
                    "/roster/v1/configs",
                    [
                        ("namespace", namespace),
                        ("words", words),
                        ("limit", CONFIGS),
                    ],
                )
                .await
        }
    };
    let found = visit.ask::<ServiceSearchResult>("/roster/v1/services/search", asked);
    let (found, clients, configs) = tokio::join!(found, clients, configs);
    let found = found?;
    let page = |after: &str| {
        url(
            "/console/services",
            query.into_iter().chain([("after", after)]),
        )
    };
    let frame = visit.frame(
        Section::Services,
        if words.is_empty() {
            visit.t("services")
        } else {
            visit.t("search")
        },
    );
    let page = ServicesPage {
        may_register: visit.principal.may_some(
            Action::Write,
            ResourceKind::Services,
            Some(frame.namespace),
        ),
        frame,
        namespace,
        words,
        failing: !failing.is_empty(),
        unhealthy: !unhealthy.is_empty(),
        is_empty: has_no_service(&found) && words.is_empty(),
        figures: key_figures(visit, namespace, &found),
        configs: configs?,
        first: (!after.is_empty()).then(|| page("")),
        next: found.next.as_deref().map(page),
        clients: clients?.filter(|found| !found.clients.is_empty()),
        address: ip_in(words).map(|ip| links::host(&ip)),
        found,
    };
    Ok(page.render()?)
}
