//! The id, the history and the time of a cluster. Any user may ask for them.

use drover_types::{ClusterId, Error, HistoryId, Interval, Timestamp};
use drover_wire::proto::v1::{self, GetNodeStatusRequest, TxnBeginRequest};
use drover_wire::{Ancestor, ClusterHistory, decode_cluster_history, encode_ancestors, encode_key_range};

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

    /// Returns the identity of the cluster, and what it descends from.
    ///
    /// # Errors
    /// Always definite.
    pub async fn history(&self) -> Result<ClusterHistory, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.history().get_history(v1::GetHistoryRequest { timeout_ms }).await
        });
        decode_cluster_history(call.await?).map_err(|_| malformed(Class::Read, "an invalid history"))
    }

    /// The history id of a pinned client's cluster. The cluster id stands for it below cluster version 0.8.
    pub(crate) async fn history_name(&self) -> Result<HistoryId, Error> {
        if let Some(id) = self.inner.caller.history_id() {
            return Ok(id);
        }
        let ClusterHistory { cluster, id, .. } = self.history().await?;
        // From now on, any other history refuses the client's calls.
        self.inner.caller.learn_history(&cluster.to_string(), id.map(|id| id.to_string()).as_deref());
        Ok(id.unwrap_or(HistoryId(cluster.0)))
    }

    /// Returns the secret that hides the bounds of encrypted backups. It is internal to backups.
    ///
    /// # Errors
    /// Always definite.
    #[doc(hidden)]
    pub async fn backup_secret(&self) -> Result<bytes::Bytes, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.history().get_backup_secret(v1::GetHistoryRequest { timeout_ms }).await
        });
        Ok(call.await?.secret)
    }

    /// Adds ancestors, and refuses all earlier timestamps in `ranges`, each of which names its keyspace. It is internal
    /// to restores and promotions.
    ///
    /// # Errors
    /// Unknown if a response was lost; the call is safe to repeat.
    #[doc(hidden)]
    pub async fn record_descent(
        &self,
        ancestors: &[Ancestor],
        ranges: &[(String, Interval)],
        actor: &str,
    ) -> Result<(), Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let range = |(name, keys): &(String, Interval)| v1::RestoredRange {
                keyspace: name.clone(),
                range: Some(encode_key_range(keys)),
            };
            let ancestors = encode_ancestors(ancestors);
            let ranges = ranges.iter().map(range).collect();
            let request = v1::RecordDescentRequest { ancestors, ranges, request_id, actor, timeout_ms };
            node.history().record_descent(request).await
        });
        call.await.map(drop)
    }

    /// Returns a new timestamp. A snapshot at it has every write that was acknowledged before the call. A standby returns
    /// the snapshot of the last backup that it has applied whole.
    ///
    /// # Errors
    /// Always definite.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        let this = &self.pinned();
        let call = this
            .read_any_node(|node, timeout_ms| async move { node.txn().begin(TxnBeginRequest { timeout_ms }).await });
        let now = Timestamp::from_raw(call.await?.start_ts);
        this.inner.set_cluster_time(now);
        Ok(now)
    }
}
