//! Configs with their versions, gray releases and listeners.

use askama::Template;
use roster_engine::acl::OperationId;
use roster_model::{Action, ConfigFormat, ConfigKey, DEFAULT_GROUP, Millis, ResourceKind};
use roster_ops::configs::compare::compare;
use serde::Deserialize;

use crate::{
    frame::{Frame, PAGE_SIZE, Pager, Section, grouped, moment, url},
    namespaces::{NamespaceRow, all_namespaces},
    visit::{PageError, PageResult, Visit},
};

/// A version of a config, as the API returns it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ConfigVersionRow {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) data_id: String,
    /// The name of the gray release, and its addresses or its tag. Empty for the config itself.
    gray: String,
    gray_clients: String,
    format: String,
    description: String,
    app: String,
    tags: String,
    md5: String,
    revision: u64,
    bytes: usize,
    changed_at: Millis,
    user: String,
    address: String,
    message: String,
    /// Empty in lists. Only [`text`] reads the content.
    content: String,
    /// Whether this version is in effect. Only the list of versions sets it.
    current: bool,
}

impl ConfigVersionRow {
    /// The time at which this version was written, formatted for the page.
    fn moment(&self) -> String {
        moment(self.changed_at)
    }

    /// The author of the version: the user, or the client's address if the request was not authenticated.
    fn by(&self) -> &str {
        if self.user.is_empty() { &self.address } else { &self.user }
    }

    /// The URL of the config's page, which shows the current version, not necessarily this version.
    pub(super) fn href(&self) -> String {
        url("/console/config", [("namespace", &*self.namespace), ("group", &self.group), ("dataId", &self.data_id)])
    }
}

#[derive(Template)]
#[template(path = "configs.html")]
struct ConfigsPage<'a> {
    frame: Frame<'a>,
    namespaces: Vec<NamespaceRow>,
    namespace: &'a str,
    /// The fields of the search: label, name and value.
    filters: [(&'a str, &'a str, &'a str); 5],
    total: String,
    may_write: bool,
    rows: Vec<ConfigVersionRow>,
    pager: Pager,
}

/// `GET /console/configs?namespace=&name=&group=&app=&tags=&text=&page=`: one page of the matching configs.
pub(super) async fn list(visit: &Visit) -> PageResult {
    let namespace = visit.namespace();
    let text = visit.text;
    let filters = [
        (text.name, "name"),
        (text.group, "group"),
        (text.application, "app"),
        (text.tags, "tags"),
        (text.content, "text"),
    ]
    .map(|(label, name)| (label, name, visit.param(name)));
    let pattern = |name| if visit.param(name).is_empty() { String::new() } else { format!("*{}*", visit.param(name)) };
    let [names, groups, contents] = ["name", "group", "text"].map(pattern);
    let query = [("namespace", namespace), ("dataId", &names), ("group", &groups), ("text", &contents)];
    let query = query.into_iter().chain(["app", "tags"].map(|name| (name, visit.param(name))));
    let (all, namespaces) =
        tokio::join!(visit.ask::<Vec<ConfigVersionRow>>("/roster/v1/configs", query), all_namespaces(visit));
    let all = all?;
    let number = visit.page_number();
    let mut shared = Vec::from(filters.map(|(_, name, value)| (name, value)));
    shared.push(("namespace", visit.param("namespace")));
    let page = ConfigsPage {
        frame: visit.frame(Section::Configs, text.configs),
        namespaces: namespaces?,
        namespace,
        filters,
        may_write: visit.principal.may_some(Action::Write, ResourceKind::Configs, Some(namespace)),
        total: grouped(all.len()),
        pager: Pager::new("/console/configs", &shared, number, all.len()),
        rows: all.into_iter().skip((number - 1).saturating_mul(PAGE_SIZE)).take(PAGE_SIZE).collect(),
    };
    Ok(page.render()?)
}

/// The listeners of a config, as the API returns them.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListenerList {
    listeners: Vec<ShownListener>,
    silent_nodes: Vec<String>,
}

#[derive(Deserialize)]
struct ShownListener {
    address: String,
    app: String,
    agent: String,
    node: String,
    current: bool,
}

#[derive(Template)]
#[template(path = "config.html")]
struct ConfigPage<'a> {
    frame: Frame<'a>,
    namespace: &'a str,
    group: &'a str,
    data_id: &'a str,
    /// The version that is shown. Its revision is 0 for a new config, and for one that was removed.
    shown: ConfigVersionRow,
    /// Whether a version was chosen. Otherwise the current one is shown, in the editor.
    is_chosen: bool,
    may_write: bool,
    /// The revision of a second version, and the changes from the shown one to it.
    compared: Option<(u64, Vec<String>)>,
    versions: Vec<ConfigVersionRow>,
    listeners: ListenerList,
}

impl ConfigPage<'_> {
    /// The names of all config formats, from which the editor lets the visitor choose.
    fn formats(&self) -> [&'static str; 7] {
        ConfigFormat::ALL.map(ConfigFormat::name)
    }

    /// The current version of each running gray release of this config.
    fn grays(&self) -> impl Iterator<Item = &ConfigVersionRow> {
        self.versions.iter().filter(|one| one.current && !one.gray.is_empty())
    }

    /// The revision of the config's current version, which clients outside of gray releases get. `None` if the config
    /// does not exist or was removed.
    fn current(&self) -> Option<u64> {
        self.versions.iter().find(|one| one.current && one.gray.is_empty()).map(|one| one.revision)
    }

    /// The URL of the page for one revision, or for the changes from the first to the second of two revisions.
    fn version(&self, revisions: &[u64]) -> String {
        let revisions: Vec<String> = revisions.iter().map(u64::to_string).collect();
        let names = [("namespace", self.namespace), ("group", self.group), ("dataId", self.data_id)];
        url(
            "/console/config",
            names.into_iter().chain(["revision", "compare"].into_iter().zip(revisions.iter().map(String::as_str))),
        )
    }

    /// The URL of the page with the changes from `one` to the current version, or the reverse if `one` is a running
    /// gray release. `None` if `one` is the current version, or if the config was removed.
    fn comparison(&self, one: &ConfigVersionRow) -> Option<String> {
        let current = self.current().filter(|current| *current != one.revision)?;
        Some(self.version(&if one.current { [current, one.revision] } else { [one.revision, current] }))
    }
}

/// Reads a version of a config with its content. An empty `revision` means the current version, and then a missing
/// config gives an empty row instead of an error.
async fn text(visit: &Visit, names: [(&str, &str); 3], revision: &str) -> Result<ConfigVersionRow, PageError> {
    match visit.ask("/roster/v1/configs/content", names.into_iter().chain([("revision", revision)])).await {
        Err(error) if error.is_not_found() && revision.is_empty() => Ok(ConfigVersionRow::default()),
        found => found,
    }
}

/// `GET /console/config?namespace=&group=&dataId=&revision=&compare=`: a config with its versions and listeners.
/// Without a config the page is a form to create one.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let group = Some(visit.param("group")).filter(|group| !group.is_empty()).unwrap_or(DEFAULT_GROUP);
    let namespace = visit.namespace();
    let data_id = visit.param("dataId");
    let revision = visit.param("revision");
    let names = [("namespace", namespace), ("group", group), ("dataId", data_id)];
    let mut versions = Vec::new();
    let mut shown = ConfigVersionRow::default();
    let mut compared = None;
    let mut listeners = ListenerList::default();
    if !data_id.is_empty() {
        versions = visit.ask("/roster/v1/configs/versions", names).await?;
        listeners = visit.ask("/roster/v1/configs/listeners", names).await?;
        let first = text(visit, names, revision).await?;
        if !visit.param("compare").is_empty() {
            let second = text(visit, names, visit.param("compare")).await?;
            compared = Some((second.revision, compare(&first.content, &second.content)));
        }
        shown = first;
    }
    let frame = visit.frame(Section::Configs, if data_id.is_empty() { visit.text.new_config } else { data_id });
    let is_chosen = !revision.is_empty();
    let may_write = match ConfigKey::new(namespace, group, data_id) {
        Ok(key) if !data_id.is_empty() => visit.principal.filter(OperationId::PublishConfig, key).is_some(),
        _ => visit.principal.may_some(Action::Write, ResourceKind::Configs, Some(namespace)),
    };
    Ok(ConfigPage { frame, namespace, group, data_id, shown, is_chosen, may_write, compared, versions, listeners }
        .render()?)
}
