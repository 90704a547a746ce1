//! Finds out whether a client has read every reply before it closed its connection.
//!
//! The end of its stream does not prove that, because it may have crossed a reply. But TCP resets a connection that is
//! closed with unread data or receives data afterwards, so a completed closing handshake does.
//!
//! That holds only if the client closes before the node does. A client that has just shut down its sending side still
//! has its socket, and once the node has ended its own stream, closing that socket sends nothing.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a client has from the end of its stream to its close. redis-py takes these two steps, and a busy process
/// may stall between them. The wait must end, because a proxy closes only after the node has.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Has a reference for each connection that waits for its client's close.
static WAITING: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Closes a connection whose input has ended, and returns whether the client has read all that was written. It works
/// below TLS, whose closing alert would itself cause a reset.
pub(super) async fn close_cleanly(mut tcp: TcpStream, max_clients: usize, stopping: &CancellationToken) -> bool {
    // Clients that connect for each pop must not fill the port with waiting connections.
    let waiting = Arc::clone(&WAITING);
    let wait = if Arc::strong_count(&waiting) <= 1 + max_clients.div_ceil(4) { CLOSE_TIMEOUT } else { POLL_INTERVAL };
    let is_reset = timeout(wait, tcp.ready(Interest::ERROR));
    // A stopping node cannot wait. It returns the elements, which may repeat a job but loses none.
    if stopping.run_until_cancelled(is_reset).await.is_none_or(|waited| waited.is_ok()) {
        return false;
    }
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
