//! Changes of several configs: the confirmation page before they are cloned or removed, and the
//! preview of an import.

use std::collections::BTreeSet;

use askama::Template;
use compact_str::CompactString;
use futures_util::{StreamExt, TryStreamExt, stream};
use roster_model::{DEFAULT_NAMESPACE, ResourceKind};
use roster_schema::{
    ConfigListParams, ConfigListenerList, ConfigVersion, ImportAction, ImportPreview,
    NamespaceEntry, endpoints,
};

use crate::{
    config::read_listeners,
    frame::{Frame, PAGE_SIZE, Section},
    links,
    visit::{PageError, PageResult, Visit},
    widgets::{Badge, Texts},
};

/// For how many configs the nodes are asked for the listeners at the same time.
const AT_ONCE: usize = 8;

#[derive(Template)]
#[template(path = "configs_clone.html")]
struct ClonePage<'a> {
    frame: Frame<'a>,
    chosen: Vec<ConfigVersion>,
    /// The namespaces that can get the copies.
    targets: Vec<&'a NamespaceEntry>,
}

#[derive(Template)]
#[template(path = "configs_remove.html")]
struct RemovalPage<'a> {
    frame: Frame<'a>,
    chosen: Vec<(ConfigVersion, ConfigListenerList)>,
}

impl RemovalPage<'_> {
    /// The number of listeners of all chosen configs together.
    fn listeners(&self) -> usize {
        self.chosen
            .iter()
            .map(|(_, list)| list.listeners.len())
            .sum()
    }

    /// The nodes that did not name their listeners.
    fn silent_nodes(&self) -> BTreeSet<&CompactString> {
        let mut nodes = BTreeSet::new();
        for (_, list) in &self.chosen {
            nodes.extend(&list.silent_nodes);
        }
        nodes
    }

    /// The applications that listen to a config. A client without an application counts by its
    /// address.
    fn applications<'a>(&self, list: &'a ConfigListenerList) -> Vec<&'a str> {
        let mut names = BTreeSet::new();
        for listener in &list.listeners {
            let name = if listener.app.is_empty() {
                &listener.address
            } else {
                &listener.app
            };
            names.insert(name.as_str());
        }
        names.into_iter().take(8).collect()
    }
}

/// `GET /console/configs/change?namespace=&action=&ids=&ids=…`: asks the visitor to confirm that
/// some configs are cloned, or removed. Changes nothing itself.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let ids: Vec<u64> = visit
        .all("ids")
        .take(PAGE_SIZE)
        .filter_map(|id| id.parse().ok())
        .collect();
    let params = ConfigListParams {
        namespace: visit.namespace().into(),
        ..Default::default()
    };
    let mut chosen = visit.ask(endpoints::LIST_CONFIGS, &params).await?;
    chosen.retain(|version| ids.contains(&version.id));

    if visit.param("action") == "clone" {
        confirm_clone(visit, chosen)
    } else {
        confirm_removal(visit, chosen).await
    }
}

/// The page on which the visitor chooses the namespace for the copies.
fn confirm_clone(visit: &Visit, chosen: Vec<ConfigVersion>) -> PageResult {
    let mut targets = Vec::new();
    for namespace in &visit.namespaces {
        let exists = namespace.created || namespace.id == DEFAULT_NAMESPACE;
        if exists && visit.may_write_in(ResourceKind::Configs, &namespace.id) {
            targets.push(namespace);
        }
    }

    let page = ClonePage {
        frame: visit.frame(Section::Configs, visit.t("clone-configs")),
        chosen,
        targets,
    };
    Ok(page.render()?)
}

/// The page that shows who listens to the configs that would be removed.
async fn confirm_removal(visit: &Visit, chosen: Vec<ConfigVersion>) -> PageResult {
    if !visit.may_write_in(ResourceKind::Configs, visit.namespace()) {
        return Err(PageError::Forbidden);
    }

    let reads = stream::iter(chosen).map(|version| async move {
        let listeners = read_listeners(visit, &version.config).await?;
        Ok::<_, PageError>((version, listeners))
    });
    let chosen = reads.buffered(AT_ONCE).try_collect().await?;

    let page = RemovalPage {
        frame: visit.frame(Section::Configs, visit.t("remove-configs")),
        chosen,
    };
    Ok(page.render()?)
}

#[derive(Template)]
#[template(path = "import.html")]
struct ImportDialog<'a> {
    frame: Frame<'a>,
    preview: ImportPreview,
}

impl ImportDialog<'_> {
    fn badge(&self, action: &ImportAction) -> Badge {
        match action {
            ImportAction::Create => Badge::good(self.frame.t("import-create")),
            ImportAction::Same => Badge::idle(self.frame.t("import-same")),
            ImportAction::Skip => Badge::idle(self.frame.t("import-skip")),
            ImportAction::Overwrite => Badge::weak(self.frame.t("import-overwrite")),
        }
    }
}

/// `POST /console/configs/import`, with the body of `/roster/v1/configs/import`: what that import
/// would do.
pub(super) async fn preview_import(visit: &Visit) -> PageResult {
    let preview = visit.forward(endpoints::PREVIEW_IMPORT).await?;
    Ok(ImportDialog {
        frame: visit.frame(Section::Configs, visit.t("import-preview")),
        preview,
    }
    .render()?)
}
