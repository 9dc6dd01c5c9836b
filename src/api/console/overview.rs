//! The first page: whether the cluster works, how much it has, and what happened last.

use askama::Template;

use crate::api::console::{
    cluster::Cluster,
    frame::{Frame, Section},
    history::History,
    problems::{Examined, Finding},
    services::Found,
    visit::{Page, Visit},
};

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    frame: Frame<'a>,
    cluster: Cluster,
    failing: Found,
    findings: Vec<Finding>,
    history: Option<History>,
}

/// `GET /console/`
pub(super) async fn show(visit: &Visit) -> Page {
    let problems = async {
        match visit.is_admin {
            true => visit.ask::<Examined>("/roster/v1/doctor", [("here", "true"), ("recorded", "false")]).await,
            false => Ok(Examined::default()),
        }
    };
    let (cluster, failing, problems, history) =
        tokio::join!(Cluster::read(visit), Found::failing(visit), problems, History::latest(visit, []));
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
