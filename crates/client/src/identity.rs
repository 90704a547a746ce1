//! The id and the time of a cluster. Any user may ask for them.

use drover_hlc::Timestamp;
use drover_keys::ClusterId;
use drover_kv::Error;
use drover_wire::proto::v1::{GetNodeStatusRequest, TxnBeginRequest};

use crate::drive::malformed;
use crate::{Class, Client};

impl Client {
    /// Returns the id of the cluster.
    ///
    /// # Errors
    /// Always definite.
    pub async fn cluster_id(&self) -> Result<ClusterId, Error> {
        let call = self.read_any_node(|node, _| async move {
            node.cluster().get_node_status(GetNodeStatusRequest::default()).await
        });
        call.await?.cluster_id.parse().map_err(|_| malformed(Class::Read, "an invalid cluster id"))
    }

    /// Returns a new timestamp. A snapshot at it has every write that was acknowledged before the call. A standby returns
    /// the snapshot of the last backup that it has applied whole.
    ///
    /// # Errors
    /// Always definite.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        let call = self
            .read_any_node(|node, timeout_ms| async move { node.txn().begin(TxnBeginRequest { timeout_ms }).await });
        let now = Timestamp::from_raw(call.await?.start_ts);
        self.inner.set_cluster_time(now);
        Ok(now)
    }
}
