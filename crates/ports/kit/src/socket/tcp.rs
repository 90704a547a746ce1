//! Accepts TCP connections.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};

/// Pause after a failed accept, which would otherwise fail again at once.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Idle time before a TCP keep-alive probe, and between probes. The kernel of a paused client still responds to them.
const TCP_KEEPALIVE: Duration = Duration::from_secs(15);

/// Waits for the next connection.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await.and_then(|(stream, _)| configure(stream)) {
            Ok(stream) => return stream,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

fn configure(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, TCP_KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&stream, TCP_KEEPALIVE)?;
    Ok(stream)
}
