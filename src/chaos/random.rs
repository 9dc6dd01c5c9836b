//! Repeatable random numbers: the same seed gives the same numbers. Not for secrets.

use std::time::Duration;

use fastrand::Rng;

/// Creates a generator. The same seed with another `stream` gives unrelated numbers.
pub(crate) fn seeded_rng(seed: u64, stream: u64) -> Rng {
    Rng::with_seed(seed ^ Rng::with_seed(stream).u64(..)).fork()
}

/// A random duration between half of the mean and one and a half times the mean.
pub(crate) fn jitter(rng: &mut Rng, mean: Duration) -> Duration {
    mean.mul_f64(0.5 + rng.f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_itself_and_streams_differ() {
        let draw = |seed, stream| {
            let mut rng = seeded_rng(seed, stream);
            (0..20).map(|_| rng.usize(..1000)).collect::<Vec<_>>()
        };
        assert_eq!(draw(7, 1), draw(7, 1));
        assert_ne!(draw(7, 1), draw(7, 2));
        assert_ne!(draw(7, 1), draw(8, 1));
        assert!(draw(7, 1).iter().all(|number| *number < 1000));
    }
}
