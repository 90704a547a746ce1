//! A leader's advisory reservations, which delay writers so that a starved transaction can finish a run.
//!
//! Reservations live in memory with the leadership. Apply does not know of them and validates every commit, so losing
//! one costs only another conflict. Each goes through three stages:
//!
//! 1. *Queued* behind the earlier reservations that it overlaps. It delays no write.
//! 2. *Active* until it is released or its lease ends. The holder is answered once the writes and locks that came
//!    before it are gone, so that its snapshot includes them. Repeating the request renews the lease.
//! 3. *Ended*. It stays in the queue until the writes that it delayed have had their turn. A write therefore does not
//!    wait for a series of reservations.
//!
//! Nothing waits for a reservation while it holds locks or a reservation, so the waits form no cycle. A prepare is
//! refused instead. If its key is blind, the coordinator releases the locks and calls [`Group::outwait_reservations`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_seams::blocking;
use drover_types::{
    CatalogVersion, Error, Interval, KeyRole, ReadOp, ReadReply, Reason, Reservation, TxnId, TxnStatus, TxnWrite,
    WriteKind, WriteOp,
};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::group::Group;
use crate::leadership::Leadership;

/// Maximum number of reservations in a group, in any stage.
const MAX_RESERVATIONS: usize = 128;
/// Maximum number of refused transactions that one reservation lets go before the next.
const MAX_RETURNING: usize = 1024;
/// Renewals cannot keep a reservation active for longer.
const MAX_ACTIVE: Duration = Duration::from_secs(300);
/// Time for a refused write to come back. It exceeds a coordinator's longest backoff plus a slow round trip.
const RETRY_WINDOW: Duration = Duration::from_millis(400);
/// How often a reservation checks whether the locks on its keys are gone.
const LOCK_POLL: Duration = Duration::from_millis(2);
/// Time for a holder to resolve its locks after it has released its reservation.
const CLEANUP_WINDOW: Duration = Duration::from_millis(400);

/// The bytes of an auxiliary id that name its holder.
const HOLDER_BYTES: usize = 12;

/// The id of a transaction that passes the reservation of `holder`, to prepare rows for it. The holder's bytes are
/// inverted, so that ids from a client's counter do not pass each other's reservations.
pub fn auxiliary_id(holder: TxnId, number: u32) -> TxnId {
    let mut id = holder.0.map(|byte| !byte);
    id[HOLDER_BYTES..].copy_from_slice(&number.to_be_bytes());
    TxnId(id)
}

/// A reservation in the queue.
#[derive(Debug)]
struct Slot {
    reservation: Reservation,
    activated: AtomicBool,
    renewal: Notify,
    renewed: AtomicBool,
    ended: CancellationToken,
    /// The writes that wait for this reservation.
    delayed: TaskTracker,
    /// Whether a write ran out of time waiting and will be sent again.
    refused: AtomicBool,
    /// The transactions that have waited for this reservation without a write, and will prepare again.
    returning: Mutex<BTreeSet<TxnId>>,
    /// Notified when one of them has.
    returned: Notify,
    /// Set when the keys have no locks after the end. One delayed write polls for all.
    unlocked: OnceCell<()>,
}

impl Slot {
    fn is_active(&self) -> bool {
        self.activated.load(Ordering::SeqCst) && !self.ended.is_cancelled()
    }

    /// Whether a refused write will soon come back. After a renewal, that may take until the end.
    fn expects_retry(&self) -> bool {
        self.refused.load(Ordering::SeqCst) && !(self.renewed.load(Ordering::SeqCst) && self.is_active())
    }

    async fn wait_until_all_returned(&self) {
        while !self.returning.lock().is_empty() {
            self.returned.notified().await;
        }
    }

    /// Notes that a write has been admitted, which may be one that this reservation waits for.
    fn note_admitted(&self, kind: &WriteKind) {
        let WriteKind::Txn(step) = kind else { return };
        let mut returning = self.returning.lock();
        if returning.contains(&step.id()) && self.blocks(kind) {
            returning.remove(&step.id());
            self.returned.notify_one();
        }
    }

    fn blocks(&self, kind: &WriteKind) -> bool {
        let reserved = &self.reservation;
        match kind {
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. } => reserved.contains(key),
            WriteKind::DeleteRange { interval, .. } => reserved.overlaps(interval),
            WriteKind::Settle { .. } => false,
            WriteKind::Txn(step) => {
                !step.ends_a_transaction()
                    && step.id() != reserved.id()
                    && step.id().0[..HOLDER_BYTES] != auxiliary_id(reserved.id(), 0).0[..HOLDER_BYTES]
                    && step.keys().any(|key| reserved.contains(key))
            }
        }
    }
}

#[derive(Debug, Default)]
struct State {
    /// In order of arrival.
    queue: Vec<Arc<Slot>>,
    /// The writes in flight that were admitted since the last activation.
    writes: TaskTracker,
    /// Those admitted before it.
    earlier_writes: Vec<TaskTracker>,
}

impl State {
    /// Activates `slot` if it is its turn, and returns the writes in flight.
    fn activate(&mut self, slot: &Arc<Slot>) -> Option<Vec<TaskTracker>> {
        let mut ahead = self.queue.iter().take_while(|other| !Arc::ptr_eq(other, slot));
        let wanted = slot.reservation.intervals();
        // A refused write may have many keys, so any new reservation could block its retry.
        if self.queue.iter().any(|other| other.expects_retry())
            || ahead.any(|other| wanted.iter().any(|interval| other.reservation.overlaps(interval)))
        {
            return None;
        }
        slot.activated.store(true, Ordering::SeqCst);
        self.writes.close();
        self.earlier_writes.push(std::mem::take(&mut self.writes));
        self.earlier_writes.retain(|writes| !writes.is_empty());
        Some(self.earlier_writes.clone())
    }
}

/// The reservations of one leadership.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    state: Mutex<State>,
    /// Notified when a reservation leaves the queue, or is renewed.
    left: Notify,
}

impl Reservations {
    fn release(&self, id: TxnId) {
        let state = self.state.lock();
        state.queue.iter().filter(|slot| slot.reservation.id() == id).for_each(|slot| slot.ended.cancel());
    }

    /// Restarts the lease, if the same reservation is active.
    fn renew(&self, reservation: &Reservation) -> bool {
        let state = self.state.lock();
        let same = state.queue.iter().find(|slot| slot.is_active() && slot.reservation == *reservation);
        let Some(slot) = same else { return false };
        slot.renewed.store(true, Ordering::SeqCst);
        slot.renewal.notify_one();
        self.left.notify_waiters();
        true
    }

    fn enqueue(&self, reservation: Reservation) -> Result<Arc<Slot>, Error> {
        let mut state = self.state.lock();
        if state.queue.len() >= MAX_RESERVATIONS {
            let message =
                format!("the group has {MAX_RESERVATIONS} reservations; nothing was reserved, try again later");
            return Err(Error::definite(Reason::Overloaded, message));
        }
        let slot = Arc::new(Slot {
            reservation,
            activated: AtomicBool::new(false),
            renewal: Notify::new(),
            renewed: AtomicBool::new(false),
            ended: CancellationToken::new(),
            delayed: TaskTracker::new(),
            refused: AtomicBool::new(false),
            returning: Mutex::default(),
            returned: Notify::new(),
            unlocked: OnceCell::new(),
        });
        state.queue.push(Arc::clone(&slot));
        Ok(slot)
    }

    /// Takes a queued reservation through its stages. Sends the writes that are in flight at its activation.
    async fn run(&self, slot: &Arc<Slot>, activated: oneshot::Sender<Vec<TaskTracker>>) {
        let leased = async {
            let in_flight = loop {
                let left = self.left.notified();
                if let Some(in_flight) = self.state.lock().activate(slot) {
                    break in_flight;
                }
                left.await;
            };
            if activated.send(in_flight).is_ok() {
                let lease = slot.reservation.lease();
                let renewals = async { while tokio::time::timeout(lease, slot.renewal.notified()).await.is_ok() {} };
                let _ = tokio::time::timeout(MAX_ACTIVE, renewals).await;
            }
        };
        slot.ended.run_until_cancelled(leased).await;
        slot.ended.cancel();
        slot.delayed.close();
        slot.delayed.wait().await;
        if slot.refused.load(Ordering::SeqCst) {
            tokio::time::sleep(RETRY_WINDOW).await;
        } else {
            let _ = tokio::time::timeout(RETRY_WINDOW, slot.wait_until_all_returned()).await;
        }
        self.state.lock().queue.retain(|other| !Arc::ptr_eq(other, slot));
        self.left.notify_waiters();
    }

    /// Admits a write, or returns the reservations that block it.
    fn try_admit(&self, kind: &WriteKind) -> Result<TaskTrackerToken, Vec<Arc<Slot>>> {
        let state = self.state.lock();
        let in_flight = state.writes.token();
        let queue = state.queue.clone();
        drop(state);
        let blockers: Vec<_> = queue.iter().filter(|slot| slot.is_active() && slot.blocks(kind)).cloned().collect();
        if !blockers.is_empty() {
            return Err(blockers);
        }
        queue.iter().for_each(|slot| slot.note_admitted(kind));
        Ok(in_flight)
    }

    /// Whether an active reservation has a key of `interval`.
    pub(crate) fn overlaps(&self, interval: &Interval) -> bool {
        self.state.lock().queue.iter().any(|slot| slot.is_active() && slot.reservation.overlaps(interval))
    }

    fn is_holder(&self, id: TxnId) -> bool {
        self.state.lock().queue.iter().any(|slot| slot.is_active() && slot.reservation.id() == id)
    }

    /// Returns the active reservations that overlap `wanted`. After its end, each lets that transaction's prepare go
    /// before the next reservation.
    fn expect_prepare(&self, wanted: &Reservation) -> Vec<Arc<Slot>> {
        let overlaps = |slot: &Slot| wanted.intervals().iter().any(|interval| slot.reservation.overlaps(interval));
        let mut blockers = self.state.lock().queue.clone();
        blockers.retain(|slot| slot.is_active() && overlaps(slot));
        for slot in &blockers {
            let mut returning = slot.returning.lock();
            if returning.len() < MAX_RETURNING {
                returning.insert(wanted.id());
            }
        }
        blockers
    }

    fn admit(&self) -> TaskTrackerToken {
        self.state.lock().writes.token()
    }

    /// Admits a write once `blockers` have ended, unless that takes longer than `timeout`.
    async fn admit_after(&self, blockers: &[Arc<Slot>], timeout: Duration) -> Result<TaskTrackerToken, Error> {
        let _delayed: Vec<_> = blockers.iter().map(|slot| slot.delayed.token()).collect();
        let ended = wait_until_ended(blockers, timeout).await;
        if ended.is_err() {
            blockers.iter().for_each(|slot| slot.refused.store(true, Ordering::SeqCst));
        }
        ended.map(|()| self.admit())
    }
}

/// Fails with a transient error unless all `blockers` end within `timeout`.
async fn wait_until_ended(blockers: &[Arc<Slot>], timeout: Duration) -> Result<(), Error> {
    if tokio::time::timeout(timeout, join_all(blockers.iter().map(|slot| slot.ended.cancelled()))).await.is_ok() {
        return Ok(());
    }
    let holder = blockers[0].reservation.id();
    let message = format!("transaction {holder} has reserved a key of this write; nothing was changed; retry");
    Err(Error::definite(Reason::Locked, message))
}

/// How long a request may wait. It leaves time to respond, or the coordinator would have to treat the outcome as unknown.
fn wait_limit(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()) / 2
}

/// The error of a `step` that does not wait for its `blockers`. It names a blind key only if no other key is reserved,
/// because the coordinator then waits and tries again.
fn conflict(step: &TxnWrite, blockers: &[Arc<Slot>]) -> Error {
    let is_blind = |index| matches!(step, TxnWrite::Prepare(prepare) if prepare.is_blind(index));
    let reserved = step.keys().enumerate().filter_map(|(index, key)| {
        let slot = blockers.iter().find(|slot| slot.reservation.contains(key))?;
        Some((is_blind(index), key, slot.reservation.id()))
    });
    let (_, key, holder) = reserved.min_by_key(|(is_blind, ..)| *is_blind).expect("a reservation blocks this step");
    let before = format!("transaction {holder} has reserved ");
    Error::naming_key(Reason::TxnConflict, &before, key, "; nothing was changed; run the transaction again")
}

impl Group {
    /// Renews or replaces the transaction's reservation, or releases it if the lease is zero. When the call succeeds, other
    /// writes to the keys have finished or wait.
    ///
    /// # Errors
    /// All definite: nothing is reserved.
    pub fn serve_reservation(
        &self,
        reservation: Reservation,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let leadership = self.require_leader()?;
            if leadership.reservations.renew(&reservation) {
                return Ok(());
            }
            leadership.reservations.release(reservation.id());
            if reservation.lease().is_zero() {
                return Ok(());
            }
            let slot = leadership.reservations.enqueue(reservation)?;
            let unless_granted = slot.ended.clone().drop_guard();
            let (activated, activation) = oneshot::channel();
            let owner = Arc::clone(&leadership);
            let queued = Arc::clone(&slot);
            tokio::spawn(async move { owner.reservations.run(&queued, activated).await });
            let drained = async {
                for writes in activation.await.map_err(|_| ended_early())? {
                    writes.wait().await;
                }
                self.wait_unlocked(&slot.reservation, observed).await
            };
            leadership.wait_for(deadline, slot.ended.run_until_cancelled(drained)).await?.ok_or_else(ended_early)??;
            unless_granted.disarm();
            Ok(())
        }
        .boxed()
    }

    /// Waits until the active reservations that overlap `wanted` have ended, and reserves nothing. The transaction's next
    /// prepare goes before the next reservation of those keys, if it arrives soon. The caller must hold no locks.
    ///
    /// # Errors
    /// All definite. [`Reason::TxnConflict`] if the transaction holds a reservation in this group, and [`Reason::Locked`]
    /// if the others outlast the call.
    pub fn outwait_reservations(
        &self,
        wanted: Reservation,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let leadership = self.require_leader()?;
            if leadership.reservations.is_holder(wanted.id()) {
                let message = "a transaction that holds a reservation waits for no other; nothing was changed";
                return Err(Error::definite(Reason::TxnConflict, message));
            }
            let blockers = leadership.reservations.expect_prepare(&wanted);
            leadership.wait_for(deadline, wait_until_ended(&blockers, wait_limit(deadline))).await??;
            self.wait_for_cleanup(&blockers, observed, deadline).await;
            Ok(())
        }
        .boxed()
    }

    /// A holder resolves its locks after its release. If they refused a write that has waited, it would lose its turn to
    /// the next holder, and then meet that one's locks. The write's own checks report any lock or error that remains.
    async fn wait_for_cleanup(&self, ended: &[Arc<Slot>], observed: Option<CatalogVersion>, deadline: Instant) {
        let mut cleanups = Vec::new();
        for slot in ended {
            cleanups.push(slot.unlocked.get_or_try_init(move || self.wait_unlocked(&slot.reservation, observed)));
        }
        let _ = tokio::time::timeout(wait_limit(deadline).min(CLEANUP_WINDOW), join_all(cleanups)).await;
    }

    async fn wait_unlocked(&self, reservation: &Reservation, observed: Option<CatalogVersion>) -> Result<(), Error> {
        while self.has_locks(reservation, observed)? {
            tokio::time::sleep(LOCK_POLL).await;
        }
        Ok(())
    }

    fn has_locks(&self, reservation: &Reservation, observed: Option<CatalogVersion>) -> Result<bool, Error> {
        if self.fsm.state().locks == 0 {
            return Ok(false);
        }
        blocking::here(|| {
            for interval in reservation.intervals() {
                let (locks, _) = self.fsm.locks(interval, 1, observed).map_err(|error| self.read_error(error))?;
                if !locks.is_empty() {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// Delays a write while another transaction has reserved one of its keys. The caller holds the token until the
    /// write completes.
    pub(crate) async fn pass_reservations(
        &self,
        leadership: &Leadership,
        op: &WriteOp,
        deadline: Instant,
    ) -> Result<TaskTrackerToken, Error> {
        let blockers = match leadership.reservations.try_admit(&op.kind) {
            Ok(in_flight) => return Ok(in_flight),
            Err(blockers) => blockers,
        };
        // The holder may be waiting for a prepare's locks in another group, or for this transaction's own reservation.
        if let WriteKind::Txn(step) = &op.kind
            && (matches!(**step, TxnWrite::Prepare(_)) || leadership.reservations.is_holder(step.id()))
        {
            if self.is_committed(step, op.observed_version, deadline).await? {
                return Ok(leadership.reservations.admit());
            }
            return Err(conflict(step, &blockers));
        }
        let admitted = leadership.reservations.admit_after(&blockers, wait_limit(deadline));
        let in_flight = leadership.wait_for(deadline, admitted).await??;
        self.wait_for_cleanup(&blockers, op.observed_version, deadline).await;
        Ok(in_flight)
    }

    /// Whether `step` repeats the commit or the primary's prepare of a committed transaction, whose outcome apply must
    /// return.
    async fn is_committed(
        &self,
        step: &TxnWrite,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let primary = step.first_key();
        if matches!(step, TxnWrite::Prepare(prepare) if prepare.primary != *primary) {
            return Ok(false);
        }
        let status = ReadOp::TxnStatus { id: step.id(), primary: primary.clone(), role: KeyRole::Primary };
        Ok(matches!(
            self.serve_read(status, observed, None, deadline).await?,
            ReadReply::TxnStatus(TxnStatus::Committed { .. })
        ))
    }
}

fn ended_early() -> Error {
    Error::definite(Reason::Timeout, "the reservation ended before earlier writes finished; nothing is reserved")
}

#[cfg(test)]
mod tests {
    use drover_types::{Attempt, Interval, Mutation, Timestamp, TxnPrepare, TxnRef, TxnUpdate};

    use super::*;

    fn reservation(id: u8, key: &'static str) -> Reservation {
        Reservation::new(TxnId([id; 16]), vec![Interval::point(key)], Duration::MAX)
    }

    fn start(all: &Arc<Reservations>, id: u8, key: &'static str) -> oneshot::Receiver<Vec<TaskTracker>> {
        let slot = all.enqueue(reservation(id, key)).unwrap();
        let all = Arc::clone(all);
        let (activated, activation) = oneshot::channel();
        tokio::spawn(async move { all.run(&slot, activated).await });
        activation
    }

    fn write(key: &'static str) -> WriteKind {
        WriteKind::Delete { key: key.into() }
    }

    #[tokio::test]
    async fn a_write_that_waited_goes_before_the_next_reservation() {
        let all = Arc::default();
        let first = start(&all, 1, "hot");
        let second = start(&all, 2, "hot");
        assert!(first.await.unwrap().is_empty());
        assert!(all.try_admit(&write("cold")).is_ok());
        let blockers = all.try_admit(&write("hot")).unwrap_err();
        let mut delayed = all.admit_after(&blockers, Duration::from_secs(60)).boxed();
        assert!((&mut delayed).now_or_never().is_none());
        all.release(TxnId([1; 16]));
        tokio::task::yield_now().await;
        let _in_flight = delayed.await.unwrap();
        assert_eq!(second.await.unwrap().len(), 1, "the next holder waits for the write");
    }

    #[tokio::test]
    async fn a_prepare_that_waited_goes_before_the_next_reservation() {
        let all = Arc::default();
        start(&all, 1, "hot").await.unwrap();
        let mut second = start(&all, 2, "hot");
        assert_eq!(all.expect_prepare(&reservation(3, "hot")).len(), 1);
        all.release(TxnId([1; 16]));
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert!(second.try_recv().is_err());
        let prepare = TxnPrepare {
            txn: TxnRef { id: TxnId([3; 16]), attempt: Attempt::default() },
            start_ts: Timestamp::ZERO,
            primary: "hot".into(),
            fingerprint: 0,
            ttl_ms: 0,
            supersedes: false,
            mutations: vec![Mutation { key: "hot".into(), update: TxnUpdate::Delete }],
            blind: vec![true],
        };
        let _in_flight = all.try_admit(&WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare)))).unwrap();
        assert!(all.state.lock().queue[0].returning.lock().is_empty());
        assert_eq!(second.await.unwrap().len(), 1, "the next holder waits for the prepare");
    }

    #[tokio::test]
    async fn a_refused_write_has_time_to_come_back() {
        let all = Arc::default();
        start(&all, 1, "hot").await.unwrap();
        let blockers = all.try_admit(&write("hot")).unwrap_err();
        let error = all.admit_after(&blockers, Duration::ZERO).await.unwrap_err();
        assert!(error.is_transient() && !error.is_unknown(), "{error}");
        let other = start(&all, 2, "other");
        let released = tokio::time::Instant::now();
        all.release(TxnId([1; 16]));
        assert!(all.try_admit(&write("hot")).is_ok());
        other.await.unwrap();
        assert!(released.elapsed() >= RETRY_WINDOW);
    }

    #[tokio::test]
    async fn a_renewed_reservation_lasts_and_delays_no_other() {
        let all = Arc::default();
        start(&all, 1, "hot").await.unwrap();
        all.admit_after(&all.try_admit(&write("hot")).unwrap_err(), Duration::ZERO).await.unwrap_err();
        let mut other = start(&all, 2, "other");
        for _ in 0..8 {
            tokio::time::sleep(Reservation::MAX_LEASE / 6).await;
            assert!(all.renew(&reservation(1, "hot")));
        }
        assert!(other.try_recv().is_ok() && all.try_admit(&write("hot")).is_err());
        all.release(TxnId([1; 16]));
        assert!(!all.renew(&reservation(1, "hot")) && all.try_admit(&write("hot")).is_ok());
    }

    #[test]
    fn the_queue_is_bounded() {
        let all = Reservations::default();
        assert_eq!((0..=u8::MAX).filter(|id| all.enqueue(reservation(*id, "hot")).is_ok()).count(), MAX_RESERVATIONS);
    }
}
