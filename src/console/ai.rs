//! The read-only page of the MCP servers and agents.
//!
//! The native API has no endpoints for these registries. So this page uses the operations of the
//! Nacos API directly, which check the permissions of the visitor themselves.

use askama::Template;
use roster_model::{EntryKey, EntryKind};
use roster_ops::ai::{AiError, EntryOverview};
use roster_schema::{ErrorResponse, ServiceName};

use crate::{
    frame::{Frame, Pager, Section},
    links::{self, url},
    page_context::{PageContext, PageError, PageResult},
    widgets::{Label, Texts},
};

/// The link to a version of an entry.
struct VersionLink {
    name: String,
    href: String,
    is_latest: bool,
    is_shown: bool,
}

/// An entry, with the details of one version.
struct EntryCard {
    name: String,
    kind: Label,
    /// The heading of its tools or skills.
    offers: Label,
    versions: Vec<VersionLink>,
    /// The page of the service with its endpoints, and the name of that service.
    service: Option<(String, String)>,
    /// The details, or why they cannot be shown.
    overview: Result<EntryOverview, String>,
}

#[derive(Template)]
#[template(path = "ai.html")]
struct AiPage<'a> {
    frame: Frame<'a>,
    entries: Vec<EntryCard>,
    pager: Pager,
}

/// `GET /console/ai?namespace=&page=&id=&version=`: each entry with its latest version. The entry
/// with the `id` is shown alone, with this `version`.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let registry = context.console.ops.ai(&context.principal);
    let namespace = context.namespace();
    let selected = context.param("id");

    let mut keys = Vec::new();
    for kind in EntryKind::ALL {
        let names = registry.list(kind, namespace).map_err(AiError::from)?;
        keys.extend(names.into_iter().map(|(_, key)| key));
    }
    keys.retain(|key| selected.is_empty() || key.id == selected);

    let pager = Pager::new(context, keys.len());
    let mut entries = Vec::new();
    for key in pager.part_of(&keys) {
        entries.extend(read_card(context, key)?);
    }

    let page = AiPage {
        frame: context.frame(Section::Ai, context.t("ai-registries")),
        entries,
        pager,
    };
    Ok(page.render()?)
}

/// `None` if the entry was just deleted.
fn read_card(context: &PageContext, key: &EntryKey) -> Result<Option<EntryCard>, AiError> {
    let registry = context.console.ops.ai(&context.principal);
    let Some(entry) = registry.entry(key)? else {
        return Ok(None);
    };
    let wanted = context
        .all("version")
        .next()
        .filter(|version| !version.is_empty());
    let shown = wanted.unwrap_or(entry.latest_version());

    let link = |version: &str| VersionLink {
        name: version.to_owned(),
        href: url(
            Section::Ai.path(),
            [
                ("namespace", &*key.namespace),
                ("id", &*key.id),
                ("version", version),
            ],
        ),
        is_latest: version == entry.latest_version(),
        is_shown: version == shown,
    };
    let overview = registry.overview(key, shown);
    let service = overview.as_ref().ok().and_then(|overview| {
        let service = overview.service.clone()?;
        let name = ServiceName {
            namespace: service.namespace,
            group: service.group,
            name: service.name,
        };
        Some((links::service(&name), name.name.into()))
    });
    let (kind, offers) = match key.kind {
        EntryKind::McpServer => (context.t("mcp-server"), context.t("mcp-tools")),
        EntryKind::Agent => (context.t("a2a-agent"), context.t("agent-skills")),
    };

    Ok(Some(EntryCard {
        name: entry.name.name.to_string(),
        kind,
        offers,
        versions: entry.versions().map(link).collect(),
        service,
        overview: overview.map_err(|error| error.to_string()),
    }))
}

impl From<AiError> for PageError {
    /// Listing the entries fails only while this node cannot serve its data.
    fn from(error: AiError) -> Self {
        Self::Api(ErrorResponse {
            code: 503,
            message: error.to_string(),
            ..ErrorResponse::default()
        })
    }
}
