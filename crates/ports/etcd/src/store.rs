//! What the calls of one node share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_catalog::keyspace::Revisions;
use drover_config::Config;
use drover_etcdtypes::row::{Envelope, user_key};
use drover_front::metrics::Metrics;
use drover_front::{Attachment, PerAttachment, ServedKeyspace};
use drover_types::{NodeId, Versioned, escape};
use futures::FutureExt;
use futures::future::{OptionFuture, join};
use tonic::Code;

use crate::kv::{self, CountCache, KeyQueues, OpenLeases, Origin};
use crate::{Error, Result, lease, pb};

/// The Raft term in every header. It is constant, because Patroni rejects a node that reports a lower term than another
/// did.
pub(crate) const RAFT_TERM: u64 = 1;

/// The node's state for its etcd keyspace. It is replaced if the keyspace is detached from the port and attached again.
pub(crate) struct Store {
    pub attachment: Attachment,
    pub revisions: Revisions,
    pub counts: CountCache,
    pub queues: KeyQueues,
    pub open_leases: OpenLeases,
    pub origin: Origin,
    pub max_txn_ops: usize,
    pub txn_max_age: Duration,
    header: pb::ResponseHeader,
}

impl Store {
    /// A store for listing and reverting keys on a node that may have no etcd port. It lacks the settings for running a
    /// client's Txn.
    pub fn without_port(attachment: Attachment) -> Option<Self> {
        let revisions = attachment.served().revisions?;
        let (counts, queues, open_leases, origin, max_txn_ops, txn_max_age, header) = Default::default();
        Some(Self { attachment, revisions, counts, queues, open_leases, origin, max_txn_ops, txn_max_age, header })
    }

    /// The `header` field of a response at `revision`.
    pub fn header(&self, revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..self.header })
    }

    /// Decodes a user's row.
    pub fn key_value(&self, stored: &Bytes, version: Versioned) -> Result<pb::KeyValue> {
        let Some((key, envelope)) = user_key(stored).zip(Envelope::decode(version.value).ok()) else {
            let message = format!(
                "etcdserver: the row {} was not written through etcd's API; run `drover keyspace detach KEYSPACE`, \
                 delete it, and run `drover keyspace attach KEYSPACE`",
                escape(stored)
            );
            return Err(Error::new(Code::DataLoss, message));
        };
        Ok(envelope.into_key_value(key, self.revisions.revision(version.commit_ts)))
    }
}

/// Creates a [`Store`] for each attachment of a keyspace.
pub(crate) struct Stores(PerAttachment<Option<Arc<Store>>>, pb::ResponseHeader);

impl Stores {
    pub fn new(config: &Config, keyspace: ServedKeyspace) -> Self {
        let cluster_id = config.cluster.id.0.as_slice().get_u64();
        let member_id = config.node.id.0;
        let header = pb::ResponseHeader { cluster_id, member_id, revision: 0, raft_term: RAFT_TERM };
        let max_txn_ops = config.etcd.max_txn_ops as usize;
        let txn_max_age = config.txn.max_age;
        let store = move |attachment| {
            Some(Arc::new(Store { max_txn_ops, txn_max_age, header, ..Store::without_port(attachment)? }))
        };
        Self(PerAttachment::new(keyspace, store), header)
    }

    /// Like [`Store::header`], without an attachment.
    pub fn header(&self, revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..self.1 })
    }

    /// The most recently used store, if its keyspace is still attached. Sends no request.
    pub fn cached(&self) -> Option<Arc<Store>> {
        self.0.cached().flatten()
    }

    /// The store of the current attachment. An error says why the keyspace is not served.
    pub async fn current(&self, timeout: Option<Duration>) -> Result<Arc<Store>> {
        let missing = || Error::new(Code::Internal, "etcdserver: the keyspace was attached without revisions");
        self.0.current(timeout).await?.ok_or_else(missing)
    }

    /// The nodes that have the alarm `NOSPACE`, because their disks make puts fail. If the keyspace is over its quota,
    /// this node also lists itself. Sends no request.
    pub fn full_nodes(&self) -> BTreeSet<NodeId> {
        let full = self.cached().map(|store| store.attachment.background().full_nodes(store.attachment.id()));
        full.into_iter().flatten().chain(self.quota_refusal().map(|_| NodeId(self.1.member_id))).collect()
    }

    /// Why the keyspace's quota makes puts fail, if it does. Sends no request.
    pub fn quota_refusal(&self) -> Option<String> {
        let attachment = &self.cached()?.attachment;
        attachment.background().check_quota(attachment.id()).err().map(|error| error.message)
    }

    /// Creates the keyspace, and runs the reaper and other nodes' Txns whenever it is attached. Never returns.
    pub async fn maintain(&self, metrics: &Metrics) {
        let tasks = |store: Arc<Store>| join(kv::serve(Arc::clone(&store)), lease::reap(store, metrics));
        self.0.maintain(|store| OptionFuture::from(store.map(tasks)).map(drop)).await;
    }
}
