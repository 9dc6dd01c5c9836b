//! The settings of a service: its protection threshold, its health checks, and its policy for
//! linked sites.

use std::collections::BTreeSet;

use askama::Template;
use roster_model::{DEFAULT_CLUSTER, SitePolicy};
use roster_schema::{ClusterHealthCheck, HealthCheckType, InstancePage, ServiceName};

use crate::{
    frame::{Frame, Section},
    links::{self, service_query, url},
    visit::{PageError, PageResult, Visit},
    widgets::Texts,
};

/// The most instances whose clusters are offered for health checks. It is the largest page of the
/// API.
const INSTANCES: &str = "1000";

#[derive(Template)]
#[template(path = "service_settings.html")]
struct SettingsPage<'a> {
    frame: Frame<'a>,
    service: &'a ServiceName,
    all: &'a InstancePage,
    /// The clusters of the service, each with the URL of this page for its health check.
    clusters: Vec<(&'a str, String)>,
    /// `None` for an ephemeral service, whose instances are not checked.
    check: Option<ClusterHealthCheck>,
    /// The site policy as the API takes it.
    policy: &'a str,
}

/// `GET /console/service/settings?namespace=&group=&service=&cluster=`: forms for the settings of a
/// service, with the health check of one of its clusters.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let service = visit.service();
    if !visit.may_change(&service) {
        return Err(PageError::Forbidden);
    }
    let names = service_query(&service);
    let all: InstancePage = visit
        .ask(
            "/roster/v1/services/instances",
            names.into_iter().chain([("pageSize", INSTANCES)]),
        )
        .await?;
    let clusters: BTreeSet<&str> = all
        .instances
        .iter()
        .map(|one| one.host.cluster_name.as_str())
        .collect();
    let chosen = Some(visit.param("cluster")).filter(|name| !name.is_empty());
    let chosen = chosen
        .or(clusters.first().copied())
        .unwrap_or(DEFAULT_CLUSTER);
    let of_cluster = |cluster| [names[0], names[1], names[2], ("cluster", cluster)];
    let check = if all.ephemeral {
        None
    } else {
        Some(
            visit
                .ask("/roster/v1/services/check", of_cluster(chosen))
                .await?,
        )
    };
    let page = SettingsPage {
        frame: visit.frame(Section::Services, visit.t("settings")),
        service: &service,
        all: &all,
        clusters: clusters
            .iter()
            .map(|name| (*name, url("/console/service/settings", of_cluster(name))))
            .collect(),
        check,
        policy: all
            .metadata
            .get(SitePolicy::LABEL)
            .map_or("reserve", |policy| policy),
    };
    Ok(page.render()?)
}
