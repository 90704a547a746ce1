//! Landmarks: the log entries that distinguish a group's history from a fork of it
//! (`docs/internals/design/0053-forks.md`).
//!
//! The store lists where each term begins, and the random id that its leader has logged. Unlike the log, the list
//! survives purges and is part of snapshots. It stays empty until a leader logs the first id, so entries written by
//! older releases add no landmarks.

use std::io;

use bytes::Bytes;
use drover_mvcc::{Batch, MetaKey};
use drover_wire::proto::storage::v1::{Landmark, Landmarks};
use prost::Message;

use crate::ApplyError;
use crate::codec::applied::Applied;
use crate::handle::FsmHandle;

/// How many landmarks the store keeps; each leadership adds two. All replicas must use the same limit.
const MAX_LANDMARKS: usize = 2_000;

fn decode(stored: Option<Bytes>) -> Result<Vec<Landmark>, ApplyError> {
    let corrupt = |error: prost::DecodeError| ApplyError::Corrupt { what: "landmarks", why: error.to_string() };
    Ok(Landmarks::decode(stored.unwrap_or_default()).map_err(corrupt)?.landmarks)
}

/// Records a landmark for the entry that logs a leader's `id`, or for the first entry of a term if `id` is `None`.
pub(crate) fn add(batch: &mut Batch<'_>, index: u64, term: u64, id: Option<u64>) -> Result<(), ApplyError> {
    let mut landmarks = decode(batch.meta(MetaKey::Landmarks)?)?;
    if id.is_some() || !landmarks.is_empty() {
        landmarks.push(Landmark { index, term, id });
        landmarks.drain(..landmarks.len().saturating_sub(MAX_LANDMARKS));
        batch.put_meta(MetaKey::Landmarks, Landmarks { landmarks }.encode_to_vec().into());
    }
    Ok(())
}

impl FsmHandle {
    /// Returns the newest landmarks in log order, and the index up to which they are complete.
    ///
    /// # Errors
    /// If the store fails, which it also reports.
    pub async fn landmarks(&self) -> io::Result<(Vec<Landmark>, u64)> {
        self.run_maintenance(|shared| {
            let view = shared.cell.view();
            let applied = Applied::decode(shared.group, view.snapshot.applied_state()?.as_deref())?;
            Ok((decode(view.snapshot.meta(MetaKey::Landmarks)?)?, applied.log_id.map_or(0, |id| id.index)))
        })
        .await
    }
}
