//! Runs whole transactions on a session, with the same runner as the Rust client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_txn::{Backend, Commit, Reply, ScanPage};
use drover_types::{Error, KeyspaceId, Reservation, Timestamp, Versioned};
use drover_wire::ScanPageRequest;
use futures::TryFutureExt;

use crate::{Session, op};

struct InKeyspace {
    session: Session,
    keyspace: KeyspaceId,
    timeout: Duration,
}

impl Session {
    /// The backend for [`drover_txn::run()`]. Each read and the commit is a request of this session.
    /// Memory is charged only while a request runs, so the protocol must bound what a transaction keeps.
    ///
    /// # Errors
    /// If the node is still starting.
    pub fn backend(&self, keyspace: KeyspaceId, timeout: Option<Duration>) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(InKeyspace { session: self.clone(), keyspace, timeout: self.front()?.allowed(0, timeout) }))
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
        Box::pin(self.session.reader(self.keyspace, Some(timeout)).at(read_ts).get_all(keys))
    }

    fn read_page(&self, mut scan: ScanPageRequest, timeout: Duration) -> Reply<'_, ScanPage> {
        Box::pin(async move {
            let page = self.session.reader(self.keyspace, Some(timeout)).page(&mut scan).await?;
            Ok(ScanPage::new(page.entries, scan.cursor, page.read_ts))
        })
    }

    fn fresh_timestamp(&self, timeout: Duration) -> Reply<'_, Timestamp> {
        Box::pin(self.session.next_timestamp(Some(timeout)))
    }

    fn commit(&self, commit: Commit, timeout: Duration) -> Reply<'_, Timestamp> {
        Box::pin(commit.send_once(move |request| async move {
            self.session.call(op::request::commit(request).in_keyspace(self.keyspace), Some(timeout)).await
        }))
    }

    fn reserve(&self, reservation: Reservation, timeout: Duration) -> Reply<'_, ()> {
        Box::pin(self.session.reserve_ranges(self.keyspace, reservation, Some(timeout)).map_ok(drop))
    }
}

impl fmt::Debug for InKeyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("user", &self.session.caller.name()).field("keyspace", &self.keyspace).finish()
    }
}
