//! Push retries, and the delivery state of one subscription.
//!
//! On a stream a push is repeated until the client answers or disconnects. A UDP push is repeated only once: many clients cannot be
//! reached, and all of them poll anyway.

use roster_model::{HybridTime, Millis, Tick, limits};

use crate::push::{PushNo, PushSettings, pace::Burst};

/// A push without an ack.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) number: PushNo,
    pub(super) fingerprint: u64,
    /// The revision of the service.
    pub(super) revision: HybridTime,
    /// When the first change in it happened.
    pub(super) since: Tick,
}

/// The state of one subscription.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) in_flight: Option<InFlight>,
    /// Changes since the push in flight was made.
    pub(super) pending: Option<Burst>,
    /// The stamp of the last list. The next one is greater.
    pub(super) stamp: Millis,
    pub(super) last: Option<PushNo>,
    /// The fingerprint of the list that it acked last.
    pub(super) seen: Option<u64>,
    /// The subscriber has the list of this revision of the service, or a later one.
    pub(super) has: HybridTime,
    pub(super) retry: Retry,
}

impl Delivery {
    pub(super) fn new(retry: Retry) -> Self {
        let has = HybridTime::default();
        Self { in_flight: None, pending: None, stamp: 0, last: None, seen: None, has, retry }
    }

    pub(super) fn acknowledge(&mut self, landed: &InFlight) {
        self.seen = Some(landed.fingerprint);
        self.has = landed.revision;
        self.retry.succeed();
    }

    pub(super) fn forget_content(&mut self) {
        self.retry.begin_anew();
        self.seen = None;
        self.pending = None;
    }

    /// Handles a failed push. Returns the pause before the next try. None to give up.
    pub(super) fn fail(&mut self, settings: &PushSettings, landed: &InFlight) -> Option<Millis> {
        // The client may have the list, and only the ack was lost.
        self.seen = None;
        self.retry.fail(settings, landed.number, landed.fingerprint)
    }
}

/// How a subscriber is reached, and its failures since its last ack.
#[derive(Debug)]
pub(super) enum Retry {
    /// Over its connection.
    Stream {
        /// Failures in a row.
        failures: u8,
        /// How many there may be. None for any number.
        most: Option<u8>,
    },
    /// Over UDP.
    Udp {
        /// The fingerprint of the list that failed once.
        failed: Option<u64>,
    },
}

impl Retry {
    /// Lists go over a stream until the client has them.
    pub(super) const LIST: Self = Self::Stream { failures: 0, most: None };
    /// The Go SDK sends no ack for configs that it does not listen to any more. Clients ask for changes every few minutes
    /// anyway.
    pub(super) const CONFIG: Self = Self::Stream { failures: 0, most: Some(5) };

    /// Clients that watch names ask again every few minutes, too.
    pub(super) const NAMES: Self = Self::CONFIG;

    pub(super) fn is_udp(&self) -> bool {
        matches!(self, Self::Udp { .. })
    }

    /// Timeout for an ack.
    pub(super) fn ack_timeout(&self, settings: &PushSettings) -> Millis {
        match self {
            Self::Stream { .. } => settings.ack_timeout,
            Self::Udp { .. } => limits::UDP_ACK_MILLIS,
        }
    }

    /// The subscriber sent an ack.
    pub(super) fn succeed(&mut self) {
        match self {
            Self::Stream { failures, .. } => *failures = 0,
            Self::Udp { failed } => *failed = None,
        }
    }

    /// The next list differs from those that failed. A stream that failed still gets longer pauses.
    pub(super) fn begin_anew(&mut self) {
        if let Self::Udp { failed } = self {
            *failed = None;
        }
    }

    /// Handles a failed push. Returns the pause before the next try. None to give up.
    ///
    /// On a stream the pause doubles. Up to a quarter is added, which depends on the number of the push, so that not all
    /// subscribers get their next pushes at once.
    pub(super) fn fail(&mut self, settings: &PushSettings, number: PushNo, fingerprint: u64) -> Option<Millis> {
        match self {
            Self::Stream { failures, most } if most.is_some_and(|most| *failures >= most) => None,
            Self::Stream { failures, .. } => {
                let pause = settings.retry.saturating_mul(1 << (*failures).min(16)).min(settings.retry_max);
                *failures = failures.saturating_add(1);
                let spread = number.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
                Some(pause + spread % (pause / 4 + 1))
            }
            Self::Udp { failed } => {
                if failed.take() == Some(fingerprint) {
                    return None;
                }
                *failed = Some(fingerprint);
                Some(0)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: PushSettings = PushSettings::DEFAULT;

    #[test]
    fn pauses_of_a_stream_double_to_their_limit_and_start_over_after_an_ack() {
        let mut retry = Retry::LIST;
        for expected in [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
            let pause = retry.fail(&SETTINGS, PushNo(7), 1).expect("never given up");
            assert!((expected..=expected + expected / 4).contains(&pause), "{pause} for {expected}");
        }
        for _ in 0..1_000 {
            assert!(retry.fail(&SETTINGS, PushNo(7), 1).is_some_and(|pause| pause <= 37_500));
        }
        retry.succeed();
        assert!(retry.fail(&SETTINGS, PushNo(7), 1).is_some_and(|pause| pause <= 1_250));
    }

    #[test]
    fn changes_of_configs_are_not_repeated_for_ever() {
        let mut retry = Retry::CONFIG;
        let mut fail = || retry.fail(&SETTINGS, PushNo(7), 1).is_some();
        assert_eq!([(); 7].map(|()| fail()), [true, true, true, true, true, false, false]);
    }

    #[test]
    fn content_goes_by_datagram_twice_at_most() {
        let mut retry = Retry::Udp { failed: None };
        let mut fail = |fingerprint| retry.fail(&SETTINGS, PushNo(7), fingerprint);
        assert_eq!((fail(1), fail(1)), (Some(0), None));
        assert_eq!((fail(1), fail(2), fail(2)), (Some(0), Some(0), None), "other content has a try of its own");
        assert_eq!(fail(3), Some(0));
        retry.begin_anew();
        assert_eq!(retry.fail(&SETTINGS, PushNo(7), 3), Some(0));
        retry.succeed();
        assert_eq!(retry.fail(&SETTINGS, PushNo(7), 3), Some(0));
    }

    #[test]
    fn a_failure_forgets_what_was_seen() {
        let mut delivery = Delivery::new(Retry::LIST);
        let of =
            |fingerprint| InFlight { number: PushNo(1), fingerprint, revision: HybridTime::default(), since: Tick(0) };
        delivery.acknowledge(&of(1));
        assert_eq!(delivery.seen, Some(1));
        let landed = of(2);
        assert!(delivery.fail(&PushSettings::DEFAULT, &landed).is_some());
        assert_eq!(delivery.seen, None, "the refused push may have arrived all the same");
    }
}
