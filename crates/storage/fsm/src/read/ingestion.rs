//! The leader's check of an ingestion, before any table file is built.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{LiveRead, Stored};
use drover_types::ingestion::ClaimRequest;
use drover_types::{Error, Reason, ShardId, Timestamp};

use super::Admitted;
use crate::error::ReadError;
use crate::gate::ingestion as gate;
use crate::handle::FsmHandle;

impl FsmHandle {
    /// Refuses an ingestion that apply would refuse now, or for which it would pass more than `max_dead_keys` deleted
    /// and expired keys. Returns the interval's shard. Blocks.
    ///
    /// # Errors
    /// A gate's refusal, or [`Reason::BatchTooLarge`].
    pub fn check_ingestion(&self, request: &ClaimRequest, max_dead_keys: u64) -> Result<ShardId, ReadError> {
        let view = self.view();
        let interval = &request.interval;
        let snapshot = request.snapshot;
        let owned = gate::check(&view.state, interval, snapshot, request.observed_version)?;
        Admitted { view: &view, interval, owned }.interval_unlocked(Timestamp::MAX)?;
        let mut dead_keys = 0;
        let mut result = Ok(());
        let mut visit = |key: Bytes, newest: Option<(Timestamp, Stored)>| {
            dead_keys += 1;
            if let Some((commit_ts, version)) = newest {
                result = gate::check_vacant(key, commit_ts, &version, snapshot);
            }
            if result.is_ok() && dead_keys <= max_dead_keys {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        let read = LiveRead { at: Timestamp::MAX, dead_by: snapshot, reverse: false };
        view.snapshot.scan_live(owned[0].shard, interval, read, &mut visit)?;
        result?;
        if dead_keys > max_dead_keys {
            let message = format!("the interval has over {max_dead_keys} deleted or expired keys; nothing was changed");
            return Err(ReadError::Failed(Error::definite(Reason::BatchTooLarge, message)));
        }
        Ok(owned[0].shard)
    }
}
