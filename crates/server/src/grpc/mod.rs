//! The gRPC port: accepts connections, and moves messages between them and the services within the memory budget.
//!
//! # Model
//!
//! It drives hyper itself, because tonic's server can neither treat peers and clients differently nor leave deadlines
//! to the services. `connection` serves one socket and `call` one HTTP/2 stream. `inbound` and `outbound` charge the
//! messages through `drover_kit::socket`.
//!
//! # Invariants
//!
//! - A call is authenticated, and its method's rule applied, before any of its body is read.
//! - A client's request is charged from the moment its length is known, and its response until the socket has taken it.
//! - No request of a client is decoded before `lists` has counted and charged its list items.

mod call;
mod connection;
mod direct;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod inbound;
mod lists;
mod outbound;
mod peer;
mod session_calls;

use std::sync::Arc;

use connection::Socket;
use drover_config::Config;
use drover_front::{Front, Ingress, Port};
use drover_kit::socket::{HttpSettings, accept};
use drover_transport::Tuning;
use drover_types::ClusterId;
use futures::StreamExt;
pub(crate) use outbound::uncharged;
pub use peer::is_from_peer;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::connections::ConnectionLimits;
use crate::listen::Incoming;
use crate::tls::NodeTls;

/// The state that all connections share.
pub struct GrpcServer {
    cluster: ClusterId,
    routes: Routes,
    front: Arc<Front>,
    tls: Arc<NodeTls>,
    port: Port,
    http: HttpSettings,
    message_bytes: usize,
    max_items: usize,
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
        let mut http = HttpSettings::of(server, tuning.stream_window_bytes);
        http.http2
            .keep_alive_interval(server.http2_keepalive_interval)
            .keep_alive_timeout(server.http2_keepalive_timeout);
        let limits = ConnectionLimits::per_port(config);
        Arc::new(Self {
            cluster: config.cluster.id,
            routes: routes.prepare(),
            front,
            tls,
            port: ingress.port("grpc", limits.clients, limits.reserved),
            http,
            message_bytes: config.message_bytes(),
            max_items: lists::max_items(&config.request_limits()),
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
