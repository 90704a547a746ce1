//! Decides whether an interval may take a table file. The leader asks before it claims the interval, and apply again.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_types::{CatalogVersion, Interval, Refusal, Timestamp};

use super::{composed, owner, txn};
use crate::state::{GroupState, OwnedInterval};

/// The retry delay to suggest for a range that is moving.
const MOVING_RETRY_MS: u64 = 1_000;

/// Runs the gates that need no rows. Returns the owned intervals that cover `interval`, which all have one shard.
///
/// # Errors
/// The refusal of the owner or the composed gate, [`Refusal::RouteFenced`] for a moving range, or
/// [`Refusal::TxnTooOld`].
pub fn check<'a>(
    state: &'a GroupState,
    interval: &Interval,
    snapshot: Timestamp,
    observed: CatalogVersion,
) -> Result<&'a [OwnedInterval], Refusal> {
    let owned = owner::check(state, interval)?;
    composed::check(owned, Some(observed))?;
    if owned.iter().any(|part| part.shard != owned[0].shard) {
        return Err(Refusal::RouteMoved { hint: None });
    }
    // A move tracks only the writes of batches.
    if state.moves.is_pinned(interval) && guards::on(Guard::IngestionAvoidsMoves) {
        return Err(Refusal::RouteFenced { retry_after_ms: MOVING_RETRY_MS });
    }
    // Every version above the snapshot must still be stored, or garbage collection would change the decision.
    txn::check_snapshot_age(owned, snapshot)?;
    Ok(owned)
}

/// Checks the newest version of one key in the interval.
///
/// # Errors
/// [`Refusal::Conflict`], unless the key was absent at `snapshot` and has not been written since.
pub fn check_vacant(key: Bytes, commit_ts: Timestamp, version: &Stored, snapshot: Timestamp) -> Result<(), Refusal> {
    let is_vacant = commit_ts <= snapshot && version.is_absent_at(snapshot);
    if is_vacant || !guards::on(Guard::IngestionFindsNoRows) {
        return Ok(());
    }
    Err(Refusal::Conflict { key, changed_at: commit_ts })
}
