//! Response bodies whose bytes stay charged until hyper has written them to the socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes};
use drover_front::budget::Charge;
use http_body_util::combinators::UnsyncBoxBody;
use tonic::Status;

use crate::socket::flow::MIN_PROGRESS_BYTES;

/// The body of a response.
pub type Outbound = UnsyncBoxBody<Chunk, Status>;

/// Counts the response bytes of a connection.
#[derive(Default)]
pub(super) struct Progress {
    queued: AtomicU64,
    sent: AtomicU64,
}

impl Progress {
    /// Bytes written or discarded so far.
    pub(super) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// The value that [`Progress::sent`] must reach within the timeout, or the client counts as slow.
    pub(super) fn due(&self) -> u64 {
        self.queued.load(Ordering::Relaxed).min(self.sent() + MIN_PROGRESS_BYTES as u64)
    }
}

/// Encoded messages with their charges. hyper drops a chunk once it is written.
pub struct Chunk {
    bytes: Bytes,
    progress: Option<Arc<Progress>>,
    _charges: Vec<Charge>,
}

impl Chunk {
    pub(super) fn new(progress: &Arc<Progress>, bytes: Bytes, charges: Vec<Charge>) -> Self {
        progress.queued.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Self { bytes, progress: Some(Arc::clone(progress)), _charges: charges }
    }

    /// A chunk outside the memory budget. It is for traffic between nodes, which has its own limits.
    pub fn uncharged(bytes: Bytes) -> Self {
        Self { bytes, progress: None, _charges: Vec::new() }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
        if let Some(progress) = &self.progress {
            progress.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.advance(self.remaining());
    }
}
