//! A uniform sample of a stream, by Li's Algorithm L: it draws the number of items to skip, so a skipped item needs no
//! random number.

use rand::RngExt;
use rand::distr::Open01;
use rand::rngs::SmallRng;

/// Items in a full sample.
const CAPACITY: usize = 256;

#[derive(Debug)]
pub(super) struct Reservoir<T> {
    items: Vec<T>,
    offered: u64,
    /// The position in the stream of the next item to take.
    next: u64,
    /// The probability of taking each further item.
    probability: f64,
}

impl<T> Reservoir<T> {
    pub fn new() -> Self {
        Self { items: Vec::new(), offered: 0, next: 0, probability: 1.0 }
    }

    /// Offers `count` items, and calls `item` for each one that is taken.
    pub fn offer(&mut self, count: u64, random: &mut SmallRng, item: impl Fn(&mut SmallRng) -> T) {
        self.offered += count;
        while self.next < self.offered {
            let item = item(random);
            match self.items.len() {
                CAPACITY => self.items[random.random_range(0..CAPACITY)] = item,
                _ => self.items.push(item),
            }
            self.next += 1;
            if self.items.len() == CAPACITY {
                let mut log_uniform = || random.sample::<f64, _>(Open01).ln();
                self.probability *= (log_uniform() / CAPACITY as f64).exp();
                self.next = self.next.saturating_add((log_uniform() / (-self.probability).ln_1p()) as u64);
            }
        }
    }

    /// The sample, each item with the number of offered items that it represents.
    pub fn weighted(&self) -> impl Iterator<Item = (&T, f64)> {
        self.items.iter().map(|item| (item, self.offered as f64 / self.items.len() as f64))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_sample_is_uniform_and_few_items_are_built() {
        let mut tenths = [0_u32; 10];
        for seed in 0..100 {
            let mut reservoir = Reservoir::new();
            let mut random = SmallRng::seed_from_u64(seed);
            let built = Cell::new(0);
            for batch in 0..1_000 {
                reservoir.offer(1_000, &mut random, |_| {
                    built.set(built.get() + 1);
                    batch / 100
                });
            }
            assert!(built.get() < 2_700, "{} of a million", built.get());
            assert_eq!(reservoir.weighted().map(|(_, weight)| weight).sum::<f64>(), 1e6);
            reservoir.weighted().for_each(|(tenth, _): (&usize, _)| tenths[*tenth] += 1);
        }
        assert!(tenths.iter().all(|count| count.abs_diff(2_560) < 200), "{tenths:?}");
    }
}
