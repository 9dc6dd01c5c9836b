//! The audit log: who changed what.

use askama::Template;
use roster_model::Millis;
use roster_ops::{
    audit::{AuditReport, NodeAuditEntry},
    endpoints::LIST_AUDIT_ENTRIES,
};
use roster_schema::{AuditParams, QueryNumber};

use crate::{
    configs::containing,
    frame::{Frame, Section},
    links::url,
    page_context::{PageContext, PageError, PageResult},
    widgets::{Label, Texts},
};

/// The most entries on a page, unless they all have the same time.
const MAX_ENTRIES: usize = 200;
/// The most entries that the API returns. One import may write that many in one millisecond.
const MAX_SIMULTANEOUS: usize = 1_000;
/// The most requests that may still run at the time at which a page ends.
const MAX_LISTED: usize = 32;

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
    /// The first page, and the page with the next older entries.
    first: Option<String>,
    next: Option<String>,
}

/// Reads the entries of one page, and the time at which the next page ends, if there is one. A page
/// ends between two milliseconds, so that no entry is repeated or lost.
async fn read_page(
    context: &PageContext,
    params: &mut AuditParams,
) -> Result<(AuditReport, Option<Millis>), PageError> {
    let mut report = context.ask(LIST_AUDIT_ENTRIES, params).await?;
    if report.truncated && has_one_time(&report) {
        params.limit = MAX_SIMULTANEOUS.into();
        report = context.ask(LIST_AUDIT_ENTRIES, params).await?;
    }

    let oldest = report.changes.last().map(|change| change.entry.at);
    let Some(oldest) = oldest.filter(|_| report.truncated) else {
        return Ok((report, None));
    };
    if has_one_time(&report) {
        // Only filters can show the rest of this millisecond, so the page stays truncated.
        return Ok((report, oldest.checked_sub(1)));
    }
    report.changes.retain(|change| change.entry.at > oldest);
    report.truncated = false;
    Ok((report, Some(oldest)))
}

fn has_one_time(report: &AuditReport) -> bool {
    let time = |change: &NodeAuditEntry| change.entry.at;
    report.changes.first().map(time) == report.changes.last().map(time)
}

/// Removes the records of changes that earlier pages have listed, and returns the oldest requests
/// that are listed now. A record is slightly older than the entry of its change, so the end of a
/// page can separate them, and the API then returns the record in place of that entry.
fn drop_listed_records(context: &PageContext, report: &mut AuditReport) -> String {
    let earlier = Vec::from_iter(
        context
            .param("listed")
            .split(',')
            .flat_map(str::parse::<u64>),
    );
    let is_listed =
        |change: &NodeAuditEntry| change.request_id.is_some_and(|id| earlier.contains(&id));

    let mut listed = Vec::new();
    for change in report.changes.iter().rev() {
        if let Some(id) = change.request_id
            && (!change.partial || is_listed(change))
            && !listed.contains(&id)
        {
            listed.push(id);
        }
    }
    report
        .changes
        .retain(|change| !change.partial || !is_listed(change));
    Vec::from_iter(listed.iter().take(MAX_LISTED).map(u64::to_string)).join(",")
}

/// The URL of the page of this search that ends at the time `until`, or of its first page.
fn page_url(context: &PageContext, until: &str, listed: &str) -> String {
    let filters = [
        "target",
        "user",
        "operation",
        "onlyNamespace",
        "within",
        "startAt",
        "endAt",
    ];
    let query = filters.map(|name| (name, context.param(name)));
    url(
        "/console/audit",
        query
            .into_iter()
            .chain([("until", until), ("listed", listed)]),
    )
}

/// The id of the namespace that the visitor has typed, in whichever case.
fn filtered_namespace(context: &PageContext) -> &str {
    let typed = context.param("onlyNamespace");
    let ids = context.namespaces.iter().map(|entry| entry.id.as_str());
    ids.filter(|id| id.eq_ignore_ascii_case(typed))
        .min_by_key(|id| *id != typed)
        .unwrap_or(typed)
}

/// `GET /console/audit?target=&user=&operation=&onlyNamespace=&within=&startAt=&endAt=&until=`: one
/// page of the matching entries of the audit log. The namespace of the other pages is no filter
/// here, because it would hide the changes of users and members.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let within = context.param("within");
    let start_at = context.param("startAt");
    let end_at = context.param("endAt");
    let until = context.param("until");
    let mut params = AuditParams {
        target: context.param("target").into(),
        user: containing(context.param("user")),
        operation: containing(context.param("operation")),
        namespace: filtered_namespace(context).into(),
        within_millis: QueryNumber::unparsed(within),
        start_at: QueryNumber::unparsed(start_at),
        end_at: QueryNumber::unparsed(if until.is_empty() { end_at } else { until }),
        limit: MAX_ENTRIES.into(),
    };
    let (mut report, next_end) = read_page(context, &mut params).await?;
    let listed = drop_listed_records(context, &mut report);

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
        user: context.param("user"),
        operation: context.param("operation"),
        only_namespace: &params.namespace,
        periods,
        within,
        start_at,
        end_at,
        report,
        first: (!until.is_empty()).then(|| page_url(context, "", "")),
        next: next_end.map(|end| page_url(context, &end.to_string(), &listed)),
    };
    Ok(page.render()?)
}
