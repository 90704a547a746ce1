//! Request bodies that their connection can read ahead of their handlers.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use drover_front::budget::{Charge, Pool, SMALL_BYTES};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

/// `h2` limits the number of unread frames below this size. Flow control alone limits larger ones.
const SMALL_FRAME_BYTES: usize = 256;

/// The request bodies of one connection.
pub(crate) struct Bodies {
    open: Mutex<Vec<Weak<Mutex<State>>>>,
    /// The most that one body buffers.
    limit_bytes: usize,
}

/// A handler's end of a request body.
pub(crate) struct BufferedBody(Arc<Mutex<State>>);

struct State {
    body: Incoming,
    /// Data that precedes the rest of `body`.
    chunks: VecDeque<(Bytes, Charge)>,
    buffered_bytes: usize,
    /// Whether the last buffered frame was small.
    has_small_frames: bool,
    /// The error that follows the chunks.
    error: Option<hyper::Error>,
    /// `h2` wakes only the last task that polled a body, so the connection polls with the handler's waker.
    handler: Waker,
}

impl Bodies {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self { open: Mutex::default(), limit_bytes }
    }

    pub(crate) fn add(&self, body: Incoming) -> BufferedBody {
        let chunks = VecDeque::new();
        let handler = Waker::noop().clone();
        let state = State { body, chunks, buffered_bytes: 0, has_small_frames: false, error: None, handler };
        let state = Arc::new(Mutex::new(state));
        let mut open = self.open.lock();
        if open.len() == open.capacity() {
            open.retain(|body| body.strong_count() > 0);
            // Leave half of the list free, so that pruning takes constant time per request.
            let live = open.len();
            open.reserve(live);
        }
        open.push(Arc::downgrade(&state));
        BufferedBody(state)
    }

    /// Moves the unread data of all bodies out of `h2`. Returns false if a body with small frames has no space left.
    pub(super) fn buffer_unread(&self, pool: &Pool) -> bool {
        let mut fits = true;
        for body in self.open.lock().iter().filter_map(Weak::upgrade) {
            fits &= body.lock().buffer_unread(pool, self.limit_bytes);
        }
        fits
    }
}

impl State {
    fn buffer_unread(&mut self, pool: &Pool, limit_bytes: usize) -> bool {
        // A frame cannot be put back, so check for memory before reading it.
        while self.buffered_bytes < limit_bytes && pool.try_charge(SMALL_BYTES).is_some() {
            let chunk = self.read_chunk();
            if chunk.is_empty() {
                return true;
            }
            self.buffered_bytes += chunk.len();
            let charge = pool.try_charge(chunk.len()).unwrap_or_else(|| pool.force(chunk.len()));
            self.chunks.push_back((chunk.into_boxed_slice().into(), charge));
        }
        self.chunks.is_empty() || !self.has_small_frames
    }

    /// Joins frames that have arrived. It drops trailers, which no port reads.
    fn read_chunk(&mut self) -> Vec<u8> {
        let mut chunk = Vec::new();
        while chunk.len() < SMALL_BYTES && self.error.is_none() {
            match Pin::new(&mut self.body).poll_frame(&mut Context::from_waker(&self.handler)) {
                Poll::Ready(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    self.has_small_frames = data.len() < SMALL_FRAME_BYTES;
                    chunk.extend_from_slice(&data);
                }
                Poll::Ready(Some(Err(error))) => self.error = Some(error),
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        chunk
    }
}

impl Body for BufferedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let mut state = self.0.lock();
        if let Some((chunk, _charge)) = state.chunks.pop_front() {
            state.buffered_bytes -= chunk.len();
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        if let Some(error) = state.error.take() {
            return Poll::Ready(Some(Err(error)));
        }
        state.handler.clone_from(cx.waker());
        Pin::new(&mut state.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.chunks.is_empty() && state.error.is_none() && state.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let state = self.0.lock();
        if state.chunks.is_empty() { state.body.size_hint() } else { SizeHint::new() }
    }
}
