//! Finds out whether a client has closed its connection behind requests that are still unread.
//!
//! Asking the kernel is not enough: once the receive window is full, the end of the stream waits on the client's machine.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_front::pause::{self, Hold};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, SemaphorePermit};

const CHUNK_BYTES: usize = 16 << 10;
/// What each connection may buffer without a share of [`SHARED_CHUNKS`].
const OWN_BYTES: usize = 64 << 10;
/// A client that has sent this much counts as connected. It is twice Linux's largest default send buffer.
const MAX_BYTES: usize = 8 << 20;
const MAX_SHARED_CHUNKS: usize = (64 << 20) / CHUNK_BYTES;
/// Bounds the buffers of all connections. They are not charged to the memory budget, because the requests in them need
/// that budget to run.
static SHARED_CHUNKS: Semaphore = Semaphore::const_new(MAX_SHARED_CHUNKS);

/// A stream that can look for its end without losing the bytes before it. Clones share the stream, and must stay in one
/// task.
pub struct ReadAhead<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    unread: VecDeque<u8>,
    is_http: bool,
    permits: Vec<SemaphorePermit<'static>>,
}

impl<S> Clone for ReadAhead<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + Unpin> ReadAhead<S> {
    /// For HTTP/1. It takes at most half of the shared memory, and then assumes that the client is still there. So
    /// much data comes from uploads, which commit only after hyper has seen what follows their bodies.
    pub fn for_http(stream: S) -> Self {
        Self::new(stream, true)
    }

    /// For a protocol whose clients send many requests without waiting.
    pub fn for_pipelines(stream: S) -> Self {
        Self::new(stream, false)
    }

    fn new(stream: S, is_http: bool) -> Self {
        Self(Arc::new(Mutex::new(Buffered { stream, unread: VecDeque::new(), is_http, permits: Vec::new() })))
    }

    /// The stream, if no clone remains. What was read ahead is dropped.
    pub fn into_inner(self) -> Option<S> {
        Arc::into_inner(self.0).map(|buffered| buffered.into_inner().stream)
    }

    /// Runs `connection`, except while the node catches up after a pause. Returns `None` if the stream ends during that
    /// time. The caller must then drop the connection, which withdraws its requests.
    pub async fn supervise<F: Future>(&self, mut connection: Pin<&mut F>) -> Option<F::Output> {
        let mut hold = Hold::default();
        std::future::poll_fn(|cx| match hold.poll(cx) {
            Poll::Ready(()) => connection.as_mut().poll(cx).map(Some),
            Poll::Pending => self.poll_end(cx).map(|()| None),
        })
        .await
    }

    /// Reads ahead. Is ready if the connection must close: the stream has ended, or there is no memory to find out.
    pub fn poll_end(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut buffered = self.0.lock();
        let mut chunk = vec![0; CHUNK_BYTES];
        while buffered.unread.len() < MAX_BYTES {
            if buffered.unread.len() >= OWN_BYTES + buffered.permits.len() * CHUNK_BYTES {
                if buffered.is_http && SHARED_CHUNKS.available_permits() <= MAX_SHARED_CHUNKS / 2 {
                    break;
                }
                let Ok(permit) = SHARED_CHUNKS.try_acquire() else { return Poll::Ready(()) };
                buffered.permits.push(permit);
                // A slow upload must not keep the whole node waiting.
                if !buffered.is_http {
                    pause::note_backlog();
                }
            }
            let mut read = ReadBuf::new(&mut chunk);
            let result = std::task::ready!(Pin::new(&mut buffered.stream).poll_read(cx, &mut read));
            if result.is_err() || read.filled().is_empty() {
                return Poll::Ready(());
            }
            buffered.unread.extend(read.filled());
            // The connection may be waiting for these bytes, and the socket will no longer wake it.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if buffered.unread.is_empty() {
            return Pin::new(&mut buffered.stream).poll_read(cx, into);
        }
        let bytes = io::Read::read(&mut buffered.unread, into.initialize_unfilled())?;
        into.advance(bytes);
        if buffered.unread.is_empty() {
            buffered.unread = VecDeque::new();
            buffered.permits = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn reading_ahead_is_bounded_and_loses_no_byte() {
        let sent: Vec<u8> = (0..=250).cycle().take(MAX_BYTES + 1).collect();
        let must_close =
            |stream: &ReadAhead<&[u8]>| stream.poll_end(&mut Context::from_waker(Waker::noop())).is_ready();
        assert!(must_close(&ReadAhead::for_pipelines(&sent[2..])));
        assert!(must_close(&ReadAhead::for_http(&sent[2..])));

        let mut streams: Vec<_> = (0..8).map(|_| ReadAhead::for_pipelines(&sent[..])).collect();
        assert!(!streams.iter().any(must_close));
        assert!(must_close(&ReadAhead::for_pipelines(&sent[..])), "the shared memory is used up");
        assert!(!must_close(&ReadAhead::for_http(&sent[..])));

        let mut read = Vec::new();
        streams[0].read_to_end(&mut read).await.unwrap();
        assert!(read == sent);
        assert!(!must_close(&ReadAhead::for_pipelines(&sent[..])));
    }
}
