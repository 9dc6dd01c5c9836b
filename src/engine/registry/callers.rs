//! Counts the callers of a service at this node, now and in the last minutes.
//!
//! What kills the providers of a service often kills its callers too. Their subscriptions end at
//! once, while the instances may stay for a lease. So judging a loss needs the earlier count.

use std::collections::BTreeSet;

use roster_model::{Millis, Tick};

use crate::registry::{ClientNo, Service};

/// A program that polls counts as a caller for so long after its list has expired. APISIX polls
/// every 30 s.
const POLLING_MILLIS: Millis = 30_000;
const MINUTE: Millis = 60_000;
/// The running minute and two whole ones. That outlasts the default leases.
const REMEMBERED_MINUTES: usize = 3;

/// The subscribers of one service that are not its providers.
#[derive(Debug, Default)]
pub(super) struct CallerCount {
    current: u32,
    /// The subscribers that publish the service, or did so during their subscription. Providers of
    /// Dubbo and Spring Cloud subscribe to themselves, and deregister before they unsubscribe.
    providers: BTreeSet<ClientNo>,
    /// The minute in which the last caller left.
    last_minute: u64,
    /// The highest count before a caller left, for that minute and the earlier ones.
    peaks: [u32; REMEMBERED_MINUTES],
}

impl CallerCount {
    /// Counts a new subscriber.
    pub(super) fn add(&mut self, client: ClientNo, is_provider: bool) {
        if is_provider {
            self.providers.insert(client);
        } else {
            self.current += 1;
        }
    }

    /// Stops counting a subscriber, because it publishes the service.
    pub(super) fn mark_as_provider(&mut self, client: ClientNo) {
        if self.providers.insert(client) {
            self.current -= 1;
        }
    }

    /// Removes a subscriber, and remembers how many callers there were with it.
    pub(super) fn remove(&mut self, now: Tick, client: ClientNo) {
        if self.providers.remove(&client) {
            return;
        }

        self.peaks = self.peaks_at(now);
        self.last_minute = self.last_minute.max(now.0 / MINUTE);
        self.peaks[0] = self.peaks[0].max(self.current);
        self.current -= 1;
    }

    /// The peaks of the minute of `now` and of the earlier ones.
    fn peaks_at(&self, now: Tick) -> [u32; REMEMBERED_MINUTES] {
        let passed = (now.0 / MINUTE).saturating_sub(self.last_minute) as usize;
        std::array::from_fn(|age| age.checked_sub(passed).map_or(0, |index| self.peaks[index]))
    }

    /// The number of subscribers, including the providers.
    pub(super) fn subscribers(&self) -> usize {
        self.current as usize + self.providers.len()
    }
}

impl Service {
    /// Whether a program without a subscription has read the list lately, over HTTP, gRPC or DNS.
    pub fn is_polled(&self, now: Tick) -> bool {
        let until = self.read_until();
        until > Tick(0) && now < until + POLLING_MILLIS
    }

    /// The number of subscribers at this node, without the service's own providers.
    pub fn callers(&self) -> usize {
        self.caller_count.lock().current as usize
    }

    /// The highest value of [`Service::callers`] in the last two to three minutes. At least 1 if
    /// the service is polled.
    pub fn recent_callers(&self, now: Tick) -> usize {
        let count = self.caller_count.lock();
        let most = count
            .peaks_at(now)
            .into_iter()
            .fold(count.current, u32::max);
        (most as usize).max(usize::from(self.is_polled(now)))
    }
}
