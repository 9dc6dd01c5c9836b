//! The list of configs.

use askama::Template;
use roster_model::{Action, ResourceKind};
use roster_schema::{ConfigListParams, ConfigVersion, QueryText, endpoints};

use crate::{
    frame::{Frame, Pager, Section},
    links,
    visit::{PageResult, Visit},
    widgets::{Label, Texts},
};

#[derive(Template)]
#[template(path = "configs.html")]
struct ConfigsPage<'a> {
    frame: Frame<'a>,
    /// The fields of the search: label, name and value.
    filters: [(Label, &'a str, &'a str); 5],
    is_filtered: bool,
    total: usize,
    /// Whether the visitor may write some configs in this namespace, and in any namespace.
    may_write: bool,
    may_clone: bool,
    rows: &'a [ConfigVersion],
    pager: Pager,
}

/// The pattern for all texts that contain `part`. An empty part needs no pattern.
fn containing(part: &str) -> QueryText {
    if part.is_empty() {
        return QueryText::default();
    }
    format!("*{part}*").into()
}

/// `GET /console/configs?namespace=&name=&group=&app=&tags=&text=&page=`: one page of the matching
/// configs.
pub(super) async fn list(visit: &Visit) -> PageResult {
    let frame = visit.frame(Section::Configs, visit.t("configs"));
    let params = ConfigListParams {
        namespace: frame.namespace.into(),
        data_id: containing(visit.param("name")),
        group: containing(visit.param("group")),
        text: containing(visit.param("text")),
        app: visit.param("app").into(),
        tags: visit.param("tags").into(),
        ..Default::default()
    };
    let configs = visit.ask(endpoints::LIST_CONFIGS, &params).await?;

    let filters = [
        (visit.t("name"), "name"),
        (visit.t("group"), "group"),
        (visit.t("application"), "app"),
        (visit.t("tags"), "tags"),
        (visit.t("content"), "text"),
    ]
    .map(|(label, name)| (label, name, visit.param(name)));

    // The links to other pages keep the filters.
    let mut query = Vec::new();
    for (_, name, value) in &filters {
        query.push((*name, *value));
    }
    query.push(("namespace", frame.namespace));
    let total = configs.len();
    let pager = Pager::new("/console/configs", &query, visit.page_number(), total);

    let page = ConfigsPage {
        is_filtered: filters.iter().any(|(.., value)| !value.is_empty()),
        filters,
        may_write: visit.may_write_in(ResourceKind::Configs, frame.namespace),
        // The target of a clone may be any namespace, hence `None`.
        may_clone: visit
            .principal
            .may_some(Action::Write, ResourceKind::Configs, None),
        total,
        rows: pager.part_of(&configs),
        pager,
        frame,
    };
    Ok(page.render()?)
}
