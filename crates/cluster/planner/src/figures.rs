//! The size and load of a range, and the thresholds that apply to them.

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
/// The bounds of a derived `group_bytes`. The upper one bounds the time of a replica's repair.
const MIN_GROUP_BYTES: u64 = 8 * GIB;
const MAX_GROUP_BYTES: u64 = 128 * GIB;
/// Replicas are the unit of balancing, so a disk that is filled to [`TARGET_PERCENT`] should have this many.
const REPLICAS_PER_DISK: u64 = 8;
/// A replica that receives a snapshot keeps its old copy meanwhile. A second copy of this share of a disk fits above
/// [`TARGET_PERCENT`], beside the reserve.
const COPY_PERCENT: u64 = 20;

/// The size above which a group splits: the operator's, or else the largest that lets the nodes balance their disks
/// and receive snapshots. Statuses with an error do not count.
pub fn group_bytes<'a>(policy: &Policy, statuses: impl IntoIterator<Item = &'a v1::NodeStatus>) -> u64 {
    let answers = statuses.into_iter().filter(|status| status.error.is_empty());
    let mut disks: Vec<u64> =
        answers.map(|status| status.disk_used_bytes.saturating_add(status.disk_free_bytes)).collect();
    disks.sort_unstable();
    // Whole GiB, so that the figure rarely changes.
    let gibs = if disks.len() <= policy.count(PolicySetting::Replicas) {
        // Every node holds every group.
        disks.first().map_or(MAX_GROUP_BYTES / GIB, |smallest| smallest / GIB * COPY_PERCENT / 100)
    } else {
        // The median, so that one small node does not split every group.
        disks[disks.len() / 2] / GIB * TARGET_PERCENT / 100 / REPLICAS_PER_DISK
    };
    let derived = (gibs * GIB).clamp(MIN_GROUP_BYTES, MAX_GROUP_BYTES);
    policy.values.get(&PolicySetting::GroupBytes).copied().unwrap_or(derived)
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
