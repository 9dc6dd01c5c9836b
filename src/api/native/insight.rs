//! Losses, dependencies and trends: what broke, whom it hurts, and how it developed.

use roster_model::Millis;
use roster_ops::{
    dependencies::{Dependencies, Dependency},
    losses::{CommonCause, ServiceLoss},
    trend::{LONGEST_PERIOD, ServiceTrend},
};
use roster_schema::{
    AffectedService, ClusterTrendPoint, ClusterTrendReport, DependencyEntry, DependencyList,
    IncidentCause, IncidentList, LossIncident, ServiceTrendPoint, ServiceTrendReport, TrendMark,
};

use crate::http::{ApiError, ApiResult, context::Context};

/// By default, a trend covers this time until now.
const HOUR: Millis = 3_600_000;

fn dependency_entries(all: &[Dependency]) -> Vec<DependencyEntry> {
    let entry = |Dependency {
                     service,
                     app,
                     clients,
                 }: &Dependency| DependencyEntry {
        service: service.as_ref().map(Into::into),
        app: app.clone(),
        clients: *clients,
    };
    all.iter().map(entry).collect()
}

/// `GET /roster/v1/losses`: the services that lost instances, the worst first. Those with a common
/// cause are one incident.
pub(crate) async fn losses(context: &Context) -> ApiResult<IncidentList> {
    let report = context
        .api
        .losses(&context.principal, context.language())
        .await?;
    let now = context.api.connections.runtime().clock().now().wall;
    let service = |ServiceLoss {
                       loss, dependencies, ..
                   }: &ServiceLoss| AffectedService {
        service: (&*loss.service).into(),
        lost: loss.lost,
        left: loss.left,
        outage: loss.is_outage,
        at: report.clock(loss, now),
        subscribers: dependencies.subscribers,
        callers: dependency_entries(&dependencies.callers),
    };
    let incidents = report.incidents.iter().map(|incident| {
        let (cause, host) = match &incident.cause {
            None => (None, None),
            Some(CommonCause::Node(_)) => (Some(IncidentCause::Node), None),
            Some(CommonCause::Zone(_)) => (Some(IncidentCause::Zone), None),
            Some(CommonCause::Host(host)) => (Some(IncidentCause::Host), Some(host.clone())),
        };
        LossIncident {
            text: report.describe(incident),
            cause,
            host,
            services: incident.services.iter().map(service).collect(),
        }
    });
    Ok(IncidentList {
        incidents: incidents.collect(),
        silent_nodes: report.silent,
    })
}

/// `GET /roster/v1/services/dependencies?namespace=&group=&service=`: who calls a service and what
/// it calls, judging by subscriptions.
pub(crate) async fn dependencies(context: &Context) -> ApiResult<DependencyList> {
    let found = context
        .api
        .dependencies(&context.principal, context.service_in_query()?)
        .await?;
    let (
        Dependencies {
            subscribers,
            callers,
            callees,
        },
        silent,
    ) = found;
    Ok(DependencyList {
        subscribers,
        callers: dependency_entries(&callers),
        callees: dependency_entries(&callees),
        silent_nodes: silent,
    })
}

/// The period of a trend in milliseconds, from the parameter `within`. The default is an hour.
/// Fails for 0, and for more than a day.
fn period(context: &Context) -> Result<Millis, ApiError> {
    let within = context.params.number("within")?.unwrap_or(HOUR);
    let is_legal = (1..=LONGEST_PERIOD).contains(&within);
    is_legal
        .then_some(within)
        .ok_or_else(|| ApiError::out_of_range("within", 1, LONGEST_PERIOD))
}

/// `GET /roster/v1/services/trend?namespace=&group=&service=&within=`: the numbers of all and of
/// healthy instances over time. Each point is valid until the next one.
pub(crate) async fn service_trend(context: &Context) -> ApiResult<ServiceTrendReport> {
    let service = context.service_in_query()?;
    let within = period(context)?;
    let trend = context
        .api
        .service_trend(&context.principal, &service, within, context.language());
    let ServiceTrend { counts, marks } = trend.await?;
    let points = counts.iter().map(|one| ServiceTrendPoint {
        at: one.at,
        instances: one.instances,
        healthy: one.healthy,
    });
    let marks = marks.into_iter().map(|(at, text)| TrendMark { at, text });
    Ok(ServiceTrendReport {
        points: points.collect(),
        marks: marks.collect(),
    })
}

/// `GET /roster/v1/cluster/trend?within=`: instances, connections and push delays over time. The
/// delays are milliseconds, and null without pushes.
pub(crate) async fn cluster_trend(context: &Context) -> ApiResult<ClusterTrendReport> {
    let (samples, silent) = context.api.cluster_trend(period(context)?).await;
    let points = samples.iter().map(|one| ClusterTrendPoint {
        at: one.at,
        instances: one.instances,
        connections: one.connections,
        mean_push: one.push_millis.checked_div(one.pushes),
        slowest_push: (one.pushes > 0).then_some(one.slowest_push),
    });
    Ok(ClusterTrendReport {
        points: points.collect(),
        silent_nodes: silent,
    })
}
