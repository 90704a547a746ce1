//! Founds a cluster. There is none to connect to yet, so this is a method of the builder.

use std::time::Duration;

use drover_tls::HandshakeError;
use drover_types::{ClusterId, Error, Reason};
use drover_wire::proto::v1::{InitClusterRequest, InitClusterResponse};
use tokio::time::Instant;

use crate::ClientBuilder;
use crate::cluster::{node_error, timeout_error};
use crate::diagnosis::port_advice;
use crate::retry::sticky;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The result of [`ClientBuilder::init_cluster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Initialized {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// Whether this call founded it. Also false if it did so in an attempt whose response was lost.
    pub created: bool,
}

impl ClientBuilder {
    /// Founds a cluster from the nodes that wait for one, or returns the existing cluster. It starts serving shortly
    /// after. Nodes that are still starting get the first half of the [deadline](Self::deadline) to appear.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a node of the join list does not respond, `FAILED_PRECONDITION` if the lists differ or an
    /// existing cluster uses the founder's address, `WRONG_CLUSTER` if the nodes belong to several clusters or not to
    /// the expected one. Unknown if a response was lost; retrying is safe.
    pub async fn init_cluster(self) -> Result<Initialized, Error> {
        let (mut nodes, _) = self.seeds()?;
        let began = Instant::now();
        let mut last = Error::definite(Reason::Unavailable, "nothing was sent");
        loop {
            let node = &nodes[0];
            let remaining = self.deadline.saturating_sub(began.elapsed());
            let error = match tokio::time::timeout(remaining, node.init().init_cluster(InitClusterRequest::default()))
                .await
            {
                Ok(Ok(response)) => {
                    let InitClusterResponse { cluster_id, created } = response.into_inner();
                    let cluster = cluster_id.parse().map_err(|why: String| Error::unknown(Reason::Internal, why))?;
                    return Ok(Initialized { cluster, created });
                }
                Ok(Err(status)) if HandshakeError::is_refusal(&status) => {
                    node_error(node, &status).with_reason(Reason::FailedPrecondition)
                }
                Ok(Err(status)) => {
                    node_error(node, &status).reworded(|message| format!("{message}{}", port_advice(&status)))
                }
                Err(_) => timeout_error(node, remaining),
            };
            // A later attempt could be cut off, which would turn a definite error into an unknown outcome.
            let retries = (error.is_transient() || error.is_unknown()) && began.elapsed() < self.deadline / 2;
            last = sticky(&last, error);
            if !retries {
                return Err(last);
            }
            // Stay with a node that may have founded: an endpoint with another join list would found again.
            if !last.is_unknown() {
                nodes.rotate_left(1);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
