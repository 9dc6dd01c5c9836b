//! Namespaces.

use askama::Template;
use roster_schema::{NamespaceEntry, endpoints};
use serde_json::json;

use crate::{
    frame::{Frame, Section},
    links,
    page_context::{PageContext, PageResult},
    plan::seen,
    widgets::Texts,
};

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    frame: Frame<'a>,
    /// Whether any listed namespace allows anonymous access.
    has_anonymous_access: bool,
}

/// What the dialog to rename a namespace shows.
fn seen_namespace(entry: &NamespaceEntry) -> String {
    seen(&json!({"name": entry.name, "description": entry.description}))
}

/// `GET /console/namespaces`: the namespaces in which the visitor may read something.
pub(super) async fn show(context: &PageContext) -> PageResult {
    Ok(NamespacesPage {
        frame: context.frame(Section::Namespaces, context.t("namespaces")),
        has_anonymous_access: context
            .namespaces
            .iter()
            .any(|entry| entry.anonymous_access),
    }
    .render()?)
}
