//! What is wrong with the cluster and its clients, and what to do. The texts are those of `roster doctor`.

use askama::Template;
use serde::Deserialize;

use crate::api::console::{
    frame::{Frame, Section},
    visit::{Page, Visit},
};

/// What nodes found, as the API answers it.
#[derive(Default, Deserialize)]
pub(super) struct Examined {
    pub(super) findings: Vec<Finding>,
}

#[derive(Deserialize)]
pub(super) struct Finding {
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
    findings: Vec<Finding>,
}

/// `GET /console/problems`. It does not change by itself, because all nodes look for problems.
pub(super) async fn show(visit: &Visit) -> Page {
    let Examined { findings } = visit.ask("/roster/v1/doctor", []).await?;
    Ok(ProblemsPage { frame: visit.frame(Section::Problems, visit.text.problems), findings }.render()?)
}
