//! Losses, dependencies and trends: what broke, whom it hurts, and how it developed.

use roster_model::Millis;
use roster_ops::{
    dependencies::{Dependencies, Dependency},
    losses::{CommonCause, ServiceLoss},
    trend::{LONGEST_PERIOD, ServiceTrend},
};
use serde_json::{Value, json};

use crate::http::{ApiError, ApiResult, bad_request, context::Context, json_response};

/// By default, a trend covers this time until now.
const HOUR: Millis = 3_600_000;

/// Callers or callees as a JSON array.
fn listed(all: &[Dependency]) -> Value {
    let one =
        |Dependency { service, app, clients }: &Dependency| json!({"service": service, "app": app, "clients": clients});
    all.iter().map(one).collect()
}

/// `GET /roster/v1/losses`: the services that lost instances, the worst first. Those with a common cause are one
/// incident.
pub(crate) async fn losses(context: &Context) -> ApiResult {
    let report = context.api.losses(&context.principal, context.language()).await?;
    let now = context.api.connections.runtime().clock().now().wall;
    let service = |ServiceLoss { loss, dependencies, .. }: &ServiceLoss| {
        json!({
            "service": *loss.service,
            "lost": loss.lost,
            "left": loss.left,
            "outage": loss.is_outage,
            "at": report.clock(loss, now),
            "subscribers": dependencies.subscribers,
            "callers": listed(&dependencies.callers),
        })
    };
    let incidents = report.incidents.iter().map(|incident| {
        let (cause, host) = match &incident.cause {
            None => (None, None),
            Some(CommonCause::Node(_)) => (Some("node"), None),
            Some(CommonCause::Zone(_)) => (Some("zone"), None),
            Some(CommonCause::Host(host)) => (Some("host"), Some(host)),
        };
        let services: Value = incident.services.iter().map(service).collect();
        json!({"text": report.describe(incident), "cause": cause, "host": host, "services": services})
    });
    let incidents: Value = incidents.collect();
    Ok(json_response(&json!({"incidents": incidents, "silentNodes": report.silent})))
}

/// `GET /roster/v1/services/dependencies?namespace=&group=&service=`: who calls a service and what it calls, judging by
/// subscriptions.
pub(crate) async fn dependencies(context: &Context) -> ApiResult {
    let found = context.api.dependencies(&context.principal, context.service()?).await?;
    let (Dependencies { subscribers, callers, callees }, silent) = found;
    Ok(json_response(&json!({
        "subscribers": subscribers, "callers": listed(&callers), "callees": listed(&callees), "silentNodes": silent,
    })))
}

/// The period of a trend in milliseconds, from the parameter `within`. The default is an hour. Fails for 0, and for
/// more than a day.
fn period(context: &Context) -> Result<Millis, ApiError> {
    let within = context.params.number("within")?.unwrap_or(HOUR);
    let is_legal = (1..=LONGEST_PERIOD).contains(&within);
    is_legal.then_some(within).ok_or_else(|| bad_request(format!("within must be between 1 and {LONGEST_PERIOD}")))
}

/// `GET /roster/v1/services/trend?namespace=&group=&service=&within=`: the numbers of all and of healthy instances over
/// time. Each point is valid until the next one.
pub(crate) async fn service_trend(context: &Context) -> ApiResult {
    let service = context.service()?;
    let within = period(context)?;
    let trend = context.api.service_trend(&context.principal, &service, within, context.language());
    let ServiceTrend { counts, marks } = trend.await?;
    let points = counts.iter().map(|one| json!({"at": one.at, "instances": one.instances, "healthy": one.healthy}));
    let marks = marks.iter().map(|(at, text)| json!({"at": at, "text": text}));
    Ok(json_response(&json!({"points": points.collect::<Value>(), "marks": marks.collect::<Value>()})))
}

/// `GET /roster/v1/cluster/trend?within=`: instances, connections and push delays over time. The delays are
/// milliseconds, and null without pushes.
pub(crate) async fn cluster_trend(context: &Context) -> ApiResult {
    let (samples, silent) = context.api.cluster_trend(period(context)?).await;
    let points = samples.iter().map(|one| {
        json!({
            "at": one.at,
            "instances": one.instances,
            "connections": one.connections,
            "meanPush": one.push_millis.checked_div(one.pushes),
            "slowestPush": (one.pushes > 0).then_some(one.slowest_push),
        })
    });
    Ok(json_response(&json!({"points": points.collect::<Value>(), "silentNodes": silent})))
}
