//! Losses, dependencies and trends: what broke, whom it hurts, and how it developed.

use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::Millis;
use roster_ops::{
    dependencies::Dependency,
    losses::{CommonCause, ServiceLoss},
    trend::{LONGEST_PERIOD, ServiceTrend},
};
use roster_schema::{
    AffectedService, ClusterTrendParams, ClusterTrendPoint, ClusterTrendReport, DependencyEntry,
    DependencyList, IncidentCause, IncidentList, LossIncident, NoInput, QueryNumber, ServiceParams,
    ServiceTrendParams, ServiceTrendPoint, ServiceTrendReport, TrendMark,
};

use crate::resolve;

/// By default, a trend covers this time until now.
const HOUR: Millis = 3_600_000;

fn dependency_entries(dependencies: &[Dependency]) -> Vec<DependencyEntry> {
    dependencies
        .iter()
        .map(|dependency| DependencyEntry {
            service: dependency.service.as_ref().map(Into::into),
            app: dependency.app.clone(),
            clients: dependency.clients,
        })
        .collect()
}

/// `GET /roster/v1/losses`: the services that lost instances, the worst first. Those with a common
/// cause are one incident.
pub(crate) async fn losses(context: &Context, _: NoInput) -> ApiResult<IncidentList> {
    let report = context
        .api
        .losses(&context.principal, context.language())
        .await?;
    let wall_now = context.api.connections.runtime().clock().now().wall;

    let mut incidents = Vec::new();
    for incident in &report.incidents {
        let mut services = Vec::new();
        for ServiceLoss {
            loss, dependencies, ..
        } in &incident.services
        {
            let wall_time_of_loss = report.clock(loss, wall_now);
            services.push(AffectedService {
                service: (&*loss.service).into(),
                lost: loss.lost,
                left: loss.left,
                outage: loss.is_outage,
                at: wall_time_of_loss,
                subscribers: dependencies.subscribers,
                callers: dependency_entries(&dependencies.callers),
            });
        }

        let (cause, host) = match &incident.cause {
            None => (None, None),
            Some(CommonCause::Node(_)) => (Some(IncidentCause::Node), None),
            Some(CommonCause::Zone(_)) => (Some(IncidentCause::Zone), None),
            Some(CommonCause::Host(host)) => (Some(IncidentCause::Host), Some(host.clone())),
        };
        incidents.push(LossIncident {
            text: report.describe(incident),
            cause,
            host,
            services,
        });
    }

    Ok(IncidentList {
        incidents,
        silent_nodes: report.silent,
    })
}

/// `GET /roster/v1/services/dependencies?namespace=&group=&service=`: who calls a service and what
/// it calls, judging by subscriptions.
pub(crate) async fn dependencies(
    context: &Context,
    params: ServiceParams,
) -> ApiResult<DependencyList> {
    let service = resolve::known_service(context, &params.service).await?;
    let (dependencies, silent_nodes) = context
        .api
        .dependencies(&context.principal, service)
        .await?;

    Ok(DependencyList {
        subscribers: dependencies.subscribers,
        callers: dependency_entries(&dependencies.callers),
        callees: dependency_entries(&dependencies.callees),
        silent_nodes,
    })
}

/// The period of a trend in milliseconds, from the parameter `within`. The default is an hour.
/// Fails for 0, and for more than a day.
fn parse_period(within: &QueryNumber<Millis>) -> ApiResult<Millis> {
    let period = within.parse()?.unwrap_or(HOUR);
    if !(1..=LONGEST_PERIOD).contains(&period) {
        return Err(ApiError::out_of_range("within", 1, LONGEST_PERIOD));
    }
    Ok(period)
}

/// `GET /roster/v1/services/trend?namespace=&group=&service=&within=`: the numbers of all and of
/// healthy instances over time. Each point is valid until the next one.
pub(crate) async fn service_trend(
    context: &Context,
    params: ServiceTrendParams,
) -> ApiResult<ServiceTrendReport> {
    let service = resolve::known_service(context, &params.service).await?;
    let within = parse_period(&params.within)?;
    let trend = context
        .api
        .service_trend(&context.principal, &service, within, context.language());
    let ServiceTrend { counts, marks } = trend.await?;

    let points = counts.iter().map(|count| ServiceTrendPoint {
        at: count.at,
        instances: count.instances,
        healthy: count.healthy,
    });
    let marks = marks.into_iter().map(|(at, text)| TrendMark { at, text });
    Ok(ServiceTrendReport {
        points: points.collect(),
        marks: marks.collect(),
    })
}

/// `GET /roster/v1/cluster/trend?within=`: instances, connections and push delays over time. The
/// delays are milliseconds, and null without pushes.
pub(crate) async fn cluster_trend(
    context: &Context,
    params: ClusterTrendParams,
) -> ApiResult<ClusterTrendReport> {
    let within = parse_period(&params.within)?;
    let (samples, silent) = context.api.cluster_trend(within).await;

    let points = samples.iter().map(|sample| ClusterTrendPoint {
        at: sample.at,
        instances: sample.instances,
        connections: sample.connections,
        mean_push: sample.push_millis.checked_div(sample.pushes),
        slowest_push: (sample.pushes > 0).then_some(sample.slowest_push),
    });
    Ok(ClusterTrendReport {
        points: points.collect(),
        silent_nodes: silent,
    })
}
