//! Commits a Txn of any shape as a transaction.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_etcdtypes::row::{Lease, lease_key, stored_key};
use drover_guards::{self as guards, Guard};
use drover_keys::Interval;
use drover_txn::Transaction;

use super::path::{Operation, Path};
use super::respond::{Applied, Plan};
use super::select::{memory_bytes, owned};
use super::state::{Rows, mutations};
use super::validate::Access;
use crate::{Call, Error, Result, View, lease, pb};

pub(super) async fn commit<'a>(call: &'a Call, request: &'a pb::TxnRequest, access: &Access) -> Result<Applied<'a>> {
    loop {
        match call.transact(|txn, view| Attempt { txn, view, access, rows: Rows::new() }.run(request)).await? {
            (ControlFlow::Break(plan), view) => return Ok((plan, view)),
            // The compares may have seen keys of that lease, so they run again once those are gone.
            (ControlFlow::Continue(closed), _) => Box::pin(lease::finish_revocation(call, closed)).await?,
        }
    }
}

struct Attempt<'a> {
    txn: Transaction,
    view: View<'a>,
    access: &'a Access,
    rows: Rows,
}

impl Attempt<'_> {
    /// Buffers the writes, or stops at a lease that is being revoked.
    async fn run(mut self, request: &pb::TxnRequest) -> Result<ControlFlow<Plan<'_>, i64>> {
        self.load(self.access.compared.clone(), usize::MAX).await?;
        let path = Path::choose(request, &self.rows);
        self.load(path.written().collect(), self.view.call.store.attachment.limits().txn_mutations).await?;

        let (named, mut open) = (BTreeSet::from_iter(path.leases()), Vec::new());
        let keys: Vec<_> = named.iter().copied().map(lease_key).collect();
        for (id, row) in named.into_iter().zip(self.txn.batch_get(keys).await?) {
            match row.map(Lease::decode).transpose()? {
                Some(lease) if lease.is_closed => return Ok(ControlFlow::Continue(id)),
                Some(_) => open.push(id),
                None => {}
            }
        }
        let mutations = mutations(&path, &self.rows, &open)?;

        let mut past = Vec::new();
        for operation in &path.operations {
            if let Operation::Range(range) = operation
                && range.revision > 0
            {
                past.push(super::range::read(self.view.rewind(range.revision).await?, range, &[]).await?);
            }
        }
        let writes = !mutations.is_empty();
        mutations.into_iter().for_each(|(key, update)| self.txn.write(key, update));
        Ok(ControlFlow::Break(Plan { path, rows: self.rows, past, writes }))
    }

    /// Reads `wanted` and adds it to the read set. A range may have `max_rows`.
    async fn load(&mut self, wanted: Vec<Interval>, max_rows: usize) -> Result<()> {
        let (call, mut points) = (self.view.call, Vec::<Bytes>::new());
        for keys in wanted {
            if keys != Interval::point(keys.start().clone()) {
                self.load_range(keys, max_rows).await?;
            } else if !self.rows.contains_key(keys.start()) {
                if guards::on(Guard::RevisionsValidated) {
                    self.txn.add_read_key(keys.start());
                }
                self.rows.insert(keys.start().clone(), None);
                points.push(keys.start().clone());
            }
        }
        for (version, key) in self.view.get_many(&points).await?.into_iter().zip(points) {
            let kv = version.map(|version| call.store.key_value(&key, version)).transpose()?;
            self.rows.insert(key, kv);
        }
        Ok(())
    }

    async fn load_range(&mut self, keys: Interval, mut max_rows: usize) -> Result<()> {
        let (view, needs_values) = (self.view, self.access.needs_values);
        let scan = view.scan(&keys, false, 0, |entries| {
            max_rows = max_rows.checked_sub(entries.len()).ok_or(Error::TOO_LARGE)?;
            for entry in entries {
                let kv = owned(view.call.store.key_value(&entry.key, entry.version)?, needs_values);
                // The row is also among the changes and the mutations.
                view.call.hold(memory_bytes(&kv) + 2 * size_of_val(&kv))?;
                self.rows.insert(stored_key(&kv.key), Some(kv));
            }
            Ok(())
        });
        scan.await?;
        self.txn.add_read_range(keys);
        Ok(())
    }
}
