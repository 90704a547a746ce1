//! Throttles writes to an outgoing range while its copy cannot keep up with them.
//!
//! The move driver sets a rate limit on the leader as a short lease, and renews it while it is needed. The limit lives
//! in memory with the leadership. It is never logged, apply does not know of it, and it expires if the driver
//! disappears.
//!
//! New writes and prepares take turns at that rate before any other processing. The throttle never refuses a write: the
//! delay is at most [`MAX_DELAY`] and at most half the request's remaining time, and at most [`MAX_WAITING`] writes
//! wait. A transaction that may hold locks never waits, because other requests wait for those locks. Steps that finish
//! a transaction are exempt, and a prepare without the primary lock counts against the rate but proceeds immediately.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_fsm::moving::Fence;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Interval, JobEpoch, JobId, Mutation, Reason, TxnWrite, WriteKind};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::group::Group;
use crate::leadership::Leadership;

/// Maximum delay of one write.
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of waiting writes. Further writes proceed immediately, so as not to use up capacity that other ranges
/// need.
const MAX_WAITING: usize = 1_024;
/// Maximum duration of a rate limit without renewal.
const MAX_LEASE: Duration = Duration::from_secs(30);

/// A rate limit with an expiry.
#[derive(Debug)]
struct Lease {
    job: JobId,
    epoch: JobEpoch,
    interval: Interval,
    bytes_per_second: u64,
    until: Instant,
    /// When the next write may proceed.
    next: Instant,
    /// Cancelled when the limit is lifted, which releases the waiting writes.
    lifted: CancellationToken,
}

/// The time at which a write may proceed.
#[derive(Debug)]
struct Turn {
    at: Instant,
    lifted: CancellationToken,
}

/// The throttled ranges of one leadership.
#[derive(Debug)]
pub(crate) struct Throttle {
    leases: Mutex<Vec<Lease>>,
    /// Limits the number of waiting writes.
    waiters: Semaphore,
    /// Whether any lease exists. If not, writes skip the lock.
    any: AtomicBool,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { leases: Mutex::default(), waiters: Semaphore::new(MAX_WAITING), any: AtomicBool::new(false) }
    }
}

impl Throttle {
    /// Sets or replaces a job's rate limit, in key and value bytes per second. Returns false, and keeps the existing
    /// limit, if that belongs to a later epoch.
    fn set_limit(
        &self,
        job: JobId,
        epoch: JobEpoch,
        interval: &Interval,
        bytes_per_second: u64,
        now: Instant,
        duration: Duration,
    ) -> bool {
        let mut leases = self.leases.lock();
        leases.retain(|lease| lease.until > now);
        let until = now + duration.min(MAX_LEASE);
        self.any.store(true, Ordering::Release);
        match leases.iter_mut().find(|lease| lease.job == job) {
            Some(lease) if lease.epoch > epoch => return false,
            Some(lease) => {
                lease.epoch = epoch;
                lease.interval = interval.clone();
                lease.until = until;
                lease.bytes_per_second = bytes_per_second;
            }
            None => {
                let interval = interval.clone();
                let lifted = CancellationToken::new();
                leases.push(Lease { job, epoch, interval, bytes_per_second, until, next: now, lifted });
            }
        }
        true
    }

    /// Removes a job's limit if it was set in `epoch` or earlier. Returns whether one was removed.
    fn lift(&self, job: JobId, epoch: JobEpoch) -> bool {
        let mut leases = self.leases.lock();
        let lifted = leases
            .extract_if(.., |lease| lease.job == job && lease.epoch <= epoch)
            .inspect(|lease| lease.lifted.cancel())
            .count();
        self.any.store(!leases.is_empty(), Ordering::Release);
        lifted > 0
    }

    /// Returns when a write with this `deadline` may proceed, or `None` for immediately.
    fn turn(&self, kind: &WriteKind, now: Instant, deadline: Instant) -> Option<Turn> {
        if !self.any.load(Ordering::Acquire) || !is_throttled(kind) || !guards::on(Guard::WritersTakeTurns) {
            return None;
        }
        let mut leases = self.leases.lock();
        leases.retain(|lease| lease.until > now);
        self.any.store(!leases.is_empty(), Ordering::Release);
        let lease = leases.iter_mut().find(|lease| writes_into(kind, &lease.interval))?;
        let bytes = kind.payload_bytes() + kind.reserved_bytes();
        let cost = Duration::from_secs_f64(bytes as f64 / lease.bytes_per_second.max(1) as f64);
        let turn = lease.next.max(now);
        // Cap the debt at the maximum delay, so that the throttle does not build a queue.
        lease.next = turn.checked_add(cost).map_or(now + MAX_DELAY, |next| next.min(now + MAX_DELAY));
        if may_hold_locks(kind) {
            return None;
        }
        let at = turn.min(lease.until).min(now + deadline.saturating_duration_since(now) / 2);
        (at > now).then(|| Turn { at, lifted: lease.lifted.clone() })
    }
}

/// Whether a write is new work, as opposed to a step that finishes earlier work or helps release its locks.
fn is_throttled(kind: &WriteKind) -> bool {
    match kind {
        WriteKind::Put { .. }
        | WriteKind::Delete { .. }
        | WriteKind::CompareAndSet { .. }
        | WriteKind::Atomic { .. }
        | WriteKind::DeleteRange { .. } => true,
        WriteKind::Settle { .. } => false,
        WriteKind::Txn(step) => !step.ends_a_transaction(),
    }
}

/// Whether the transaction may already hold locks elsewhere, so that delaying it would block other requests. Such a
/// write still counts against the rate for later writes.
fn may_hold_locks(kind: &WriteKind) -> bool {
    let WriteKind::Txn(step) = kind else { return false };
    let TxnWrite::Prepare(prepare) = step.as_ref() else { return false };
    !prepare.mutations.iter().any(|mutation| mutation.key == prepare.primary)
}

fn writes_into(kind: &WriteKind, interval: &Interval) -> bool {
    let any = |mutations: &[Mutation]| mutations.iter().any(|mutation| interval.contains(&mutation.key));
    match kind {
        WriteKind::Txn(step) => match step.as_ref() {
            TxnWrite::Commit(commit) => any(&commit.mutations),
            TxnWrite::Prepare(prepare) => any(&prepare.mutations),
            _ => false,
        },
        WriteKind::DeleteRange { interval: deleted, .. } => deleted.overlaps(interval),
        kind => interval.contains(kind.record_key()),
    }
}

impl Group {
    /// Limits new writes to a job's outgoing range to `bytes_per_second` of keys and values. Zero removes the limit.
    /// The limit lasts for `duration` unless renewed, and ends with this leadership. Returns whether a limit was set or
    /// removed.
    ///
    /// # Errors
    /// [`Reason::NotLeader`], or [`Reason::FailedPrecondition`] if the job has no outgoing range here in this epoch or
    /// the range is already fenced. Both are definite.
    pub fn throttle_writers(
        &self,
        job: JobId,
        epoch: JobEpoch,
        bytes_per_second: u64,
        duration: Duration,
    ) -> Result<bool, Error> {
        let leadership = self.require_leader()?;
        if bytes_per_second == 0 {
            return Ok(leadership.throttle.lift(job, epoch));
        }
        let state = self.fsm.state();
        let source = state.moves.source(job).filter(|source| source.fence == Fence::Open && source.epoch <= epoch);
        let Some(source) = source else {
            let message = format!("job {job} has no unfenced outgoing range in group {} in epoch {epoch}", self.id);
            return Err(Error::definite(Reason::FailedPrecondition, message));
        };
        Ok(leadership.throttle.set_limit(job, epoch, &source.interval, bytes_per_second, Instant::now(), duration))
    }

    /// Delays a write until its turn if it targets a throttled range.
    pub(crate) async fn throttle_write(&self, leadership: &Leadership, kind: &WriteKind, deadline: Instant) {
        let now = Instant::now();
        let Some(turn) = leadership.throttle.turn(kind, now, deadline) else { return };
        // A waiting write uses capacity that requests for other ranges also need.
        let Ok(_permit) = leadership.throttle.waiters.try_acquire() else { return };
        tokio::select! {
            () = tokio::time::sleep_until(turn.at.into()) => {}
            () = turn.lifted.cancelled() => {}
            // The proposer reports the lost leadership.
            () = leadership.over.cancelled() => {}
        }
        self.stats.write_slowed(now.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Attempt, End, Timestamp, TxnHeartbeat, TxnId, TxnPrepare, TxnRef, TxnUpdate};

    use super::*;

    const JOB: JobId = JobId(5);
    const EPOCH: JobEpoch = JobEpoch(2);
    const LONG: Duration = Duration::from_secs(60);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn range() -> Interval {
        Interval::new("m", End::Key("x".into())).unwrap()
    }

    /// A put with a 100-byte payload.
    fn put(key: &'static str) -> WriteKind {
        WriteKind::Put { key: key.into(), value: vec![b'v'; 100 - key.len()].into(), ttl_ms: None }
    }

    fn txn() -> TxnRef {
        TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } }
    }

    fn prepare(primary: &'static str, key: &'static str) -> WriteKind {
        WriteKind::Txn(Box::new(TxnWrite::Prepare(TxnPrepare {
            txn: txn(),
            start_ts: Timestamp::from_raw(1),
            primary: primary.into(),
            fingerprint: 0,
            ttl_ms: 1,
            supersedes: false,
            mutations: vec![Mutation {
                key: key.into(),
                update: TxnUpdate::Put { value: vec![b'v'; 100 - key.len()].into(), ttl_ms: None },
            }],
            blind: Vec::new(),
        })))
    }

    /// A throttle of 1,000 bytes per second that has just admitted one write.
    fn busy(now: Instant, duration: Duration) -> Throttle {
        let throttle = Throttle::default();
        assert!(throttle.set_limit(JOB, EPOCH, &range(), 1_000, now, duration));
        assert!(throttle.turn(&put("n"), now, now + LONG).is_none(), "the first write is not delayed");
        throttle
    }

    fn wait(throttle: &Throttle, kind: &WriteKind, now: Instant, time_left: Duration) -> Option<Duration> {
        throttle.turn(kind, now, now + time_left).map(|turn| turn.at - now)
    }

    #[test]
    fn only_new_writes_and_prepares_in_the_range_are_throttled() {
        let now = Instant::now();
        let delete = |start: &'static str, end: &'static str| WriteKind::DeleteRange {
            interval: Interval::new(start, End::Key(end.into())).unwrap(),
            resume: None,
        };
        let heartbeat = TxnHeartbeat { txn: txn(), primary: "n".into(), ttl_ms: 1 };
        let table = [
            (put("n"), true),
            (put("m"), true),
            (put("x"), false),
            (put("l"), false),
            (WriteKind::Delete { key: "n".into() }, true),
            (prepare("n", "n"), true),
            (prepare("a", "n"), false),
            (prepare("b", "b"), false),
            (delete("a", "n"), true),
            (delete("a", "m"), false),
            (WriteKind::Settle { key: "n".into() }, false),
            (WriteKind::Txn(Box::new(TxnWrite::Heartbeat(heartbeat))), false),
        ];
        for (kind, waits) in table {
            let waited = wait(&busy(now, LONG), &kind, now, LONG);
            assert_eq!(waited, waits.then_some(ms(100)), "{kind:?}");
        }
        // A transaction that may hold a lock proceeds immediately, at the expense of later writes.
        let throttle = busy(now, LONG);
        let second = prepare("a", "n");
        assert_eq!(wait(&throttle, &second, now, LONG), None);
        assert_eq!(wait(&throttle, &put("n"), now, LONG), Some(ms(100 + second.payload_bytes() as u64)));
    }

    #[test]
    fn delays_follow_the_rate_and_are_capped() {
        let now = Instant::now();
        let throttle = busy(now, LONG);
        for expect in [100, 200, 300, 400, 500, 500, 500] {
            assert_eq!(wait(&throttle, &put("n"), now, LONG), Some(ms(expect)));
        }
        assert_eq!(wait(&throttle, &put("n"), now, ms(60)), Some(ms(30)), "the deadline bounds the delay");
        assert_eq!(wait(&throttle, &put("n"), now, ms(0)), None);
        // Idle time earns no credit.
        assert_eq!(wait(&throttle, &put("n"), now + ms(5_000), LONG), None);
        assert_eq!(wait(&throttle, &put("n"), now + ms(5_000), LONG), Some(ms(100)));
        assert!(
            throttle.set_limit(JOB, EPOCH, &range(), 2_000, now + ms(5_000), LONG),
            "the rate changes from the next turn"
        );
        assert_eq!(wait(&throttle, &put("n"), now + ms(5_000), LONG), Some(ms(200)));
        assert_eq!(wait(&throttle, &put("n"), now + ms(5_000), LONG), Some(ms(250)));
    }

    #[test]
    fn a_limit_expires_and_no_write_waits_beyond_it() {
        let now = Instant::now();
        let throttle = busy(now, ms(40));
        assert_eq!(wait(&throttle, &put("n"), now, LONG), Some(ms(40)));
        assert_eq!(wait(&throttle, &put("n"), now + ms(40), LONG), None);
        assert_eq!(wait(&throttle, &put("n"), now + ms(40), LONG), None);
        assert!(!throttle.any.load(Ordering::Acquire), "writes skip the throttle");
        let throttle = busy(now, Duration::from_secs(3_600));
        assert!(wait(&throttle, &put("n"), now + MAX_LEASE, LONG).is_none(), "every limit expires");
    }

    #[test]
    fn only_the_same_or_a_later_epoch_lifts_a_limit() {
        let now = Instant::now();
        let throttle = busy(now, LONG);
        let turn = throttle.turn(&put("n"), now, now + LONG).unwrap();
        assert!(!throttle.lift(JobId(6), EPOCH) && !throttle.lift(JOB, JobEpoch(1)));
        assert!(!throttle.set_limit(JOB, JobEpoch(1), &range(), 1, now, LONG), "an older epoch");
        assert!(!turn.lifted.is_cancelled());
        assert!(throttle.lift(JOB, JobEpoch(3)));
        assert!(turn.lifted.is_cancelled());
        assert_eq!(wait(&throttle, &put("n"), now, LONG), None);
    }
}
