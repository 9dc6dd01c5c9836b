//! The audit trail: who changed what.

use askama::Template;
use roster_ops::{audit::AuditReport, endpoints::LIST_AUDIT_ENTRIES};
use roster_schema::{AuditParams, QueryNumber};

use crate::{
    frame::{Frame, Section},
    page_context::{PageContext, PageResult},
    widgets::{Label, Texts},
};

/// The most entries on the page. The newest ones are shown.
const MAX_ENTRIES: usize = 200;

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    frame: Frame<'a>,
    target: &'a str,
    user: &'a str,
    operation: &'a str,
    /// Empty for all namespaces.
    only_namespace: &'a str,
    /// The choices of the period: its label, and its milliseconds.
    periods: [(Label, &'a str); 4],
    within: &'a str,
    /// Milliseconds since 1970, or empty.
    start_at: &'a str,
    end_at: &'a str,
    report: AuditReport,
}

/// `GET /console/audit?target=&user=&operation=&onlyNamespace=&within=&startAt=&endAt=`: the newest
/// matching entries of the audit trail. The namespace of the other pages is no filter here, because
/// it would hide the changes of users and members.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let within = context.param("within");
    let start_at = context.param("startAt");
    let end_at = context.param("endAt");
    let params = AuditParams {
        target: context.param("target").into(),
        user: context.param("user").into(),
        operation: context.param("operation").into(),
        namespace: context.param("onlyNamespace").into(),
        within_millis: QueryNumber::unparsed(within),
        start_at: QueryNumber::unparsed(start_at),
        end_at: QueryNumber::unparsed(end_at),
        limit: MAX_ENTRIES.into(),
    };
    let report = context.ask(LIST_AUDIT_ENTRIES, &params).await?;

    // The choices for `within`: a label, and the period in milliseconds.
    let periods = [
        (context.t("any-time"), ""),
        (context.t("last-hour"), "3600000"),
        (context.t("last-day"), "86400000"),
        (context.t("last-week"), "604800000"),
    ];
    let page = AuditPage {
        frame: context.frame(Section::Audit, context.t("audit")),
        target: &params.target,
        user: &params.user,
        operation: &params.operation,
        only_namespace: &params.namespace,
        periods,
        within,
        start_at,
        end_at,
        report,
    };
    Ok(page.render()?)
}
