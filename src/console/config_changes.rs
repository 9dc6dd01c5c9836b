//! Changes of several configs: the confirmation page before they are cloned or removed, and the
//! preview of an import.

use std::collections::BTreeSet;

use askama::Template;
use compact_str::CompactString;
use futures_util::{StreamExt, TryStreamExt, stream};
use roster_model::{Action, DEFAULT_NAMESPACE, ResourceKind};
use roster_schema::{
    ConfigListenerList, ConfigVersion, ImportAction, ImportPreview, NamespaceEntry,
};

use crate::{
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
        self.chosen
            .iter()
            .flat_map(|(_, list)| &list.silent_nodes)
            .collect()
    }

    /// The applications that listen to a config. A client without an application counts by its
    /// address.
    fn applications<'a>(&self, list: &'a ConfigListenerList) -> Vec<&'a str> {
        let names = list.listeners.iter().map(|one| {
            if one.app.is_empty() {
                &*one.address
            } else {
                &*one.app
            }
        });
        names.collect::<BTreeSet<_>>().into_iter().take(8).collect()
    }
}

/// `GET /console/configs/change?namespace=&action=&ids=&ids=…`: asks the visitor to confirm that
/// some configs are cloned, or removed. Changes nothing itself.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let namespace = visit.namespace();
    let may_write = |namespace: &str| {
        visit
            .principal
            .may_some(Action::Write, ResourceKind::Configs, Some(namespace))
    };
    let ids: Vec<u64> = visit
        .all("ids")
        .take(PAGE_SIZE)
        .filter_map(|id| id.parse().ok())
        .collect();
    let mut chosen: Vec<ConfigVersion> = visit
        .ask("/roster/v1/configs", [("namespace", namespace)])
        .await?;
    chosen.retain(|one| ids.contains(&one.id));
    if visit.param("action") == "clone" {
        let existing = visit
            .namespaces
            .iter()
            .filter(|one| one.created || one.id == DEFAULT_NAMESPACE);
        let targets = existing.filter(|one| may_write(&one.id)).collect();
        return Ok(ClonePage {
            frame: visit.frame(Section::Configs, visit.t("clone-configs")),
            chosen,
            targets,
        }
        .render()?);
    } else if !may_write(namespace) {
        return Err(PageError::Forbidden);
    }
    let with_listeners = |one: ConfigVersion| async move {
        let listeners = visit
            .ask("/roster/v1/configs/listeners", one.config.query())
            .await?;
        Ok::<_, PageError>((one, listeners))
    };
    let chosen = stream::iter(chosen)
        .map(with_listeners)
        .buffered(AT_ONCE)
        .try_collect()
        .await?;
    Ok(RemovalPage {
        frame: visit.frame(Section::Configs, visit.t("remove-configs")),
        chosen,
    }
    .render()?)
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
    let preview = visit.forward("/roster/v1/configs/import/preview").await?;
    Ok(ImportDialog {
        frame: visit.frame(Section::Configs, visit.t("import-preview")),
        preview,
    }
    .render()?)
}
