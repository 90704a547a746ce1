//! Finds out from TCP whether a client has received every reply.
//!
//! The end of its stream does not prove that, because it may have crossed a reply. But TCP does not acknowledge data for
//! a closed socket, and resets a connection that is closed with unread data. So the client has the replies if its machine
//! has acknowledged them all, and no reset follows.
//!
//! The node keeps its own side open meanwhile. A client that has just shut down its sending side still has its socket,
//! and once the node has ended its stream too, closing that socket sends nothing. Nor does the node need an answer to
//! its own close: by then, the client's container may have lost its network.

use std::os::fd::AsRawFd;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a client has from the end of its stream to its close. redis-py takes these two steps, and a busy process
/// may stall between them. The wait must end, because a proxy closes only after the node has.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// What remains of both once the node stops.
const STOP_TIMEOUT: Duration = Duration::from_millis(250);

/// Has a reference for each connection that waits for its client's close.
static WAITING: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Waits for a reset from a client that has finished sending, and returns whether it has read all that was written. It
/// works below TLS, whose closing alert would itself cause a reset.
pub(super) async fn closes_cleanly(tcp: &TcpStream, max_clients: usize, stopping: &CancellationToken) -> bool {
    // Clients that connect for each pop must not fill the port with waiting connections.
    let waiting = Arc::clone(&WAITING);
    let wait = if Arc::strong_count(&waiting) <= 1 + max_clients.div_ceil(4) { CLOSE_TIMEOUT } else { POLL_INTERVAL };
    let acknowledged = async {
        sleep(wait).await;
        while !has_received_all(tcp) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let stopped = async {
        stopping.cancelled().await;
        sleep(STOP_TIMEOUT).await;
    };
    tokio::select! {
        _ = tcp.ready(Interest::ERROR) => false,
        _ = timeout(wait + ACKNOWLEDGEMENT_TIMEOUT, acknowledged) => has_received_all(tcp),
        () = stopped => has_received_all(tcp),
    }
}

/// Whether the client's machine has acknowledged all that was written, and has not reset the connection.
pub(super) fn has_received_all(tcp: &TcpStream) -> bool {
    let mut unacknowledged_bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and this request, which is `SIOCOUTQ` on a socket, writes one `int`.
    let status = unsafe { libc::ioctl(tcp.as_raw_fd(), libc::TIOCOUTQ, &raw mut unacknowledged_bytes) };
    // A socket has no peer once it is reset.
    status == 0 && unacknowledged_bytes == 0 && tcp.peer_addr().is_ok()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::Shutdown;

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// The client's and the node's end of a connection.
    async fn connect() -> (std::net::TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    async fn is_clean(node: &TcpStream) -> bool {
        closes_cleanly(node, 1000, &CancellationToken::new()).await
    }

    #[tokio::test]
    async fn a_close_is_clean_although_the_clients_machine_forgets_the_connection() {
        let (mut client, mut node) = connect().await;
        node.write_all(b"a").await.unwrap();
        client.read_exact(&mut [0]).unwrap();
        // The kernel then drops the closed socket after a second, and would answer the node's close with a reset.
        let seconds: libc::c_int = 1;
        let size = size_of_val(&seconds) as libc::socklen_t;
        // SAFETY: the descriptor is open, and the option's value has the given size.
        let status = unsafe {
            libc::setsockopt(
                client.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_LINGER2,
                (&raw const seconds).cast(),
                size,
            )
        };
        assert_eq!(status, 0);
        drop(client);
        assert!(is_clean(&node).await);
    }

    #[tokio::test]
    async fn a_close_before_the_reply_or_with_the_reply_unread_is_not_clean() {
        let (client, mut node) = connect().await;
        drop(client);
        node.write_all(b"a").await.unwrap();
        assert!(!is_clean(&node).await);

        let (client, mut node) = connect().await;
        node.write_all(b"a").await.unwrap();
        client.peek(&mut [0]).unwrap();
        client.shutdown(Shutdown::Both).unwrap();
        drop(client);
        assert!(!is_clean(&node).await);
    }

    #[tokio::test]
    async fn a_reply_that_waits_in_the_nodes_socket_is_not_received() {
        let (_client, node) = connect().await;
        assert!(has_received_all(&node));
        node.writable().await.unwrap();
        while node.try_write(&[0; 64 << 10]).is_ok() {}
        assert!(!has_received_all(&node));
    }
}
