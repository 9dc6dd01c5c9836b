//! The audit trail: who changed what.

use askama::Template;
use roster_auth::audit::AuditEntry;
use roster_model::Language;
use serde::Deserialize;

use crate::{
    frame::{Frame, Section, moment},
    visit::{PageResult, Visit},
};

/// The most entries on the page. The newest ones are shown.
const MAX_ENTRIES: &str = "200";

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    frame: Frame<'a>,
    target: &'a str,
    user: &'a str,
    operation: &'a str,
    /// The choices of the period: its label, and its milliseconds.
    periods: [(&'a str, &'a str); 4],
    within: &'a str,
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
    /// What was applied, in a line.
    change: String,
    /// The request, as JSON with one member per line.
    request: String,
}

/// `GET /console/audit?target=&user=&operation=&within=`: the newest matching entries of the audit trail.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let target = visit.param("target");
    let user = visit.param("user");
    let operation = visit.param("operation");
    let text = visit.text;
    let within = visit.param("within");
    let query =
        [("within", within), ("target", target), ("user", user), ("operation", operation), ("limit", MAX_ENTRIES)];
    let AuditTrailView { changes, silent_nodes, down_nodes } = visit.ask("/roster/v1/access/audit", query).await?;
    let row = |AuditEntryView { node, entry }| {
        let change = entry.summary(Language::accepted(text.code));
        let request = format!("{:#}", entry.request);
        AuditRow { node, moment: moment(entry.at), change, request, entry }
    };
    let rows = changes.into_iter().map(row).collect();
    let periods =
        [(text.any_time, ""), (text.last_hour, "3600000"), (text.last_day, "86400000"), (text.last_week, "604800000")];
    let missing = [silent_nodes, down_nodes].concat();
    let frame = visit.frame(Section::Audit, visit.text.audit);
    Ok(AuditPage { frame, target, user, operation, periods, within, rows, missing }.render()?)
}
