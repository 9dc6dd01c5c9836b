//! The audit trail: who changed what.

use askama::Template;
use roster_ops::audit::AuditReport;

use crate::{
    frame::{Frame, Section},
    visit::{PageResult, Visit},
    widgets::{Label, Texts},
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
    periods: [(Label, &'a str); 4],
    within: &'a str,
    report: AuditReport,
}

/// `GET /console/audit?target=&user=&operation=&within=`: the newest matching entries of the audit
/// trail.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let [target, user, operation, within] =
        ["target", "user", "operation", "within"].map(|name| visit.param(name));
    let query = [
        ("within", within),
        ("target", target),
        ("user", user),
        ("operation", operation),
        ("limit", MAX_ENTRIES),
    ];
    let report = visit.ask("/roster/v1/access/audit", query).await?;
    let periods = [
        (visit.t("any-time"), ""),
        (visit.t("last-hour"), "3600000"),
        (visit.t("last-day"), "86400000"),
        (visit.t("last-week"), "604800000"),
    ];
    let frame = visit.frame(Section::Audit, visit.t("audit"));
    Ok(AuditPage {
        frame,
        target,
        user,
        operation,
        periods,
        within,
        report,
    }
    .render()?)
}
