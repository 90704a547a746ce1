//! Requests and watches, with the types of release 0.5.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::{Interval, KeyspaceId};
use drover_kv::watch::Event;
use drover_kv::{Error, Reservation, TxnId, TxnStatus, released_methods};
use drover_txn::Backend;
use drover_wire::{CommitRequest, Released, mirror};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use crate::budget::Charge;
use crate::{Answer, Received, Request, Session, WatchCommand, WatchRequest, node};

#[non_exhaustive]
pub struct Reply {
    pub answer: Answer,
    pub charge: Option<Charge>,
}

mirror! { struct Reply => node::Reply { charge; answer } }

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WatchUpdate {
    pub id: u64,
    pub events: Vec<Event>,
    pub resolved: Timestamp,
    pub fragment: bool,
    pub error: Option<Error>,
}

pub type WatchUpdates = BoxStream<'static, Result<(WatchUpdate, Charge), Error>>;

fn updates(updates: node::WatchUpdates) -> WatchUpdates {
    let convert = |node::WatchUpdate { id, events, resolved, fragment, error }| WatchUpdate {
        id,
        events,
        resolved,
        fragment,
        error: error.map(Into::into),
    };
    updates.map_ok(move |(update, charge)| (convert(update), charge)).err_into().boxed()
}

#[doc(hidden)]
impl Session {
    released_methods! {
        async fn check(
            self: &Self, keyspace: KeyspaceId, reads: &[Interval], writes: &[Interval], timeout: Option<Duration>
        ) -> () = authorize_ranges;
        sync fn transactions(self: &Self, keyspace: KeyspaceId, timeout: Option<Duration>)
            -> Arc<dyn Backend> = backend;
        async fn timestamp(self: &Self, timeout: Option<Duration>) -> Timestamp = next_timestamp;
        async fn newest_timestamp(self: &Self, timeout: Option<Duration>) -> Timestamp = latest_timestamp;
        async fn abort(
            self: &Self, keyspace: KeyspaceId, id: TxnId, primary: Bytes, start_ts: Timestamp, timeout: Option<Duration>
        ) -> TxnStatus = abort_txn;
        async fn heartbeat(self: &Self, keyspace: KeyspaceId, id: TxnId, primary: Bytes, timeout: Option<Duration>)
            -> TxnStatus = extend_txn;
        async fn txn_status(self: &Self, keyspace: KeyspaceId, id: TxnId, primary: Bytes, timeout: Option<Duration>)
            -> TxnStatus = read_txn_status;
        async fn reserve(self: &Self, keyspace: KeyspaceId, wanted: Reservation, timeout: Option<Duration>)
            -> bool = reserve_ranges;
    }

    pub async fn execute(&self, request: Request, timeout: Option<Duration>) -> Result<Reply, Error> {
        self.execute_received(request, timeout, None).await
    }

    pub async fn execute_received(
        &self,
        request: Request,
        timeout: Option<Duration>,
        received: Option<Received>,
    ) -> Result<Reply, Error> {
        Ok(Reply::from_node(self.run_received(request.into_node(), timeout, received).await?)?)
    }

    pub async fn commit_by(
        &self,
        keyspace: KeyspaceId,
        commit: CommitRequest,
        not_after: Option<Timestamp>,
        timeout: Option<Duration>,
    ) -> Result<Reply, Error> {
        Ok(Reply::from_node(self.commit(keyspace, commit.into_node(), not_after, timeout).await?)?)
    }

    pub async fn watch(&self, request: WatchRequest, timeout: Option<Duration>) -> Result<WatchUpdates, Error> {
        Ok(updates(self.open_watch(request, timeout).await?))
    }

    pub fn watch_many(&self, commands: BoxStream<'static, Result<WatchCommand, Error>>) -> Result<WatchUpdates, Error> {
        Ok(updates(self.open_watches(commands.err_into().boxed())?))
    }
}
