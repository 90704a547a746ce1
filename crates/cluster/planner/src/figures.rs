//! The size and load of a range, and the thresholds that apply to them.

use std::cmp::Reverse;
use std::fmt;

use bytesize::ByteSize;
use drover_catalog::{Policy, PolicySetting};
use drover_wire::proto::v1;

/// A disk or a group receives data only if it then stays below this percentage of its limit.
pub(crate) const TARGET_PERCENT: u64 = 75;
/// A disk above this percentage is relieved.
pub(crate) const RELIEVE_PERCENT: u64 = 85;
/// Two routes merge only if together they are below this percentage of a group's limits.
pub(crate) const MERGE_PERCENT: u64 = 25;
/// The least share of a node's or a group's load that is worth an action.
pub(crate) const GAIN_PERCENT: u64 = 10;

const GIB: u64 = 1 << 30;
/// The largest derived `group_bytes`, which bounds the time of a replica's repair.
const MAX_GROUP_BYTES: u64 = 128 * GIB;
/// Balancing alone makes it no smaller than this.
const MIN_BALANCED_BYTES: u64 = 8 * GIB;
/// The smallest, for a disk that has hardly more than its reserve.
const MIN_GROUP_BYTES: u64 = 64 << 20;
/// Replicas are the unit of balancing, so a disk that is filled to [`TARGET_PERCENT`] should have this many.
const REPLICAS_PER_DISK: u64 = 8;
/// A replica that receives a snapshot keeps its old copy meanwhile. A second copy of this share of a disk fits above
/// [`TARGET_PERCENT`], also if the group has grown while it waited to split.
const COPY_PERCENT: u64 = 20;

/// The size above which a group splits: the operator's, or else the largest that lets the nodes balance their disks
/// and receive snapshots. Statuses with an error do not count.
pub fn group_bytes<'a>(policy: &Policy, statuses: impl IntoIterator<Item = &'a v1::NodeStatus>) -> u64 {
    let replicas = policy.count(PolicySetting::Replicas);
    let mut nodes: Vec<_> = statuses.into_iter().filter(|status| status.error.is_empty()).collect();
    nodes.sort_by_key(|status| Reverse(usable_bytes(status)));
    let mut bytes = MAX_GROUP_BYTES;
    if nodes.len() > replicas {
        let median = usable_bytes(nodes[(nodes.len() - 1) / 2]);
        bytes = (median / REPLICAS_PER_DISK * TARGET_PERCENT / 100).clamp(MIN_BALANCED_BYTES, bytes);
    }
    // A group must fit the best nodes that it can have: the largest of each zone first. Any node that is smaller than
    // those gets only small replicas, so that it does not split every group.
    let larger_in_zone =
        |n: usize| nodes[..n].iter().filter(|one| !one.zone.is_empty() && one.zone == nodes[n].zone).count();
    let mut best: Vec<usize> = (0..nodes.len()).collect();
    best.sort_by_cached_key(|n| larger_in_zone(*n));
    bytes = best.iter().take(replicas).map(|n| usable_bytes(nodes[*n]) / 100 * COPY_PERCENT).fold(bytes, u64::min);
    // A round figure rarely changes.
    let step = if bytes < MIN_BALANCED_BYTES { MIN_GROUP_BYTES / 4 } else { GIB };
    let derived = (bytes + step / 2) / step * step;
    policy.values.get(&PolicySetting::GroupBytes).copied().unwrap_or(derived.max(MIN_GROUP_BYTES))
}

/// The largest replica of which a node that is filled to [`TARGET_PERCENT`] can store a second copy.
pub(crate) fn max_replica_bytes(status: &v1::NodeStatus) -> u64 {
    (usable_bytes(status) / 100 * (100 - TARGET_PERCENT)).max(MIN_GROUP_BYTES)
}

fn usable_bytes(status: &v1::NodeStatus) -> u64 {
    status.disk_used_bytes.saturating_add(status.disk_free_bytes).saturating_sub(status.disk_reserve_bytes)
}

/// The size and the load that a group may have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub bytes: u64,
    pub load: u64,
}

impl Limits {
    /// The policy's own numbers. Routes merge by these and not by a derived size, because a merge copies a route only
    /// to remove a boundary.
    pub fn of(policy: &Policy) -> Self {
        Self { bytes: policy.get(PolicySetting::GroupBytes), load: policy.get(PolicySetting::GroupLoad) }
    }
}

/// Whether `value` is less than `percent` of `whole`.
pub(crate) fn is_below(value: u64, percent: u64, whole: u64) -> bool {
    u128::from(value) * 100 < u128::from(whole) * u128::from(percent)
}

/// The size and load of some keys. `None` is unknown.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Figures {
    pub bytes: Option<u64>,
    pub load: Option<u64>,
}

impl Figures {
    pub const ZERO: Self = Self { bytes: Some(0), load: Some(0) };

    pub fn plus(self, other: Self) -> Self {
        let sum = |a: Option<u64>, b: Option<u64>| Some(a?.saturating_add(b?));
        Self { bytes: sum(self.bytes, other.bytes), load: sum(self.load, other.load) }
    }

    /// Whether both figures are below `percent` of a group's limits. `None` if that depends on an unknown figure.
    pub fn are_below(self, percent: u64, limits: Limits) -> Option<bool> {
        let below = |value: Option<u64>, limit| Some(is_below(value?, percent, limit));
        match (below(self.bytes, limits.bytes), below(self.load, limits.load)) {
            (Some(false), _) | (_, Some(false)) => Some(false),
            (bytes, load) => bytes.and(load),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.bytes.map_or("unknown".to_owned(), |bytes| ByteSize(bytes).to_string());
        let load = self.load.map_or("unknown".to_owned(), |load| format!("{load}/s"));
        write!(f, "size {bytes}, load {load}")
    }
}
