//! The parts of a routing loop: one attempt under one map, and the waits for newer routes, locks and fences.

use std::time::{Duration, Instant};

use drover_catalog::RouteMap;
use drover_guards::Place;
use drover_raftgroup::reached;
use drover_types::{CatalogVersion, Error, LockInfo, ReadOp, Reason, TxnRef};
use drover_wire::GroupOp;
use rand::RngExt;

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError, Dispatcher};
use crate::op::Op;
use crate::parking::{Interest, ParkError, ParkState, WakeReason};
use crate::retry::Repeat;
use crate::txn::{Held, Resolution};

/// Sends operations that have no visible effect, all routed by one map and stamped with its version.
pub(crate) struct Reader<'a> {
    pub routes: &'a RouteMap,
    dispatcher: &'a Dispatcher,
    attempts: &'a mut Attempts,
    deadline: Instant,
}

impl Reader<'_> {
    /// Runs `op` on the group that owns `route_key`.
    pub(crate) fn call<R>(
        &mut self,
        route_key: &[u8],
        op: Op<GroupOp, R>,
    ) -> impl Future<Output = Result<R, CallError>> {
        let group = self.routes.route_of(route_key).group;
        self.dispatcher.send_routed(group, op, Repeat::Read, self.attempts, self.deadline)
    }

    /// Like [`Reader::call`], for a read.
    pub(crate) fn read<R>(
        &mut self,
        route_key: &[u8],
        op: Op<ReadOp, R>,
    ) -> impl Future<Output = Result<R, CallError>> {
        let op = op.routed_by(self.routes.version());
        self.call(route_key, op)
    }
}

impl Coordinator {
    /// Starts an attempt under `routes`. Do not pass the `attempts` of a write: a read clears an unknown outcome.
    pub(crate) fn reader<'a>(
        &'a self,
        routes: &'a RouteMap,
        attempts: &'a mut Attempts,
        deadline: Instant,
    ) -> Reader<'a> {
        Reader { routes, dispatcher: self.dispatcher(), attempts, deadline }
    }

    /// Waits until an attempt that the map at `version` routed is worth repeating, or returns the final error.
    pub(crate) async fn before_retry(
        &self,
        error: CallError,
        version: CatalogVersion,
        backoff: &mut Backoff,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        match error {
            CallError::Failed(error) => Err(error),
            // Boxed because lock resolution is rare, and its future would be the largest part of a request's.
            CallError::Blocked(error) => {
                attempts.note(error.clone());
                Box::pin(self.unblock(&error, backoff, attempts, deadline)).await
            }
            CallError::Misrouted(error) | CallError::Fenced(error) => {
                attempts.note(error);
                self.newer_routes(version, backoff, attempts, deadline).await
            }
        }
    }

    /// Parks a new write whose keys `routes` shows as paused for a switch.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets the deadline of a poll")]
    pub(crate) async fn park_for_switch(
        &self,
        routes: &RouteMap,
        bytes: usize,
        park_state: &mut ParkState,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.park(Interest::in_keyspaces(routes), bytes, park_state, attempts, deadline).await?
            != WakeReason::RoutesChanged
        {
            // The write is not sent, so no group can reveal that an update was lost. Ask the cache's feeder.
            self.routes().newer_than(routes.version(), deadline.min(Instant::now() + Backoff::LONGEST)).await;
        }
        Ok(())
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
        let waited = Box::pin(self.parking().wait(self.routes(), interest, bytes, park_state, deadline)).await;
        waited.map_err(|cause| match cause {
            ParkError::Late => attempts.timed_out(),
            ParkError::Full => {
                let (requests, _) = self.parking().size();
                let message = format!(
                    "writes to the range are paused for a cutover, and this node has already parked {requests} \
                     writes; nothing happened, try again later"
                );
                attempts
                    .failed_before_sending(Error::definite(Reason::Unavailable, message).retry_after_ms(RETRY_AFTER_MS))
            }
            ParkError::Closed => {
                let message = "writes to the range are paused for a cutover, and this node is stopping; \
                               nothing happened, use another node";
                attempts.failed_before_sending(Error::definite(Reason::ShuttingDown, message))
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

    /// Waits until the transaction that holds the lock in `error` has ended or expired, and resolves the lock.
    pub(crate) async fn outwait(
        &self,
        error: &Error,
        backoff: &mut Backoff,
        attempts: &Attempts,
        deadline: Instant,
    ) -> Result<(), Error> {
        while !matches!(self.resolve_blocking_lock(error, backoff, deadline).await, Ok(Resolution::Resolved(_))) {
            self.back_off(backoff, attempts, deadline).await?;
        }
        Ok(())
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
            false => self.resolve_locks(Held::one(LockInfo::clone(lock)), false, deadline).await?,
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
        if Instant::now() >= deadline { Err(attempts.timed_out()) } else { Ok(()) }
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
        if Instant::now() >= deadline { Err(attempts.timed_out()) } else { Ok(()) }
    }
}

/// Lets a test delay a read or write between choosing its route and sending it.
pub(crate) async fn request_routed() {
    reached(Place::RequestRouted).await;
}

/// Retry hint when the parking queue is full. A fence typically lasts tens of milliseconds.
const RETRY_AFTER_MS: u64 = 50;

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
