//! Self-preservation: delays mass expiry, which more likely means a network fault than dead
//! instances.
//!
//! Self-preservation is off unless it is set. It never holds back what clients ask for themselves,
//! such as deregistrations and ended connections. What it holds back may go after
//! `limits::SELF_PRESERVATION_MILLIS`.

use roster_model::{Tick, limits};

use crate::{registry::ServiceNo, task::DelayedTasks};

/// Limits how much of each service may expire within a short time.
#[derive(Debug, Default)]
pub(super) struct SelfPreservation {
    /// The share of a service, in percent, that may expire within a window. None for no limit.
    share: Option<u8>,
    /// Due when the window may be over.
    windows: DelayedTasks<ServiceNo, Window>,
    /// How often a removal was held back.
    pub(super) held: u64,
}

/// What expires of one service within a short time.
#[derive(Clone, Copy, Debug)]
struct Window {
    since: Tick,
    /// Instances of the service when the window began.
    initial_instances: usize,
    /// Instances that expired since.
    expired_instances: usize,
    /// When self-preservation first held a removal back.
    first_held: Option<Tick>,
    /// When an expiry last exceeded the share.
    last_held: Option<Tick>,
}

impl Window {
    /// When the window closes. Each delayed removal extends it, so that the same instances cannot
    /// just expire in the next window.
    fn end(&self) -> Tick {
        self.last_held.unwrap_or(self.since) + limits::SELF_PRESERVATION_WINDOW_MILLIS
    }
}

impl SelfPreservation {
    /// Lets `share` percent of a service expire within one window. Further removals are held back,
    /// for up to `SELF_PRESERVATION_MILLIS`. `None` turns self-preservation off.
    pub(super) fn new(share: Option<u8>) -> Self {
        Self {
            share,
            ..Self::default()
        }
    }

    /// Whether `count` of the `total` instances of a service may expire now. If so, they are
    /// counted against the current window. Beyond the allowed share it is false and extends the
    /// window, until removals have been held back for [`limits::SELF_PRESERVATION_MILLIS`]. Always
    /// true if self-preservation is off.
    pub(super) fn allows(
        &mut self,
        now: Tick,
        service: ServiceNo,
        total: usize,
        count: usize,
    ) -> bool {
        let Some(share) = self.share else { return true };
        self.forget_expired(now);

        // The first expiry opens a window, and fixes the size that the percentage refers to.
        let has_open_window = self
            .windows
            .get(service)
            .is_some_and(|window| now < window.end());
        if !has_open_window {
            let window = Window {
                since: now,
                initial_instances: total,
                expired_instances: 0,
                first_held: None,
                last_held: None,
            };
            self.windows.add(service, window, window.end());
        }
        let window = self.windows.get_mut(service).expect("just added");

        let exceeds_share = (window.expired_instances + count) * 100
            > window.initial_instances * usize::from(share);
        if exceeds_share {
            // Removals are only delayed, because the instances may really be dead.
            let first_held = *window.first_held.get_or_insert(now);
            window.last_held = Some(now);
            if now.since(first_held) < limits::SELF_PRESERVATION_MILLIS {
                self.held += 1;
                return false;
            }
        }

        window.expired_instances += count;
        true
    }

    /// Checks up to two due windows, and drops those that have closed. So the table shrinks without
    /// a timer.
    fn forget_expired(&mut self, now: Tick) {
        for _ in 0..2 {
            let Some((service, window)) = self.windows.pop_due(now) else {
                return;
            };
            if window.end() > now {
                self.windows.add(service, window, window.end());
            }
        }
    }

    /// Forgets a removed service, whose number may be reused.
    pub(super) fn forget(&mut self, service: ServiceNo) {
        self.windows.remove(service);
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{ClientId, Published, ServiceKey};

    use super::*;
    use crate::{
        registry::{Registry, RegistryLimits},
        test_support::newest_publication,
    };

    fn service_in(registry: &mut Registry, name: &str) -> ServiceNo {
        let key = ServiceKey::new("", "", name).expect("legal");
        let publication = newest_publication(Published::One(Default::default()));
        registry
            .register(&ClientId::address("10.0.0.1", 1), &key, publication)
            .expect("not refused")
            .0
    }

    fn service() -> ServiceNo {
        service_in(
            &mut Registry::new(RegistryLimits {
                empty_service_expiry: 1,
                encodings: 1,
                client: 64 << 20,
                metadata: 64 << 10,
            }),
            "s",
        )
    }

    #[test]
    fn off_it_admits_everything() {
        let mut preservation = SelfPreservation::new(None);
        assert!(preservation.allows(Tick(0), service(), 10, 10));
    }

    #[test]
    fn more_than_the_share_waits_and_then_goes() {
        let mut preservation = SelfPreservation::new(Some(50));
        let service = service();
        for gone in 0..5 {
            assert!(
                preservation.allows(Tick(0), service, 10 - gone, 1),
                "instance {gone}"
            );
        }
        let tries = limits::SELF_PRESERVATION_MILLIS / limits::SELF_PRESERVATION_RETRY_MILLIS;
        for held in 0..tries {
            assert!(
                !preservation.allows(
                    Tick(held * limits::SELF_PRESERVATION_RETRY_MILLIS),
                    service,
                    5,
                    1
                ),
                "try {held}"
            );
        }
        assert!(preservation.allows(Tick(limits::SELF_PRESERVATION_MILLIS), service, 5, 1));
        assert_eq!(preservation.held, tries);
    }

    /// It was off for good once it had held something back: what came an hour later went at once.
    #[test]
    fn it_holds_again_after_it_held_once() {
        let mut preservation = SelfPreservation::new(Some(50));
        let service = service();
        let hour = |hours: u64| Tick(hours * 3_600_000);
        for hours in 0..3 {
            let allowed = (0..10)
                .filter(|gone| preservation.allows(hour(hours), service, 10 - gone, 1))
                .count();
            assert_eq!(allowed, 5, "after {hours} hours");
        }
    }

    #[test]
    fn it_forgets_services_whose_window_is_over() {
        let mut registry = Registry::new(RegistryLimits {
            empty_service_expiry: 1,
            encodings: 1,
            client: 64 << 20,
            metadata: 64 << 10,
        });
        let mut preservation = SelfPreservation::new(Some(50));
        for number in 0..1_000u64 {
            let name = format!("s{number}");
            preservation.allows(
                Tick(number * limits::SELF_PRESERVATION_WINDOW_MILLIS / 10),
                service_in(&mut registry, &name),
                10,
                1,
            );
            assert!(preservation.windows.len() <= 12);
        }
    }

    #[test]
    fn a_trickle_is_never_held_back() {
        let mut preservation = SelfPreservation::new(Some(10));
        let service = service();
        for step in 0..9 {
            assert!(preservation.allows(
                Tick(step * limits::SELF_PRESERVATION_WINDOW_MILLIS),
                service,
                100 - step as usize,
                1
            ));
        }
    }
}
