use std::net::SocketAddr;

use drover_datadir::DataDirError;
use drover_types::ClusterId;
use drover_types::advice::REPLACE_NODE;

use crate::listen::ListenError;
use crate::node::NodeError;

/// Why a node did not start, or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The node failed, or its cluster refused it.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A node of an existing cluster called before this one could found a new cluster.
    #[error(
        "the data directory is empty, but a node of an existing cluster calls this address; no cluster was founded. \
         Mount this node's disk, use another address, or replace the node. {REPLACE_NODE}"
    )]
    AddressInCluster,
    /// The node does not belong to the expected cluster.
    #[error("this node belongs to cluster {found}, but --expect-cluster is {expected}; nothing was changed")]
    UnexpectedCluster {
        /// The node's cluster.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The node can neither resume nor join the expected cluster.
    #[error(
        "the data directory is empty, but --expect-cluster is {expected}; no cluster was founded. Mount this node's \
         disk, or replace the node. {REPLACE_NODE}"
    )]
    UnexpectedlyEmpty {
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The join list leads to another cluster than the directory's.
    #[error(
        "the data directory belongs to cluster {own}, but --join names cluster {other}; nothing was changed. Use an \
         empty directory to join that cluster, or omit --join"
    )]
    JoinsOtherCluster {
        /// The directory's cluster.
        own: ClusterId,
        /// The cluster of the listed nodes.
        other: ClusterId,
    },
    /// The node would register its default address with a cluster on other hosts.
    #[error(
        "--join names other hosts, which cannot reach the default loopback address; the node has not joined. Set \
         --listen to an address that they can reach"
    )]
    Unreachable,
    /// The directory was created with configured ids and knows no node of its cluster.
    #[error(
        "the data directory was created with node.id and cluster.id and has not reached its cluster yet; nothing was \
         changed. Start the node with its configuration file"
    )]
    NeedsConfiguration,
    /// Other hosts could use the node without authentication.
    #[error(
        "the node would listen beyond loopback without TLS or authentication, since {setting} is {address}; it has \
         not started. Pass --certs-dir (see `drover help cert`), or --insecure to let anyone who can connect read and \
         delete everything"
    )]
    Unprotected {
        /// The first setting that exposes the node.
        setting: &'static str,
        /// Its value.
        address: SocketAddr,
    },
    /// The node has a TLS stage, but no certificates.
    #[error("--tls-stage needs --certs-dir; the node has not started")]
    StageWithoutCertificates,
}
