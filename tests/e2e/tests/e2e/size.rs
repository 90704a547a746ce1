//! Scales backlogs and sweeps to the tier. The nightly tier sets `TEST_SIZE=full`; see `docs/internals/testing.md`.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

/// Whether backlogs have their full size and sweeps run every case.
pub fn is_full() -> bool {
    let size = std::env::var("TEST_SIZE");
    assert!(size.iter().all(|size| size == "full"), "TEST_SIZE is {size:?}; unset it, or set it to `full`");
    size.is_ok()
}

/// Returns every case at full size, and otherwise a random `count` of them in their order. Sweeps over the same cases
/// pass different `salt`s to get different samples.
pub fn sample<T>(cases: impl IntoIterator<Item = T>, count: usize, salt: u64) -> Vec<T> {
    let mut cases: Vec<(usize, T)> = cases.into_iter().enumerate().collect();
    assert!(!cases.is_empty(), "the sweep has no case");
    if !is_full() {
        cases.shuffle(&mut StdRng::seed_from_u64(seed() ^ salt.rotate_left(32)));
        cases.truncate(count);
        cases.sort_by_key(|(position, _)| *position);
    }
    cases.into_iter().map(|(_, case)| case).collect()
}

/// The seed of samples and of differential tests.
pub fn seed() -> u64 {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    eprintln!("PROPTEST_RNG_SEED={seed}");
    seed
}
