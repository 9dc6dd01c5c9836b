//! The callers and the callees of a service, as a graph and as a table.

use roster_schema::{DependencyEntry, DependencyList};

use crate::links;

/// The most boxes on each side of the graph. The table has all.
const DRAWN: usize = 10;
/// The height of a box with its margin, in pixels.
const ROW: usize = 40;
/// The most characters in a box.
const LABEL: usize = 26;

/// The page of a caller's or a callee's service, or the list of all services of its application.
/// `None` for a caller that registers no service.
pub(super) fn href(entry: &DependencyEntry) -> Option<String> {
    let service = entry.service.as_ref()?;
    if entry.app.is_empty() {
        Some(links::service(service))
    } else {
        Some(links::application(&service.namespace, &entry.app))
    }
}

/// The layout of the graph: callers on the left, the service in the middle, and callees on the
/// right.
pub(super) struct DependencyGraph {
    pub(super) list: DependencyList,
}

impl DependencyGraph {
    /// The height of the graph, in pixels.
    pub(super) fn height(&self) -> usize {
        ROW * self
            .list
            .callers
            .len()
            .max(self.list.callees.len())
            .clamp(1, DRAWN)
    }

    /// The first [`DRAWN`] callers and callees, each with the position of its box in the graph: the
    /// x of its left edge and the y of its middle, in pixels.
    pub(super) fn boxes(&self) -> impl Iterator<Item = (&DependencyEntry, usize, usize)> {
        [(&self.list.callers, 1), (&self.list.callees, 599)]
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
        // All interfaces of Dubbo have this prefix, and most have no version and no group.
        let name = name.trim_start_matches("providers:").trim_end_matches(':');
        match name.chars().count().checked_sub(LABEL) {
            Some(extra @ 1..) => std::iter::once('…')
                .chain(name.chars().skip(extra + 1))
                .collect(),
            _ => name.to_owned(),
        }
    }
}
