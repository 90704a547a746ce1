//! Finds out whether a client has read every reply before it closed its connection.
//!
//! The end of its stream does not prove that, because it may have crossed a reply. But TCP resets a connection that is
//! closed with unread data or receives data afterwards, so a completed closing handshake does.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Closes a connection whose input has ended, and returns whether the client has read all that was written. It works
/// below TLS, whose closing alert would itself cause a reset.
pub(super) async fn close_cleanly(mut tcp: TcpStream) -> bool {
    // redis-py shuts its socket down just before it closes it, and only the latter causes the reset.
    sleep(POLL_INTERVAL).await;
    // A socket has no peer once it is reset or fully closed.
    if tcp.peer_addr().is_err() || tcp.shutdown().await.is_err() {
        return false;
    }
    let closed = async {
        while tcp.peer_addr().is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(HANDSHAKE_TIMEOUT, closed).await.is_ok() && matches!(tcp.take_error(), Ok(None))
}
