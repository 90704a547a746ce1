//! Keeps one keyspace's backlog from affecting how the others' operations are sent
//! (`docs/internals/design/0044-sharing.md`).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use drover_catalog::RouteMap;
use drover_raftgroup::Tenant;
use drover_types::{ReadOp, WriteKind};
use drover_wire::GroupOp;

use crate::attempt_timeout::AttemptTimeout;

/// A keyspace with this many bytes in unanswered calls sends further ones on the overflow link.
const BACKLOG_BYTES: usize = 256 << 10;
/// The assumed size of the response for one key.
const ROW_BYTES: usize = 256;
/// The assumed size of the response to a scan.
const PAGE_BYTES: usize = 64 << 10;

#[derive(Default)]
struct State {
    forwarded_bytes: AtomicUsize,
    write_timeout: AttemptTimeout,
}

/// The dispatcher's state for each tenant.
pub struct Tenants(Box<[State]>);

/// Counts a forwarded call until it is dropped.
pub struct Forwarded<'a> {
    total: &'a AtomicUsize,
    bytes: usize,
    /// Whether the call belongs on the overflow link.
    pub overflows: bool,
}

impl Drop for Forwarded<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

impl Default for Tenants {
    fn default() -> Self {
        Self((0..Tenant::SLOTS).map(|_| State::default()).collect())
    }
}

impl Tenants {
    /// The timeout of a write that waits in its tenant's queue. Faster requests keep the node's average low, and an
    /// attempt that timed out by that would lose its place in the queue.
    pub fn write_timeout(&self, op: &GroupOp, routes: &RouteMap) -> Option<&AttemptTimeout> {
        Some(&self.0[Tenant::of_write(new_write(op)?, Some(routes)).slot()].write_timeout)
    }

    /// Counts a call to another node. Returns `None` for one that must not wait behind a backlog, such as a step that
    /// releases locks.
    pub fn forward(&self, op: &GroupOp, routes: &RouteMap) -> Option<Forwarded<'_>> {
        let of_key = |key| Tenant::of_key(key, Some(routes));
        let (tenant, bytes) = match op {
            GroupOp::Read { op, .. } => match op {
                ReadOp::Get { key, .. } => (of_key(Some(key)), ROW_BYTES),
                ReadOp::BatchGet { keys, .. } | ReadOp::PrimaryGet { keys, .. } => {
                    (of_key(keys.first()), keys.len() * ROW_BYTES)
                }
                ReadOp::Scan(scan) | ReadOp::PrimaryScan(scan) => (of_key(Some(scan.interval.start())), PAGE_BYTES),
                ReadOp::Changes(_) | ReadOp::Export(_) => (Tenant::Background, PAGE_BYTES),
                _ => return None,
            },
            op => new_write(op).map(|kind| (Tenant::of_write(kind, Some(routes)), kind.payload_bytes()))?,
        };
        let total = &self.0[tenant.slot()].forwarded_bytes;
        let overflows = total.fetch_add(bytes, Relaxed) >= BACKLOG_BYTES || tenant == Tenant::Background;
        Some(Forwarded { total, bytes, overflows })
    }
}

/// The write in `op`, unless it keeps or releases locks.
fn new_write(op: &GroupOp) -> Option<&WriteKind> {
    let GroupOp::Write(write) = op else { return None };
    (!matches!(&write.kind, WriteKind::Txn(step) if step.ends_a_transaction())).then_some(&write.kind)
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::Keyspaces;
    use drover_types::{CatalogVersion, KeyspaceId, Marker, WriteOp};

    use super::*;

    #[test]
    fn only_a_keyspace_with_a_backlog_overflows() {
        let tenants = Tenants::default();
        let marker = Marker::new([7; 16]);
        let keyspaces = Keyspaces::new(CatalogVersion(1), Some(marker.as_bytes().to_vec().into()), true, []);
        let routes = RouteMap::clone(&crate::RouteCache::unknown().current()).with_keyspaces(keyspaces.into());
        let put = |id| {
            let key = marker.prefix_of(KeyspaceId(id));
            let value = vec![0; BACKLOG_BYTES / 2].into();
            let kind = WriteKind::Put { key, value, ttl_ms: None };
            let op = GroupOp::Write(WriteOp { kind, observed_version: None, idempotency: None });
            tenants.forward(&op, &routes).unwrap()
        };
        assert_eq!([1, 1, 1, 2].map(put).map(|call| call.overflows), [false, false, true, false]);
        assert!(!put(1).overflows);
    }
}
