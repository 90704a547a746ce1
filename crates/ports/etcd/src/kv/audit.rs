//! Audits a Txn that is about to delete a range of keys.

use std::sync::atomic::Ordering;

use drover_etcdtypes::row::stored_range;
use drover_types::{End, Interval};

use super::path::{Operation, Path};
use super::state::{Rows, within};
use super::validate::Access;
use crate::{Call, Result, pb};

/// Records one event for a Txn, however often it is evaluated. It covers all ranges in which `path` finds a key to delete.
pub(super) async fn range_deletes(call: &Call, access: &Access, path: &Path<'_>, rows: &Rows) -> Result<()> {
    if !access.deletes_range || access.is_audited.load(Ordering::Relaxed) {
        return Ok(());
    }
    let ranges = path.operations.iter().filter_map(|operation| match operation {
        Operation::Delete(delete) => occupied_range(delete, rows),
        Operation::Range(_) | Operation::Put(_) => None,
    });
    if let Some(keys) = ranges.reduce(|all, one| all.hull(&one)) {
        call.session.audit_range("delete-range", call.store.attachment.id(), &keys, call.timeout()).await?;
        access.is_audited.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// The range of `delete`. `None` for a single-key delete, or if the range holds no key.
fn occupied_range(delete: &pb::DeleteRangeRequest, rows: &Rows) -> Option<Interval> {
    let end = match delete.range_end[..] {
        [] => return None,
        [0] => End::Unbounded,
        _ => End::Key(delete.range_end.clone()),
    };
    within(rows, &stored_range(&delete.key, &delete.range_end)?).find(|(_, kv)| kv.is_some())?;
    Interval::new(delete.key.clone(), end).ok()
}
