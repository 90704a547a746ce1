//! Decides which keys a revert must skip because they belong to a lease or a lock.

use drover_kit::objects::RevertOutcome::{self, Kept, Lost};

use crate::concurrency::key_of;
use crate::pb::KeyValue;

/// Whether the key has the form `NAME/LEASE`, which the holders and waiters of locks and elections use.
pub(super) fn is_lock(kv: &KeyValue) -> bool {
    kv.lease != 0 && kv.key.ends_with(&key_of(b"", kv.lease))
}

/// The outcome and the reason to report if `present` must not be replaced with `old`.
pub(super) fn obstacle(
    old: Option<&KeyValue>,
    present: Option<&KeyValue>,
    open_leases: &[i64],
) -> Option<(RevertOutcome, &'static str)> {
    let [old_lease, present_lease] = [old, present].map(|kv| kv.map_or(0, |kv| kv.lease));
    // Any leased key may be a leader key, as Patroni's is. If it were taken away, its holder would go on acting as the
    // leader.
    if present_lease != 0 && (present_lease != old_lease || present.is_some_and(is_lock)) {
        Some((Kept, "a client holds it with a lease"))
    } else if old.is_some_and(is_lock) {
        Some((Lost, "it belongs to a lock or an election, which its client must join again"))
    } else if old_lease != 0 && !open_leases.contains(&old_lease) {
        Some((Lost, "its lease has ended; --as copies it without one"))
    } else {
        None
    }
}
