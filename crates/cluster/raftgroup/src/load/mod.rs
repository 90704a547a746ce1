//! The load of a group, which its leader measures in memory.
//!
//! A request counts as one unit, plus one for each 4 KiB that it reads or writes. Each window keeps the total and a
//! uniform sample of its units, so a key is sampled in proportion to its load. A request that is not sampled costs a
//! clock reading and an addition under a lock. Sampled keys are copied, so that they keep no request buffer alive.
//!
//! A sample of a commit's step also has several keys of its transaction, which show what is used together. Every port
//! commits through these steps.
//!
//! Samples name keys, not routes: they stay valid when routes are split, merged or moved away.

mod recorder;
mod request;
mod reservoir;

use std::cell::LazyCell;

use drover_types::JobId;
pub use recorder::{LOAD_WINDOWS, LoadHistory, LoadRecorder, LoadSample, TxnKeys};
pub(crate) use request::Request;

use crate::group::Group;
use crate::leadership::Leadership;

impl Group {
    /// The load that this replica has served recently. `None` if it does not lead, or statistics are disabled.
    pub fn load_history(&self) -> Option<LoadHistory> {
        let leadership = self.require_leader().ok()?;
        let recorder = leadership.load.as_ref()?.lock();
        Some(recorder.history(leadership.began.elapsed()))
    }

    pub(crate) fn record_load(&self, request: &Request<'_>) {
        let leadership = self.leadership.load();
        let Some(Leadership { load: Some(recorder), began, .. }) = leadership.as_deref() else { return };
        if request.key_count() == 0 {
            return;
        }
        let now = began.elapsed();
        let units = request.units();
        self.stats.add_load(units);
        let txn_keys = LazyCell::new(|| request.txn_keys());
        let keys = |random: usize| (request.key(random % request.key_count()), (*txn_keys).clone());
        recorder.lock().record(now, units, request.is_write, keys);
    }

    /// Restarts the measurement of the range that `job` is about to activate here. A range that an earlier leader
    /// activated needs no record, since measurements start with the leadership.
    pub(crate) fn record_arrival(&self, leadership: &Leadership, job: JobId) {
        if let (Some(recorder), Some(import)) = (&leadership.load, self.fsm.state().moves.import(job)) {
            recorder.lock().record_arrival(leadership.began.elapsed(), import.interval.clone());
        }
    }
}
