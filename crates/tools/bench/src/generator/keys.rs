//! The benchmark's keys, and which of them a request picks.

use std::collections::BTreeSet;
use std::sync::Mutex;

use bytes::Bytes;
use clap::ValueEnum;
use rand::RngExt;
use rand_distr::Zipf;

/// The first key after all benchmark keys.
pub const END: Bytes = Bytes::from_static(b"bench0");
/// YCSB's skew.
const ZIPF_EXPONENT: f64 = 0.99;
/// A prime above any key count, so multiplying by it permutes the key numbers.
const SCATTER: u128 = (1 << 61) - 1;

pub fn key(number: u64) -> Bytes {
    Bytes::from(format!("bench/{number:012}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    Uniform,
    /// A few keys, scattered over the range, get most requests.
    Zipfian,
    /// Zipfian, favouring the keys inserted last.
    Latest,
}

/// Picks key numbers for all clients.
#[derive(Debug)]
pub struct Keys {
    prefilled: u64,
    distribution: Distribution,
    ranks: Zipf<f64>,
    inserts: Mutex<Inserts>,
}

#[derive(Debug)]
struct Inserts {
    next: u64,
    in_flight: BTreeSet<u64>,
}

impl Keys {
    pub fn new(prefilled: u64, distribution: Distribution) -> anyhow::Result<Self> {
        let inserts = Mutex::new(Inserts { next: prefilled, in_flight: BTreeSet::new() });
        Ok(Self { prefilled, distribution, ranks: Zipf::new(prefilled as f64, ZIPF_EXPONENT)?, inserts })
    }

    /// Draws the number of a key that has been written.
    pub fn draw(&self, random: &mut impl RngExt) -> u64 {
        match self.distribution {
            Distribution::Uniform => random.random_range(0..self.prefilled),
            Distribution::Zipfian => (u128::from(self.rank(random)) * SCATTER % u128::from(self.prefilled)) as u64,
            Distribution::Latest => {
                let written = self.with_inserts(|inserts| inserts.in_flight.first().copied().unwrap_or(inserts.next));
                written - self.rank(random)
            }
        }
    }

    /// Allocates a new key. It is not drawn before [`Keys::end_insert`].
    pub fn begin_insert(&self) -> u64 {
        self.with_inserts(|inserts| {
            inserts.in_flight.insert(inserts.next);
            inserts.next += 1;
            inserts.next - 1
        })
    }

    pub fn end_insert(&self, number: u64) {
        self.with_inserts(|inserts| inserts.in_flight.remove(&number));
    }

    /// A popularity rank, from 1.
    fn rank(&self, random: &mut impl RngExt) -> u64 {
        (random.sample(self.ranks) as u64).clamp(1, self.prefilled)
    }

    fn with_inserts<T>(&self, access: impl FnOnce(&mut Inserts) -> T) -> T {
        access(&mut self.inserts.lock().expect("no holder panics"))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn counts(keys: &Keys) -> [u32; 102] {
        let mut counts = [0; 102];
        let mut random = StdRng::seed_from_u64(1);
        (0..20_000).for_each(|_| counts[keys.draw(&mut random) as usize] += 1);
        counts
    }

    #[test]
    fn zipfian_reaches_every_key_and_gives_the_hottest_of_100_its_19_percent() {
        let counts = counts(&Keys::new(100, Distribution::Zipfian).unwrap());
        assert_eq!(counts.iter().position(|count| *count == 0), Some(100));
        assert!((3_600..4_000).contains(counts.iter().max().unwrap()), "{counts:?}");
    }

    #[test]
    fn latest_never_draws_a_key_whose_insert_is_in_flight() {
        let keys = Keys::new(100, Distribution::Latest).unwrap();
        let first = keys.begin_insert();
        let second = keys.begin_insert();
        keys.end_insert(second);
        assert_eq!(counts(&keys)[100..], [0, 0]);
        keys.end_insert(first);
        assert_eq!(counts(&keys).iter().max(), Some(&counts(&keys)[101]));
    }
}
