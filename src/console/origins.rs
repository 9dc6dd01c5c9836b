//! The migration, linked sites, and Kubernetes.

use askama::Template;
use roster_model::{Millis, Origin};
use roster_ops::origins::{OriginState, OriginStatus};

use crate::{
    frame::{Frame, Section, duration, grouped},
    visit::{PageResult, Visit},
};

#[derive(Template)]
#[template(path = "origins.html")]
struct OriginsPage<'a> {
    frame: Frame<'a>,
    all: Vec<OriginStatus>,
}

impl OriginsPage<'_> {
    /// The state of an origin in a word (copying, up to date or stale), and the CSS class of its color.
    fn state(&self, origin: &OriginStatus) -> (&'static str, &'static str) {
        match origin.state {
            OriginState::Copying => (self.frame.text.copying, "weak"),
            OriginState::Following => (self.frame.text.following, "good"),
            OriginState::Stale => (self.frame.text.stale, "bad"),
        }
    }

    /// Formats a duration in the language of the page. Empty for None.
    fn span(&self, millis: &Option<Millis>) -> String {
        millis.map(|millis| duration(self.frame.text, millis)).unwrap_or_default()
    }
}

/// `GET /console/origins`: the status of the migration, of linked sites, and of Kubernetes.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let all = visit.ask("/roster/v1/origins", [("clients", "true")]).await?;
    Ok(OriginsPage { frame: visit.frame(Section::Origins, visit.text.origins), all }.render()?)
}
