//! Garbage collection of blobs. A *GC marker* is a row that names data which no object or upload owns.
//!
//! While a writer stores chunks, it keeps a *pending* marker, whose deadline it renews. Publishing the blob deletes the
//! marker. If the deadline passes, the sweeper makes the marker *dead* and deletes the data. Both transactions validate
//! the marker, so only one of them succeeds. Deleting or replacing an object also writes a dead marker.
//!
//! Every node with an S3 port runs a sweeper, which at worst repeats another's work.

use std::time::Duration;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Purpose, Txn, starting_at};
use drover_types::{End, Interval};
use futures::StreamExt;
use tokio::time::{Instant, sleep};

use super::records::{self, GcMarker};
use super::{Error, Object, Result, Storage, keys, load, now_ms, save};

/// How long a pending marker lasts without a renewal.
pub(super) const PENDING_MS: u64 = 120_000;
/// The mean time between a node's walks over the markers.
const INTERVAL: Duration = Duration::from_secs(3);
const PARALLEL: usize = 16;
/// How many rows one transaction deletes. It is low because the leader has to read each whole chunk to list its key.
const STEP_ROWS: usize = 64;

/// Marks the data under `prefix` for deletion. No chunk may be added to it later, unless that has its own marker.
/// `object` is the row key of the object that may have used the data.
pub(super) fn discard(txn: &mut Txn, prefix: &[u8], object: Option<Bytes>) -> Result<()> {
    save(txn, keys::marker(prefix), &GcMarker { is_dead: true, object, ..GcMarker::default() })
}

/// Writes a pending marker, and returns its deadline.
pub(crate) fn write_pending(txn: &mut Txn, prefix: &[u8], marker: GcMarker) -> Result<u64> {
    let deadline_ms = now_ms(txn) + PENDING_MS;
    save(txn, keys::marker(prefix), &GcMarker { deadline_ms, ..marker }).map(|()| deadline_ms)
}

/// Reads a blob's pending marker. Fails if it is dead or gone, since the sweeper may then have deleted chunks.
pub(super) async fn read_pending(txn: &mut Txn, prefix: &[u8]) -> Result<GcMarker> {
    let marker = load::<GcMarker>(txn, &keys::marker(prefix)).await?;
    marker.filter(|marker| !marker.is_dead || !guards::on(Guard::SweptBlobUnpublished)).ok_or(Error::Abandoned)
}

/// Marks an unpublished blob for deletion. A published one has no marker, and is left alone.
pub(crate) async fn abandon(txn: &mut Txn, prefix: &[u8]) -> Result<()> {
    txn.admit_as(Purpose::Frees);
    let Some(marker) = load(txn, &keys::marker(prefix)).await? else { return Ok(()) };
    save(txn, keys::marker(prefix), &GcMarker { is_dead: true, ..marker })
}

/// The sweep of one marker.
pub(super) struct Sweep {
    prefix: Bytes,
    rest: Interval,
    /// The time of the first step.
    started_ms: Option<u64>,
}

impl Sweep {
    pub fn new(marker_key: &Bytes) -> Self {
        let prefix = marker_key.slice(keys::MARKERS.len()..);
        Self { rest: keys::data(&prefix), prefix, started_ms: None }
    }

    /// Deletes some rows, and returns the next step.
    pub async fn step(&self, txn: &mut Txn) -> Result<Option<Self>> {
        txn.admit_as(Purpose::Frees);
        let key = keys::marker(&self.prefix);
        let Some(marker) = load::<GcMarker>(txn, &key).await? else { return Ok(None) };
        let started_ms = self.started_ms.unwrap_or(now_ms(txn));
        let is_overdue = marker.deadline_ms < started_ms;
        match (marker.is_dead, is_overdue) {
            (false, false) => return Ok(None),
            (false, true) => abandon(txn, &self.prefix).await?,
            (true, _) => {}
        }
        if self.is_in_use(txn, &marker).await? && guards::on(Guard::SweeperSparesObjects) {
            txn.delete(key)?;
            return Ok(None);
        }
        let (rows, rest) = txn.key_page(self.rest.clone(), false, STEP_ROWS).await?;
        rows.into_iter().try_for_each(|row| txn.delete(row))?;
        // Keep the marker until its deadline, because a chunk that is in flight may commit until then.
        if rest.is_none() && (is_overdue || !guards::on(Guard::MarkerOutlastsWriter)) {
            txn.delete(key)?;
        }
        Ok(rest.map(|rest| Self { prefix: self.prefix.clone(), rest, started_ms: Some(started_ms) }))
    }

    /// Whether the marker's object uses the data, which can happen only after a recovery. The object's row needs no
    /// validation: a concurrent delete or replacement writes a new marker for its data.
    async fn is_in_use(&self, txn: &mut Txn, marker: &GcMarker) -> Result<bool> {
        let Some(key) = &marker.object else { return Ok(false) };
        let Some(row) = txn.peek(key).await? else { return Ok(false) };
        Ok(Object::from_row(&row.value)?.blobs.iter().any(|blob| blob.id.starts_with(&self.prefix)))
    }
}

impl Storage {
    /// Deletes dead data until the attachment ends.
    pub async fn sweep(&self) {
        let walks = async {
            loop {
                sleep(INTERVAL.mul_f64(rand::random_range(0.5..1.5))).await;
                // Start at a random key and wrap around, so that the nodes work on different markers.
                let middle = keys::marker(&keys::new_area());
                let upper = starting_at(&Interval::prefix(keys::MARKERS), middle.clone());
                for range in upper.into_iter().chain(Interval::new(keys::MARKERS, End::Key(middle))) {
                    if let Err(error) = self.sweep_markers(range).await {
                        tracing::debug!(?error, "failed to read S3's markers; the next walk repeats it");
                    }
                }
            }
        };
        tokio::select! {
            () = Box::pin(walks) => {}
            () = Box::pin(self.follow_lifecycles()) => {}
            () = self.store.attachment().ended() => {}
        }
    }

    async fn sweep_markers(&self, range: Interval) -> Result<()> {
        let session = self.store.attachment().background();
        let mut rest = Some(range);
        while let Some(range) = rest {
            let reader = self.reader(&session);
            let started = Instant::now();
            let page = reader.page(&mut reader.scan(range.clone())).await?;
            // Pause for as long as the read took, so that scanning the tombstones of old markers leaves capacity for
            // clients.
            sleep(started.elapsed()).await;
            let is_due = |marker: GcMarker| marker.is_dead || marker.deadline_ms < page.read_ts.physical().unix_ms();
            let mut due = page.entries;
            due.retain(|entry| records::decode(&entry.version.value).is_ok_and(is_due));
            futures::stream::iter(due).for_each_concurrent(PARALLEL, |entry| self.sweep_marker(entry.key)).await;
            rest = page.end.and_then(|end| starting_at(&range, end));
        }
        Ok(())
    }

    async fn sweep_marker(&self, key: Bytes) {
        let session = self.store.attachment().background();
        let mut next = Some(Sweep::new(&key));
        while let Some(sweep) = next.take() {
            match self.run(&session, vec![key.clone()], sweep, |txn, sweep| Box::pin(sweep.step(txn))).await {
                Ok(rest) => next = rest,
                Err(error) => tracing::debug!(?error, "failed to sweep a blob; the next walk repeats it"),
            }
        }
    }
}
