//! Keeps a burst of small HTTP/2 frames from ending its connection.
//!
//! The `h2` crate reads all that a socket has, and takes too many unprocessed frames for an attack. It allows one small
//! unread data frame per 512 bytes of the connection's window, which is far less than flow control lets a client send.
//! An ordinary client gets there whenever the node pauses, or one of its streams has to wait.
//!
//! A connection is therefore read in *rounds* of half that many frames. Between two rounds, hyper accepts the new
//! requests, and the data that no handler has read yet moves from `h2` into compact buffers (`body`).

mod body;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

pub(super) use body::{Bodies, BufferedBody};
use drover_front::pause;
use futures::future::BoxFuture;

use crate::socket::Flow;

/// The longest round. It also limits the requests that `h2` holds before hyper accepts them.
pub(super) const MAX_ROUND_FRAMES: usize = 8 << 10;
/// While a stream's buffer is full, the next round waits for up to this many delays, so that TCP slows the client. It
/// cannot wait for good, because the stream's handler may need a window update that is still in the socket.
const MAX_DELAYS: usize = 100;
const DELAY: Duration = Duration::from_millis(10);

/// The length of a round on a connection with this flow control window.
pub(super) fn round_frames(window_bytes: u32) -> usize {
    (window_bytes as usize / 1024).clamp(1, MAX_ROUND_FRAMES)
}

/// The frames that a connection may still read in this round. Only the connection's task uses it and its clones.
#[derive(Clone, Default)]
pub(super) struct Round(Arc<AtomicUsize>);

impl Round {
    pub(super) fn count(&self, frames: usize) {
        self.0.store(self.0.load(Relaxed).saturating_sub(frames), Relaxed);
    }

    /// Whether reads must return `Pending`. They need no waker, since [`Round::repeat`] polls again.
    pub(super) fn is_over(&self) -> bool {
        self.0.load(Relaxed) == 0
    }

    /// Runs `connection` round after round. It keeps writing between them.
    pub(super) async fn repeat<T>(self, flow: Arc<Flow>, mut connection: BoxFuture<'static, T>) -> T {
        loop {
            self.0.store(flow.round_frames, Relaxed);
            let between_rounds = async {
                std::future::poll_fn(|_| if self.is_over() { Poll::Ready(()) } else { Poll::Pending }).await;
                pause::note_backlog();
                // Handlers that keep up read their data themselves, which saves the copy.
                tokio::task::yield_now().await;
                for _ in 0..MAX_DELAYS {
                    // After a pause, the node must read on to see which requests were cancelled.
                    if flow.bodies.buffer_unread(flow.memory.backlog()) || pause::check().is_err() {
                        break;
                    }
                    tokio::time::sleep(DELAY).await;
                }
            };
            // A round ends only while the connection is polled, so that must come first.
            tokio::select! {
                biased;
                ended = &mut connection => return ended,
                () = between_rounds => {}
            }
        }
    }
}
