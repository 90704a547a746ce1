//! Writes old values into a range that is in use, for a revert or a restore.
//!
//! An attempt takes a snapshot, leaves out the keys with a version between the cutoff and that snapshot, and commits the
//! rest with those keys as its read set. So each write is the key's first after the cutoff: it overwrites no other
//! client's, and an attempt is safe to repeat, in any process and however late. An undo writes only the second,
//! and only after a first that the job's [`Markers`] show to be its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use drover_client::{Error, Interval, Reason, Timestamp};
use drover_types::revert_marker::Form;
use futures::TryStreamExt;

use crate::cluster::{backoff, is_temporary};
use crate::format::block::between;
use crate::markers::Markers;
use crate::plan::batch::BATCH_BYTES;
use crate::plan::patch::{Edit, Later, Rules};
use crate::{Cluster, Read, Row, Tally};

pub struct Patcher {
    pub cluster: Arc<dyn Cluster>,
    pub rules: Rules,
    /// A restore needs none, because it cannot be undone.
    pub markers: Option<Markers>,
    pub dry_run: bool,
}

/// Reads as many of the first `keys` as fit into a response. `limit` remembers that number.
pub async fn get_some(
    cluster: &dyn Cluster,
    keys: &[Bytes],
    at: Timestamp,
    limit: &mut usize,
) -> Result<Vec<Row>, Error> {
    loop {
        let keys = &keys[..keys.len().min(*limit)];
        match cluster.get(keys, at).await {
            Err(error) if error.reason == Reason::BatchTooLarge && keys.len() > 1 => *limit = keys.len() / 2,
            other => return other,
        }
    }
}

impl Patcher {
    /// Brings keys to the state of these ascending rows, as far as the rules allow.
    pub async fn apply(&self, rows: &[Row]) -> Result<Tally, Error> {
        let keys: Vec<_> = rows.iter().map(|row| row.key.clone()).collect();
        let mut tally = Tally::default();
        let mut done = 0;
        let mut limit = keys.len();
        while done < keys.len() {
            let found = get_some(&*self.cluster, &keys[done..], self.rules.cutoff, &mut limit).await?;
            let mut writes = Vec::new();
            for (wanted, found) in rows[done..].iter().zip(&found) {
                match self.rules.compare(wanted, found) {
                    outcome if outcome.is_write() => writes.push(Edit { wanted, found, outcome }),
                    outcome => tally.add(outcome, &wanted.key),
                }
            }
            done += found.len();
            tally.merge(self.write(&writes).await?);
        }
        Ok(tally)
    }

    /// Halves a transaction that is too large or conflicts, so that busy keys cannot starve the others.
    async fn write(&self, writes: &[Edit<'_>]) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        let mut pending = vec![writes];
        let mut pauses = backoff();
        while let Some(writes) = pending.pop() {
            let (low, high) = writes.split_at(writes.len() / 2);
            if writes.len() > 1 && writes.iter().map(|edit| self.rules.row(edit).size()).sum::<usize>() > BATCH_BYTES {
                pending.extend([high, low]);
                continue;
            }
            match self.attempt(writes).await {
                Ok(done) => {
                    tally.merge(done);
                    pauses = backoff();
                }
                Err(Error { reason: Reason::BatchTooLarge | Reason::TxnConflict, .. }) if writes.len() > 1 => {
                    pending.extend([high, low]);
                }
                Err(error) => {
                    let is_stale = matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnTooOld);
                    let Some(pause) = pauses.next().filter(|_| is_stale || is_temporary(&error)) else {
                        return Err(error);
                    };
                    tokio::time::sleep(pause).await;
                    pending.push(writes);
                }
            }
        }
        Ok(tally)
    }

    async fn attempt(&self, writes: &[Edit<'_>]) -> Result<Tally, Error> {
        let Some((first, last)) = writes.first().zip(writes.last()) else { return Ok(Tally::default()) };
        let mut expected: BTreeMap<Bytes, usize> = BTreeMap::new();
        if let Some(markers) = &self.markers {
            for (index, edit) in writes.iter().enumerate() {
                expected.extend(Form::ALL.map(|form| (markers.of(&edit.wanted.key, form), index)));
            }
        }
        let keys = between(&first.wanted.key, &last.wanted.key);
        let interval = expected.keys().fold(keys, |all, marker| all.hull(&Interval::point(marker.clone())));
        let snapshot = self.cluster.now().await?;
        let with_markers = self.markers.is_some();
        let mut pages =
            self.cluster.read(Read { with_markers, ..Read::new(interval, snapshot, Some(self.rules.cutoff)) });
        let mut later = vec![Later::default(); writes.len()];
        while let Some(page) = pages.try_next().await? {
            for version in page {
                if let Ok(index) = writes.binary_search_by(|edit| edit.wanted.key.cmp(&version.key)) {
                    self.rules.observe(&writes[index], &mut later[index], &version);
                } else if let Some((&index, markers)) = expected.get(&version.key).zip(self.markers.as_ref()) {
                    // Runs with different forms may each mark a key. Only the first can have written it.
                    later[index].marker = later[index].marker.into_iter().chain([version.commit_ts]).min();
                    markers.any_found.store(true, Relaxed);
                }
            }
        }
        let mut tally = Tally::default();
        let mut rows = Vec::new();
        for (edit, later) in writes.iter().zip(later) {
            let (outcome, is_due) = self.rules.decide(edit, later, with_markers);
            tally.add(outcome, &edit.wanted.key);
            rows.extend(is_due.then(|| self.rules.row(edit).clone()));
            if let (Some(markers @ Markers { is_writing: true, .. }), None) = (&self.markers, later.marker) {
                let key = markers.of(&edit.wanted.key, Form::Hidden);
                rows.push(Row { key, commit_ts: snapshot, value: None, expire_at: None });
            }
        }
        if !self.dry_run && !rows.is_empty() {
            self.cluster.replace(snapshot, &rows).await?;
        }
        Ok(tally)
    }
}
