//! The migration, linked sites, and Kubernetes.

use std::collections::BTreeMap;

use askama::Template;
use compact_str::CompactString;
use roster_bridge::blocker::{Blocker, OriginStep};
use roster_model::Origin;
use roster_ops::{
    endpoints::LIST_ORIGINS,
    origins::{OriginState, OriginStatus},
};
use roster_schema::{OriginListParams, endpoints};
use serde_json::json;

use crate::{
    frame::{Frame, Section},
    links,
    page_context::{PageContext, PageResult},
    widgets::{Badge, Label, Texts},
};

/// One of the steps of a migration.
struct MigrationStage {
    name: Label,
    is_done: bool,
}

/// A linked site, for the form that edits it.
struct SiteForm {
    name: CompactString,
    /// Its current settings, named as in a plan.
    settings: BTreeMap<String, String>,
    has_ca: bool,
}

impl SiteForm {
    /// `None` unless the origin of this name is a linked site.
    fn read(context: &PageContext, name: &str) -> Option<Self> {
        let ops = &context.console.ops;
        let origin = ops.bridges.origin(name)?;
        Some(Self {
            name: name.into(),
            has_ca: origin.link()?.remote.ca.is_some(),
            settings: ops.seen_origin(&origin),
        })
    }

    fn dialog_id(&self) -> String {
        format!("edit-site-{}", self.name)
    }

    fn value(&self, setting: &str) -> &str {
        self.settings.get(setting).map_or("", String::as_str)
    }

    fn seen(&self) -> String {
        json!(self.settings).to_string()
    }
}

#[derive(Template)]
#[template(path = "origins.html")]
struct OriginsPage<'a> {
    frame: Frame<'a>,
    all: Vec<OriginStatus>,
    sites: Vec<SiteForm>,
}

impl OriginsPage<'_> {
    fn state(&self, origin: &OriginStatus) -> Badge {
        match origin.state {
            OriginState::Copying => Badge::weak(self.frame.t("copying")),
            OriginState::Following => Badge::good(self.frame.t("following")),
            OriginState::Stale => Badge::bad(self.frame.t("stale")),
        }
    }

    fn site_form(&self, origin: &OriginStatus) -> Option<&SiteForm> {
        self.sites.iter().find(|site| site.name == origin.name)
    }

    fn has_migration(&self) -> bool {
        self.all.iter().any(|origin| origin.name == Origin::NACOS)
    }

    /// The steps of a migration in the order of the guide, and which of them are done.
    fn stages(&self, nacos: &OriginStatus) -> [MigrationStage; 4] {
        let is_copied = nacos.state != OriginState::Copying;
        // `held` counts the instances that stay here for a while after Nacos stopped listing them.
        let instances_from_nacos = nacos.imported + nacos.held;
        let is_nacos_empty = nacos.client_count == Some(0) && instances_from_nacos == 0;

        [
            MigrationStage {
                name: self.frame.t("step-copy"),
                is_done: is_copied,
            },
            MigrationStage {
                name: self.frame.t("step-move"),
                is_done: is_copied && is_nacos_empty,
            },
            MigrationStage {
                name: self.frame.t("step-switch"),
                is_done: nacos.configs_switched,
            },
            MigrationStage {
                name: self.frame.t("step-finish"),
                // A finished migration is no longer listed.
                is_done: false,
            },
        ]
    }

    /// The steps that a blocker rejects, as their buttons are called.
    fn blocked_steps(&self, origin: &OriginStatus, blocker: &Blocker) -> Vec<Label> {
        let name = |step: &OriginStep| match step {
            OriginStep::SwitchConfig if origin.configs_switched => self.frame.t("switch-back"),
            OriginStep::SwitchConfig => self.frame.t("switch-configs"),
            OriginStep::Finish => self.frame.t("finish"),
            OriginStep::Abort => self.frame.t("abort"),
            OriginStep::Unlink => self.frame.t("unlink"),
        };
        blocker.steps.iter().map(name).collect()
    }
}

/// `GET /console/origins`: the status of the migration, of linked sites, and of Kubernetes.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let params = OriginListParams {
        detailed: true.into(),
    };
    let mut origins = context.ask(LIST_ORIGINS, &params).await?.origins;

    // The migration comes first.
    if let Some(position) = origins
        .iter()
        .position(|origin| origin.name == Origin::NACOS)
    {
        let migration = origins.remove(position);
        origins.insert(0, migration);
    }

    let page = OriginsPage {
        frame: context.frame(Section::Origins, context.t("origins")),
        // Only admins get the list of origins.
        sites: origins
            .iter()
            .filter_map(|origin| SiteForm::read(context, &origin.name))
            .collect(),
        all: origins,
    };
    Ok(page.render()?)
}
