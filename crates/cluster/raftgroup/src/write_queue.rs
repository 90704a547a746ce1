//! Decides which waiting writes form the next log entry, and when it starts.
//!
//! Writes wait in one of three lanes, each with its own capacity. Steps that keep or release locks overtake new work,
//! so that overload neither aborts prepared transactions nor prolongs their locks. Within a lane, tenants
//! [take turns](crate::fair).
//!
//! The step that marks a transaction as finished releases no lock, so it is a *rider*: in a busy group, it waits
//! briefly to join the next entry. Riders do not count as concurrent writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use drover_types::{Error, Outcome, TxnWrite, WriteKind, WriteOp};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::fair::{FairQueue, Tenant};
use crate::options::GroupOptions;

pub const QUEUED: u8 = 0;
pub const PROPOSED: u8 = 1;
pub const CANCELLED: u8 = 2;

/// Multiplies the limits for paced entries. By default, that covers a round trip to the oracle and one to a quorum.
const PACED_LIMITS: usize = 4;
const MAX_RIDER_WAIT: Duration = Duration::from_millis(500);
/// Writing a key takes about as long as writing this many bytes of a value.
const KEY_COST: usize = 512;
/// The assumed number of keys in a range delete.
const RANGE_KEYS: usize = 32;

/// Estimates the work of a write of `bytes`, in bytes.
pub fn cost(kind: &WriteKind, bytes: usize) -> usize {
    let keys = match kind {
        WriteKind::Txn(step) => step.keys().count(),
        WriteKind::DeleteRange { .. } => RANGE_KEYS,
        _ => 1,
    };
    bytes + keys * KEY_COST
}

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
    pub tenant: Tenant,
    /// The bytes that apply will write for it, roughly.
    pub bytes: usize,
    pub cost: usize,
    pub stage: Arc<AtomicU8>,
    pub reply: oneshot::Sender<Result<Outcome, Error>>,
    /// The write's share of the pipeline's capacity, released when the write completes.
    pub _permit: OwnedSemaphorePermit,
}

fn is_rider(write: &Queued) -> bool {
    matches!(&write.op.kind, WriteKind::Txn(step) if matches!(**step, TxnWrite::Finish(_)))
}

/// Writes that are not part of an entry yet.
#[derive(Default)]
pub struct Queue {
    /// Writes received from the channel and not yet counted in `bytes`.
    pub arrived: Vec<Queued>,
    /// One queue per lane.
    waiting: [FairQueue<Queued>; 3],
    riders: Vec<Queued>,
    /// Until when riders wait for another write.
    busy_until: Option<Instant>,
    /// The bytes in `waiting`.
    bytes: usize,
    /// The number of operations in the entries in flight.
    in_flight: usize,
    pub waiting_cost: usize,
    pub in_flight_cost: usize,
    /// Limits the cost in flight while the node is shared.
    pub window: Option<usize>,
}

/// The number of writes in an entry, and their cost.
#[derive(Debug, Clone, Copy)]
pub struct EntrySize {
    writes: usize,
    cost: usize,
}

impl Queue {
    pub fn enqueue_arrived(&mut self) {
        let mut arrived = std::mem::take(&mut self.arrived);
        for write in arrived.drain(..) {
            if is_rider(&write) { self.riders.push(write) } else { self.enqueue(write) }
        }
        self.arrived = arrived;
    }

    fn enqueue(&mut self, write: Queued) {
        self.bytes += write.bytes;
        self.waiting_cost += write.cost;
        self.waiting[Lane::of(&write.op.kind) as usize].push(write.tenant, write.cost, write);
    }

    /// When the riders stop waiting, if there are any.
    pub fn riders_due(&self) -> Option<Instant> {
        self.busy_until.filter(|_| !self.riders.is_empty())
    }

    /// Makes the riders ordinary writes, unless the group is still busy.
    pub fn release_riders(&mut self, now: Instant) {
        if self.busy_until.is_none_or(|until| now >= until) {
            self.enqueue_riders();
        }
    }

    fn enqueue_riders(&mut self) {
        std::mem::take(&mut self.riders).into_iter().for_each(|rider| self.enqueue(rider));
    }

    /// Adds the riders that fit to an entry. If it has other writes, the group is busy for half a heartbeat interval.
    pub fn add_riders(&mut self, writes: &mut Vec<Queued>, options: &GroupOptions, now: Instant) {
        if !writes.iter().all(is_rider) {
            self.busy_until = Some(now + Duration::from_millis(options.heartbeat_ms / 2).min(MAX_RIDER_WAIT));
        }
        let mut bytes: usize = writes.iter().map(|write| write.bytes).sum();
        while writes.len() < options.max_entry_ops
            && bytes < options.max_entry_bytes as usize
            && let Some(rider) = self.riders.pop()
        {
            bytes += rider.bytes;
            writes.push(rider);
        }
        // The next entries may all be full too.
        self.enqueue_riders();
    }

    pub fn len(&self) -> usize {
        self.waiting.iter().map(FairQueue::len).sum()
    }

    /// The number of writes that are waiting or in flight.
    pub fn unfinished(&self) -> usize {
        self.len() + self.in_flight
    }

    pub fn fills_entry(&self, options: &GroupOptions) -> bool {
        self.len() >= options.max_entry_ops
            || self.bytes >= options.max_entry_bytes as usize
            || self.waiting_cost >= self.entry_cost(options)
    }

    /// The cost after which an entry is closed.
    fn entry_cost(&self, options: &GroupOptions) -> usize {
        self.window.map_or(usize::MAX, |window| window.div_ceil(options.max_entries_inflight.max(1)))
    }

    /// Two entries always fit, so that one replicates while the other is applied.
    fn fits_window(&self, entries: usize) -> bool {
        entries < 2 || self.window.is_none_or(|window| self.in_flight_cost < window)
    }

    /// Counts an entry as in flight. Returns the argument for [`Queue::entry_ended`].
    pub fn entry_began(&mut self, writes: &[Queued]) -> EntrySize {
        let cost: usize = writes.iter().map(|write| write.cost).sum();
        self.in_flight += writes.len();
        self.in_flight_cost += cost;
        EntrySize { writes: writes.len(), cost }
    }

    pub fn entry_ended(&mut self, size: EntrySize) {
        self.in_flight -= size.writes;
        self.in_flight_cost -= size.cost;
    }

    /// Whether to start an entry now, given `entries` in flight, of which `requested` still wait for timestamps.
    pub fn may_begin(&self, requested: usize, entries: usize, options: &GroupOptions) -> bool {
        let free = requested < options.max_timestamp_requests && entries < options.max_entries_inflight;
        let large = self.len() >= self.in_flight || self.fills_entry(options);
        free && large && self.len() > 0 && self.fits_window(entries)
    }

    /// Like [`Queue::may_begin`], for an entry that the [pace](crate::pace) makes due.
    pub fn may_begin_paced(&self, requested: usize, entries: usize, options: &GroupOptions) -> bool {
        requested / PACED_LIMITS < options.max_timestamp_requests
            && entries / PACED_LIMITS < options.max_entries_inflight
            && self.len() > 0
            && self.fits_window(entries)
    }

    /// Takes one entry's worth of writes, skipping cancelled ones.
    pub fn entry(&mut self, options: &GroupOptions) -> Vec<Queued> {
        let mut writes = Vec::with_capacity(self.len().min(options.max_entry_ops));
        let mut bytes = 0;
        let mut cost = 0;
        while bytes < options.max_entry_bytes as usize
            && cost < self.entry_cost(options)
            && writes.len() < options.max_entry_ops
            && let Some(write) = self.waiting.iter_mut().find_map(FairQueue::pop)
        {
            self.bytes -= write.bytes;
            self.waiting_cost -= write.cost;
            if write.stage.load(Ordering::SeqCst) == QUEUED {
                bytes += write.bytes;
                cost += write.cost;
                writes.push(write);
            }
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{CatalogVersion, TxnFinish, TxnId, TxnRef};
    use tokio::sync::Semaphore;

    use super::*;

    fn queue(waiting: usize, in_flight: usize) -> Queue {
        let capacity = Arc::new(Semaphore::new(waiting));
        let write = || {
            let kind = WriteKind::Put { key: "k".into(), value: "value".into(), ttl_ms: None };
            let op = WriteOp { kind, observed_version: Some(CatalogVersion(1)), idempotency: None };
            let stage = Arc::new(AtomicU8::new(QUEUED));
            let capacity = Arc::clone(&capacity).try_acquire_owned().unwrap();
            let tenant = Tenant::Background;
            let reply = oneshot::channel().0;
            Queued { op, tenant, bytes: 6, cost: 6, stage, reply, _permit: capacity }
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
    fn a_finish_waits_for_the_next_entry_only_in_a_busy_group() {
        let options = GroupOptions::default();
        let now = Instant::now();
        let wait = Duration::from_millis(50);
        let mut waiting = Queue::default();
        let put = || queue(1, 0).entry(&options);
        let finish = || {
            let mut writes = put();
            let txn = TxnRef { id: TxnId([1; 16]), attempt: Default::default() };
            writes[0].op.kind = WriteKind::Txn(Box::new(TxnWrite::Finish(TxnFinish { txn, primary: "k".into() })));
            writes
        };
        // What arrives and when, the size of the entry that begins then, and when the riders are due afterwards.
        let table = [
            (finish(), now, 1, None),
            (finish(), now, 1, None),
            (put(), now, 1, None),
            (finish(), now, 0, Some(now + wait)),
            (put(), now, 2, None),
            (finish(), now, 0, Some(now + wait)),
            (Vec::new(), now + wait, 1, None),
        ];
        for (row, (arrived, now, size, due)) in table.into_iter().enumerate() {
            waiting.arrived = arrived;
            waiting.enqueue_arrived();
            waiting.release_riders(now);
            let mut entry = waiting.entry(&options);
            if !entry.is_empty() {
                waiting.add_riders(&mut entry, &options, now);
            }
            assert_eq!((entry.len(), waiting.riders_due()), (size, due), "row {row}");
        }

        waiting.arrived = finish();
        waiting.enqueue_arrived();
        waiting.add_riders(&mut put(), &GroupOptions { max_entry_ops: 1, ..options.clone() }, now);
        assert!(matches!(&waiting.entry(&options)[..], [next] if is_rider(next)), "it follows a full entry");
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
        let mut queue = Queue { arrived: queue(5, 0).entry(&GroupOptions::default()), ..Queue::default() };
        queue.arrived[1].stage.store(CANCELLED, Ordering::SeqCst);
        queue.enqueue_arrived();
        assert!(queue.fills_entry(&options));
        assert_eq!(queue.entry(&options).len(), 3);
        assert_eq!((queue.len(), queue.bytes), (1, 6));
        assert!(!queue.fills_entry(&options));
        assert_eq!(queue.entry(&options).len(), 1);
        assert_eq!((queue.len(), queue.bytes), (0, 0));
    }
}
