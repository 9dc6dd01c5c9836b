//! The first page: what broke, whether the cluster works, how much it has, and what happened last.

use askama::Template;
use roster_model::{DEFAULT_GROUP, DEFAULT_NAMESPACE};
use serde::Deserialize;

use crate::{
    charts::Charts,
    clients::ServiceLink,
    cluster::ClusterSummary,
    dependencies::DependencyRow,
    frame::{Frame, Section},
    history::{HistoryView, address_url},
    problems::{DiagnosisView, FindingRow},
    services::SearchResultView,
    visit::{PageResult, Visit},
};

/// The most incidents on the page, and the most services that each one names.
const INCIDENTS: usize = 20;

/// The losses, as the API returns them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LossListView {
    incidents: Vec<IncidentRow>,
    silent_nodes: Vec<String>,
}

#[derive(Deserialize)]
struct IncidentRow {
    text: String,
    host: Option<String>,
    services: Vec<LossRow>,
}

#[derive(Deserialize)]
struct LossRow {
    service: ServiceLink,
    lost: usize,
    left: usize,
    outage: bool,
    callers: Vec<DependencyRow>,
}

impl LossListView {
    /// The number of services in the incidents after the first `INCIDENTS`. The page only counts these services.
    fn hidden(&self) -> usize {
        self.incidents.iter().skip(INCIDENTS).map(|one| one.services.len()).sum::<usize>()
    }
}

impl IncidentRow {
    /// Whether at least one service of this incident has no callable instance left.
    fn is_outage(&self) -> bool {
        self.services.iter().any(|one| one.outage)
    }

    /// The URL of the incident's only service, or else of the history of the host that its services share. `None` if
    /// there is neither.
    fn href(&self) -> Option<String> {
        if let [one] = self.services.as_slice() {
            Some(one.service.href())
        } else {
            self.host.as_deref().map(address_url)
        }
    }
}

impl LossRow {
    /// The prefix for the service's name: its namespace and its group, each followed by ` · `. The default ones are
    /// left out.
    fn place(&self) -> String {
        let names = [&self.service.namespace, &self.service.group].into_iter();
        names
            .filter(|name| ![DEFAULT_NAMESPACE, DEFAULT_GROUP].contains(&name.as_str()))
            .map(|name| format!("{name} · "))
            .collect()
    }
}

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    frame: Frame<'a>,
    losses: Option<LossListView>,
    charts: Option<Charts>,
    /// Whether the visitor can register the first instance.
    is_empty: bool,
    cluster: ClusterSummary,
    failing: SearchResultView,
    findings: Vec<FindingRow>,
    history: Option<HistoryView>,
}

/// `GET /console/`: losses, failing services, nodes, graphs and recent events, and for admins the problems of this
/// node.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let problems = async {
        if visit.is_admin {
            visit.ask::<DiagnosisView>("/roster/v1/doctor", [("here", "true"), ("recorded", "false")]).await
        } else {
            Ok(DiagnosisView::default())
        }
    };
    let failing = [("namespace", "*"), ("failing", "true"), ("size", "20")];
    let failing = visit.ask::<SearchResultView>("/roster/v1/services/search", failing);
    let losses = visit.ask_if_recorded("/roster/v1/losses", []);
    let charts = Charts::of_cluster(visit);
    let (losses, charts, cluster, failing, problems, history) =
        tokio::join!(losses, charts, ClusterSummary::read(visit), failing, problems, HistoryView::latest(visit, []));
    let failing = failing?;
    let page = OverviewPage {
        frame: visit.frame(Section::Overview, visit.text.overview),
        cluster: cluster?,
        losses: losses?,
        charts: charts?,
        is_empty: failing.is_empty() && visit.may_change(&visit.home, "", "orders"),
        failing,
        // Services that nobody can call have their own list.
        findings: problems?.findings.into_iter().filter(|finding| finding.kind != "none_callable").collect(),
        history: history?,
    };
    Ok(page.render()?)
}
