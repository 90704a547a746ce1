//! Adapts a copy's chunk size to latency. Does no I/O.

use std::time::Duration;

/// Minimum chunk size, unless the configured maximum is smaller.
pub(crate) const MIN_BYTES: usize = 256 << 10;
/// A chunk faster than this lets the size grow.
const QUICK: Duration = Duration::from_millis(8);
/// A chunk slower than this shrinks the size.
const SLOW: Duration = Duration::from_millis(24);

/// The row bytes per chunk, sized so that a group imports a chunk in bounded time. Online schema change tools size
/// their batches the same way (`pt-online-schema-change --chunk-time`).
///
/// A commit or read queued behind a chunk waits until the whole chunk is replicated and applied. Large chunks speed up
/// a copy on an idle cluster, but add to client latency on a busy one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChunkSize {
    bytes: usize,
    max: usize,
}

impl ChunkSize {
    /// Starts at the minimum size and never exceeds `max`.
    pub(crate) fn new(max: usize) -> Self {
        Self { bytes: MIN_BYTES.min(max), max }
    }

    /// The next chunk's size in bytes.
    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    /// Records a chunk of `filled` bytes that took `worked`, and returns whether the size changed. A chunk that is less
    /// than half full does not justify a larger size.
    pub(crate) fn record(&mut self, filled: usize, worked: Duration) -> bool {
        let bytes = match worked {
            worked if worked > SLOW => (self.bytes / 2).max(MIN_BYTES.min(self.max)),
            worked if worked < QUICK && filled >= self.bytes / 2 => self.bytes.saturating_mul(2).min(self.max),
            _ => self.bytes,
        };
        std::mem::replace(&mut self.bytes, bytes) != bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    #[test]
    fn chunks_grow_when_fast_and_shrink_when_slow() {
        // Size, maximum and filled size in KiB, duration in milliseconds, expected next size.
        let table = [
            (256, 1_024, 256, 7, 512),
            (256, 1_024, 128, 7, 512),
            (256, 1_024, 127, 7, 256),
            (256, 1_024, 256, 8, 256),
            (256, 1_024, 256, 24, 256),
            (256, 1_024, 256, 900, 256),
            (512, 1_024, 600, 1, 1_024),
            (1_024, 1_024, 1_024, 1, 1_024),
            (768, 1_024, 1_024, 1, 1_024),
            (1_024, 1_024, 1_024, 24, 1_024),
            (1_024, 1_024, 1_024, 25, 512),
            (512, 1_024, 1, 25, 256),
            (16, 16, 16, 1, 16),
            (16, 16, 16, 900, 16),
        ];
        for (bytes, max, filled, ms, expect) in table {
            let mut size = ChunkSize { bytes: bytes * KIB, max: max * KIB };
            let changed = size.record(filled * KIB, Duration::from_millis(ms));
            assert_eq!(
                (size.bytes(), changed),
                (expect * KIB, expect != bytes),
                "{bytes} KiB, {filled} came in {ms} ms"
            );
        }
    }

    #[test]
    fn the_chunk_size_never_exceeds_the_maximum() {
        assert_eq!(ChunkSize::new(4 << 20).bytes(), MIN_BYTES);
        assert_eq!(ChunkSize::new(1).bytes(), 1);
        let mut tiny = ChunkSize::new(1);
        assert!(!tiny.record(1, Duration::ZERO) && !tiny.record(1, Duration::from_secs(1)));
    }
}
