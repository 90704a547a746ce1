//! The size and load of a range, and the thresholds that apply to them.

use std::fmt;

use bytesize::ByteSize;
use drover_catalog::{Policy, PolicySetting};

/// A disk or a group receives data only if it then stays below this percentage of its limit.
pub(crate) const TARGET_PERCENT: u64 = 75;
/// A disk above this percentage is relieved.
pub(crate) const RELIEVE_PERCENT: u64 = 85;
/// Two routes merge only if together they are below this percentage of a group's limits.
pub(crate) const MERGE_PERCENT: u64 = 25;
/// The least share of a node's or a group's load that is worth an action.
pub(crate) const GAIN_PERCENT: u64 = 10;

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
    pub fn are_below(self, percent: u64, policy: &Policy) -> Option<bool> {
        let below = |value: Option<u64>, limit| Some(is_below(value?, percent, policy.get(limit)));
        match (below(self.bytes, PolicySetting::GroupBytes), below(self.load, PolicySetting::GroupLoad)) {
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
