//! Random numbers that are the same for the same seed on every machine.
//!
//! Each link and each client has its own stream of numbers. If one of them draws more numbers, the
//! others do not change, so a shortened plan stays similar.

use rand_xoshiro::{
    SplitMix64,
    rand_core::{RngCore, SeedableRng},
};

/// A stream of random numbers.
///
/// The numbers must never change: the plans in `tests/sim/regressions.rs` meet their rare timing
/// only with the delays that their seeds give. So this names its algorithm, and is not `fastrand`.
#[derive(Clone, Debug)]
pub struct Chance(SplitMix64);

impl Chance {
    /// Starts a stream. The same seed with another `stream` gives unrelated numbers.
    pub fn new(seed: u64, stream: u64) -> Self {
        let state =
            seed.wrapping_mul(0x2545_F491_4F6C_DD1D) ^ stream.wrapping_mul(0xD1B5_4A32_D192_ED03);
        let mut chance = Self(SplitMix64::seed_from_u64(state));
        chance.next_u64();
        chance
    }

    /// Any number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`. `bound` must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    /// A number from `low` to `high`, both included.
    pub fn within(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// True in so many of 100 cases.
    pub fn percent(&mut self, of_hundred: u64) -> bool {
        self.below(100) < of_hundred
    }

    /// An index into a slice of this length, which must not be 0.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_of_a_seed_never_change() {
        let mut chance = Chance::new(7, 3);
        for expected in [2102, 1311, 6515] {
            assert_eq!(chance.below(10_000), expected);
        }
    }
}
