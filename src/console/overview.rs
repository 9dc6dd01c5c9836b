//! The first page: what broke, whether the cluster works, how much it has, and what happened last.

use std::collections::BTreeSet;

use askama::Template;
use roster_model::ResourceKind;
use roster_schema::{
    ClusterVerdict, ConfigReference, ConfigRollback, DoctorFinding, DoctorParams, FindingKind,
    IncidentList, LossIncident, ServiceName, ServiceSearchParams, ServiceSearchResult, Severity,
    endpoints,
};

use crate::{
    charts::Charts,
    cluster::ClusterSummary,
    config::may_publish,
    dependencies,
    frame::{Frame, Section},
    history::EventTable,
    incidents::{harmless_losses, read_incidents},
    links,
    page_context::{PageContext, PageError, PageResult},
    services::{
        availability_details, found_state, has_no_service, key_figures, matched_text,
        subscriber_count,
    },
    widgets::{Badge, KeyFigure, Texts},
};

/// The most incidents on the page, and the most services that each one names.
const INCIDENTS: usize = 20;
/// The most changes of configs that an incident names.
const SUSPECTS: usize = 3;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    frame: Frame<'a>,
    context: &'a PageContext,
    /// The namespace of the page, or `*`.
    namespace: &'a str,
    harmless: BTreeSet<ServiceName>,
    losses: Option<IncidentList>,
    /// What the page begins with if there is no incident.
    no_losses: Badge,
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

    /// The CSS class of an incident.
    fn color(&self, incident: &LossIncident) -> &'static str {
        match incident.severity {
            Severity::Info => "idle",
            Severity::Warning => "weak",
            Severity::Critical => "bad",
        }
    }

    fn may_roll_back(&self, config: &ConfigReference) -> bool {
        may_publish(self.context, config)
    }

    /// The page of an incident's only service or application, or else the history of the host that
    /// its services share. `None` if there is none of these.
    fn href(&self, incident: &LossIncident) -> Option<String> {
        match (incident.services.as_slice(), &incident.application) {
            ([only], _) => Some(links::service(&only.service)),
            // No search finds the interfaces of a dead application, so show the worst of them.
            ([worst, ..], Some(_)) => Some(links::service(&worst.service)),
            _ => incident.host.as_deref().map(links::host),
        }
    }
}

/// The line for a page without incidents. It is green only if nothing that the visitor may read is
/// known to fail, in any namespace.
fn no_losses(
    context: &PageContext,
    losses: Option<&IncidentList>,
    failing: &ServiceSearchResult,
) -> Badge {
    let has_losses_elsewhere = losses.is_some_and(|losses| losses.in_other_namespaces > 0);
    let covers_all =
        context.namespace() == "*" || (context.namespaces.len() <= 1 && !has_losses_elsewhere);
    if !covers_all {
        return Badge::idle(if failing.filtered_by_permissions {
            context.t("no-readable-losses-in-namespace")
        } else {
            context.t("no-losses-in-namespace")
        });
    }

    let label = if context
        .principal
        .has_filtered_view(ResourceKind::Services, None)
    {
        context.t("no-readable-losses")
    } else {
        context.t("no-losses")
    };

    // A service can fail without a loss. A node without a quorum may miss the news of the others.
    let may_be_cut_off = context.verdict.is_none_or(ClusterVerdict::is_read_only);
    if failing.services.is_empty() && !may_be_cut_off {
        Badge::good(label)
    } else {
        Badge::idle(label)
    }
}

/// `GET /console/?namespace=`: the losses, failing services and recent events of a namespace or of
/// all, the nodes and graphs of the cluster, and the problems of this node.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let namespace = context.namespace();
    let failing_params = ServiceSearchParams {
        namespace: namespace.into(),
        sort: context.param("sort").into(),
        failing: true.into(),
        limit: 20.into(),
        ..Default::default()
    };
    let (losses, charts, cluster, failing, findings, events) = tokio::join!(
        read_incidents(context),
        Charts::read_for_cluster(context),
        ClusterSummary::read(context),
        context.ask(endpoints::SEARCH_SERVICES, &failing_params),
        read_local_findings(context),
        EventTable::latest(context, None)
    );
    // The result lists only failing services, but its totals count all.
    let search = failing?;
    let losses = losses?;
    let harmless = harmless_losses(losses.as_ref());

    let frame = context.frame(Section::Overview, context.t("overview"));
    let may_register = context.may_write_in(ResourceKind::Services, frame.namespace);
    let page = OverviewPage {
        frame,
        shows_first_steps: has_no_service(&search) && may_register,
        cluster: cluster?,
        no_losses: no_losses(context, losses.as_ref(), &search),
        losses,
        context,
        namespace,
        charts: charts?,
        figures: key_figures(context, namespace, &search, &harmless),
        harmless,
        failing: search,
        findings: findings?,
        events: events?,
    };
    Ok(page.render()?)
}

/// The problems that this node finds without asking others. Only those see any who may read
/// everything.
async fn read_local_findings(context: &PageContext) -> Result<Vec<DoctorFinding>, PageError> {
    if !context.principal.may_get_doctor_report() {
        return Ok(Vec::new());
    }

    let params = DoctorParams {
        local: true.into(),
        include_history: false.into(),
    };
    let mut findings = context
        .ask(endpoints::GET_DOCTOR_REPORT, &params)
        .await?
        .findings;

    // Services that nobody can call have their own list.
    findings.retain(|finding| finding.kind != FindingKind::NoneAvailable.name());
    Ok(findings)
}
