//! Namespaces.

use askama::Template;
use serde::Deserialize;

use crate::{
    frame::{Frame, Section, url},
    visit::{PageError, PageResult, Visit},
};

/// A namespace, as the API returns it.
#[derive(Deserialize)]
pub(super) struct NamespaceRow {
    pub(super) id: String,
    pub(super) name: String,
    description: Option<String>,
    /// Whether somebody created it. Clients may also use others.
    created: bool,
}

impl NamespaceRow {
    /// The URL of the list of this namespace's services.
    fn services(&self) -> String {
        url("/console/services", [("namespace", self.id.as_str())])
    }
}

/// The namespaces in which the visitor may read something, the default one first.
pub(super) async fn all_namespaces(visit: &Visit) -> Result<Vec<NamespaceRow>, PageError> {
    visit.ask("/roster/v1/namespaces", []).await
}

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    frame: Frame<'a>,
    all: Vec<NamespaceRow>,
}

/// `GET /console/namespaces`: the namespaces in which the visitor may read something.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let all = all_namespaces(visit).await?;
    Ok(NamespacesPage { frame: visit.frame(Section::Namespaces, visit.text.namespaces), all }.render()?)
}
