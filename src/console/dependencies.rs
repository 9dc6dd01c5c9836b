//! The callers and the callees of a service, as a graph and as a table.

use roster_schema::{DependencyEntry, DependencyList};

use crate::links;

/// The most boxes on each side of the graph. The table has all.
const DRAWN: usize = 10;
/// The height of a box with its margin, in pixels.
const ROW: usize = 40;
/// The most characters in a box.
const LABEL: usize = 26;

/// The name of a caller or a callee: its service, or else its application.
pub(super) fn name(entry: &DependencyEntry) -> &str {
    entry
        .service
        .as_ref()
        .map_or(&entry.app, |service| &service.name)
}

/// The page of a caller's or a callee's service. `None` for a caller that registers no service.
pub(super) fn href(entry: &DependencyEntry) -> Option<String> {
    entry.service.as_ref().map(links::service)
}

/// The layout of the graph: callers on the left, the service in the middle, and callees on the
/// right.
pub(super) struct DependencyGraph {
    pub(super) callers: Vec<DependencyEntry>,
    pub(super) callees: Vec<DependencyEntry>,
}

impl DependencyGraph {
    pub(super) fn new(
        DependencyList {
            callers, callees, ..
        }: DependencyList,
    ) -> Self {
        Self { callers, callees }
    }

    /// The height of the graph, in pixels.
    pub(super) fn height(&self) -> usize {
        ROW * self.callers.len().max(self.callees.len()).clamp(1, DRAWN)
    }

    /// The first [`DRAWN`] callers and callees, each with the position of its box in the graph: the
    /// x of its left edge and the y of its middle, in pixels.
    pub(super) fn boxes(&self) -> impl Iterator<Item = (&DependencyEntry, usize, usize)> {
        [(&self.callers, 1), (&self.callees, 599)]
            .into_iter()
            .flat_map(|(side, left)| {
                let top = (self.height() + ROW - ROW * side.len().min(DRAWN)) / 2;
                side.iter()
                    .take(DRAWN)
                    .enumerate()
                    .map(move |(place, one)| (one, left, top + ROW * place))
            })
    }

    /// Shortens a name to fit into a box. Cuts off the beginning, because the end tells names
    /// apart.
    pub(super) fn label(&self, name: &str) -> String {
        match name.chars().count().checked_sub(LABEL) {
            Some(extra @ 1..) => std::iter::once('…')
                .chain(name.chars().skip(extra + 1))
                .collect(),
            _ => name.to_owned(),
        }
    }
}
