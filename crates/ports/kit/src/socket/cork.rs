//! Combines the small writes of one poll of a connection into one system call.
//!
//! The `h2` crate flushes after every data frame of 256 bytes or more, so each small response would be its own packet.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Larger writes go straight to the socket. This also bounds the response bytes that the memory budget does not see.
const BUFFER_BYTES: usize = 16 << 10;

/// A stream that ignores flushes. Its owner must poll the connection through [`Cork::drive`]. Clones share the stream.
pub(super) struct Cork<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    unsent: Vec<u8>,
}

impl<S> Clone for Cork<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Buffered { stream, unsent: Vec::new() })))
    }

    /// Runs `connection`, and sends what it has written after each poll.
    pub(super) async fn drive<F: Future>(&self, mut connection: Pin<&mut F>) -> io::Result<F::Output> {
        std::future::poll_fn(|cx| {
            let polled = connection.as_mut().poll(cx);
            // A connection that ends cleanly has shut the stream down, which sends the rest.
            match (polled, self.0.lock().poll_flush(cx)) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
                (polled, _) => polled.map(Ok),
            }
        })
        .await
    }
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.drain(..sent),
            };
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Cork<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Cork<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
        if buffered.unsent.len() + bytes > BUFFER_BYTES {
            ready!(buffered.poll_send(cx))?;
        }
        if bytes > BUFFER_BYTES {
            return Pin::new(&mut buffered.stream).poll_write_vectored(cx, parts);
        }
        parts.iter().for_each(|part| buffered.unsent.extend_from_slice(part));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_flush(cx))?;
        Pin::new(&mut buffered.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn small_writes_leave_together_once_the_connection_waits() {
        let cork = Cork::new(Vec::new());
        let connection = async {
            for byte in [1, 2] {
                cork.clone().write_u8(byte).await.unwrap();
                cork.clone().flush().await.unwrap();
            }
            assert!(cork.0.lock().stream.is_empty());
            std::future::pending::<()>().await;
        };
        assert!(cork.drive(pin!(connection)).now_or_never().is_none());
        assert_eq!(cork.0.lock().stream, [1, 2]);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_every_byte_in_order_from_a_bounded_buffer() {
        let sizes = [1, BUFFER_BYTES, 300, 3 * BUFFER_BYTES, BUFFER_BYTES - 1, 2, 500];
        let parts: Vec<Vec<u8>> = (0..).zip(sizes).map(|(byte, size)| vec![byte; size]).collect();
        let (near, mut far) = duplex(100);
        let mut read = Vec::new();
        let cork = Cork::new(near);
        let connection = pin!(async {
            for part in &parts {
                cork.clone().write_all(part).await.unwrap();
                assert!(cork.0.lock().unsent.len() <= BUFFER_BYTES);
            }
            cork.clone().shutdown().await.unwrap();
        });
        tokio::try_join!(cork.drive(connection), far.read_to_end(&mut read)).unwrap();
        assert_eq!(read, parts.concat());
    }

    #[tokio::test]
    async fn a_failed_send_ends_a_waiting_connection() {
        let cork = Cork::new(duplex(100).0);
        cork.clone().write_u8(1).await.unwrap();
        let ended = cork.drive(pin!(std::future::pending::<()>())).await;
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
