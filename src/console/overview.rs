//! The first page: what broke, whether the cluster works, how much it has, and what happened last.

use askama::Template;
use roster_model::ResourceKind;
use roster_schema::{
    DoctorFinding, DoctorParams, ErrorCode, IncidentList, LossIncident, NoInput,
    ServiceSearchParams, ServiceSearchResult, endpoints,
};

use crate::{
    charts::Charts,
    cluster::ClusterSummary,
    dependencies,
    frame::{Frame, Section},
    history::EventTable,
    links,
    services::{found_state, has_no_service, key_figures, matched_text},
    visit::{PageError, PageResult, Visit, none_if},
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
    shows_first_steps: bool,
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
    let failing_params = ServiceSearchParams {
        namespace: "*".into(),
        failing: true.into(),
        size: 20.into(),
        ..Default::default()
    };
    let (losses, charts, cluster, failing, findings, events) = tokio::join!(
        visit.ask(endpoints::LIST_LOSSES, &NoInput),
        Charts::read_for_cluster(visit),
        ClusterSummary::read(visit),
        visit.ask(endpoints::SEARCH_SERVICES, &failing_params),
        read_local_findings(visit),
        EventTable::latest(visit, None)
    );
    // The result lists only failing services, but its totals count all.
    let search = failing?;

    let frame = visit.frame(Section::Overview, visit.t("overview"));
    let may_register = visit.may_write_in(ResourceKind::Services, frame.namespace);
    let page = OverviewPage {
        frame,
        shows_first_steps: has_no_service(&search) && may_register,
        cluster: cluster?,
        losses: none_if(ErrorCode::RecorderOff, losses)?,
        charts: charts?,
        figures: key_figures(visit, "*", &search),
        failing: search,
        findings: findings?,
        events: events?,
    };
    Ok(page.render()?)
}

/// The problems that this node finds without asking others. Only admins see any.
async fn read_local_findings(visit: &Visit) -> Result<Vec<DoctorFinding>, PageError> {
    if !visit.is_admin {
        return Ok(Vec::new());
    }

    let params = DoctorParams {
        here: true.into(),
        recorded: false.into(),
    };
    let mut findings = visit.ask(endpoints::DOCTOR, &params).await?.findings;

    // Services that nobody can call have their own list.
    findings.retain(|finding| finding.kind != "none_callable");
    Ok(findings)
}
