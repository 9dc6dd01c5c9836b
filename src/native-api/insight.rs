//! Losses, dependencies and trends: what broke, whom it hurts, and how it developed.

use futures_util::future::try_join;
use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::Millis;
use roster_ops::trend::{LONGEST_PERIOD, ServiceTrend};
use roster_schema::{
    ClusterTrendParams, ClusterTrendPoint, ClusterTrendReport, DependencyList, IncidentList,
    LossParams, QueryNumber, ServiceParams, ServiceTrendParams, ServiceTrendPoint,
    ServiceTrendReport, TrendMark,
};

use crate::{resolve, search::may_list};

/// By default, a trend covers this time until now.
const HOUR: Millis = 3_600_000;

/// `GET /roster/v1/losses?namespace=`: the services that lost instances, the worst first. Those
/// with a common cause or application are one incident.
pub(crate) async fn losses(context: &Context, params: LossParams) -> ApiResult<IncidentList> {
    let wanted = params.namespace.non_empty().unwrap_or("*");
    let namespace = resolve::namespace_or_all(context, wanted).await?;
    let losses =
        context
            .api
            .losses()
            .report(&context.principal, namespace.as_deref(), context.language());
    Ok(losses.await?)
}

/// `GET /roster/v1/services/dependencies?namespace=&group=&service=`: who calls a service and what
/// it calls, judging by subscriptions, and which configs its hosts listen to.
pub(crate) async fn dependencies(
    context: &Context,
    params: ServiceParams,
) -> ApiResult<DependencyList> {
    let service = resolve::known_service(context, &params.service).await?;
    let (api, principal) = (&context.api, &context.principal);
    let ((dependencies, mut missing), listened) = try_join(
        api.dependencies(principal, &service),
        api.configs().of_service(principal, &service),
    )
    .await?;
    for node in listened.unresponsive_nodes {
        if !missing.silent.contains(&node) {
            missing.silent.push(node);
        }
    }

    Ok(DependencyList {
        subscriber_count: dependencies.subscribers,
        callers: dependencies.callers,
        callees: dependencies.callees,
        configs: listened.configs,
        configs_truncated: listened.is_truncated,
        filtered_by_permissions: dependencies.is_filtered,
        truncated: dependencies.is_cut,
        unresponsive_nodes: missing.silent,
        down_nodes: missing.down,
    })
}

/// The period of a trend in milliseconds, from the parameter `withinMillis`. The default is an
/// hour. Fails for 0, and for more than a day.
fn parse_period(within: &QueryNumber<Millis>) -> ApiResult<Millis> {
    let period = within.parse()?.unwrap_or(HOUR);
    if !(1..=LONGEST_PERIOD).contains(&period) {
        return Err(ApiError::out_of_range("withinMillis", 1, LONGEST_PERIOD));
    }
    Ok(period)
}

/// `GET /roster/v1/services/trend?namespace=&group=&service=&withinMillis=`: the numbers of all and
/// of healthy instances over time. Each point is valid until the next one.
pub(crate) async fn service_trend(
    context: &Context,
    params: ServiceTrendParams,
) -> ApiResult<ServiceTrendReport> {
    let service = resolve::known_service(context, &params.service).await?;
    let within = parse_period(&params.within_millis)?;
    let trend = context
        .api
        .service_trend(&context.principal, &service, within, context.language());
    let ServiceTrend { counts, marks } = trend.await?;

    let points = counts.iter().map(|count| ServiceTrendPoint {
        at: count.at,
        instance_count: count.instances,
        healthy_count: count.healthy,
    });
    let marks = marks
        .into_iter()
        .map(|(at, message)| TrendMark { at, message });
    Ok(ServiceTrendReport {
        points: points.collect(),
        marks: marks.collect(),
    })
}

/// `GET /roster/v1/cluster/trend?withinMillis=`: instances, connections and push delays over time.
/// The delays are milliseconds, and null without pushes.
pub(crate) async fn cluster_trend(
    context: &Context,
    params: ClusterTrendParams,
) -> ApiResult<ClusterTrendReport> {
    let within = parse_period(&params.within_millis)?;
    let namespaces = counted_namespaces(context, &params.namespace).await?;
    let shows_instances = namespaces.as_ref().is_none_or(|ids| !ids.is_empty());
    let trend = context
        .api
        .cluster_trend(within, namespaces.unwrap_or_default());
    let (samples, missing) = trend.await;

    let points = samples.iter().map(|sample| ClusterTrendPoint {
        at: sample.at,
        instance_count: (shows_instances && !sample.instances_unknown).then_some(sample.instances),
        connections: sample.connections,
        mean_push_millis: sample.push_millis.checked_div(sample.pushes),
        max_push_millis: (sample.pushes > 0).then_some(sample.slowest_push),
    });
    Ok(ClusterTrendReport {
        points: points.collect(),
        unresponsive_nodes: missing.silent,
        down_nodes: missing.down,
    })
}

/// The namespaces whose instances a trend counts: the same as in the totals of a search for
/// services. `None` for all.
async fn counted_namespaces(context: &Context, wanted: &str) -> ApiResult<Option<Vec<String>>> {
    if wanted.is_empty() {
        return Ok(None);
    }

    let mut namespaces = match resolve::namespace_or_all(context, wanted).await? {
        Some(namespace) => vec![namespace.into()],
        None if may_list(&context.principal, "*") => return Ok(None),
        None => context.api.sampled_namespaces(),
    };
    namespaces.retain(|namespace| may_list(&context.principal, namespace));
    Ok(Some(namespaces))
}
