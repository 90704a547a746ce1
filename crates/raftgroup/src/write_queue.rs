//! Decides which waiting writes form the next log entry, and when it starts.
//!
//! Writes wait in one of three lanes, each with its own capacity. Steps that keep or release locks overtake new work,
//! so that overload neither aborts prepared transactions nor prolongs their locks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use drover_kv::node::{Error, Outcome, TxnWrite, WriteKind, WriteOp};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::options::GroupOptions;

pub const QUEUED: u8 = 0;
pub const PROPOSED: u8 = 1;
pub const CANCELLED: u8 = 2;

/// Multiplies the limits for paced entries. By default, that covers a round trip to the oracle and one to a quorum.
const PACED_LIMITS: usize = 4;

/// The priority of a write, highest first.
#[derive(Clone, Copy)]
pub enum Lane {
    Heartbeat,
    /// Steps that end a transaction.
    Finishing,
    New,
}

impl Lane {
    pub const ALL: [Lane; 3] = [Lane::Heartbeat, Lane::Finishing, Lane::New];

    pub fn of(kind: &WriteKind) -> Self {
        match kind {
            WriteKind::Txn(step) if matches!(**step, TxnWrite::Heartbeat(_)) => Lane::Heartbeat,
            WriteKind::Txn(step) if step.ends_a_transaction() => Lane::Finishing,
            _ => Lane::New,
        }
    }

    /// The lane's capacity in bytes, given that of new work.
    pub fn capacity(self, max_bytes: u32) -> u32 {
        match self {
            Lane::Heartbeat | Lane::Finishing => max_bytes.div_ceil(4),
            Lane::New => max_bytes,
        }
    }
}

/// A write in the pipeline.
pub struct Queued {
    pub op: WriteOp,
    /// The bytes that apply will write for it, roughly.
    pub bytes: usize,
    pub stage: Arc<AtomicU8>,
    pub reply: oneshot::Sender<Result<Outcome, Error>>,
    /// The write's share of the pipeline's capacity, released when the write completes.
    pub _permit: OwnedSemaphorePermit,
}

/// Writes that are not part of an entry yet.
#[derive(Default)]
pub struct Queue {
    /// Writes received from the channel and not yet counted in `bytes`.
    pub arrived: Vec<Queued>,
    /// One queue per lane.
    waiting: [VecDeque<Queued>; 3],
    /// The bytes in `waiting`.
    bytes: usize,
    /// The number of operations in the entries in flight.
    pub in_flight: usize,
}

impl Queue {
    pub fn enqueue_arrived(&mut self) {
        for write in self.arrived.drain(..) {
            self.bytes += write.bytes;
            self.waiting[Lane::of(&write.op.kind) as usize].push_back(write);
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.iter().map(VecDeque::len).sum()
    }

    /// The number of writes that are waiting or in flight.
    pub fn unfinished(&self) -> usize {
        self.len() + self.in_flight
    }

    pub fn fills_entry(&self, options: &GroupOptions) -> bool {
        self.len() >= options.max_entry_ops || self.bytes >= options.max_entry_bytes as usize
    }

    /// Whether to start an entry now, given `entries` in flight, of which `requested` still wait for timestamps.
    pub fn may_begin(&self, requested: usize, entries: usize, options: &GroupOptions) -> bool {
        let free = requested < options.max_timestamp_requests && entries < options.max_entries_inflight;
        let large = self.len() >= self.in_flight || self.fills_entry(options);
        free && large && self.len() > 0
    }

    /// Like [`Queue::may_begin`], for an entry that the [pace](crate::pace) makes due.
    pub fn may_begin_paced(&self, requested: usize, entries: usize, options: &GroupOptions) -> bool {
        requested / PACED_LIMITS < options.max_timestamp_requests
            && entries / PACED_LIMITS < options.max_entries_inflight
            && self.len() > 0
    }

    /// Takes one entry's worth of writes, skipping cancelled ones.
    pub fn entry(&mut self, options: &GroupOptions) -> Vec<Queued> {
        let (mut writes, mut bytes) = (Vec::new(), 0);
        while bytes < options.max_entry_bytes as usize
            && writes.len() < options.max_entry_ops
            && let Some(write) = self.waiting.iter_mut().find_map(VecDeque::pop_front)
        {
            self.bytes -= write.bytes;
            if write.stage.load(Ordering::SeqCst) == QUEUED {
                bytes += write.bytes;
                writes.push(write);
            }
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use drover_keys::CatalogVersion;
    use tokio::sync::Semaphore;

    use super::*;

    fn queue(waiting: usize, in_flight: usize) -> Queue {
        let capacity = Arc::new(Semaphore::new(waiting));
        let write = || {
            let kind = WriteKind::Put { key: "k".into(), value: "value".into(), ttl_ms: None };
            let op = WriteOp { kind, observed_version: Some(CatalogVersion(1)), idempotency: None };
            let stage = Arc::new(AtomicU8::new(QUEUED));
            let capacity = Arc::clone(&capacity).try_acquire_owned().unwrap();
            Queued { op, bytes: 6, stage, reply: oneshot::channel().0, _permit: capacity }
        };
        let mut queue = Queue { arrived: (0..waiting).map(|_| write()).collect(), in_flight, ..Queue::default() };
        queue.enqueue_arrived();
        queue
    }

    #[test]
    fn an_entry_starts_when_full_or_as_large_as_those_in_flight() {
        let options = GroupOptions {
            max_entry_ops: 8,
            max_entries_inflight: 3,
            max_timestamp_requests: 2,
            ..GroupOptions::default()
        };
        let table = [
            // Queued writes, operations in flight, timestamp requests, entries in flight, expected result.
            (0, 0, 0, 0, false),
            (1, 0, 0, 0, true),
            (1, 1, 1, 1, true),
            (1, 2, 0, 2, false),
            (2, 2, 0, 2, true),
            (5, 6, 0, 2, false),
            (8, 16, 0, 2, true),
            (8, 16, 0, 3, false),
            (8, 16, 2, 2, false),
        ];
        for (waiting, in_flight, requested, entries, begun) in table {
            let row = format!("{waiting} waiting, {in_flight} in {entries} entries in flight, {requested} requested");
            assert_eq!(queue(waiting, in_flight).may_begin(requested, entries, &options), begun, "{row}");
        }
        let few_bytes = GroupOptions { max_entry_bytes: 12, ..options };
        assert!(queue(2, 9).may_begin(0, 1, &few_bytes), "two payloads of six bytes fill an entry");
        assert!(!queue(1, 9).may_begin(0, 1, &few_bytes));
    }

    #[test]
    fn a_paced_entry_has_any_size_and_higher_limits() {
        let options = GroupOptions { max_timestamp_requests: 2, ..GroupOptions::default() };
        let table = [(1, 7, 15, true), (0, 0, 0, false), (1, 8, 8, false), (1, 0, 16, false)];
        for row @ (waiting, requested, entries, begun) in table {
            assert_eq!(queue(waiting, 100).may_begin_paced(requested, entries, &options), begun, "{row:?}");
        }
    }

    #[test]
    fn an_entry_respects_its_limit_and_skips_cancelled_writes() {
        let options = GroupOptions { max_entry_ops: 3, ..GroupOptions::default() };
        let mut queue = queue(5, 0);
        queue.waiting[Lane::New as usize][1].stage.store(CANCELLED, Ordering::SeqCst);
        assert!(queue.fills_entry(&options));
        assert_eq!(queue.entry(&options).len(), 3);
        assert_eq!((queue.len(), queue.bytes), (1, 6));
        assert!(!queue.fills_entry(&options));
        assert_eq!(queue.entry(&options).len(), 1);
        assert_eq!((queue.len(), queue.bytes), (0, 0));
    }
}
