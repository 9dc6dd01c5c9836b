//! Namespaces.

use askama::Template;
use roster_schema::endpoints;

use crate::{
    frame::{Frame, Section},
    links,
    visit::{PageResult, Visit},
    widgets::Texts,
};

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    frame: Frame<'a>,
}

/// `GET /console/namespaces`: the namespaces in which the visitor may read something.
pub(super) async fn show(visit: &Visit) -> PageResult {
    Ok(NamespacesPage {
        frame: visit.frame(Section::Namespaces, visit.t("namespaces")),
    }
    .render()?)
}
