//! Limits the size of keyspaces.

use drover_types::Error;
use drover_wire::proto::v1;

use crate::{Client, Keyspace};

impl Client {
    /// Limits a keyspace's live keys and values to `bytes`, or removes the limit. Above it, new data gets `DISK_FULL`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for zero bytes or for `default`. `FAILED_PRECONDITION` for an unknown name.
    /// It is safe to repeat after an unknown outcome.
    pub async fn set_keyspace_quota(&self, name: &str, bytes: Option<u64>, actor: &str) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::SetKeyspaceQuotaRequest { name: name.to_owned(), bytes, request_id, actor, timeout_ms };
            node.keyspaces().set_quota(request).await
        });
        call.await
    }
}
