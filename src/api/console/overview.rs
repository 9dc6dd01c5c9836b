//! The first page: whether the cluster works, how much it has, and what happened last.

use askama::Template;

use crate::api::console::{
    cluster::ClusterSummary,
    frame::{Frame, Section},
    history::HistoryView,
    problems::{DiagnosisView, FindingRow},
    services::SearchResultView,
    visit::{PageResult, Visit},
};

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    frame: Frame<'a>,
    cluster: ClusterSummary,
    failing: SearchResultView,
    findings: Vec<FindingRow>,
    history: Option<HistoryView>,
}

/// `GET /console/`
pub(super) async fn show(visit: &Visit) -> PageResult {
    let problems = async {
        match visit.is_admin {
            true => visit.ask::<DiagnosisView>("/roster/v1/doctor", [("here", "true"), ("recorded", "false")]).await,
            false => Ok(DiagnosisView::default()),
        }
    };
    let failing = [("namespace", "*"), ("failing", "true"), ("size", "20")];
    let failing = visit.ask::<SearchResultView>("/roster/v1/services/search", failing);
    let (cluster, failing, problems, history) =
        tokio::join!(ClusterSummary::read(visit), failing, problems, HistoryView::latest(visit, []));
    let page = OverviewPage {
        frame: visit.frame(Section::Overview, visit.text.overview),
        cluster: cluster?,
        failing: failing?,
        // Services that nobody can call have their own list.
        findings: problems?.findings.into_iter().filter(|finding| finding.kind != "none_callable").collect(),
        history: history?,
    };
    Ok(page.render()?)
}
