//! Coordinator settings.

use std::time::Duration;

use drover_types::Limits;

use crate::parking::ParkingLimits;

/// Settings of a coordinator.
#[derive(Debug, Clone)]
pub struct CoordinatorOptions {
    /// Request size limits.
    pub limits: Limits,
    /// Maximum rows in a scan page. The client may request fewer.
    pub scan_rows: u64,
    /// Maximum encoded size of a scan page with several rows. The default is the message limit of stock gRPC clients.
    pub scan_bytes: u64,
    /// Maximum TTL of a value, in milliseconds.
    pub max_ttl_ms: u64,
    /// TTL of a transaction's locks, which its coordinator extends with heartbeats. After the TTL expires, any blocked
    /// request may roll the transaction back.
    pub txn_lock_ttl: Duration,
    /// Limits on the number and total size of parked writes.
    pub parking: ParkingLimits,
    /// Memory that the cleanup after commits to one set of groups may hold before further ones are refused.
    pub txn_cleanup_bytes: usize,
    /// Each lock repeats the primary key. This limits the size of those copies in a transaction's prepares in flight.
    pub txn_prepare_overhead_bytes: usize,
}

impl Default for CoordinatorOptions {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            scan_rows: 10_000,
            scan_bytes: 4 << 20,
            max_ttl_ms: 100 * 365 * 24 * 3_600 * 1_000,
            txn_lock_ttl: Duration::from_secs(10),
            parking: ParkingLimits::default(),
            txn_cleanup_bytes: 32 << 20,
            txn_prepare_overhead_bytes: 16 << 20,
        }
    }
}
