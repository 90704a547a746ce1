//! Writes old objects again, and creates their buckets if needed.
//!
//! The sweeper may be deleting an object's old chunks, so they are copied to a new area. A large object takes several
//! steps. The cursor then names that area, whose pending GC marker records the source and the progress. The cursor
//! comes from the client and is not trusted, so a step resumes an area only if its marker has the same source and
//! target.

use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Store, Txn, starting_at};
use drover_kit::objects::{Difference, Page, Revert, RevertOutcome, RevertedObject, Snapshot, bad_cursor, report};
use drover_types::Interval;
use drover_types::protocols::S3;
use futures::future::try_join_all;

use super::{fetch, valid_path};
use crate::store::keys::{self, AREA_BYTES};
use crate::store::reader::{Piece, pieces};
use crate::store::records::{Bucket, GcMarker};
use crate::store::{CHUNK_BYTES, Change, Error, Object, Path, Result, Storage, buckets, garbage, load, objects};

const PAGE_ROWS: usize = 128;
/// The chunks that one step copies.
const STEP_CHUNKS: usize = 32;
/// The objects that are written at once.
const PARALLEL: usize = 8;
const NO_BUCKET: &str = "the bucket does not exist, and creating it needs the write grant on all of it";

type Verdict = (RevertOutcome, &'static str);

/// Runs one step of a revert. The cursor is the area of an unfinished copy (or zeros), followed by the next object's
/// name.
pub(super) async fn step(revert: &Revert, cursor: Option<Bytes>) -> Result<Page<RevertedObject>> {
    let Some(all) = S3.object_rows(&revert.names) else { return Ok((Vec::new(), None)) };
    let cursor = cursor.unwrap_or_else(|| cursor_at(all.start()));
    let (area, start) = cursor.split_at_checked(AREA_BYTES).ok_or_else(bad_cursor)?;
    let range = starting_at(&all, start.to_vec()).ok_or_else(bad_cursor)?;
    let _charge = revert.target.session.memory().receive(PARALLEL * CHUNK_BYTES)?;

    let (pairs, mut next) =
        revert.select(|snapshot, _| page(snapshot, range.clone()), |old, later| content(old) == content(later)).await?;
    let mut units = Vec::new();
    let mut chunks = 0;
    for (name, [old, _]) in pairs {
        chunks += old.as_ref().map_or(0, |old| chunks_of(old).count());
        if chunks > STEP_CHUNKS && !units.is_empty() {
            next = Some(name);
            break;
        }
        units.push(Arc::new(Unit { revert: revert.clone(), path: valid_path(&revert.new_name(&name))?, name, old }));
    }
    let storage = Storage::new(Store::new(revert.target.attachment.clone()));
    let mut reports = Vec::new();
    for units in units.chunks(PARALLEL) {
        let mut runs = Vec::new();
        for unit in units {
            runs.push(unit.run(&storage, cursor.slice_ref(area)));
        }
        for (unit, progress) in units.iter().zip(try_join_all(runs).await?) {
            match progress {
                Progress::Needs { area, .. } => {
                    return Ok((reports, Some([&area[..], &unit.name[..]].concat().into())));
                }
                Progress::Done((outcome, note)) => reports.push(report(&unit.name, outcome, note)),
            }
        }
    }
    Ok((reports, next.as_deref().map(cursor_at)))
}

fn cursor_at(name: &[u8]) -> Bytes {
    [&[0; AREA_BYTES], name].concat().into()
}

async fn page(snapshot: Snapshot, range: Interval) -> Result<Page<(Bytes, Object)>> {
    let (rows, rest) = snapshot.txn().page(range, false, PAGE_ROWS).await?;
    let objects = rows.into_iter().map(|(name, row)| Ok((name, Object::from_row(&row.value)?)));
    Ok((objects.collect::<Result<_>>()?, rest.map(|rest| rest.start().clone())))
}

/// What a revert restores of an object: all but its modification time and its blob ids.
fn content(object: &Object) -> impl PartialEq {
    (object.size, &object.digests, &object.metadata, &object.inline)
}

fn chunks_of(object: &Object) -> impl Iterator<Item = Piece> + use<> {
    pieces(object.blobs.clone(), 0..object.size)
}

/// One object to revert.
struct Unit {
    revert: Revert,
    name: Bytes,
    old: Option<Object>,
    /// The name to write it under.
    path: Path,
}

enum Progress {
    Done(Verdict),
    /// The copy in `area` continues with this chunk of the old object.
    Needs {
        area: Bytes,
        index: u64,
        piece: Piece,
    },
}

impl Unit {
    async fn run(self: &Arc<Self>, storage: &Storage, area: Bytes) -> Result<Progress> {
        let advance = |area: Bytes, chunk: Option<(u64, Bytes)>| {
            let rows = vec![self.path.row(), keys::bucket(self.path.bucket()), keys::marker(&area)];
            storage.run(
                &self.revert.target.session,
                rows,
                (Arc::clone(self), area, chunk),
                |txn, (this, area, chunk)| Box::pin(this.advance(txn, area, chunk.as_ref())),
            )
        };
        let mut progress = advance(area, None).await?;
        for _ in 0..STEP_CHUNKS {
            let Progress::Needs { area, index, piece } = &progress else { break };
            progress = match fetch(&self.revert.old, piece).await {
                Err(Error::Collected) => Progress::Done((RevertOutcome::Lost, "a part of the old data is missing")),
                data => advance(area.clone(), Some((*index, data?))).await?,
            };
        }
        Ok(progress)
    }

    /// One transaction of an object's revert. It decides whether to write the object, stores `chunk` if that is the
    /// next one, and publishes the copy once it is complete.
    async fn advance(&self, txn: &mut Txn, area: &Bytes, chunk: Option<&(u64, Bytes)>) -> Result<Progress> {
        let present = objects::find(txn, &self.path).await?;
        let verdict = self.decide(txn, &present).await?;
        let copy = [self.old.as_ref().and_then(Object::area).unwrap_or(&[0; AREA_BYTES]), &self.path.row()].concat();
        let started = load::<GcMarker>(txn, &keys::marker(area)).await?.filter(|it| !it.is_dead && it.copy == copy);
        let Some(old) = self.old.as_ref().filter(|_| self.revert.writes(verdict.0)) else {
            if let Some(present) = present.filter(|_| self.revert.writes(verdict.0)) {
                objects::remove(txn, &self.path, &present)?;
            } else if started.is_some() && !self.revert.dry_run {
                garbage::abandon(txn, area).await?;
            }
            return Ok(Progress::Done(verdict));
        };

        let area = if started.is_some() { area.clone() } else { keys::new_area() };
        let mut new = Object { completion: Vec::new(), request: Vec::new(), ..old.clone() };
        new.blobs.iter_mut().for_each(|blob| blob.id = [&area, &blob.id[AREA_BYTES..]].concat().into());
        let mut index = started.as_ref().map_or(0, |marker| marker.copied_chunks);
        if let Some(((_, data), piece)) =
            chunk.filter(|chunk| chunk.0 == index).zip(chunks_of(&new).nth(index as usize))
        {
            txn.put(piece.row, data.clone(), None)?;
            index += 1;
        }
        if let Some(piece) = chunks_of(old).nth(index as usize) {
            if index > 0 {
                let object = Some(self.path.row());
                garbage::write_pending(
                    txn,
                    &area,
                    GcMarker { object, copy, copied_chunks: index, ..GcMarker::default() },
                )?;
            }
            return Ok(Progress::Needs { area, index, piece });
        }
        if started.is_some() {
            txn.delete(keys::marker(&area))?;
        }
        if txn.get(&keys::bucket(self.path.bucket())).await?.is_none() {
            self.create_bucket(txn).await?;
        }
        objects::replace(txn, &self.path, present.as_ref(), new).map(|_| Progress::Done(verdict))
    }

    /// Creates the bucket with its old settings. One with another name gets none, since the CORS rules were not for it.
    async fn create_bucket(&self, txn: &mut Txn) -> Result<()> {
        let name = self.path.bucket();
        buckets::create(txn, name).await?;
        if valid_path(&self.name)?.bucket() != name {
            return Ok(());
        }
        let old = load::<Bucket>(&mut self.revert.old.txn(), &keys::bucket(name)).await?;
        Change::All(old.and_then(|bucket| bucket.settings).unwrap_or_default()).apply(txn, name).await
    }

    async fn decide(&self, txn: &mut Txn, present: &Option<Object>) -> Result<Verdict> {
        let rows = [self.path.row(), keys::bucket(self.path.bucket())];
        let is_newer = txn.written_after(&rows, self.revert.target.at).await?;
        let difference = Difference::between(self.old.as_ref().map(content), present.as_ref().map(content));
        let outcome = self.revert.decide(difference, is_newer[0]);
        if outcome != RevertOutcome::Created || txn.get(&rows[1]).await?.is_some() {
            return Ok((outcome, ""));
        }
        if is_newer[1] {
            return Ok((RevertOutcome::Newer, "the bucket was deleted after the cutoff"));
        }
        match txn.check(&[], &[keys::objects(self.path.bucket())]).await {
            Err(error) if error.is_permission_denied() => Ok((RevertOutcome::Lost, NO_BUCKET)),
            allowed => Ok(allowed.map(|()| (outcome, ""))?),
        }
    }
}
