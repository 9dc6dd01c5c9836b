//! Selects clusters of a service.

use compact_str::CompactString;

use crate::{ParamError, limits};

/// Sorted cluster names. Empty for all clusters. So `b,a` and `a,b,` are equal and share one
/// encoded list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterFilter(Box<[CompactString]>);

impl ClusterFilter {
    /// Parses a comma-separated list. Ignores empty parts, as Nacos does.
    pub fn parse(list: &str) -> Self {
        let mut names: Vec<CompactString> = list
            .split(',')
            .filter(|name| !name.is_empty())
            .map(Into::into)
            .collect();
        names.sort_unstable();
        names.dedup();
        Self(names.into())
    }

    /// Fails if a comma-separated list of clusters has more than `limits::CLUSTERS` bytes.
    /// Subscriptions keep the list in memory.
    pub fn check_length(list: &str) -> Result<(), ParamError> {
        if list.len() > limits::CLUSTERS {
            Err(ParamError::Length("clusters", limits::CLUSTERS))
        } else {
            Ok(())
        }
    }

    /// The approximate heap memory of the cluster names, which counts against memory limits.
    pub fn bytes(&self) -> usize {
        self.0
            .iter()
            .map(|name| size_of_val(name) + name.len())
            .sum()
    }

    /// Whether the filter selects `cluster`. An empty filter selects all.
    pub fn matches(&self, cluster: &str) -> bool {
        self.0.is_empty()
            || self
                .0
                .binary_search_by(|name| name.as_str().cmp(cluster))
                .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_wish_are_equal() {
        assert_eq!(ClusterFilter::parse("b,a"), ClusterFilter::parse("a,,b,a,"));
        assert_eq!(ClusterFilter::parse(","), ClusterFilter::default());
    }

    #[test]
    fn matches_named_clusters_only_and_all_when_none_is_named() {
        let filter = ClusterFilter::parse("c2,c1");
        assert!(
            filter.matches("c1")
                && filter.matches("c2")
                && !filter.matches("c")
                && !filter.matches("DEFAULT")
        );
        assert!(ClusterFilter::default().matches("anything"));
    }
}
