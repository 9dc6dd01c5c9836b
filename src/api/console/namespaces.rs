//! Namespaces.

use askama::Template;
use serde::Deserialize;

use crate::api::console::{
    frame::{Frame, Section, url},
    visit::{PageError, PageResult, Visit},
};

/// A namespace, as the API returns it.
#[derive(Deserialize)]
pub(super) struct NamespaceRow {
    #[serde(rename = "namespace")]
    pub(super) id: String,
    #[serde(rename = "namespaceShowName")]
    pub(super) name: String,
    #[serde(rename = "namespaceDesc")]
    pub(super) description: Option<String>,
}

impl NamespaceRow {
    /// Whether it always exists.
    fn is_default(&self) -> bool {
        self.id == "public"
    }

    /// The page with its services.
    fn services(&self) -> String {
        url("/console/services", [("namespace", self.id.as_str())])
    }
}

/// All namespaces, the default one first.
pub(super) async fn all_namespaces(visit: &Visit) -> Result<Vec<NamespaceRow>, PageError> {
    visit.ask_nacos("/v3/console/core/namespace/list", []).await
}

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    frame: Frame<'a>,
    all: Vec<NamespaceRow>,
}

/// `GET /console/namespaces`
pub(super) async fn show(visit: &Visit) -> PageResult {
    let all = all_namespaces(visit).await?;
    Ok(NamespacesPage { frame: visit.frame(Section::Namespaces, visit.text.namespaces), all }.render()?)
}
