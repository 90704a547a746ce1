//! The errors that keep a node from starting, or end it.

use std::time::Duration;

use drover_datadir::DataDirError;
use drover_raftlog::{LogError, NodeLog};
use drover_transport::IdentityError;
use drover_types::StoreId;

use crate::listen::ListenError;

/// Why a node failed to start or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The configuration does not yield a valid initial catalog.
    #[error("bootstrap: {0}")]
    Bootstrap(#[from] drover_types::Error),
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
    Refused(drover_types::Error),
    /// The node stopped in order to heal, which it does at its next start.
    #[error("this node must restart: {why}")]
    Restart {
        /// What the node found.
        why: String,
        /// What to pass to that start. `None` if the node had no identity yet.
        resume: Option<Resume>,
    },
    /// An essential component failed or exited.
    #[error("{0}")]
    Failed(String),
}

/// Which directory a node that has restarted itself waits for. It founds no cluster, as it might on an empty one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resume {
    /// The one that it had.
    Store(StoreId),
    /// That of any node, because its own is gone.
    AnyIdentity,
}

impl NodeError {
    pub(crate) fn io(what: &'static str) -> impl Fn(std::io::Error) -> Self + Copy {
        move |source| Self::Io { what, source }
    }

    /// Whether this is [`NodeError::Restart`].
    pub fn wants_restart(&self) -> bool {
        matches!(self, Self::Restart { .. })
    }
}

/// Completes once the Raft log has stopped after a failure.
pub(super) async fn log_failure(log: &NodeLog) -> NodeError {
    loop {
        if let Some(error) = log.failure().filter(|_| log.has_stopped()) {
            return NodeError::Failed(format!("the Raft log of this node failed: {error}"));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
