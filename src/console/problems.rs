//! What is wrong with the cluster and its clients, and what to do. The texts are those of
//! `roster doctor`.

use askama::Template;
use roster_schema::{DoctorFinding, DoctorParams, Severity, endpoints};

use crate::{
    frame::{Frame, Section},
    page_context::{PageContext, PageResult},
    widgets::Texts,
};

#[derive(Template)]
#[template(path = "problems.html")]
struct ProblemsPage<'a> {
    frame: Frame<'a>,
    findings: Vec<DoctorFinding>,
}

/// `GET /console/problems`: the findings of `roster doctor`. The page does not refresh itself,
/// because each request makes all nodes run their checks.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let params = DoctorParams::default();
    let findings = context
        .ask(endpoints::GET_DOCTOR_REPORT, &params)
        .await?
        .findings;
    Ok(ProblemsPage {
        frame: context.frame(Section::Problems, context.t("problems")),
        findings,
    }
    .render()?)
}
