//! The routing loop, and its waits for newer routes, locks and fences.

use std::time::{Duration, Instant};

use drover_catalog::Route;
use drover_guards::{InjectedBug, Place, is_injected};
use drover_keys::CatalogVersion;
use drover_kv::{Error, LockInfo, Reason, TxnRef, WriteKind};
use drover_raftgroup::reached;
use drover_wire::{GroupOp, GroupReply};
use rand::Rng;

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::parking::{Interest, ParkError, ParkState, WakeReason, is_fenced};
use crate::retry::Repeat;
use crate::txn::{Held, Resolution};

impl Coordinator {
    /// Runs an operation on the group that owns `key`, and routes it again after each routing error. `operation` builds
    /// each attempt from the map version and the route.
    pub(crate) async fn routed(
        &self,
        key: &[u8],
        repeat: Repeat,
        deadline: Instant,
        operation: impl Fn(CatalogVersion, &Route) -> GroupOp + Send + Sync,
    ) -> Result<GroupReply, Error> {
        let (mut attempts, mut backoff, mut park_state) =
            (Attempts::default(), Backoff::default(), ParkState::default());
        let mut woken = WakeReason::News;
        loop {
            let routes = self.routes().current();
            let (route, version) = (routes.route_of(key), routes.version());
            let mut op = operation(version, route);
            if let GroupOp::Write(write) = &mut op
                && is_injected(InjectedBug::NoVersion)
            {
                write.observed_version = None;
            }
            let parks = new_write_bytes(&op);
            let interest = || Interest::new([key], &routes);
            if let Some(bytes) = parks
                && is_fenced(route)
                && woken == WakeReason::News
            {
                attempts.note_parked();
                woken = self.park(interest(), bytes, &mut park_state, &attempts, deadline).await?;
                continue;
            }
            reached(Place::RequestRouted).await;
            let call = self.dispatcher().call_routed(route.group, op, repeat, &mut attempts, deadline);
            match call.await {
                Ok(answer) => return Ok(answer),
                Err(CallError::Failed(error)) => return Err(error),
                Err(CallError::Misrouted(_)) => self.newer_routes(version, &mut backoff, &attempts, deadline).await?,
                Err(CallError::Blocked(error)) => self.unblock(&error, &mut backoff, &attempts, deadline).await?,
                Err(CallError::Fenced(_)) => match parks {
                    Some(bytes) => woken = self.park(interest(), bytes, &mut park_state, &attempts, deadline).await?,
                    None => self.newer_routes(version, &mut backoff, &attempts, deadline).await?,
                },
            }
        }
    }

    /// Parks a new write of `bytes` until the routes in `interest` change or its backoff elapses. The write's
    /// transaction must hold no locks.
    pub(crate) async fn park(
        &self,
        interest: Interest,
        bytes: usize,
        park_state: &mut ParkState,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<WakeReason, Error> {
        let waited = self.parking().wait(self.routes(), interest, bytes, park_state, deadline).await;
        waited.map_err(|cause| match cause {
            ParkError::Late => attempts.at_deadline(),
            ParkError::Full => {
                let (requests, _) = self.parking().size();
                let message = format!(
                    "writes to the range are paused for a cutover, and this node has already parked {requests} \
                     writes; nothing happened, try again later"
                );
                attempts.parking_rejected(Error::definite(Reason::Unavailable, message).retry_after_ms(RETRY_AFTER_MS))
            }
            ParkError::Closed => {
                let message = "writes to the range are paused for a cutover, and this node is stopping; \
                               nothing happened, use another node";
                attempts.parking_rejected(Error::definite(Reason::ShuttingDown, message))
            }
        })
    }

    /// Tries to resolve the lock in `error`. Backs off if its transaction may still be running.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: checks the deadline after resolving a lock")]
    pub(crate) async fn unblock(
        &self,
        error: &Error,
        backoff: &mut Backoff,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        match self.resolve_blocking_lock(error, backoff, deadline).await {
            Ok(Resolution::Resolved(_)) if Instant::now() < deadline => Ok(()),
            // The transaction's outcome may be available after the backoff.
            Ok(_) | Err(_) => self.back_off(backoff, attempts, deadline).await,
        }
    }

    /// Resolves the lock in `error` if its transaction has ended or expired.
    pub(crate) async fn resolve_blocking_lock(
        &self,
        error: &Error,
        backoff: &mut Backoff,
        deadline: Instant,
    ) -> Result<Resolution, Error> {
        let Some(lock) = &error.lock else { return Err(error.clone()) };
        let resolution = match backoff.last_resolved == Some(lock.txn) {
            // After a second lock of the same attempt, thousands more may follow, so resolve them in a batch.
            true => self.resolve_around(lock, deadline).await?,
            false => self.resolve_held(Held::one(LockInfo::clone(lock)), false, deadline).await?,
        };
        if let Resolution::Resolved(_) = resolution {
            backoff.last_resolved = Some(lock.txn);
        }
        Ok(resolution)
    }

    /// Sleeps for the next backoff. Returns the timeout error of `attempts` if the deadline passes.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sleeps, then checks the deadline")]
    pub(crate) async fn back_off(
        &self,
        backoff: &mut Backoff,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        let wake = Instant::now() + backoff.next();
        tokio::time::sleep_until(wake.min(deadline).into()).await;
        if Instant::now() >= deadline { Err(attempts.at_deadline()) } else { Ok(()) }
    }

    /// Waits at most one backoff for a map newer than `version`. The rejection may have come from a lagging replica, in
    /// which case a retry with the same map can succeed.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: waits for routes, then checks the deadline")]
    pub(crate) async fn newer_routes(
        &self,
        version: CatalogVersion,
        backoff: &mut Backoff,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        let until = deadline.min(Instant::now() + backoff.next());
        self.routes().newer_than(version, until).await;
        if Instant::now() >= deadline { Err(attempts.at_deadline()) } else { Ok(()) }
    }
}

/// Retry hint when the parking queue is full. A fence typically lasts tens of milliseconds.
const RETRY_AFTER_MS: u64 = 50;

/// The payload size of an operation that a write fence blocks, or `None` for any other. A fence waits for the steps
/// that end transactions, so those are sent regardless of the map.
fn new_write_bytes(op: &GroupOp) -> Option<usize> {
    match op {
        GroupOp::Write(op) => match &op.kind {
            WriteKind::Txn(step) if step.ends_a_transaction() => None,
            kind => Some(kind.payload_bytes()),
        },
        GroupOp::Read { .. }
        | GroupOp::Digest { .. }
        | GroupOp::Describe { .. }
        | GroupOp::ReadCatalog { .. }
        | GroupOp::Catalog { .. }
        | GroupOp::JudgeCatalog { .. }
        | GroupOp::JobProgress { .. }
        | GroupOp::MoveStep { .. }
        | GroupOp::ObserveMove { .. }
        | GroupOp::SumRange { .. }
        | GroupOp::ForgetJobs { .. }
        | GroupOp::JoinIntervals { .. }
        | GroupOp::Keyspace { .. }
        | GroupOp::SlowWriters { .. } => None,
    }
}

/// Exponential backoff between routing attempts, with jitter so that coordinators do not retry in lockstep.
#[derive(Debug)]
pub(crate) struct Backoff {
    pause: Duration,
    /// The transaction whose blocking lock was resolved last.
    last_resolved: Option<TxnRef>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { pause: Duration::from_millis(5), last_resolved: None }
    }
}

impl Backoff {
    const LONGEST: Duration = Duration::from_millis(200);

    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.pause.mul_f64(rand::rng().random_range(0.5..1.5));
        self.pause = (self.pause * 2).min(Self::LONGEST);
        pause
    }
}

#[cfg(test)]
mod tests {
    use drover_keys::Interval;
    use drover_kv::{
        ReadOp, RollbackCause, TxnFinish, TxnHeartbeat, TxnId, TxnPrepare, TxnRef, TxnRollback, TxnWrite, WriteOp,
    };

    use super::*;

    #[test]
    fn steps_that_end_a_transaction_are_never_parked() {
        let txn = TxnRef { id: TxnId([1; 16]), attempt: drover_kv::Attempt::default() };
        let (start_ts, primary) = (drover_hlc::Timestamp::from_raw(1), bytes::Bytes::from_static(b"k"));
        let rollback = TxnRollback { txn, start_ts, primary: primary.clone(), cause: RollbackCause::Asked };
        let prepare = TxnPrepare {
            txn,
            start_ts,
            primary: primary.clone(),
            fingerprint: 0,
            ttl_ms: 1,
            supersedes: false,
            mutations: Vec::new(),
        };
        let step = |step| WriteKind::Txn(Box::new(step));
        let table = [
            (WriteKind::Put { key: "k".into(), value: "value".into(), ttl_ms: None }, Some(6)),
            (WriteKind::DeleteRange { interval: Interval::point("k"), resume: None }, Some(3)),
            (WriteKind::Settle { key: "k".into() }, Some(1)),
            (step(TxnWrite::Prepare(prepare)), Some(1)),
            (step(TxnWrite::Rollback(rollback)), None),
            (step(TxnWrite::Heartbeat(TxnHeartbeat { txn, primary: primary.clone(), ttl_ms: 1 })), None),
            (step(TxnWrite::Finish(TxnFinish { txn, primary })), None),
        ];
        for (kind, expect) in table {
            let op = WriteOp { kind, observed_version: None, idempotency: None };
            assert_eq!(new_write_bytes(&GroupOp::Write(op.clone())), expect, "{op:?}");
        }
        let op = ReadOp::Get { key: "k".into(), read_ts: None };
        assert_eq!(new_write_bytes(&GroupOp::Read { op, observed_version: None }), None);
    }
}
