//! Commits a transaction that is too large for one request.
//!
//! It takes the steps of a commit across groups, even in one group, and no entry exceeds a chunk. The decision resolves
//! only the primary, and lists [spans](crate::txn::spans) for the other locks. The cleanup precedes the response,
//! because it takes about as long as the prepares, and the caller limits how many such commits run.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::{RemoteLocks, UnfinishedTxn};
use drover_types::{Error, ReadSet, Timestamp, TxnResolve, Verdict};

use super::CommitAttempt;
use crate::coordinator::Coordinator;
use crate::txn::spans;

/// A chunk is short enough for the heartbeats of its transaction, and for other writes, to get their turn.
pub(super) const CHUNK_ROWS: usize = 2048;
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// `txn.max_validated_rows` applies to each refresh, so a protocol can validate more rows by dividing its ranges.
pub(super) const CHUNK_RANGES: usize = 16;
/// Timeout for one step, so that an unavailable group does not use up the long deadline.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The most that one chunk holds.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChunkLimits {
    pub rows: usize,
    pub bytes: usize,
}

/// Splits `items` into runs within both limits. A run has at least one item.
pub(super) fn split<T>(mut items: &[T], limits: ChunkLimits, bytes_of: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut chunks = Vec::new();
    while !items.is_empty() {
        let mut bytes = 0;
        let fitting = items.iter().take(limits.rows).take_while(|item| {
            bytes += bytes_of(item);
            bytes <= limits.bytes
        });
        let (chunk, rest) = items.split_at(fitting.count().max(1));
        chunks.push(chunk);
        items = rest;
    }
    chunks
}

pub(super) fn split_reads(reads: &ReadSet) -> Vec<ReadSet> {
    let keys = split(&reads.keys, ChunkLimits { rows: CHUNK_ROWS, bytes: CHUNK_BYTES }, Bytes::len).into_iter();
    let range_limits = ChunkLimits { rows: CHUNK_RANGES, bytes: CHUNK_BYTES };
    let ranges = split(&reads.intervals, range_limits, |range| 2 * range.start().len()).into_iter();
    let keys = keys.map(|keys| ReadSet { keys: keys.to_vec(), intervals: Vec::new() });
    keys.chain(ranges.map(|ranges| ReadSet { keys: Vec::new(), intervals: ranges.to_vec() })).collect()
}

impl CommitAttempt<'_> {
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) fn step_deadline(&self) -> Instant {
        if self.is_chunked { self.deadline.min(Instant::now() + STEP_TIMEOUT) } else { self.deadline }
    }

    pub(super) fn spans(&self) -> Vec<Bytes> {
        spans::list(&self.coordinator.routes().current(), &self.request.mutations)
    }

    pub(super) async fn finish_chunks(&self, commit_ts: Timestamp, remote: Vec<Bytes>) {
        let txn = self.txn;
        let start_ts = self.request.start_ts;
        let primary = self.primary().clone();
        let committed = UnfinishedTxn { txn, start_ts, commit_ts, primary, remote };
        if let Err(error) = self.coordinator.finish_committed(&committed, self.deadline).await {
            tracing::info!(%txn, %error, "failed to resolve the locks of a large commit; leaving them");
        }
    }

    pub(super) async fn roll_back_chunks(&self) {
        // Record the rollback first. Removing the locks takes many entries, and a request that meets one of them can
        // then resolve it without waiting for its expiry.
        let record = self.rollback(self.primary());
        let recorded = self.coordinator.txn_step(record, self.step_deadline()).await;
        let unlocked = unlock(self.coordinator, self.undo_step(Vec::new()), self.spans(), self.deadline).await;
        if let Err(error) = recorded.and(unlocked) {
            tracing::info!(txn = %self.txn, %error, "failed to remove the locks of a large transaction; leaving them");
        }
    }

    pub(super) fn undo_step(&self, keys: Vec<Bytes>) -> TxnResolve {
        TxnResolve {
            txn: self.txn,
            start_ts: self.request.start_ts,
            verdict: Verdict::RolledBack,
            keys,
            primary: Some(self.primary().clone()),
        }
    }
}

/// Applies `undo` to the locks in the spans of `list`.
pub(super) async fn unlock(
    coordinator: &Coordinator,
    undo: TxnResolve,
    list: Vec<Bytes>,
    deadline: Instant,
) -> Result<(), Error> {
    let RemoteLocks::Spans(spans) = RemoteLocks::decode(&list[0], &list) else {
        unreachable!("the list starts with the primary")
    };
    Box::pin(coordinator.resolve_spans(&undo, spans, deadline)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_keeps_both_limits_unless_one_item_exceeds_them() {
        let expected: [&[usize]; 5] = [&[1, 1, 1], &[1, 9], &[2], &[11], &[1]];
        assert_eq!(split(&expected.concat(), ChunkLimits { rows: 3, bytes: 10 }, |bytes| *bytes), expected);
    }
}
