//! Scans the locks column family.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::memcomparable;

use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::row::without_shard;
use crate::store::GroupStore;
use crate::view::{Caching, View};

/// A visitor that receives each lock's route key and value.
pub type LockVisit<'a> = dyn FnMut(Bytes, Bytes) -> ControlFlow<()> + 'a;

/// Passes the lock stored under `key` to `visit`, unless the lock is deleted.
pub(crate) fn visit_lock(
    key: &[u8],
    lock: Option<Bytes>,
    visit: &mut LockVisit<'_>,
) -> Result<ControlFlow<()>, StoreError> {
    let Some(lock) = lock else { return Ok(ControlFlow::Continue(())) };
    let rest = without_shard(key);
    let (route_key, _) =
        memcomparable::decode(rest).map_err(|error| StoreError::bad_row(Family::Locks.name(), key, error))?;
    Ok(visit(route_key.into(), lock))
}

/// Like [`View::each`] for the locks in `range`. It looks them up if the store lists their keys.
pub(crate) fn each_lock(
    store: &GroupStore,
    view: &View<'_>,
    range: &PhysicalRange,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>,
) -> Result<Option<()>, StoreError> {
    let keys = store.derived().locks.list(range, view.sequence());
    let Some(keys) = keys else { return view.each(Family::Locks, range, Caching::Fill, visit) };
    for key in keys {
        if let Some(lock) = view.get(Family::Locks, &key)?
            && visit(&key, &lock)?.is_break()
        {
            return Ok(Some(()));
        }
    }
    Ok(None)
}
