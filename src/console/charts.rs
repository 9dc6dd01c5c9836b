//! Graphs over time. The page has their numbers in a table, which is the text alternative.
//! `assets/charts.js` draws from it.

use compact_str::CompactString;
use roster_model::Millis;
use roster_schema::{
    ClusterTrendParams, ErrorCode, ServiceName, ServiceTrendParams, TrendMark, endpoints,
};

use crate::{
    links::{service_query, url},
    page_context::{PageContext, PageError, none_if},
    widgets::{Label, Texts},
};

const HOUR: Millis = 3_600_000;
const DAY: Millis = 24 * HOUR;

/// One graph.
pub(super) struct Chart {
    pub(super) title: Label,
    /// Whether it counts all namespaces, whichever the page is about.
    pub(super) is_cluster_wide: bool,
    /// The label of each line.
    pub(super) series: Vec<Label>,
    /// A time, and the value of each series.
    pub(super) rows: Vec<(Millis, Vec<Option<u64>>)>,
    /// The changes by people.
    pub(super) marks: Vec<TrendMark>,
}

/// The graphs of a page.
pub(super) struct Charts {
    pub(super) all: Vec<Chart>,
    /// Whether they show the last day. Otherwise they show the last hour.
    pub(super) is_day: bool,
    /// This page with the other period.
    pub(super) other: String,
    /// The nodes whose numbers are not included. `None` for the graph of a service.
    pub(super) missing_nodes: Option<Vec<CompactString>>,
}

impl Chart {
    /// A graph without values.
    fn new(title: Label, series: Vec<Label>) -> Self {
        Self {
            title,
            is_cluster_wide: false,
            series,
            rows: Vec::new(),
            marks: Vec::new(),
        }
    }

    /// For each series with values: its label, and its lowest, highest and last value. Series
    /// without any value are left out.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (&Label, [u64; 3])> {
        self.series.iter().enumerate().filter_map(|(place, label)| {
            let values = || {
                self.rows
                    .iter()
                    .filter_map(move |(_, values)| values[place])
            };
            Some((
                label,
                [values().min()?, values().max()?, values().next_back()?],
            ))
        })
    }
}

/// The period that the visitor has chosen for the graphs.
fn chosen_period(context: &PageContext) -> Millis {
    if context.param("period") == "day" {
        DAY
    } else {
        HOUR
    }
}

impl Charts {
    /// Adds the link to the other period to the graphs of the page with this `path` and `query`.
    fn new(context: &PageContext, path: &str, query: &[(&str, &str)], charts: Vec<Chart>) -> Self {
        let is_day = chosen_period(context) == DAY;
        let mut other_query = query.to_vec();
        if !is_day {
            other_query.push(("period", "day"));
        }

        Self {
            all: charts,
            is_day,
            missing_nodes: None,
            other: url(path, other_query),
        }
    }

    /// The graph of all and of healthy instances of a service. None if the flight recorder is off.
    pub(super) async fn read_for_service(
        context: &PageContext,
        service: &ServiceName,
    ) -> Result<Option<Self>, PageError> {
        let params = ServiceTrendParams {
            service: service.reference(),
            within_millis: chosen_period(context).into(),
        };
        let trend = context.ask(endpoints::GET_SERVICE_TREND, &params).await;
        let Some(trend) = none_if(ErrorCode::RecorderOff, trend)? else {
            return Ok(None);
        };

        let series = vec![context.t("total"), context.t("healthy")];
        let mut chart = Chart::new(context.t("instances"), series);
        chart.marks = trend.marks;
        for point in trend.points {
            let values = vec![
                Some(point.instance_count as u64),
                Some(point.healthy_count as u64),
            ];
            chart.rows.push((point.at, values));
        }

        let query = service_query(service);
        let charts = Self::new(context, "/console/service", &query, vec![chart]);
        Ok(Some(charts))
    }

    /// The graphs of the overview: connections, push latency, and the instances that its tile
    /// counts. None if the flight recorder is off.
    pub(super) async fn read_for_cluster(context: &PageContext) -> Result<Option<Self>, PageError> {
        let params = ClusterTrendParams {
            namespace: context.namespace().into(),
            within_millis: chosen_period(context).into(),
        };
        let trend = context.ask(endpoints::GET_CLUSTER_TREND, &params).await;
        let Some(trend) = none_if(ErrorCode::RecorderOff, trend)? else {
            return Ok(None);
        };

        let mut instances = Chart::new(context.t("instances"), vec![context.t("instances")]);
        let mut connections = Chart::new(context.t("connections"), vec![context.t("connections")]);
        let mut latency = Chart::new(
            context.t("push-latency"),
            vec![context.t("slowest"), context.t("mean")],
        );
        for point in trend.points {
            let at = point.at;
            instances.rows.push((at, vec![point.instance_count]));
            connections.rows.push((at, vec![Some(point.connections)]));
            latency
                .rows
                .push((at, vec![point.max_push_millis, point.mean_push_millis]));
        }

        let has_instances = instances.ranges().next().is_some();
        let mut charts = Vec::from_iter(has_instances.then_some(instances));
        charts.extend([connections, latency].map(|chart| Chart {
            is_cluster_wide: true,
            ..chart
        }));
        let query = [("namespace", context.param("namespace"))];
        Ok(Some(Self {
            missing_nodes: Some([trend.unresponsive_nodes, trend.down_nodes].concat()),
            ..Self::new(context, super::ROOT, &query, charts)
        }))
    }
}
