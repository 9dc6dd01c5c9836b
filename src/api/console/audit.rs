//! The audit trail: who changed what.

use askama::Template;
use serde::Deserialize;
use serde_json::json;

use crate::{
    api::console::{
        frame::{Frame, Section, moment},
        visit::{PageResult, Visit},
    },
    auth::audit::AuditEntry,
};

/// The most entries on the page. The newest ones are shown.
const MOST: &str = "200";

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    frame: Frame<'a>,
    target: &'a str,
    user: &'a str,
    operation: &'a str,
    rows: Vec<AuditRow>,
    /// Nodes whose entries are missing.
    missing: Vec<String>,
}

/// The changes, as the API returns them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AuditTrailView {
    changes: Vec<AuditEntryView>,
    silent_nodes: Vec<String>,
    down_nodes: Vec<String>,
}

#[derive(Deserialize)]
struct AuditEntryView {
    node: String,
    #[serde(flatten)]
    entry: AuditEntry,
}

/// An entry as people read it.
struct AuditRow {
    node: String,
    entry: AuditEntry,
    moment: String,
    /// What changed, as JSON with one member per line.
    details: String,
}

impl From<AuditEntryView> for AuditRow {
    fn from(AuditEntryView { node, entry }: AuditEntryView) -> Self {
        let details = json!({"request": entry.request, "before": entry.before, "after": entry.after});
        Self { node, moment: moment(entry.at), details: format!("{details:#}"), entry }
    }
}

/// `GET /console/audit?target=&user=&operation=`
pub(super) async fn show(visit: &Visit) -> PageResult {
    let (target, user, operation) = (visit.param("target"), visit.param("user"), visit.param("operation"));
    let query = [("target", target), ("user", user), ("operation", operation), ("limit", MOST)];
    let AuditTrailView { changes, silent_nodes, down_nodes } = visit.ask("/roster/v1/access/audit", query).await?;
    let rows = changes.into_iter().map(AuditRow::from).collect();
    let missing = [silent_nodes, down_nodes].concat();
    let frame = visit.frame(Section::Audit, visit.text.audit);
    Ok(AuditPage { frame, target, user, operation, rows, missing }.render()?)
}
