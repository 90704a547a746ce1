//! Sends a transaction's calls to the cluster.

use std::time::Duration;

use bytes::Bytes;
use drover_txn::{Backend, Commit, Reply, ScanPage};
use drover_types::{Error, Limits, Reservation, Timestamp, TxnId, Versioned};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{ReserveRequest, TxnCommitRequest};
use drover_wire::{ScanPageRequest, encode_key_range, encode_reservation, encode_txn_id};
use tokio::time::Instant;

use crate::diagnosis::MajorityReport;
use crate::drive::{PendingCall, malformed};
use crate::request::encode_mutation;
use crate::{Class, Client, Decision, History, Scan, ScanQuery, decide};

impl Backend for Client {
    fn timeout(&self) -> Duration {
        self.deadline()
    }

    fn new_id(&self) -> TxnId {
        TxnId(self.inner.new_id())
    }

    fn limits(&self) -> Option<&Limits> {
        self.inner.settings.limits.as_ref()
    }

    fn read_keys(
        &self,
        keys: Vec<Bytes>,
        at: Option<Timestamp>,
        timeout: Duration,
    ) -> Reply<'_, (Vec<Option<Versioned>>, Timestamp)> {
        Box::pin(async move {
            let got = self.with_deadline(timeout).batch_get(keys, at).await?;
            Ok((got.versions, got.read_ts))
        })
    }

    fn read_page(&self, request: ScanPageRequest, timeout: Duration) -> Reply<'_, ScanPage> {
        let ScanPageRequest { interval, reverse, keys_only, count_only, limits, cursor, options, .. } = request;
        let query = ScanQuery { interval, at: options.read_ts, reverse, keys_only, count_only, limit: 0, page: limits };
        Box::pin(async move {
            let (page, cursor) = Scan::new(self.with_deadline(timeout), query).page_at(cursor).await?;
            Ok(ScanPage::new(page.entries, cursor, page.read_ts))
        })
    }

    fn fresh_timestamp(&self, timeout: Duration) -> Reply<'_, Timestamp> {
        Box::pin(async move { self.with_deadline(timeout).wait_for_timestamp().await })
    }

    fn commit(&self, commit: Commit, timeout: Duration) -> Reply<'_, Timestamp> {
        let Commit { id, start_ts, mutations, reads, feed_acks, attempts, .. } = commit;
        let call = Call::Commit(TxnCommitRequest {
            txn_id: encode_txn_id(id),
            attempt: 1,
            start_ts: start_ts.raw(),
            mutations: mutations.iter().map(encode_mutation).collect(),
            read_keys: reads.keys,
            read_ranges: reads.intervals.iter().map(encode_key_range).collect(),
            timeout_ms: 0,
            keyspace_id: self.keyspace_id(),
            feed_acks,
        });
        let key = mutations.first().map(|first| first.key.clone()).unwrap_or_default();
        let pending = PendingCall { call, key, class: Class::NamedWrite, foreign_key: false, sent: Some(attempts) };
        let response = self.inner.drive(self.in_keyspace(pending), self.with_deadline(timeout).due());
        Box::pin(async move {
            match response.await? {
                Answer::Commit(response) => Ok(Timestamp::from_raw(response.commit_ts)),
                _ => Err(malformed(Class::NamedWrite, "an unexpected response to a commit")),
            }
        })
    }

    fn reserve(&self, reservation: Reservation, timeout: Duration) -> Reply<'_, ()> {
        Box::pin(async move {
            let client = self.with_deadline(timeout);
            let call = client.read_any_node(|node, timeout_ms| {
                let request = ReserveRequest {
                    reservation: Some(encode_reservation(&reservation)),
                    timeout_ms,
                    keyspace_id: self.keyspace_id(),
                };
                async move { node.reservations().reserve(request).await }
            });
            call.await.map(drop)
        })
    }
}

impl Client {
    /// Fetches a timestamp that a write needs first. Retries as the write would, instead of asking each node once.
    pub(crate) async fn wait_for_timestamp(&self) -> Result<Timestamp, Error> {
        let due = self.due();
        let mut history = History::default();
        let mut majority = MajorityReport::default();
        let remaining = || due.saturating_duration_since(Instant::now());
        loop {
            let error = match self.with_deadline(remaining()).now().await {
                Ok(timestamp) => return Ok(timestamp),
                Err(error) => error,
            };
            history.attempts += 1;
            majority.observe(&error);
            match decide(&self.inner.settings.retry, Class::Read, history, error, remaining(), rand::random()) {
                Decision::Retry { after } => tokio::time::sleep(after).await,
                Decision::Fail(error) => return Err(majority.explain(error)),
            }
        }
    }
}
