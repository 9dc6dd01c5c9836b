//! Spreads instances evenly over connections and services. A connection publishes to a service once: a single instance, or
//! several as a batch.

use std::collections::BTreeMap;

/// For each connection, the number of instances by service.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InstanceDistribution(Vec<BTreeMap<usize, usize>>);

impl InstanceDistribution {
    /// Instance k belongs to service k modulo `services`. Each connection gets the next `per_connection` instances.
    pub(crate) fn new(connections: usize, per_connection: usize, services: usize) -> Self {
        let share = |connection: usize| {
            let mut share = BTreeMap::new();
            for number in connection * per_connection..(connection + 1) * per_connection {
                *share.entry(number % services).or_insert(0) += 1;
            }
            share
        };
        Self((0..connections).map(share).collect())
    }

    pub(crate) fn of(&self, connection: usize) -> &BTreeMap<usize, usize> {
        &self.0[connection]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_equal_on_both_sides() {
        let spread = InstanceDistribution::new(20, 100, 200);
        let mut by_service = BTreeMap::new();
        for connection in 0..20 {
            assert_eq!(spread.of(connection).values().sum::<usize>(), 100);
            assert!(spread.of(connection).values().all(|count| *count == 1));
            for (service, count) in spread.of(connection) {
                *by_service.entry(*service).or_insert(0) += count;
            }
        }
        assert_eq!(by_service.len(), 200);
        assert!(by_service.values().all(|count| *count == 10));
    }

    #[test]
    fn a_small_number_of_services_makes_batches() {
        let spread = InstanceDistribution::new(2, 5, 2);
        assert_eq!(spread.of(0), &BTreeMap::from([(0, 3), (1, 2)]));
        assert_eq!(spread.of(1), &BTreeMap::from([(0, 2), (1, 3)]));
    }
}
