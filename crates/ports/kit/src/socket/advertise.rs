//! Advertises an HTTP/2 stream limit that grows and shrinks with a connection's long-lived streams.
//!
//! A client queues the calls beyond the limit, which costs the node nothing. But a watch never ends, so it must not
//! count. `h2` cannot change its limit, and therefore enforces only a high ceiling. This file lowers the value in its
//! `SETTINGS` frame and sends further ones. `authority` hides their acknowledgements, which `h2` does not expect.
//!
//! # Invariants
//!
//! - `h2` sends one `SETTINGS` frame, as its first write. hyper's adaptive window would send more, and must stay off.
//! - `h2` flushes on every poll, and only between frames and header blocks.
//! - A [`Cork`] takes a small write whole or not at all.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use tokio::io::AsyncWrite;

use crate::socket::authority::SETTINGS;
use crate::socket::cork::Cork;

/// The header of a frame with one setting, from RFC 9113, section 6.5.
const HEADER: [u8; 9] = [0, 0, SETTING_BYTES, SETTINGS, 0, 0, 0, 0, 0];
const SETTING_BYTES: u8 = 6;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

/// The stream limit of one connection.
pub(super) struct Limit {
    base: u32,
    ceiling: u32,
    long_lived: AtomicU32,
    /// The value of `long_lived` that the client's limit includes.
    granted: AtomicU32,
    connection: AtomicWaker,
}

/// Counts a stream as long-lived until it is dropped.
#[must_use]
pub struct LongLived(Arc<Limit>);

impl Limit {
    pub(super) fn new(base: u32, ceiling: u32) -> Arc<Self> {
        let (long_lived, granted, connection) = Default::default();
        Arc::new(Self { base, ceiling, long_lived, granted, connection })
    }

    pub(super) fn raise(self: &Arc<Self>) -> LongLived {
        self.long_lived.fetch_add(1, SeqCst);
        self.wake_if_outdated();
        LongLived(Arc::clone(self))
    }

    /// Tolerates a difference of half of the base, so most connections never get a second frame.
    fn is_outdated(&self) -> bool {
        self.long_lived.load(SeqCst).abs_diff(self.granted.load(SeqCst)) > self.base / 2
    }

    fn wake_if_outdated(&self) {
        if self.is_outdated() {
            self.connection.wake();
        }
    }
}

impl Drop for LongLived {
    fn drop(&mut self) {
        self.0.long_lived.fetch_sub(1, SeqCst);
        self.0.wake_if_outdated();
    }
}

/// The write half of a server's HTTP/2 connection. Without a limit, it changes nothing.
pub(super) struct Advertiser<S> {
    stream: Cork<S>,
    limit: Option<Arc<Limit>>,
    /// The limit for the first frame, until that is written.
    initial: Option<u32>,
}

impl<S> Advertiser<S> {
    pub(super) fn new(stream: Cork<S>, limit: Option<Arc<Limit>>) -> Self {
        let initial = limit.as_ref().map(|limit| limit.base);
        Self { stream, limit, initial }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Advertiser<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Some(initial) = self.initial else { return Pin::new(&mut self.stream).poll_write_vectored(cx, parts) };
        let mut frame: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let setting = frame[HEADER.len()..]
            .chunks_mut(SETTING_BYTES.into())
            .find(|setting| setting.starts_with(&MAX_CONCURRENT_STREAMS))
            .expect("h2 first writes its settings, which include the ceiling");
        setting[MAX_CONCURRENT_STREAMS.len()..].copy_from_slice(&initial.to_be_bytes());
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &frame));
        self.initial = None;
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, limit, .. } = self.get_mut();
        if let Some(limit) = limit {
            limit.connection.register(cx.waker());
            while limit.is_outdated() {
                let granted = limit.long_lived.load(SeqCst);
                let value = (limit.base + granted).min(limit.ceiling).to_be_bytes();
                let frame = [HEADER.as_slice(), &MAX_CONCURRENT_STREAMS, &value].concat();
                let written = ready!(Pin::new(&mut *stream).poll_write(cx, &frame))?;
                assert_eq!(written, frame.len(), "a cork takes a small write whole");
                limit.granted.store(granted, SeqCst);
            }
        }
        Pin::new(stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
