//! The settings of a service: its protection threshold, its health checks, and its policy for
//! linked sites.

use std::collections::BTreeSet;

use askama::Template;
use roster_model::{DEFAULT_CLUSTER, Secret, ServiceKey, SitePolicy};
use roster_ops::plan::SEEN_SECRETS;
use roster_schema::{
    ClusterHealthCheck, HealthCheckParams, HealthCheckType, InstancePage, InstancePageParams,
    ServiceName, endpoints,
};
use serde_json::json;

use crate::{
    frame::{Frame, Section},
    links::{self, service_query, url},
    page_context::{PageContext, PageError, PageResult},
    plan::seen,
    widgets::Texts,
};

/// The most instances whose clusters are offered for health checks. It is the largest page of the
/// API.
const MAX_PAGE_SIZE: usize = 1_000;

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
    /// The headers of that check, as its form has them: `NAME:VALUE`, with `|` between two.
    headers: String,
    /// The digest of its secrets.
    secrets: String,
    /// The site policy as the API takes it.
    policy: &'a str,
}

impl SettingsPage<'_> {
    /// What the forms for the threshold and for the policy show.
    fn seen_service(&self) -> String {
        let policy = self.all.metadata.get(SitePolicy::LABEL);
        seen(&json!({
            "protectThreshold": self.all.protect_threshold,
            "metadata": {SitePolicy::LABEL: policy},
        }))
    }
}

/// The instances and networks that get the secrets of a check, as its form has them.
fn recipients(check: &ClusterHealthCheck) -> String {
    check
        .secret_recipients
        .as_deref()
        .unwrap_or_default()
        .join(", ")
}

/// Whether a check has a MySQL password. Only a check with a secret has recipients.
fn has_password(check: &ClusterHealthCheck) -> bool {
    check.checker.kind == HealthCheckType::Mysql && check.secret_recipients.is_some()
}

/// What the form for a health check shows, with the digest of its `secrets` in their place.
fn seen_check(check: &ClusterHealthCheck, secrets: &str) -> String {
    let ClusterHealthCheck { checker, port, .. } = check;
    let path = checker.path.as_deref().map(Secret::from);
    seen(&json!({
        "check": checker.kind,
        "path": path.map(|path| path.shown_as_url(false)),
        "expectedResponseCode": checker.expected_response_code,
        "port": port,
        "intervalMillis": checker.interval_millis,
        "timeoutMillis": checker.timeout_millis,
        "failureThreshold": checker.failure_threshold,
        "successThreshold": checker.success_threshold,
        "secretRecipients": recipients(check),
        SEEN_SECRETS: secrets,
    }))
}

/// `GET /console/service/settings?namespace=&group=&service=&cluster=`: forms for the settings of a
/// service, with the health check of one of its clusters.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let service = context.service();
    if !context.may_change(&service) {
        return Err(PageError::Forbidden);
    }

    let params = InstancePageParams {
        service: service.reference(),
        limit: MAX_PAGE_SIZE.into(),
        ..Default::default()
    };
    let listing = context.ask(endpoints::LIST_ALL_INSTANCES, &params).await?;
    let mut clusters = BTreeSet::new();
    for detail in &listing.instances {
        clusters.insert(detail.instance.cluster.as_str());
    }

    // Only persistent instances have health checks.
    let mut check = None;
    let mut secrets = None;
    if !listing.ephemeral {
        let cluster = match context.param("cluster") {
            "" => clusters.first().copied().unwrap_or(DEFAULT_CLUSTER),
            chosen => chosen,
        };
        // This comes first, so that it is never newer than what the form shows.
        secrets = ServiceKey::new(&service.namespace, &service.group, &service.name)
            .ok()
            .and_then(|key| context.console.ops.seen_check_secrets(&key, cluster));
        let params = HealthCheckParams {
            service: service.reference(),
            cluster: cluster.into(),
        };
        check = Some(context.ask(endpoints::GET_HEALTH_CHECK, &params).await?);
    }

    let mut headers = Vec::new();
    if let Some(check) = &check {
        for (name, value) in check.checker.headers.iter().flatten() {
            headers.push(format!("{name}:{value}"));
        }
    }

    let label = listing.metadata.get(SitePolicy::LABEL);
    let policy = SitePolicy::of_label(label.map(|label| label.as_str())).to_string();
    let page = SettingsPage {
        frame: context.frame(Section::Services, context.t("settings")),
        service: &service,
        all: &listing,
        clusters: clusters
            .into_iter()
            .map(|cluster| (cluster, settings_url(&service, cluster)))
            .collect(),
        check,
        headers: headers.join("|"),
        secrets: secrets.unwrap_or_default(),
        policy: &policy,
    };
    Ok(page.render()?)
}

/// The URL of this page with the health check of `cluster`.
fn settings_url(service: &ServiceName, cluster: &str) -> String {
    let mut query = service_query(service).to_vec();
    query.push(("cluster", cluster));
    url("/console/service/settings", query)
}
