//! Decides how many batches a bulk writer keeps in flight.
//!
//! A move throttles writers by delaying each write, for at most half a second. A writer with megabytes in flight would
//! still outrun the copy, so it must also send fewer batches at a time.

use std::time::Duration;

/// A batch counts as queued if its latency exceeds twice the lowest latency by this much.
const QUEUEING: Duration = Duration::from_millis(300);
/// The smallest window still sends one batch while another commits.
const MIN_BATCHES: usize = 2;

/// A congestion window. It shrinks by one for each batch that queued, and grows by one for each window that did not.
#[derive(Debug)]
pub struct WriteWindow {
    batches: usize,
    min_batches: usize,
    max_batches: usize,
    fastest: Duration,
    /// Batches that did not queue since the last change.
    prompt: usize,
}

impl WriteWindow {
    /// Starts at its maximum.
    pub fn new(max_batches: usize) -> Self {
        Self::starting_at(max_batches, max_batches)
    }

    /// For one of several writers, which would flood a slow cluster if each started at its maximum.
    pub(crate) fn starting_at(batches: usize, max_batches: usize) -> Self {
        Self { batches, min_batches: batches.min(MIN_BATCHES), max_batches, fastest: Duration::MAX, prompt: 0 }
    }

    /// The number of batches that may be in flight.
    pub fn batches(&self) -> usize {
        self.batches
    }

    /// Records the latency of a batch.
    pub fn observe(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);
        self.prompt += 1;
        if took > 2 * self.fastest + QUEUEING {
            self.resize(self.batches.saturating_sub(1));
        } else if self.prompt >= self.batches {
            self.resize(self.batches + 1);
        }
    }

    fn resize(&mut self, batches: usize) {
        self.batches = batches.max(self.min_batches).min(self.max_batches);
        self.prompt = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(window: &mut WriteWindow, latencies_ms: &[u64]) -> usize {
        latencies_ms.iter().for_each(|ms| window.observe(Duration::from_millis(*ms)));
        window.batches()
    }

    #[test]
    fn a_throttle_closes_the_window_until_it_is_lifted() {
        let window = &mut WriteWindow::new(16);
        assert_eq!(after(window, &[20, 520, 520].repeat(10)), 2);
        assert_eq!(after(window, &[20; 5]), 4);
        assert_eq!(after(window, &[250; 200]), 16);
    }

    #[test]
    fn a_distant_cluster_keeps_the_whole_window() {
        assert_eq!(after(&mut WriteWindow::new(16), &[600, 1_200].repeat(10)), 16);
    }

    #[test]
    fn a_serial_writer_stays_serial() {
        assert_eq!(after(&mut WriteWindow::new(1), &[20, 520]), 1);
    }
}
