//! The callers and the callees of a service, as a graph and as a table.

use serde::Deserialize;

use crate::{clients::ServiceLink, texts::Texts};

/// The most boxes on each side of the graph. The table has all.
const DRAWN: usize = 10;
/// The height of a box with its margin, in pixels.
const ROW: usize = 40;
/// The most characters in a box.
const LABEL: usize = 26;

/// Who calls whom, as the API returns it.
#[derive(Deserialize)]
pub(super) struct DependencyListView {
    pub(super) callers: Vec<DependencyRow>,
    pub(super) callees: Vec<DependencyRow>,
}

#[derive(Deserialize)]
pub(super) struct DependencyRow {
    service: Option<ServiceLink>,
    app: String,
    pub(super) clients: u64,
}

impl DependencyRow {
    /// The name of the caller or callee: its service, or else its application.
    pub(super) fn name(&self) -> &str {
        self.service.as_ref().map_or(&self.app, |service| &service.name)
    }

    /// The console URL of this caller's or callee's service. `None` for a caller that registers no service.
    pub(super) fn href(&self) -> Option<String> {
        self.service.as_ref().map(ServiceLink::href)
    }
}

impl DependencyListView {
    /// The callers and then the callees, each list with the text that names its direction in the table, such as "calls
    /// this service".
    pub(super) fn sides(&self, text: &Texts) -> [(&[DependencyRow], &'static str); 2] {
        [(&self.callers, text.calls_it), (&self.callees, text.callee)]
    }

    /// The height of the graph, in pixels.
    pub(super) fn height(&self) -> usize {
        ROW * self.callers.len().max(self.callees.len()).clamp(1, DRAWN)
    }

    /// The first [`DRAWN`] callers and callees, each with the position of its box in the graph: the x of its left edge
    /// and the y of its middle, in pixels.
    pub(super) fn boxes(&self) -> impl Iterator<Item = (&DependencyRow, usize, usize)> {
        [(&self.callers, 1), (&self.callees, 599)].into_iter().flat_map(|(side, left)| {
            let top = (self.height() + ROW - ROW * side.len().min(DRAWN)) / 2;
            side.iter().take(DRAWN).enumerate().map(move |(place, one)| (one, left, top + ROW * place))
        })
    }

    /// Shortens a name to fit into a box. Cuts off the beginning, because the end tells names apart.
    pub(super) fn label(&self, name: &str) -> String {
        match name.chars().count().checked_sub(LABEL) {
            Some(extra @ 1..) => std::iter::once('…').chain(name.chars().skip(extra + 1)).collect(),
            _ => name.to_owned(),
        }
    }
}
