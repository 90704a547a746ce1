//! The reservation of one run. Reservations are advisory, so a failed call does not end the run.

use std::sync::Arc;
use std::time::Duration;

use drover_types::{Interval, Reservation, TxnId};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::Backend;

/// The time between renewals, and the timeout of a renewal or a release. A lease outlasts one renewal that is lost.
const PERIOD: Duration = Duration::from_secs(1);
const _: () = assert!(PERIOD.as_millis() * 3 <= Reservation::MAX_LEASE.as_millis());

/// A reservation. If this is dropped, the reservation ends with its current lease.
pub(crate) struct Held {
    backend: Arc<dyn Backend>,
    reservation: Reservation,
    /// Dropping the sender stops the task.
    renewals: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Held {
    /// Reserves `keys` for `duration`, with renewals if that exceeds one lease. If the run hangs, it blocks other
    /// writers for at most `duration`.
    pub async fn take(
        backend: &Arc<dyn Backend>,
        id: TxnId,
        keys: Vec<Interval>,
        duration: Duration,
        timeout: Duration,
    ) -> Self {
        let backend = Arc::clone(backend);
        let reservation = Reservation::new(id, keys, duration);
        let _ = backend.reserve(reservation.clone(), timeout).await;
        let renewals = (duration > reservation.lease()).then(|| {
            let (stop, stopped) = oneshot::channel();
            let until = Instant::now() + (duration - reservation.lease());
            // Renew in a separate task, because the caller's work may block its thread.
            (stop, tokio::spawn(renew(Arc::clone(&backend), reservation.clone(), until, stopped)))
        });
        Self { backend, reservation, renewals }
    }

    /// Whether any of `keys` is reserved.
    pub fn overlaps(&self, keys: &[Interval]) -> bool {
        keys.iter().any(|interval| self.reservation.overlaps(interval))
    }

    pub async fn release(self, timeout: Duration) {
        // A renewal that arrived after the release would reserve the keys again.
        if let Some((stop, task)) = self.renewals {
            drop(stop);
            let _ = task.await;
        }
        let _ = self.backend.reserve(self.reservation.release(), timeout.min(PERIOD)).await;
    }
}

async fn renew(backend: Arc<dyn Backend>, reservation: Reservation, until: Instant, mut stop: oneshot::Receiver<()>) {
    while Instant::now() < until && timeout(PERIOD, &mut stop).await.is_err() {
        let _ = backend.reserve(reservation.clone(), PERIOD).await;
    }
}
