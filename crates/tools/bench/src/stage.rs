use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The current benchmark stage, as a counter shared by all clones: 0 is the warm-up, 1 the baseline, 3 the first move,
/// 5 the second, and so on. Even numbers are the unmeasured gaps in between.
#[derive(Debug, Clone)]
pub struct Stage {
    number: Arc<AtomicU64>,
    /// When the counter was created.
    pub(crate) created: Instant,
}

/// When a request began or ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) stage: u64,
    /// Time since the [`Stage`] was created.
    pub(crate) at: Duration,
}

impl Default for Stage {
    fn default() -> Self {
        Self { number: Arc::default(), created: Instant::now() }
    }
}

/// The stage in which clients run without a move.
pub(crate) const BASELINE: u64 = 1;

impl Stage {
    /// Starts the next measured stage (the baseline, then each move in turn), or ends the current one.
    pub fn advance(&self) {
        self.number.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn now(&self) -> Moment {
        Moment { stage: self.number.load(Ordering::SeqCst), at: self.created.elapsed() }
    }
}

/// Returns the zero-based moves that overlap a request running from stage `began` to stage `ended`.
pub(crate) fn moves_between(began: u64, ended: u64) -> Range<usize> {
    // Move `n` is stage `2 * n + 3`.
    (began.saturating_sub(2) / 2) as usize..(ended.saturating_sub(1) / 2) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_overlaps_every_move_that_ran_during_it() {
        let table: [(u64, u64, &[usize]); 8] = [
            (0, 0, &[]),
            (0, 1, &[]),
            (1, 2, &[]),
            (2, 3, &[0]),
            (3, 3, &[0]),
            (3, 4, &[0]),
            (4, 4, &[]),
            (0, 7, &[0, 1, 2]),
        ];
        for (began, ended, moves) in table {
            assert_eq!(moves_between(began, ended).collect::<Vec<_>>(), moves, "{began} to {ended}");
        }
    }
}
