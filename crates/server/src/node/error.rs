//! The errors that keep a node from starting, or end it.

use std::time::Duration;

use drover_datadir::{DataDir, DataDirError};
use drover_raftlog::{LogError, NodeLog};
use drover_transport::{IdentityError, PeerPool};

use super::reversion::Reversion;
use crate::listen::ListenError;

/// Why a node failed to start or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The configuration does not yield a valid initial catalog.
    #[error("bootstrap: {0}")]
    Bootstrap(#[from] drover_kv::Error),
    /// The data directory cannot be used.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// The Raft log cannot be opened.
    #[error("the Raft log cannot be opened, so no replica on this node can start: {0}")]
    Log(#[from] LogError),
    /// The stores of the replicas cannot be set up.
    #[error("the stores of this node cannot be set up: {0}")]
    Store(#[from] drover_mvcc::StoreError),
    /// The `peers` file cannot be read.
    #[error("cannot use the peers file: {0}")]
    Peers(#[from] IdentityError),
    /// An address is invalid, or the gRPC server failed.
    #[error("the gRPC server failed: {0}")]
    Grpc(#[from] tonic::transport::Error),
    /// A system call failed.
    #[error("{what}: {source}")]
    Io {
        /// The failed operation.
        what: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The cluster rejected this node.
    #[error("the cluster refuses this node: {0}")]
    Refused(drover_kv::Error),
    /// An essential component failed or exited.
    #[error("{0}")]
    Failed(String),
}

/// Stands in for a variant, which the released enum cannot get.
const RESTART: &str = "this node cannot trust its Raft log, and must restart to rejoin";

impl NodeError {
    pub(super) fn restart(evidence: String) -> Self {
        Self::Io { what: RESTART, source: std::io::Error::other(evidence) }
    }

    /// Whether the node stopped in order to heal, which it does at its next start.
    pub fn wants_restart(&self) -> bool {
        matches!(self, Self::Io { what: RESTART, .. })
    }
}

/// Completes on a fatal error: the server exited, the log failed or lost entries, or the cluster rejected this node.
pub(super) async fn fail(
    server: tokio::task::JoinHandle<()>,
    log: &NodeLog,
    announced: tokio::task::JoinHandle<Option<drover_kv::Error>>,
    mut replaced: tokio::sync::watch::Receiver<Option<drover_kv::Error>>,
    reversion: Reversion,
    data: &DataDir,
    peers: &PeerPool,
) -> NodeError {
    let refused = async {
        match announced.await {
            Ok(Some(error)) => NodeError::Refused(error),
            // The node is being stopped.
            Ok(None) => std::future::pending().await,
            Err(error) => NodeError::Failed(format!("the node's heartbeat task failed: {error}")),
        }
    };
    let replaced = async {
        match replaced.wait_for(Option::is_some).await.map(|known| known.clone()) {
            Ok(Some(error)) => NodeError::Refused(error),
            Ok(None) | Err(_) => std::future::pending().await,
        }
    };
    let log_failed = async {
        loop {
            if let Some(error) = log.failure() {
                match super::rejoin::damage_in(&error) {
                    Some(evidence) => reversion.distrust(evidence),
                    None => return NodeError::Failed(format!("the Raft log of this node failed: {error}")),
                }
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        ended = server => match ended {
            Ok(()) => NodeError::Failed("the gRPC server exited unexpectedly".to_owned()),
            Err(error) => NodeError::Failed(format!("the gRPC server task failed: {error}")),
        },
        error = log_failed => error,
        error = refused => error,
        error = replaced => error,
        error = reversion.failure(data, peers) => error,
    }
}
