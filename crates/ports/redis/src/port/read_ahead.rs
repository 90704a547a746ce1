//! Holds the input of a stalled connection.
//!
//! Most client libraries send a whole pipeline before they read. Once the socket takes no more replies, the node must
//! buffer the rest of the pipeline, or both sides would deadlock. These buffers use a separate memory pool, so they
//! delay no other client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use drover_kit::socket::MIN_PROGRESS_BYTES;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::input::READ_BYTES as CHUNK_BYTES;

/// The memory that all connections share, with a permit for each chunk.
#[derive(Clone)]
pub(super) struct Pool(Arc<Semaphore>);

impl Pool {
    pub fn new(bytes: u64) -> Self {
        Self(Arc::new(Semaphore::new(usize::try_from(bytes).unwrap_or(usize::MAX) / CHUNK_BYTES)))
    }
}

pub(super) struct ReadAhead {
    pool: Pool,
    /// All but the last are full.
    chunks: VecDeque<(Vec<u8>, OwnedSemaphorePermit)>,
    /// When the chunks last reached a multiple of [`MIN_PROGRESS_BYTES`].
    grown_at: Option<Instant>,
}

impl ReadAhead {
    pub fn new(pool: Pool) -> Self {
        Self { pool, chunks: VecDeque::new(), grown_at: None }
    }

    /// Waits for memory and for input. Returns how much it has read, or 0 if the stream has ended. It is cancel-safe.
    pub async fn read(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> usize {
        if self.chunks.back().is_none_or(|(chunk, _)| chunk.len() == CHUNK_BYTES) {
            let permit = Arc::clone(&self.pool.0).acquire_owned().await.expect("the semaphore is never closed");
            self.chunks.push_back((Vec::with_capacity(CHUNK_BYTES), permit));
            if self.chunks.len().is_multiple_of(MIN_PROGRESS_BYTES / CHUNK_BYTES) {
                self.grown_at = Some(Instant::now());
            }
        }
        let (chunk, _) = self.chunks.back_mut().expect("the last chunk has space");
        let space = CHUNK_BYTES - chunk.len();
        reader.read_buf(&mut chunk.limit(space)).await.unwrap_or(0)
    }

    /// Moves the oldest chunk to `buffer`, and returns its size. That is 0 only if nothing is left.
    pub fn take(&mut self, buffer: &mut Vec<u8>) -> usize {
        let Some((chunk, _permit)) = self.chunks.pop_front() else { return 0 };
        if self.chunks.is_empty() {
            self.chunks.shrink_to_fit();
        }
        buffer.extend_from_slice(&chunk);
        chunk.len()
    }

    pub fn bytes(&self) -> u64 {
        self.chunks.back().map_or(0, |(last, _)| (self.chunks.len() - 1) * CHUNK_BYTES + last.len()) as u64
    }

    /// Whether the client is still sending at the rate that the node expects.
    pub fn has_grown_within(&self, time: Duration) -> bool {
        self.grown_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Whether the pool is exhausted and this connection holds some of it.
    pub fn blocks_others(&self) -> bool {
        !self.chunks.is_empty() && self.pool.0.available_permits() == 0
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn input_keeps_its_order_and_waits_while_the_pool_is_empty() {
        let pool = Pool::new(2 * CHUNK_BYTES as u64);
        let mut ahead = ReadAhead::new(pool.clone());
        let other = ReadAhead::new(pool);
        let sent: Vec<u8> = (0..=250).cycle().take(2 * CHUNK_BYTES + 5).collect();
        let mut reader = &sent[..];
        let mut taken = Vec::new();
        while ahead.read(&mut reader).now_or_never().is_some() {}
        assert_eq!(
            (ahead.bytes(), ahead.blocks_others(), other.blocks_others()),
            (2 * CHUNK_BYTES as u64, true, false)
        );
        ahead.take(&mut taken);
        assert_eq!([ahead.read(&mut reader).await, ahead.read(&mut reader).await], [5, 0]);
        while ahead.take(&mut taken) > 0 {}
        assert!(taken == sent && ahead.bytes() == 0 && !ahead.blocks_others());
    }
}
