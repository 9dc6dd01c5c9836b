//! The list of configs.

use askama::Template;
use roster_model::{Action, ResourceKind};
use roster_schema::ConfigVersion;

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

/// `GET /console/configs?namespace=&name=&group=&app=&tags=&text=&page=`: one page of the matching
/// configs.
pub(super) async fn list(visit: &Visit) -> PageResult {
    let frame = visit.frame(Section::Configs, visit.t("configs"));
    let filters = [
        (visit.t("name"), "name"),
        (visit.t("group"), "group"),
        (visit.t("application"), "app"),
        (visit.t("tags"), "tags"),
        (visit.t("content"), "text"),
    ]
    .map(|(label, name)| (label, name, visit.param(name)));
    let pattern = |name| {
        if visit.param(name).is_empty() {
            String::new()
        } else {
            format!("*{}*", visit.param(name))
        }
    };
    let [names, groups, contents] = ["name", "group", "text"].map(pattern);
    let query = [
        ("namespace", frame.namespace),
        ("dataId", &names),
        ("group", &groups),
        ("text", &contents),
    ];
    let query = query
        .into_iter()
        .chain(["app", "tags"].map(|name| (name, visit.param(name))));
    let all: Vec<ConfigVersion> = visit.ask("/roster/v1/configs", query).await?;
    let mut shared: Vec<_> = filters
        .iter()
        .map(|(_, name, value)| (*name, *value))
        .collect();
    shared.push(("namespace", frame.namespace));
    let pager = Pager::new("/console/configs", &shared, visit.page_number(), all.len());
    let page = ConfigsPage {
        is_filtered: filters.iter().any(|(.., value)| !value.is_empty()),
        filters,
        may_write: visit.principal.may_some(
            Action::Write,
            ResourceKind::Configs,
            Some(frame.namespace),
        ),
        may_clone: visit
            .principal
            .may_some(Action::Write, ResourceKind::Configs, None),
        total: all.len(),
        rows: pager.part_of(&all),
        pager,
        frame,
    };
    Ok(page.render()?)
}
