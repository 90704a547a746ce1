//! The gRPC port: accepts connections, and moves messages between them and the services within the memory budget.
//!
//! # Model
//!
//! It drives hyper itself, because tonic's server can neither treat peers and clients differently nor leave deadlines
//! to the services. `connection` serves one socket and `call` one HTTP/2 stream. `inbound` and `outbound` charge the
//! messages.
//!
//! # Invariants
//!
//! - A call is authenticated, and its method's rule applied, before any of its body is read.
//! - A client's request is charged from the moment its length is known, and its response until the socket has taken it.

mod call;
mod connection;
mod cork;
mod direct;
mod inbound;
mod outbound;
mod peer;
mod protocol;

use std::sync::Arc;
use std::time::Duration;

use drover_config::Config;
use drover_front::{Front, Ingress, Port};
use drover_keys::ClusterId;
use drover_transport::{MAX_PENDING_RESETS, Tuning};
use futures::StreamExt;
use hyper::server::conn::http2;
use hyper_util::rt::TokioExecutor;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

pub use peer::is_from_peer;
pub use protocol::protocol_refusal;

use crate::connections::ConnectionLimits;
use crate::listen::{Incoming, accept};
use crate::tls::NodeTls;
use connection::Socket;

/// The state that all connections share.
pub struct GrpcServer {
    cluster: ClusterId,
    routes: Routes,
    front: Arc<Front>,
    tls: Arc<NodeTls>,
    port: Port,
    http2: http2::Builder<TokioExecutor>,
    message_bytes: usize,
    stream_window_bytes: usize,
    handshake_timeout: Duration,
    slow_client_timeout: Duration,
}

impl GrpcServer {
    /// Creates a server for `routes`.
    pub fn new(
        config: &Config,
        tuning: &Tuning,
        routes: Routes,
        front: Arc<Front>,
        ingress: &Arc<Ingress>,
        tls: Arc<NodeTls>,
    ) -> Arc<Self> {
        let server = &config.server;
        let window = u32::try_from(server.http2_connection_window_bytes.0).unwrap_or(u32::MAX);
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .initial_stream_window_size(tuning.stream_window_bytes)
            .initial_connection_window_size(window.max(tuning.stream_window_bytes.saturating_mul(4)))
            .max_concurrent_streams(u32::try_from(server.http2_max_streams).unwrap_or(u32::MAX))
            .keep_alive_interval(server.http2_keepalive_interval)
            .keep_alive_timeout(server.http2_keepalive_timeout)
            .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
            // Data that was in flight when a request was refused counts as such an error.
            .max_local_error_reset_streams(None);
        let limits = ConnectionLimits::of_process();
        let clients = limits.clients.min(usize::try_from(server.max_connections).unwrap_or(usize::MAX));
        Arc::new(Self {
            cluster: config.cluster.id,
            routes: routes.prepare(),
            front,
            tls,
            port: ingress.port("grpc", clients, limits.reserved),
            http2,
            message_bytes: config.message_bytes(),
            stream_window_bytes: tuning.stream_window_bytes as usize,
            handshake_timeout: server.handshake_timeout,
            slow_client_timeout: server.slow_client_timeout,
        })
    }

    /// Accepts connections until `stop`. Open connections then finish their calls in flight.
    pub async fn serve(self: Arc<Self>, mut incoming: Incoming, stop: CancellationToken) {
        let accepting = async {
            loop {
                match &mut incoming {
                    Incoming::Tcp(listener) => self.admit(Socket::Tcp(accept(listener).await), &stop).await,
                    Incoming::Simulated(streams) => match streams.next().await {
                        Some(Ok(stream)) => self.admit(Socket::Simulated(stream), &stop).await,
                        Some(Err(error)) => tracing::debug!(%error, "cannot accept a connection"),
                        None => return,
                    },
                }
            }
        };
        stop.run_until_cancelled(accepting).await;
    }

    async fn admit(self: &Arc<Self>, socket: Socket, stop: &CancellationToken) {
        if let Some(slot) = self.port.connect().await {
            tokio::spawn(connection::serve(Arc::clone(self), socket, slot, stop.clone()));
        }
    }
}
