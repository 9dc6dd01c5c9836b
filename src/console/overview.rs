//! The first page: what broke, whether the cluster works, how much it has, and what happened last.

use askama::Template;
use roster_model::{Action, ResourceKind};
use roster_schema::{
    DoctorFinding, DoctorReport, ErrorCode, IncidentList, LossIncident, ServiceSearchResult,
};

use crate::{
    charts::Charts,
    cluster::ClusterSummary,
    dependencies,
    frame::{Frame, Section},
    history::EventTable,
    links,
    services::{found_state, has_no_service, key_figures, matched_text},
    visit::{PageResult, Visit},
    widgets::{KeyFigure, Texts},
};

/// The most incidents on the page, and the most services that each one names.
const INCIDENTS: usize = 20;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    frame: Frame<'a>,
    losses: Option<IncidentList>,
    charts: Option<Charts>,
    /// Whether there is no service, and the visitor can register the first instance.
    is_empty: bool,
    figures: Vec<KeyFigure>,
    cluster: ClusterSummary,
    failing: ServiceSearchResult,
    findings: Vec<DoctorFinding>,
    events: Option<EventTable>,
}

impl OverviewPage<'_> {
    /// The number of services in the incidents after the first [`INCIDENTS`]. The page only counts
    /// these services.
    fn hidden_losses(&self) -> usize {
        self.losses
            .iter()
            .flat_map(|losses| &losses.incidents)
            .skip(INCIDENTS)
            .map(|one| one.services.len())
            .sum()
    }

    /// Whether at least one service of an incident has no callable instance left.
    fn is_outage(&self, incident: &LossIncident) -> bool {
        incident.services.iter().any(|one| one.outage)
    }

    /// The page of an incident's only service, or else the history of the host that its services
    /// share. `None` if there is neither.
    fn href(&self, incident: &LossIncident) -> Option<String> {
        match incident.services.as_slice() {
            [one] => Some(links::service(&one.service)),
            _ => incident.host.as_deref().map(links::host),
        }
    }
}

/// `GET /console/`: losses, failing services, nodes, graphs and recent events, and for admins the
/// problems of this node.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let problems = async {
        if visit.is_admin {
            visit
                .ask(
                    "/roster/v1/doctor",
                    [("here", "true"), ("recorded", "false")],
                )
                .await
        } else {
            Ok(DoctorReport::default())
        }
    };
    let failing = [("namespace", "*"), ("failing", "true"), ("size", "20")];
    let failing = visit.ask::<ServiceSearchResult>("/roster/v1/services/search", failing);
    let losses = visit.ask_unless(ErrorCode::RecorderOff, "/roster/v1/losses", []);
    let charts = Charts::of_cluster(visit);
    let (losses, charts, cluster, failing, problems, events) = tokio::join!(
        losses,
        charts,
        ClusterSummary::read(visit),
        failing,
        problems,
        EventTable::latest(visit, [])
    );
    let failing = failing?;
    let frame = visit.frame(Section::Overview, visit.t("overview"));
    let page = OverviewPage {
        is_empty: has_no_service(&failing)
            && visit.principal.may_some(
                Action::Write,
                ResourceKind::Services,
                Some(frame.namespace),
            ),
        frame,
        cluster: cluster?,
        losses: losses?,
        charts: charts?,
        figures: key_figures(visit, "*", &failing),
        failing,
        // Services that nobody can call have their own list.
        findings: problems?
            .findings
            .into_iter()
            .filter(|finding| finding.kind != "none_callable")
            .collect(),
        events: events?,
    };
    Ok(page.render()?)
}
