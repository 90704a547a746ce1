//! Commits a Txn of any shape as a transaction.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_etcdtypes::row::{Lease, lease_key, stored_key};
use drover_guards::{self as guards, Guard};
use drover_types::{End, Interval, Mutation, ReadSet, Reason, Timestamp, TxnId, Update};
use drover_wire::CommitRequest;

use super::path::{Operation, Path};
use super::respond::{Applied, Plan};
use super::scan::{Scan, Values};
use super::state::{Rows, mutations};
use super::validate::Access;
use crate::{Call, Result, View, lease, pb};

/// A range enters the read set in parts of at most this many rows, so that a large commit can validate it in chunks. A
/// part also ends with each scan page, which limits the tombstones that its validation must skip.
const PART_ROWS: usize = 4096;

pub(super) async fn commit<'a>(call: &'a Call, request: &'a pb::TxnRequest, access: &Access) -> Result<Applied<'a>> {
    loop {
        let committed = call.transact(|txn, view| async move {
            let evaluated = evaluate(view, request, access, call.store.attachment.limits().txn_mutations).await?;
            Ok(evaluated.map(|Evaluated { plan, reads, mutations }| {
                reads.keys.iter().for_each(|key| txn.add_read_key(key));
                reads.intervals.into_iter().for_each(|keys| txn.add_read_range(keys));
                mutations.into_iter().for_each(|(key, update)| txn.write(key, update));
                plan
            }))
        });
        match committed.await? {
            (Ok(plan), view) => return Ok((plan, view)),
            (Err(ClosedLease(id)), _) => Box::pin(lease::finish_revocation(call, id)).await?,
        }
    }
}

/// A Txn that is ready to commit.
pub(super) struct Evaluated<'a> {
    pub plan: Plan<'a>,
    pub reads: ReadSet,
    pub mutations: Vec<(Bytes, Update)>,
}

/// The request that commits the transaction `id` in its only attempt.
pub(super) fn only_attempt(id: TxnId, start_ts: Timestamp, mutations: Vec<Mutation>, reads: ReadSet) -> CommitRequest {
    CommitRequest { id, number: 1, start_ts, mutations, reads, feed_acks: Vec::new(), timeout_ms: None }
}

/// The id of a lease that a put names, and that is being revoked. The caller finishes the revocation and evaluates the
/// Txn again, because the compares may have seen the lease's keys.
pub(super) struct ClosedLease(pub i64);

/// Reads the keys that a Txn compares or writes, chooses its branches, and computes its mutations. Audits a deleted
/// range, or fails if it has more than `max_rows` keys.
pub(super) async fn evaluate<'a>(
    view: View<'_>,
    request: &'a pb::TxnRequest,
    access: &Access,
    max_rows: usize,
) -> Result<Result<Evaluated<'a>, ClosedLease>> {
    let values = if access.compares_values { Values::Whole } else { Values::Omitted };
    let mut loader = Loader { view, rows: Rows::new(), points: BTreeSet::new(), reads: ReadSet::default() };
    loader.load(access.compared.clone(), values, usize::MAX).await?;
    let path = Path::choose(request, &loader.rows);
    let named = BTreeSet::from_iter(path.leases());
    let mut open = Vec::new();
    let keys: Vec<_> = named.iter().copied().map(lease_key).collect();
    let written = loader.load(path.written().collect(), Values::Omitted, max_rows);
    let ((), leases) = tokio::try_join!(written, view.get_many(&keys))?;
    // A Range of a single key is answered from the loaded rows if they include it. It may have been loaded without its
    // value, so load that too.
    let shown = path.shown_keys().filter(|key| loader.rows.contains_key(key)).map(Interval::point).collect();
    loader.load(shown, Values::Whole, max_rows).await?;
    let Loader { rows, mut reads, .. } = loader;

    for (id, row) in named.into_iter().zip(leases) {
        match row.map(|row| Lease::decode(row.value)).transpose()? {
            Some(lease) if lease.is_closed => return Ok(Err(ClosedLease(id))),
            Some(_) => open.push(id),
            None => {}
        }
    }
    open.iter().for_each(|id| view.call.store.open_leases.insert(*id, view.at));
    reads.keys.extend(keys);
    let mutations = mutations(&path, &rows, &open)?;

    let mut past = Vec::new();
    for operation in &path.operations {
        if let Operation::Range(range) = operation
            && range.revision > 0
        {
            past.push(super::range::read(view.rewind(range.revision).await?, range, &[]).await?);
        }
    }
    super::audit::range_deletes(view.call, access, &path, &rows).await?;
    Ok(Ok(Evaluated { plan: Plan { path, rows, past, writes: !mutations.is_empty() }, reads, mutations }))
}

struct Loader<'a> {
    view: View<'a>,
    rows: Rows,
    /// The keys that were read singly, with their values.
    points: BTreeSet<Bytes>,
    reads: ReadSet,
}

impl Loader<'_> {
    /// Reads `wanted` and adds it to the read set. `values` and `max_rows` apply to its ranges.
    async fn load(&mut self, wanted: Vec<Interval>, values: Values, max_rows: usize) -> Result<()> {
        let call = self.view.call;
        let mut points = Vec::<Bytes>::new();
        for keys in wanted {
            if keys != Interval::point(keys.start().clone()) {
                self.load_range(keys, values, max_rows).await?;
            } else if self.points.insert(keys.start().clone()) {
                if guards::on(Guard::RevisionsValidated) {
                    self.reads.keys.push(keys.start().clone());
                }
                points.push(keys.start().clone());
            }
        }
        for (version, key) in self.view.get_many(&points).await?.into_iter().zip(points) {
            let kv = version.map(|version| call.store.key_value(&key, version)).transpose()?;
            self.rows.insert(key, kv);
        }
        Ok(())
    }

    async fn load_range(&mut self, keys: Interval, values: Values, max_rows: usize) -> Result<()> {
        let mut scan = Scan::new(self.view, &keys, values);
        let mut start = keys.start().clone();
        let mut count = 0;
        while let Some(page) = scan.next(self.view.call).await? {
            if count + page.len() > max_rows {
                let message = format!(
                    "the request deletes more than {max_rows} keys; nothing was changed; delete smaller ranges, or raise \
                     txn.max_mutations"
                );
                return Err(drover_types::Error::definite(Reason::BatchTooLarge, message).into());
            }
            // Allow for two more entries per row: one in the Txn's changes, and one in its mutations.
            self.view.call.hold(page.iter().map(|row| row.memory_bytes() + 2 * size_of_val(row)).sum())?;
            for row in page {
                let key = stored_key(&row.kv.key);
                count += 1;
                if count % PART_ROWS == 0 {
                    self.add_part(std::mem::replace(&mut start, key.clone()), End::Key(key.clone()));
                }
                self.rows.entry(key).or_insert(Some(row.kv));
            }
            if let Some(end) = scan.page_end.take() {
                self.add_part(std::mem::replace(&mut start, end.clone()), End::Key(end));
            }
        }
        self.add_part(start, keys.end().clone());
        Ok(())
    }

    fn add_part(&mut self, start: Bytes, end: End) {
        if end != End::Key(start.clone()) {
            self.reads.intervals.push(Interval::new(start, end).expect("the keys of a scan ascend"));
        }
    }
}
