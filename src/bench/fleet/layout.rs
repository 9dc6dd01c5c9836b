//! Which client of the fleet publishes which service, and to which it subscribes. It is the same in
//! each run.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The services of one client. Service 0 is the largest and the most popular one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClientRole {
    pub(super) publishes: usize,
    pub(super) subscribes: BTreeSet<usize>,
}

/// Assigns each client the service that it publishes and the services that it subscribes to, the
/// same in each run. Sizes and popularity follow Zipf's law with the exponent 0.5. `subscriptions`
/// must be at most `services`.
pub(super) fn roles(clients: usize, services: usize, subscriptions: usize) -> Vec<ClientRole> {
    let mut total = 0.0;
    let mut add = |rank: usize| {
        total += (rank as f64).sqrt().recip();
        total
    };
    let bounds: Vec<f64> = (1..=services).map(&mut add).collect();
    let service_at = |share: f64| {
        bounds
            .partition_point(|bound| *bound <= share * total)
            .min(services - 1)
    };
    let mut random = fastrand::Rng::with_seed(1);
    let role = |client: usize| {
        let mut subscribes = BTreeSet::new();
        while subscribes.len() < subscriptions {
            subscribes.insert(service_at(random.f64()));
        }
        ClientRole {
            publishes: service_at(client as f64 / clients as f64),
            subscribes,
        }
    };
    let mut all: Vec<ClientRole> = (0..clients).map(role).collect();
    random.shuffle(&mut all);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_service_is_the_largest_and_the_most_popular() {
        let all = roles(15_000, 1_500, 10);
        let size = |service| all.iter().filter(|role| role.publishes == service).count();
        let subscribers = |service| {
            all.iter()
                .filter(|role| role.subscribes.contains(&service))
                .count()
        };
        assert_eq!([size(0), size(99), size(1_499)], [198, 20, 5]);
        assert!(subscribers(0) > 1_500 && subscribers(1_499) < 100);
        assert!(all.iter().all(|role| role.subscribes.len() == 10));
    }
}
