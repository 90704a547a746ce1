//! What the calls of one node share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::keyspace::Revisions;
use drover_etcdtypes::row::{Envelope, user_key};
use drover_front::{Attachment, ServedKeyspace};
use drover_keys::escape;
use drover_kv::Versioned;
use parking_lot::Mutex;
use tonic::Code;

use crate::kv::{Counts, KeyQueues};
use crate::{Error, Result, lease, pb};

/// Patroni rejects a node that reports a lower term than another did.
pub(crate) const RAFT_TERM: u64 = 1;
/// The time between checks of a keyspace that is not attached.
const ATTACH_INTERVAL: Duration = Duration::from_millis(500);

/// The keyspace during one attachment.
pub(crate) struct Store {
    pub attachment: Attachment,
    pub revisions: Revisions,
    pub counts: Counts,
    pub queues: KeyQueues,
    header: pb::ResponseHeader,
}

impl Store {
    /// The `header` field of a response at `revision`.
    pub fn header(&self, revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..self.header })
    }

    /// Decodes a user's row.
    pub fn key_value(&self, stored: &Bytes, version: Versioned) -> Result<pb::KeyValue> {
        let Some((key, envelope)) = user_key(stored).zip(Envelope::decode(version.value).ok()) else {
            let message = format!(
                "etcdserver: the row {} was not written through etcd's API; run `drover keyspace detach` and delete it",
                escape(stored)
            );
            return Err(Error::new(Code::DataLoss, message));
        };
        Ok(envelope.into_key_value(key, self.revisions.revision(version.commit_ts)))
    }
}

/// Creates a [`Store`] for each attachment of a keyspace, so that no cache outlives an import or a restore.
pub(crate) struct Stores {
    keyspace: ServedKeyspace,
    header: pb::ResponseHeader,
    last: Mutex<Option<Arc<Store>>>,
}

impl Stores {
    pub fn new(keyspace: ServedKeyspace, cluster_id: u64, member_id: u64) -> Self {
        let header = pb::ResponseHeader { cluster_id, member_id, revision: 0, raft_term: RAFT_TERM };
        Self { keyspace, header, last: Mutex::default() }
    }

    /// The store of the current attachment. An error says why the keyspace is not served.
    pub async fn current(&self, timeout: Option<Duration>) -> Result<Arc<Store>> {
        if let Some(store) = self.last.lock().as_ref().filter(|store| !store.attachment.has_ended()) {
            return Ok(Arc::clone(store));
        }
        let attachment = Box::pin(self.keyspace.attachment(timeout)).await?;
        let missing = || Error::new(Code::Internal, "etcdserver: the keyspace was attached without revisions");
        let revisions = attachment.served().revisions.ok_or_else(missing)?;
        let (counts, queues) = Default::default();
        let mut last = self.last.lock();
        last.take_if(|store| store.attachment.has_ended());
        Ok(Arc::clone(last.get_or_insert(Arc::new(Store {
            attachment,
            revisions,
            counts,
            queues,
            header: self.header,
        }))))
    }

    /// Creates the keyspace, and runs the reaper whenever it is attached. Never returns.
    pub async fn maintain(&self) {
        loop {
            match self.current(None).await {
                Ok(store) => tokio::select! {
                    () = store.attachment.ended() => {}
                    () = lease::reap(Arc::clone(&store)) => {}
                },
                Err(error) => tracing::debug!(%error, "the etcd keyspace is not served"),
            }
            tokio::time::sleep(ATTACH_INTERVAL).await;
        }
    }
}
