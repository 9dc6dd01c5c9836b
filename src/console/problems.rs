//! What is wrong with the cluster and its clients, and what to do. The texts are those of `roster doctor`.

use askama::Template;
use serde::Deserialize;

use crate::{
    frame::{Frame, Section},
    visit::{PageResult, Visit},
};

/// What nodes found, as the API returns it.
#[derive(Default, Deserialize)]
pub(super) struct DiagnosisView {
    pub(super) findings: Vec<FindingRow>,
}

#[derive(Deserialize)]
pub(super) struct FindingRow {
    pub(super) serious: bool,
    pub(super) kind: String,
    pub(super) problem: String,
    pub(super) advice: String,
    pub(super) nodes: Vec<String>,
}

#[derive(Template)]
#[template(path = "problems.html")]
struct ProblemsPage<'a> {
    frame: Frame<'a>,
    findings: Vec<FindingRow>,
}

/// `GET /console/problems`: the findings of `roster doctor`. The page does not refresh itself, because each request
/// makes all nodes run their checks.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let DiagnosisView { findings } = visit.ask("/roster/v1/doctor", []).await?;
    Ok(ProblemsPage { frame: visit.frame(Section::Problems, visit.text.problems), findings }.render()?)
}
