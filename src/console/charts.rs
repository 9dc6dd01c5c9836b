//! Graphs over time. The page has their numbers in a table, which is the text alternative.
//! `assets/charts.js` draws from it.

use roster_model::Millis;
use roster_schema::{
    ClusterTrendPoint, ClusterTrendReport, ErrorCode, ServiceName, ServiceTrendReport, TrendMark,
};
use serde::de::DeserializeOwned;

use crate::{
    links::{service_query, url},
    visit::{PageError, Visit},
    widgets::{Label, Texts},
};

/// One graph.
pub(super) struct Chart {
    pub(super) title: Label,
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
}

impl Chart {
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

impl Charts {
    /// Reads the trend of the last hour or day from the path `api`, and builds its graphs with
    /// `charts`. `page` is the path for the link to the other period. None if the flight recorder
    /// is off.
    async fn read<T: DeserializeOwned>(
        visit: &Visit,
        page: &str,
        api: &str,
        query: &[(&str, &str)],
        charts: impl FnOnce(T) -> Vec<Chart>,
    ) -> Result<Option<Self>, PageError> {
        let is_day = visit.param("period") == "day";
        let within = [("within", if is_day { "86400000" } else { "3600000" })];
        let trend = visit
            .ask_unless(
                ErrorCode::RecorderOff,
                api,
                query.iter().copied().chain(within),
            )
            .await?;
        let other = url(
            page,
            query
                .iter()
                .copied()
                .chain([("period", if is_day { "" } else { "day" })]),
        );
        Ok(trend.map(|trend| Self {
            all: charts(trend),
            is_day,
            other,
        }))
    }

    /// The graph of all and of healthy instances of a service. None if the flight recorder is off.
    pub(super) async fn of_service(
        visit: &Visit,
        service: &ServiceName,
    ) -> Result<Option<Self>, PageError> {
        let charts = |ServiceTrendReport { points, marks }| {
            let rows = points.iter().map(|one| {
                (
                    one.at,
                    vec![Some(one.instances as u64), Some(one.healthy as u64)],
                )
            });
            let series = vec![visit.t("total"), visit.t("healthy")];
            vec![Chart {
                title: visit.t("instances"),
                series,
                rows: rows.collect(),
                marks,
            }]
        };
        Self::read(
            visit,
            "/console/service",
            "/roster/v1/services/trend",
            &service_query(service),
            charts,
        )
        .await
    }

    /// The graphs of the overview: instances, connections and push latency. None if the flight
    /// recorder is off.
    pub(super) async fn of_cluster(visit: &Visit) -> Result<Option<Self>, PageError> {
        let charts = |trend: ClusterTrendReport| {
            let chart = |title, series, values: fn(&ClusterTrendPoint) -> Vec<Option<u64>>| {
                let rows = trend
                    .points
                    .iter()
                    .map(|point| (point.at, values(point)))
                    .collect();
                Chart {
                    title,
                    series,
                    rows,
                    marks: Vec::new(),
                }
            };
            let latencies = vec![visit.t("slowest"), visit.t("mean")];
            vec![
                chart(visit.t("instances"), vec![visit.t("instances")], |point| {
                    vec![Some(point.instances)]
                }),
                chart(
                    visit.t("connections"),
                    vec![visit.t("connections")],
                    |point| vec![Some(point.connections)],
                ),
                chart(visit.t("push-latency"), latencies, |point| {
                    vec![point.slowest_push, point.mean_push]
                }),
            ]
        };
        Self::read(visit, super::ROOT, "/roster/v1/cluster/trend", &[], charts).await
    }
}
