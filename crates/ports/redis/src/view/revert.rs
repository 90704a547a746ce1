//! One step of a revert: a page of small keys in one transaction, or some chunks of one large key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::{Job, Store, Txn};
use drover_kit::objects::{Difference, Page, Revert, RevertOutcome, RevertedObject, bad_cursor, report};
use drover_types::protocols::REDIS;
use drover_types::{End, Interval};
use futures::TryFutureExt;
use prost::Message;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use super::{db, metas, native};
use crate::Result;
use crate::notify::Timers;
use crate::rows::{Chunk, KEPT_BYTES, Position, damaged, meta_key, sweep_discarded};

/// A step starts no further key or chunk after this time.
const STEP_TIME: Duration = Duration::from_secs(2);

#[derive(Message)]
struct Cursor {
    /// The metadata row of the next key.
    #[prost(bytes = "bytes", tag = "1")]
    row: Bytes,
    /// How far its old and present content are known to be equal.
    #[prost(message, required, tag = "2")]
    compared: Position,
}

/// A planned change to one key. `name` is its name in the old snapshot.
struct Change {
    name: Bytes,
    difference: Difference,
    /// What to write. `None` deletes the key.
    chunk: Option<Chunk>,
}

struct Step {
    revert: Arc<Revert>,
    store: Arc<Store>,
    old: Txn,
    /// The target at the cutoff timestamp, if the revert is in place.
    cutoff: Option<Txn>,
    present: Txn,
    end: Instant,
    batch: Vec<Change>,
    results: Vec<RevertedObject>,
}

pub(super) async fn step(revert: &Revert, cursor: Option<Bytes>) -> Result<Page<RevertedObject>> {
    let Cursor { row, mut compared } = Cursor::decode(cursor.unwrap_or_default()).map_err(|_| bad_cursor())?;
    let rest = Interval::new(row, End::Unbounded).expect("the end is unbounded");
    let rows = rows_of(&revert.names).intersection(&rest).ok_or_else(bad_cursor)?;
    let mut step = Step::new(revert).await?;
    let (keys, rest) = step.keys(&rows).await?;
    let mut next = rest.map(|row| Cursor { row, compared: Position::default() });
    for (index, (row, name)) in keys.into_iter().enumerate() {
        if row != rows.start() {
            compared = Position::default();
        }
        let is_done = (index == 0 || Instant::now() < step.end)
            && match step.visit(&row, &name, &mut compared).await {
                Err(error) if error == damaged() => step.report(&name, RevertOutcome::Lost, "its old rows are damaged"),
                is_done => is_done?,
            };
        if !is_done {
            next = Some(Cursor { row, compared });
            break;
        }
    }
    step.commit().await?;
    tokio::spawn(sweep_discarded(step.store));
    Ok((step.results, next.map(|next| next.encode_to_vec().into())))
}

/// The range of rows that stores `names`, widened to include the short forms of long names.
fn rows_of(names: &Interval) -> Interval {
    let cut = |name: &Bytes| Interval::prefix(name.slice(..name.len().min(KEPT_BYTES)));
    let end = names.end().as_key().filter(|end| end.len() > KEPT_BYTES).map(cut);
    let wider = Interval::new(cut(names.start()).start().clone(), end.as_ref().unwrap_or(names).end().clone());
    REDIS.rows(&wider.expect("it covers the names"))
}

impl Step {
    async fn new(revert: &Revert) -> Result<Self> {
        let present = revert.present().await?;
        Ok(Self {
            revert: Arc::new(revert.clone()),
            store: Store::new(revert.target.attachment.clone()),
            old: revert.old.txn(),
            cutoff: revert.is_in_place().then(|| revert.target.txn()),
            present: present.txn(),
            end: Instant::now() + STEP_TIME,
            batch: Vec::new(),
            results: Vec::new(),
        })
    }

    /// One page of the names that exist in any of the snapshots, by the keys of their metadata rows, and where to
    /// continue.
    async fn keys(&mut self, rows: &Interval) -> Result<(BTreeMap<Bytes, Bytes>, Option<Bytes>)> {
        let mut keys = BTreeMap::new();
        let mut rest = None;
        let mut rows = rows.clone();
        let present = self.revert.rename.is_none().then_some(&mut self.present);
        let snapshots: Vec<_> = [Some(&mut self.old), self.cutoff.as_mut(), present].into_iter().flatten().collect();
        for txn in snapshots {
            let (found, next) = metas(txn, &rows).await?;
            keys.extend(found);
            if let Some(next) = next {
                rows = Interval::new(rows.start().clone(), End::Key(next.clone())).expect("a page makes progress");
                rest = Some(next);
            }
        }
        keys.retain(|row, name| rows.contains(row) && self.revert.names.contains(name));
        Ok((keys, rest))
    }

    /// Reports a key, adds it to the batch, or copies it. Returns false if it needs another step.
    async fn visit(&mut self, row: &Bytes, name: &Bytes, compared: &mut Position) -> Result<bool> {
        let meta = self.old.peek(row).await?;
        // Skip a key that was not written between the old snapshot and the cutoff. Comparing rows also compares their
        // commit timestamps.
        if let Some(cutoff) = &mut self.cutoff
            && let later = cutoff.peek(row).await?
            // A postponed expiry changes the row, but is not a write.
            && (later == meta
                || later.is_some() && !cutoff.peek_since(std::slice::from_ref(row), self.old.now()).await?[0].1)
            && let rows = db(&mut self.old).guarding_rows(name).await?
            && let rows = Vec::from_iter(rows.into_iter().filter(|other| other != row))
            && cutoff.peek_many(&rows).await? == self.old.peek_many(&rows).await?
        {
            return Ok(true);
        }
        if meta.and_then(|meta| meta.expire_at).is_some_and(|at| at <= self.present.now()) {
            return Ok(self.report(name, RevertOutcome::Lost, "its old value has expired"));
        }
        let Some(difference) = self.compare(name, compared).await? else { return Ok(false) };
        if difference == Difference::None {
            return Ok(self.report(name, RevertOutcome::Unchanged, ""));
        }
        let mut change = Change { name: name.clone(), difference, chunk: None };
        // Check an existing key before the transaction too, so that one that clients keep writing does not make it
        // conflict. A missing key is checked only in the transaction.
        if difference != Difference::Missing {
            let savepoint = self.present.savepoint();
            let outcome = decide(&mut self.present, &self.revert, std::slice::from_ref(&change)).await?[0];
            self.present.release(savepoint);
            if !self.revert.writes(outcome) {
                return Ok(self.report(name, outcome, ""));
            }
        }
        if !self.revert.dry_run {
            change.chunk = db(&mut self.old).chunk(name, Position::default()).await?;
        }
        if change.chunk.as_ref().is_some_and(|chunk| chunk.next.is_some()) {
            return self.copy(name, difference).await;
        }
        self.batch.push(change);
        Ok(true)
    }

    /// Compares a key's old and present content, from `compared` on. Returns `None` if the step runs out of time.
    async fn compare(&mut self, name: &Bytes, compared: &mut Position) -> Result<Option<Difference>> {
        let new_name = self.revert.new_name(name);
        loop {
            let old = chunk(&mut self.old, name, compared).await?;
            let present = match chunk(&mut self.present, &new_name, compared).await {
                Err(error) if error == damaged() => {
                    return Ok(Some(old.map_or(Difference::Added, |_| Difference::Changed)));
                }
                present => present?,
            };
            match (Difference::between(old.as_ref(), present.as_ref()), old.and_then(|old| old.next)) {
                (Difference::None, Some(next)) => *compared = next,
                (Difference::None, None) => return Ok(Some(Difference::None)),
                (difference, _) if *compared == Position::default() => return Ok(Some(difference)),
                _ => return Ok(Some(Difference::Changed)),
            }
            if Instant::now() >= self.end {
                return Ok(None);
            }
        }
    }

    /// Continues the draft of a large key. Returns whether the key is done.
    async fn copy(&mut self, name: &Bytes, difference: Difference) -> Result<bool> {
        self.commit().await?;
        let new_name = self.revert.new_name(name);
        let source = source(&self.revert, name);
        let mut position = db(&mut self.present).drafted(&new_name, &source).await?;
        loop {
            let chunk = Some(chunk(&mut self.old, name, &position).await?.ok_or_else(damaged)?);
            self.batch.push(Change { name: name.clone(), difference, chunk });
            match self.commit().await? {
                Some(next) if Instant::now() < self.end => position = next,
                next => return Ok(next.is_none()),
            }
        }
    }

    /// Decides and writes the batch. Returns the next position of an unfinished draft.
    async fn commit(&mut self) -> Result<Option<Position>> {
        if self.batch.is_empty() {
            return Ok(None);
        }
        let revert = Arc::clone(&self.revert);
        let batch = Arc::<[Change]>::from(std::mem::take(&mut self.batch));
        let metas = batch.iter().map(|change| meta_key(&revert.new_name(&change.name))).collect();
        let job = Job::from_fn(Vec::new(), metas, move |txn| {
            Box::pin(write(txn, Arc::clone(&revert), Arc::clone(&batch)).map_err(native))
        });
        let (results, next) = self.store.run_one(&self.revert.target.session, job).await?.output;
        self.results.extend(results);
        Ok(next)
    }

    /// Records a key's outcome. Always returns true, which callers pass on to say that the key is done.
    fn report(&mut self, name: &Bytes, outcome: RevertOutcome, note: &str) -> bool {
        self.results.push(report(name, outcome, note));
        true
    }
}

/// Reads a chunk without keeping its memory charged, because the caller drops it before reading the next.
async fn chunk(txn: &mut Txn, name: &[u8], start: &Position) -> Result<Option<Chunk>> {
    let savepoint = txn.savepoint();
    let chunk = Box::pin(db(txn).chunk(name, start.clone())).await;
    txn.release(savepoint);
    chunk
}

/// Decides the outcome of each change. The differences come from an earlier snapshot, but still hold unless the key has
/// expired or was written after the cutoff, which this checks.
async fn decide(txn: &mut Txn, revert: &Revert, changes: &[Change]) -> Result<Vec<RevertOutcome>> {
    let mut rows = Vec::new();
    let mut ranges = Vec::new();
    for change in changes {
        let start = rows.len();
        rows.extend(db(txn).guarding_rows(&revert.new_name(&change.name)).await?);
        ranges.push(start..rows.len());
    }
    let written = txn.written_after(&rows, revert.target.at).await?;
    let changes = changes.iter().zip(ranges);
    Ok(changes.map(|(change, rows)| revert.decide(change.difference, written[rows].contains(&true))).collect())
}

async fn write(
    txn: &mut Txn,
    revert: Arc<Revert>,
    batch: Arc<[Change]>,
) -> Result<(Vec<RevertedObject>, Option<Position>)> {
    txn.postpone_expiries();
    let mut results = Vec::new();
    let mut written = Vec::new();
    let mut next = None;
    for (Change { name, chunk, .. }, outcome) in batch.iter().zip(decide(txn, &revert, &batch).await?) {
        let new_name = revert.new_name(name);
        match chunk {
            _ if !revert.writes(outcome) => {}
            Some(chunk) => next = db(txn).write_chunk(&new_name, &source(&revert, name), chunk).await?,
            None => db(txn).replace_key(&new_name, None).await?,
        }
        results.extend(next.is_none().then(|| report(name, outcome, "")));
        written.extend(revert.writes(outcome).then_some(new_name));
    }
    Timers::follow_revert(&mut db(txn), &written).await?;
    Ok((results, next))
}

fn source(Revert { old, .. }: &Revert, name: &[u8]) -> [u8; 32] {
    let parts = [&old.attachment.id().0.to_be_bytes()[..], &old.at.raw().to_be_bytes(), name];
    digest(&SHA256, &parts.concat()).as_ref().try_into().expect("the digest has 32 bytes")
}
