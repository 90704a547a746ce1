//! One step of a revert: a page of keys, each written by an ordinary put or delete.
//!
//! A batch of keys is evaluated at one snapshot, but each key has its own commit, which validates that key and its
//! lease. A busy key therefore delays no other. Each event also gets its own revision, which matters because
//! Kubernetes' clients may resume a watch after any event, and would miss the rest of a shared revision.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_etcdtypes::row::{Lease, index_key, lease_key, stored_key};
use drover_front::op;
use drover_kit::objects::{
    self as objects, Difference, PAGE_BYTES, Page, Revert, RevertOutcome, RevertedObject, Snapshot, resume,
};
use drover_types::protocols::ETCD;
use drover_types::{ChangesCursor, ChangesQuery, Interval, Mutation, ReadSet, Timestamp};
use futures::future::{join_all, try_join_all};

use super::decide::{is_lock, obstacle};
use super::{call, page};
use crate::kv::atomic::commit;
use crate::kv::path::Path;
use crate::kv::scan::Values;
use crate::kv::state::{Rows, mutations};
use crate::{Call, Error, Result, View, pb};

const STEP_KEYS: usize = 512;
/// How many commits run at once.
const BATCH_KEYS: usize = 64;

/// A key that may need a write.
struct Unit {
    name: Bytes,
    /// The stored key to write.
    row: Bytes,
    old: Option<pb::KeyValue>,
}

impl Unit {
    fn lease(&self) -> Option<i64> {
        self.old.as_ref().map(|old| old.lease).filter(|lease| *lease != 0)
    }

    fn report(&self, outcome: RevertOutcome, note: &str) -> RevertedObject {
        objects::report(&self.name, outcome, note)
    }
}

fn content(kv: Option<&pb::KeyValue>) -> Option<(&Bytes, i64)> {
    kv.map(|kv| (&kv.value, kv.lease))
}

pub(super) async fn step(revert: &Revert, cursor: Option<Bytes>) -> Result<Page<RevertedObject>> {
    let all = ETCD.object_rows(&revert.names).ok_or(Error::EMPTY_KEY)?;
    let (mut units, cursor) = select(revert, &resume(&all, cursor)?).await?;

    let limit = revert.target.attachment.limits().key_bytes;
    let too_long = |unit: &mut Unit| unit.lease().map_or(unit.row.len(), |id| index_key(id, &unit.row).len()) > limit;
    let lost = |unit: Unit| unit.report(RevertOutcome::Lost, "its name exceeds limits.key_bytes");
    let mut done: Vec<_> = units.extract_if(.., too_long).map(lost).collect();
    for batch in units.chunks(BATCH_KEYS) {
        let call = call(&revert.target)?;
        let mut pending = Vec::from_iter(batch);
        // Retry the keys that conflicted. They now have a write after the revert's cutoff, so they need no commit and
        // the loop ends.
        while !pending.is_empty() {
            let mut reports = attempt(revert, &call, &pending).await?.into_iter();
            pending.retain(|_| reports.next().flatten().map(|report| done.push(report)).is_none());
        }
    }
    Ok((done, cursor))
}

/// The first page of keys in `rows` that may need a write, in key order.
async fn select(revert: &Revert, rows: &Interval) -> Result<Page<Unit>> {
    let read = |snapshot: Snapshot, needs_values: bool| async move {
        let values = if needs_values { Values::Whole } else { Values::Omitted };
        let (found, end) = page(&snapshot, rows, values, STEP_KEYS).await?;
        Ok::<_, Error>((Vec::from_iter(found.into_iter().map(|row| (stored_key(&row.kv.key), row.kv))), end))
    };
    let (pairs, end) = revert.select(read, |old, later| content(Some(old)) == content(Some(later))).await?;
    let units = pairs.into_values().map(|[mut old, later]| {
        let name = old.as_ref().or(later.as_ref()).expect("one snapshot has the key").key.clone();
        // A copy under a new name drops its lease. A lock's key without a lease would block the lock forever, so it
        // keeps the lease here, and `obstacle` then recognizes and skips it.
        if let Some(old) = old.as_mut().filter(|old| revert.rename.is_some() && !is_lock(old)) {
            old.lease = 0;
        }
        Unit { row: stored_key(&revert.new_name(&name)), name, old }
    });
    Ok((units.collect(), end))
}

/// Reverts the leading `units`, as many as fit one read. Returns a report for each, or `None` where the commit
/// conflicted.
async fn attempt(revert: &Revert, call: &Call, units: &[&Unit]) -> Result<Vec<Option<RevertedObject>>> {
    let view = call.now().await?;
    let rows = Vec::from_iter(units.iter().map(|unit| unit.row.clone()));
    let (versions, _) = call.reader().at(view.at).get_many(&rows).await?;
    let _held = call.session.memory().receive(versions.iter().flatten().map(|version| version.value.len()).sum())?;
    let absent =
        rows.into_iter().zip(&versions).filter_map(|(row, version)| version.is_none().then_some(row)).collect();
    let untouched = match unchanged_since(view, &absent, revert.target.at).await {
        Err(error) if error == Error::COMPACTED && !revert.is_in_place() => {
            without_tombstone(view, absent, revert).await?
        }
        untouched => untouched?,
    };
    let leases = units.iter().filter_map(|unit| unit.lease()).collect();
    let open = &open_leases(view, leases).await?;
    let mut writes = Vec::new();
    for (unit, version) in units.iter().zip(versions) {
        let is_newer = version.as_ref().map_or(!untouched.contains(&unit.row), |one| one.commit_ts > revert.target.at);
        let present = version.map(|version| call.store.key_value(&unit.row, version)).transpose()?;
        let outcome =
            revert.decide(Difference::between(content(unit.old.as_ref()), content(present.as_ref())), is_newer);
        let changes = matches!(outcome, RevertOutcome::Created | RevertOutcome::Replaced | RevertOutcome::Deleted);
        let obstacle = obstacle(unit.old.as_ref(), present.as_ref(), open).filter(|_| changes);
        let (outcome, note) = obstacle.unwrap_or((outcome, ""));
        writes.push(async move {
            let is_done = !revert.writes(outcome) || write(view, unit, revert.new_name(&unit.name), present).await?;
            Ok(is_done.then(|| unit.report(outcome, note)))
        });
    }
    join_all(writes).await.into_iter().collect()
}

/// Commits the put or delete of one key. Returns false if the key or its open lease has changed since `view`.
async fn write(view: View<'_>, unit: &Unit, key: Bytes, present: Option<pb::KeyValue>) -> Result<bool> {
    let operation = match unit.old.clone() {
        Some(pb::KeyValue { value, lease, .. }) => pb::PutRequest { key, value, lease, ..Default::default() }.into(),
        None => pb::DeleteRangeRequest { key, ..Default::default() }.into(),
    };
    let request = pb::TxnRequest { success: vec![operation], ..Default::default() };
    let before = Rows::from([(unit.row.clone(), present)]);
    let updates = mutations(&Path::choose(&request, &before), &before, unit.lease().as_slice())?;
    let updates = updates.into_iter().map(|(key, update)| Mutation { key, update: update.into() }).collect();
    let keys = [unit.row.clone()].into_iter().chain(unit.lease().map(lease_key)).collect();
    Ok(commit(view.call, view.at, updates, ReadSet { keys, intervals: Vec::new() }).await?.is_some())
}

async fn open_leases(view: View<'_>, ids: BTreeSet<i64>) -> Result<Vec<i64>> {
    let keys = Vec::from_iter(ids.iter().copied().map(lease_key));
    let mut open = Vec::new();
    for (row, id) in view.get_many(&keys).await?.into_iter().zip(ids) {
        if row.map(|row| Lease::decode(row.value)).transpose()?.is_some_and(|lease| !lease.is_closed) {
            open.push(id);
        }
    }
    Ok(open)
}

/// Those of `rows` that have no version after `since`.
async fn unchanged_since(view: View<'_>, rows: &BTreeSet<Bytes>, since: Timestamp) -> Result<BTreeSet<Bytes>> {
    let mut rest = rows.clone();
    let Some((first, last)) = rows.first().zip(rows.last()).filter(|_| since < view.at) else { return Ok(rest) };
    let hull = Interval::point(first.clone()).hull(&Interval::point(last.clone()));
    let mut query = ChangesQuery::new(hull, since, view.at).page(BATCH_KEYS as u64, PAGE_BYTES as u64);
    loop {
        let page = view.call.execute(op::request::changes(query.clone())).await?;
        page.changes.iter().for_each(|change| _ = rest.remove(&change.key));
        let Some(cursor) = page.cursor else { return Ok(rest) };
        // Skip the versions of the busy keys in between.
        query.cursor = match rest.range::<Bytes, _>(&cursor.key..).next() {
            Some(next) if *next == cursor.key => Some(cursor),
            Some(next) => Some(ChangesCursor::new(next.clone(), Timestamp::MAX)),
            None => return Ok(rest),
        };
    }
}

/// The fallback for [`unchanged_since`] when the history at the cutoff has been garbage collected. It detects only the
/// deletions whose tombstones still exist.
async fn without_tombstone(view: View<'_>, rows: BTreeSet<Bytes>, revert: &Revert) -> Result<BTreeSet<Bytes>> {
    let checks = rows.into_iter().map(|key| async move {
        let latest = view.call.execute(op::request::latest_commit_ts(key.clone())).await?;
        Ok::<_, Error>((latest <= Some(revert.target.at)).then_some(key))
    });
    Ok(try_join_all(checks).await?.into_iter().flatten().collect())
}
