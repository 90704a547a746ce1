//! The in-memory state of a leader: its term and that term's pending writes. None of it outlives the leadership.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use drover_types::{Error, Reason, Timestamp};
use openraft::impls::leader_id_std::LeaderId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::chunk_order::ChunkOrder;
use crate::claims::Claims;
use crate::key_queues::KeyQueues;
use crate::load::LoadRecorder;
use crate::pending::PendingRegistry;
use crate::proven::Proven;
use crate::reservations::Reservations;
use crate::sleep::Activity;
use crate::throttle::Throttle;
use crate::transfer::Handover;

/// One leadership of this replica.
#[derive(Debug)]
pub struct Leadership {
    /// This replica's term as leader. Entries are stamped with it.
    pub term: u64,
    /// The leader id that proposals are bound to.
    pub leader_id: LeaderId<u64, u64>,
    /// Writes in flight.
    pub pending: PendingRegistry,
    /// Intervals that await a table file.
    pub(crate) claims: Claims,
    /// The snapshots that need no new proof of leadership.
    pub(crate) proven: Proven,
    /// Ranges whose writes are throttled.
    pub(crate) throttle: Throttle,
    /// Keys reserved by starved transactions.
    pub(crate) reservations: Reservations,
    /// The writes that wait for a lock.
    pub(crate) lock_waits: KeyQueues,
    /// Range copy chunks in flight.
    pub(crate) chunks: ChunkOrder,
    pub(crate) activity: watch::Sender<Activity>,
    /// The transaction horizon as of the last housekeeping round. A sleeping leader does not log it.
    pub(crate) txn_horizon: Mutex<Option<Timestamp>>,
    /// When this replica began to lead.
    pub(crate) began: Instant,
    /// The load served in this term, unless statistics are disabled.
    pub(crate) load: Option<Mutex<LoadRecorder>>,
    /// Cancelled when the leadership ends, which fails all waiting reads.
    pub over: CancellationToken,
    /// The number of running leadership transfers. No entry is admitted while it is nonzero.
    holds: watch::Sender<u32>,
    pub(crate) handover: OnceLock<Weak<dyn Handover>>,
}

/// Stops the leader from admitting new entries until it is dropped.
#[derive(Debug)]
pub struct AdmissionHold(watch::Sender<u32>);

impl Drop for AdmissionHold {
    fn drop(&mut self) {
        self.0.send_modify(|holds| *holds -= 1);
    }
}

impl Leadership {
    /// Starts a leadership with no pending writes. It measures load if there is a `load_window`.
    pub fn begin(leader_id: LeaderId<u64, u64>, load_window: Option<Duration>) -> Arc<Self> {
        Arc::new(Self {
            term: leader_id.term,
            leader_id,
            pending: PendingRegistry::default(),
            claims: Claims::default(),
            proven: Proven::default(),
            throttle: Throttle::default(),
            reservations: Reservations::default(),
            lock_waits: KeyQueues::default(),
            chunks: ChunkOrder::default(),
            activity: watch::Sender::new(Activity::Used),
            txn_horizon: Mutex::default(),
            began: Instant::now(),
            load: load_window.map(|window| Mutex::new(LoadRecorder::new(window, leader_id.term))),
            over: CancellationToken::new(),
            holds: watch::Sender::new(0),
            handover: OnceLock::new(),
        })
    }

    /// Involves `handover` in every transfer of this leadership. Only the first call has an effect.
    pub fn on_transfer(&self, handover: Weak<dyn Handover>) {
        self.handover.get_or_init(|| handover);
    }

    /// Blocks the admission of new entries until the returned hold is dropped.
    #[must_use]
    pub fn hold_admission(&self) -> AdmissionHold {
        self.holds.send_modify(|holds| *holds += 1);
        AdmissionHold(self.holds.clone())
    }

    /// Waits until entries may be admitted, or the leadership is over.
    pub async fn admission(&self) {
        if *self.holds.borrow() == 0 {
            return;
        }
        let mut holds = self.holds.subscribe();
        tokio::select! {
            _ = holds.wait_for(|holds| *holds == 0) => {}
            () = self.over.cancelled() => {}
        }
    }

    /// Waits for `work`, or fails when the leadership ends or the deadline passes first.
    ///
    /// # Errors
    /// [`Reason::NotLeader`] or [`Reason::Timeout`], both definite: `work` is a wait and has no effect.
    pub async fn wait_for<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.over.cancelled() => Err(Error::definite(
                Reason::NotLeader,
                "the leadership of the group ended while the request waited; nothing happened",
            )),
            () = tokio::time::sleep_until(deadline.into()) => Err(Error::definite(
                Reason::Timeout,
                "the deadline passed while the request waited; nothing happened",
            )),
        }
    }
}
