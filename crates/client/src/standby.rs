//! Calls that stop writes before a switchover, and the internal calls of a standby's follower (see `drover-backup`).

use std::num::NonZeroU64;

use drover_types::Error;
use drover_wire::proto::v1;

use crate::{Client, ClientBuilder};

impl Client {
    /// Stops or resumes all writes, and all changes to what a backup carries. Once a stop returns, no write can commit,
    /// and only reads at a given timestamp work. Unlike `drover standby stop-writes`, this takes no backup.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` on a standby. Unknown if earlier writes may still commit; the call is safe to repeat.
    pub async fn set_writes_stopped(&self, stopped: bool, actor: &str) -> Result<(), Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            node.keyspaces().set_writes(v1::SetWritesRequest { stopped, request_id, actor, timeout_ms }).await
        });
        call.await.map(drop)
    }

    /// Opens new connections to the same cluster, on which every call names the follower's `epoch`.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    #[doc(hidden)]
    pub async fn as_follower(&self, epoch: NonZeroU64) -> Result<Client, Error> {
        let settings = ClientBuilder { follower: Some(epoch), ..self.current().inner.settings.clone() };
        settings.expect_cluster(self.cluster_id().await?).connect().await
    }

    /// Sends one state change from a follower, and returns the standby's new state.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the standby has changed. Unknown if a response was lost; the call is safe to repeat.
    #[doc(hidden)]
    pub async fn change_standby(&self, request: &v1::ChangeStandbyRequest) -> Result<v1::Standby, Error> {
        let call = self.call_any_node(|node, timeout_ms| async move {
            node.keyspaces().change_standby(v1::ChangeStandbyRequest { timeout_ms, ..request.clone() }).await
        });
        call.await
    }
}
