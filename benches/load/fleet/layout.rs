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
    let popularity = Zipf::new(services);
    let mut random = fastrand::Rng::with_seed(1);

    let mut roles = Vec::with_capacity(clients);
    for client in 0..clients {
        let mut subscribes = BTreeSet::new();
        while subscribes.len() < subscriptions {
            subscribes.insert(popularity.service_at(random.f64()));
        }
        // Even steps instead of random ones give the services their exact sizes.
        let publishes = popularity.service_at(client as f64 / clients as f64);
        roles.push(ClientRole {
            publishes,
            subscribes,
        });
    }

    // So far the publishers of each service are next to each other.
    random.shuffle(&mut roles);
    roles
}

/// A distribution over the services, in which the one of rank `n` has the weight `1 / sqrt(n)`.
struct Zipf {
    /// For each service, the sum of the weights up to and including it.
    bounds: Vec<f64>,
    total: f64,
}

impl Zipf {
    fn new(services: usize) -> Self {
        let mut bounds = Vec::with_capacity(services);
        let mut total = 0.0;
        for rank in 1..=services {
            total += (rank as f64).sqrt().recip();
            bounds.push(total);
        }
        Self { bounds, total }
    }

    /// The service at a quantile between 0 and 1.
    fn service_at(&self, quantile: f64) -> usize {
        let weight = quantile * self.total;
        let service = self.bounds.partition_point(|bound| *bound <= weight);
        service.min(self.bounds.len() - 1)
    }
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
