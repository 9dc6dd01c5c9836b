//! Graphs over time. The page has their numbers in a table, which is the text alternative. `assets/charts.js` draws
//! from it.

use roster_model::Millis;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    frame::{moment, url},
    service::ServiceNames,
    visit::{PageError, Visit},
};

/// A trend, as the API returns it.
#[derive(Deserialize)]
struct TrendView {
    points: Vec<Value>,
    #[serde(default)]
    marks: Vec<ChartMark>,
}

/// A change by a person.
#[derive(Clone, Deserialize)]
pub(super) struct ChartMark {
    at: Millis,
    pub(super) text: String,
}

/// One graph.
pub(super) struct Chart {
    pub(super) title: &'static str,
    pub(super) series: Vec<&'static str>,
    /// A time, and the value of each series.
    pub(super) rows: Vec<(String, Vec<Option<u64>>)>,
    pub(super) marks: Vec<ChartMark>,
}

/// The graphs of a page.
pub(super) struct Charts {
    pub(super) all: Vec<Chart>,
    /// Whether they show the last day. Otherwise they show the last hour.
    pub(super) is_day: bool,
    /// This page with the other period.
    pub(super) other: String,
}

impl ChartMark {
    /// The time of the change, formatted for the page.
    pub(super) fn moment(&self) -> String {
        moment(self.at)
    }
}

impl Chart {
    /// Builds a graph from a trend. `series` has the label of each line, and the JSON member of the points with its
    /// values.
    fn new(title: &'static str, TrendView { points, marks }: &TrendView, series: &[(&'static str, &str)]) -> Self {
        let row = |point: &Value| {
            let values = series.iter().map(|(_, member)| point[member].as_u64()).collect();
            (moment(point["at"].as_u64().unwrap_or_default()), values)
        };
        let rows = points.iter().map(row).collect();
        let series = series.iter().map(|(label, _)| *label).collect();
        Self { title, series, rows, marks: marks.clone() }
    }

    /// For each series with values: its label, and its lowest, highest and last value. Series without any value are
    /// left out.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (&str, [u64; 3])> {
        self.series.iter().enumerate().filter_map(|(place, label)| {
            let values = || self.rows.iter().filter_map(move |(_, values)| values[place]);
            Some((*label, [values().min()?, values().max()?, values().next_back()?]))
        })
    }
}

impl Charts {
    /// Reads the trend of the last hour or day from the path `api`, and builds its graphs with `charts`. `page` is the
    /// path for the link to the other period. None if the flight recorder is off.
    async fn read(
        visit: &Visit,
        page: &str,
        api: &str,
        query: &[(&str, &str)],
        charts: impl FnOnce(&TrendView) -> Vec<Chart>,
    ) -> Result<Option<Self>, PageError> {
        let is_day = visit.param("period") == "day";
        let within = [("within", if is_day { "86400000" } else { "3600000" })];
        let trend = visit.ask_if_recorded(api, query.iter().copied().chain(within)).await?;
        let other = url(page, query.iter().copied().chain([("period", if is_day { "" } else { "day" })]));
        Ok(trend.map(|trend| Self { all: charts(&trend), is_day, other }))
    }

    /// The graph of all and of healthy instances of a service. None if the flight recorder is off.
    pub(super) async fn of_service(visit: &Visit, names: &ServiceNames<'_>) -> Result<Option<Self>, PageError> {
        let text = visit.text;
        let series = [(text.total, "instances"), (text.healthy, "healthy")];
        Self::read(visit, "/console/service", "/roster/v1/services/trend", &names.query(), |trend| {
            vec![Chart::new(text.instances, trend, &series)]
        })
        .await
    }

    /// The graphs of the overview: instances, connections and push latency. None if the flight recorder is off.
    pub(super) async fn of_cluster(visit: &Visit) -> Result<Option<Self>, PageError> {
        let text = visit.text;
        let charts = |trend: &TrendView| {
            vec![
                Chart::new(text.instances, trend, &[(text.instances, "instances")]),
                Chart::new(text.connections, trend, &[(text.connections, "connections")]),
                Chart::new(text.push_latency, trend, &[(text.slowest, "slowestPush"), (text.mean, "meanPush")]),
            ]
        };
        Self::read(visit, super::ROOT, "/roster/v1/cluster/trend", &[], charts).await
    }
}
