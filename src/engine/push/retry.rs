//! Push retries, and the delivery state of one subscription.
//!
//! On a stream a push is repeated until the client answers or disconnects. A UDP push is repeated
//! only once: many clients cannot be reached, and all of them poll anyway.

use roster_model::{HybridTime, Millis, Tick, limits};

use crate::push::{PushNo, PushSettings, throttle::Burst};

/// 2^64 divided by the golden ratio. Multiplying by it scatters consecutive push numbers (Fibonacci
/// hashing).
const JITTER_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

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
    /// The number of the last push, which the next one supersedes.
    pub(super) last: Option<PushNo>,
    /// The fingerprint of the list that it acked last.
    pub(super) acked_fingerprint: Option<u64>,
    /// The subscriber has the list of this revision of the service, or a later one.
    pub(super) acked_revision: HybridTime,
    pub(super) retry: Retry,
}

impl Delivery {
    /// The state of a new subscription that has not got any push yet. `retry` decides how its
    /// failed pushes are repeated.
    pub(super) fn new(retry: Retry) -> Self {
        Self {
            in_flight: None,
            pending: None,
            stamp: 0,
            last: None,
            acked_fingerprint: None,
            acked_revision: HybridTime::default(),
            retry,
        }
    }

    /// Records that the subscriber has the content of a push, and resets its failures.
    pub(super) fn acknowledge(&mut self, push: &InFlight) {
        self.acked_fingerprint = Some(push.fingerprint);
        self.acked_revision = push.revision;
        self.retry.succeed();
    }

    /// Forgets which list the subscriber has, so that the next push is sent even if the list is
    /// unchanged. Also drops the changes that waited for an ack.
    pub(super) fn forget_content(&mut self) {
        self.retry.reset_udp_retry();
        self.acked_fingerprint = None;
        self.pending = None;
    }

    /// Counts a failed push, and forgets which list the subscriber has. Returns the milliseconds
    /// until the retry, or `None` to give up.
    pub(super) fn fail(&mut self, settings: &PushSettings, push: &InFlight) -> Option<Millis> {
        // The client may have the list, and only the ack was lost.
        self.acked_fingerprint = None;
        self.retry.fail(settings, push.number, push.fingerprint)
    }
}

/// How a subscriber is reached, and its failures since its last ack.
#[derive(Debug)]
pub(super) enum Retry {
    /// Over its connection.
    Stream {
        /// Failures in a row.
        failures: u8,
        /// After how many retries to give up. `None` to retry forever.
        max_retries: Option<u8>,
    },
    /// Over UDP.
    Udp {
        /// The fingerprint of the list that failed once.
        failed: Option<u64>,
    },
}

impl Retry {
    /// Lists go over a stream until the client has them.
    pub(super) const LIST: Self = Self::Stream {
        failures: 0,
        max_retries: None,
    };
    /// The Go SDK sends no ack for configs that it does not listen to any more. Clients ask for
    /// changes every few minutes anyway.
    pub(super) const CONFIG: Self = Self::Stream {
        failures: 0,
        max_retries: Some(5),
    };

    /// Clients that watch names ask again every few minutes, too.
    pub(super) const NAMES: Self = Self::CONFIG;

    /// Whether the subscriber gets its pushes over UDP instead of a gRPC stream.
    pub(super) fn is_udp(&self) -> bool {
        matches!(self, Self::Udp { .. })
    }

    /// The milliseconds to wait for an ack: from the settings on a stream, and fixed for UDP.
    pub(super) fn ack_timeout(&self, settings: &PushSettings) -> Millis {
        match self {
            Self::Stream { .. } => settings.ack_timeout,
            Self::Udp { .. } => limits::UDP_ACK_MILLIS,
        }
    }

    /// Whether a push has failed since the last ack.
    pub(super) fn has_failed(&self) -> bool {
        match self {
            Self::Stream { failures, .. } => *failures > 0,
            Self::Udp { failed } => failed.is_some(),
        }
    }

    /// Resets the failures after an ack.
    pub(super) fn succeed(&mut self) {
        match self {
            Self::Stream { failures, .. } => *failures = 0,
            Self::Udp { failed } => *failed = None,
        }
    }

    /// Gives a UDP subscriber its one retry again, for a new list. The backoff of a stream is not
    /// reset.
    pub(super) fn reset_udp_retry(&mut self) {
        if let Self::Udp { failed } = self {
            *failed = None;
        }
    }

    /// Counts a failed push. Returns the milliseconds until the retry, or `None` to give up.
    ///
    /// On a stream the pause doubles up to a maximum, plus up to a quarter of jitter that depends
    /// on `number`. Over UDP each list, identified by its `fingerprint`, is retried once, without a
    /// pause.
    pub(super) fn fail(
        &mut self,
        settings: &PushSettings,
        number: PushNo,
        fingerprint: u64,
    ) -> Option<Millis> {
        match self {
            Self::Stream {
                failures,
                max_retries,
            } => {
                if max_retries.is_some_and(|max_retries| *failures >= max_retries) {
                    return None;
                }

                // Exponential backoff, with a jitter of up to a quarter.
                let pause = settings
                    .retry
                    .saturating_mul(1 << (*failures).min(16))
                    .min(settings.retry_max);
                *failures = failures.saturating_add(1);

                // The push number takes the place of a random number, so runs can be repeated.
                let spread = number.0.wrapping_mul(JITTER_MULTIPLIER) >> 32;
                Some(pause + spread % (pause / 4 + 1))
            }
            Self::Udp { failed } => {
                let has_failed_before = failed.take() == Some(fingerprint);
                if has_failed_before {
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
            assert!(
                (expected..=expected + expected / 4).contains(&pause),
                "{pause} for {expected}"
            );
        }
        for _ in 0..1_000 {
            assert!(
                retry
                    .fail(&SETTINGS, PushNo(7), 1)
                    .is_some_and(|pause| pause <= 37_500)
            );
        }
        retry.succeed();
        assert!(
            retry
                .fail(&SETTINGS, PushNo(7), 1)
                .is_some_and(|pause| pause <= 1_250)
        );
    }

    #[test]
    fn changes_of_configs_are_not_repeated_for_ever() {
        let mut retry = Retry::CONFIG;
        let mut fail = || retry.fail(&SETTINGS, PushNo(7), 1).is_some();
        assert_eq!(
            [(); 7].map(|()| fail()),
            [true, true, true, true, true, false, false]
        );
    }

    #[test]
    fn content_goes_by_datagram_twice_at_most() {
        let mut retry = Retry::Udp { failed: None };
        let mut fail = |fingerprint| retry.fail(&SETTINGS, PushNo(7), fingerprint);
        assert_eq!((fail(1), fail(1)), (Some(0), None));
        assert_eq!(
            (fail(1), fail(2), fail(2)),
            (Some(0), Some(0), None),
            "other content has a try of its own"
        );
        assert_eq!(fail(3), Some(0));
        retry.reset_udp_retry();
        assert_eq!(retry.fail(&SETTINGS, PushNo(7), 3), Some(0));
        retry.succeed();
        assert_eq!(retry.fail(&SETTINGS, PushNo(7), 3), Some(0));
    }

    #[test]
    fn a_failure_forgets_what_was_seen() {
        let mut delivery = Delivery::new(Retry::LIST);
        let of = |fingerprint| InFlight {
            number: PushNo(1),
            fingerprint,
            revision: HybridTime::default(),
            since: Tick(0),
        };
        delivery.acknowledge(&of(1));
        assert_eq!(delivery.acked_fingerprint, Some(1));
        let push = of(2);
        assert!(delivery.fail(&PushSettings::DEFAULT, &push).is_some());
        assert_eq!(
            delivery.acked_fingerprint, None,
            "the rejected push may have arrived all the same"
        );
    }
}
