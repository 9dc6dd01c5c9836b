//! Finds subscribers that have not acknowledged a change of a service yet.

use std::ops::Bound;

use crate::{
    engine::{
        push::PushEngine,
        registry::{ClientNo, ServiceNo, Topic},
    },
    model::{HybridTime, Tick},
};

impl PushEngine {
    /// Looks at the next subscribers of a service after `after`, `most` of them. Returns those with a connection whose last list is
    /// not newer than revision `before`. If a push is on its way to one, its time says since when. The last value is where to go
    /// on. None at the end.
    pub(crate) fn unacked(
        &self,
        service: ServiceNo,
        before: HybridTime,
        after: Option<ClientNo>,
        most: usize,
    ) -> (Vec<(ClientNo, Option<Tick>)>, Option<ClientNo>) {
        let topic = Topic::Service(service);
        let start = after.map_or(Bound::Included((topic, ClientNo::FIRST)), |after| Bound::Excluded((topic, after)));
        let deliveries = self.deliveries.range((start, Bound::Included((topic, ClientNo::LAST))));
        let (mut late, mut last, mut count) = (Vec::new(), None, 0);
        for ((_, client), delivery) in deliveries.take(most) {
            (last, count) = (Some(*client), count + 1);
            if !delivery.retry.is_udp() && delivery.has <= before {
                late.push((*client, delivery.in_flight.as_ref().map(|push| push.since)));
            }
        }
        (late, last.filter(|_| count == most))
    }
}
