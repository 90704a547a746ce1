//! Landmarks: the log entries that distinguish a group's timeline from a fork of it
//! (`docs/internals/design/0053-forks.md`).
//!
//! The store lists where each term begins, and the random id that its leader has logged. Unlike the log, the list
//! survives purges and is part of snapshots. It stays empty until a leader logs the first id, so entries written by
//! older releases add no landmarks.
//!
//! No landmark is ever dropped, because a replica may return after any number of elections. Older ones move into pages
//! that never change. The index of a row's first landmark names the page before it.

use std::io;

use bytes::Bytes;
use drover_mvcc::{Batch, MetaKey};
use drover_wire::proto::storage::v1::{Landmark, Landmarks};
use prost::Message;

use crate::ApplyError;
use crate::codec::applied::Applied;
use crate::handle::FsmHandle;

/// How many landmarks a page holds; each leadership adds two. All replicas must use the same size.
const PAGE: usize = 256;

fn decode(stored: Option<Bytes>) -> Result<Vec<Landmark>, ApplyError> {
    let corrupt = |error: prost::DecodeError| ApplyError::Corrupt { what: "landmarks", why: error.to_string() };
    Ok(Landmarks::decode(stored.unwrap_or_default()).map_err(corrupt)?.landmarks)
}

/// Records a landmark for the entry that logs a leader's `id`, or for the first entry of a term if `id` is `None`.
pub(crate) fn add(batch: &mut Batch<'_>, index: u64, term: u64, id: Option<u64>) -> Result<(), ApplyError> {
    let mut landmarks = decode(batch.meta(MetaKey::Landmarks)?)?;
    if id.is_some() || !landmarks.is_empty() {
        landmarks.push(Landmark { index, term, id });
        if landmarks.len() >= 2 * PAGE {
            let page = Landmarks { landmarks: landmarks.drain(..PAGE).collect() };
            batch.put_meta(MetaKey::LandmarksBefore(landmarks[0].index), page.encode_to_vec().into());
        }
        batch.put_meta(MetaKey::Landmarks, Landmarks { landmarks }.encode_to_vec().into());
    }
    Ok(())
}

impl FsmHandle {
    /// Returns the landmarks in log order, at least from index `since` on, and the index up to which they are complete.
    ///
    /// # Errors
    /// If the store fails, which it also reports.
    pub async fn landmarks(&self, since: u64) -> io::Result<(Vec<Landmark>, u64)> {
        self.run_maintenance(move |shared| {
            let view = shared.cell.view();
            let applied = Applied::decode(shared.group, view.snapshot.applied_state()?.as_deref())?;
            let mut pages = vec![decode(view.snapshot.meta(MetaKey::Landmarks)?)?];
            while let Some(first) = pages.last().and_then(|page| page.first()).filter(|first| first.index > since) {
                let before = MetaKey::LandmarksBefore(first.index);
                pages.push(decode(view.snapshot.meta(before)?)?);
            }
            Ok((Vec::from_iter(pages.into_iter().rev().flatten()), applied.log_id.map_or(0, |id| id.index)))
        })
        .await
    }
}
