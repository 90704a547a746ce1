//! Runs whole transactions on a session, with the same runner as the Rust client. That runner has the released types.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::KeyspaceId;
use drover_kv::{Error, Reason, Reservation, Versioned};
use drover_txn::{Backend, Commit, Reply, ScanPage};
use drover_wire::{Released, ScanPageRequest};
use futures::{FutureExt, TryFutureExt};

use crate::Session;
use crate::node::{Answer, Request};

struct InKeyspace {
    session: Session,
    keyspace: KeyspaceId,
    timeout: Duration,
}

impl Session {
    /// The backend for [`drover_txn::run`] and [`drover_txn::begin`]. Each read and the commit is a request of this
    /// session. Memory is charged only while a request runs, so the protocol must bound what a transaction keeps.
    ///
    /// # Errors
    /// If the node is still starting.
    pub fn transactions(&self, keyspace: KeyspaceId, timeout: Option<Duration>) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(InKeyspace { session: self.clone(), keyspace, timeout: self.front()?.allowed(0, timeout) }))
    }
}

impl InKeyspace {
    async fn execute(&self, request: Request, timeout: Duration) -> Result<Answer, Error> {
        Ok(self.session.run(request.in_keyspace(self.keyspace), Some(timeout)).await.map(|reply| reply.answer)?)
    }
}

impl Backend for InKeyspace {
    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn read_keys(
        &self,
        keys: Vec<Bytes>,
        read_ts: Option<Timestamp>,
        timeout: Duration,
    ) -> Reply<'_, (Vec<Option<Versioned>>, Timestamp)> {
        Box::pin(self.session.reader(self.keyspace, Some(timeout)).at(read_ts).get_all(keys).err_into())
    }

    fn read_page(&self, scan: ScanPageRequest, timeout: Duration) -> Reply<'_, ScanPage> {
        Box::pin(async move {
            let mut scan = scan.into_node();
            let page = self.session.reader(self.keyspace, Some(timeout)).page(&mut scan).await?;
            Ok(ScanPage::new(page.entries, scan.cursor, page.read_ts))
        })
    }

    fn fresh_timestamp(&self, timeout: Duration) -> Reply<'_, Timestamp> {
        Box::pin(self.session.next_timestamp(Some(timeout)).err_into())
    }

    fn commit(&self, commit: Commit, timeout: Duration) -> Reply<'_, Timestamp> {
        Box::pin(commit.send_once(move |request| {
            self.execute(Request::Commit(request.into_node()), timeout).map(|answer| match answer? {
                Answer::Committed(commit_ts) => Ok(commit_ts),
                _ => Err(unexpected()),
            })
        }))
    }

    fn reserve(&self, reservation: Reservation, timeout: Duration) -> Reply<'_, ()> {
        Box::pin(self.session.reserve_ranges(self.keyspace, reservation, Some(timeout)).map_ok(drop).err_into())
    }
}

impl fmt::Debug for InKeyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("user", &self.session.caller.name()).field("keyspace", &self.keyspace).finish()
    }
}

pub(super) fn unexpected() -> Error {
    Error::unknown(Reason::Internal, "the coordinator returned a response of the wrong type")
}
