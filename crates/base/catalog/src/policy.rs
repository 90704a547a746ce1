//! The balance policy, which tells the planner what to maintain.
//!
//! The catalog stores only the values that were set. Apply reads no default except those of `mode` and `paused`, so a
//! later release may change the others.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::CatalogRefusal;

/// The name of [`Policy::leader_zones`] for operators. It is no [`PolicySetting`], because those are numbers.
pub const LEADER_ZONES: &str = "leader_zones";
const MAX_LEADER_ZONES: usize = 16;

/// Accepts a short list of distinct names that `node.zone` accepts too.
pub(crate) fn check_leader_zones(zones: &[String]) -> Result<(), CatalogRefusal> {
    let is_name = |zone: &str| {
        (1..=63).contains(&zone.len())
            && zone.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    };
    let is_valid = |(n, zone): (usize, &String)| is_name(zone) && !zones[..n].contains(zone);
    if zones.len() <= MAX_LEADER_ZONES && zones.iter().enumerate().all(is_valid) {
        return Ok(());
    }
    let why = format!(
        "{LEADER_ZONES} takes up to {MAX_LEADER_ZONES} different zones, separated by commas, each of 1 to 63 letters, \
         digits, dots, dashes or underscores"
    );
    Err(CatalogRefusal::BadCommand { why })
}

/// How much the planner does without being asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalanceMode {
    /// Only finishes what an operator started: creating or removing a group, and decommissioning a node.
    Off = 0,
    /// Also replaces dead and stopped replicas.
    Repair = 1,
    /// Also grows, spreads, splits and merges.
    Full = 2,
}

impl BalanceMode {
    /// Every mode, indexed by its stored value.
    pub const ALL: &[Self] = &[Self::Off, Self::Repair, Self::Full];

    /// The name that operators use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Repair => "repair",
            Self::Full => "full",
        }
    }
}

impl fmt::Display for BalanceMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The meaning of a setting's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyUnit {
    /// A [`BalanceMode`].
    Mode,
    /// Zero or one.
    Flag,
    /// A number of things.
    Count,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Millis,
    /// Load units per second.
    Rate,
}

macro_rules! settings {
    ($($variant:ident $name:literal $unit:ident $default:expr, $range:expr, $about:literal;)+) => {
        /// A setting of the [`Policy`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum PolicySetting {
            $(#[doc = $about] $variant,)+
        }

        impl PolicySetting {
            /// Every setting.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The name that operators use, and under which the value is stored.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// A description of one line.
            pub fn about(self) -> &'static str {
                match self { $(Self::$variant => $about,)+ }
            }

            /// The unit of the value.
            pub fn unit(self) -> PolicyUnit {
                match self { $(Self::$variant => PolicyUnit::$unit,)+ }
            }

            /// The allowed values.
            pub fn range(self) -> RangeInclusive<u64> {
                match self { $(Self::$variant => $range,)+ }
            }

            fn default_value(self) -> u64 {
                match self { $(Self::$variant => $default,)+ }
            }
        }
    };
}

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const MONTH: u64 = 30 * 24 * 60 * MINUTE;

settings! {
    Mode "mode" Mode 0, 0..=2, "off, repair or full";
    Paused "paused" Flag 0, 0..=1, "whether the planner starts no new actions";
    Replicas "replicas" Count 3, 1..=9, "replicas per group";
    DeadAfter "dead_after" Millis 5 * MINUTE, SECOND..=MONTH, "silence after which a node's replicas are replaced";
    GroupBytes "group_bytes" Bytes 8 << 30, 16 << 10..=1 << 50, "size above which a group splits; auto derives it from the nodes and their disks";
    GroupLoad "group_load" Rate 5_000, 1..=1_000_000_000, "load above which a group splits, once set; until then, CPU decides";
    MaxReplicasPerNode "max_replicas_per_node" Count 32, 1..=10_000, "replicas at which a node gets no new groups, once set; until then, its memory may raise it";
    ReplicaChanges "replica_changes" Count 2, 1..=1_000, "replica changes at once: in the cluster if set, otherwise per node; repair gets one more";
    Moves "moves" Count 1, 1..=64, "range moves at once: in the cluster if set, otherwise per node";
    Interval "interval" Millis 5 * SECOND, 100..=10 * MINUTE, "time between planning rounds";
    GroupCooldown "group_cooldown" Millis 10 * MINUTE, 0..=MONTH, "wait before a group is rebalanced again";
    LeaderCooldown "leader_cooldown" Millis MINUTE, 0..=MONTH, "wait after a leader transfer or a node's restart";
    MergeAfter "merge_after" Millis 30 * MINUTE, SECOND..=MONTH, "wait before small, idle routes merge, and before groups that are not needed are joined";
    JoinTimeout "join_timeout" Millis 10 * MINUTE, SECOND..=MONTH, "time without progress after which a join is cancelled";
    MaxPause "max_pause" Millis SECOND, 10..=MINUTE, "longest projected write pause of the planner's moves, once set; until then, slow commits raise it";
}

impl PolicySetting {
    /// Looks up a setting by name.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|setting| setting.name() == name)
    }
}

/// The balance policy of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Increases whenever an operator changes a setting, a pin, or the wish to remove a node or group. A planned
    /// command applies only at the revision that the planner saw.
    pub revision: u64,
    /// The values that were set.
    pub values: BTreeMap<PolicySetting, u64>,
    /// The zones that should hold the leaders, best first. Empty if any node may lead.
    pub leader_zones: Vec<String>,
}

impl Policy {
    /// The policy of a catalog in which nothing was set.
    pub(crate) const UNSET: &Self = &Self { revision: 0, values: BTreeMap::new(), leader_zones: Vec::new() };

    /// The value of a setting, in its unit.
    pub fn get(&self, setting: PolicySetting) -> u64 {
        self.values.get(&setting).copied().unwrap_or(setting.default_value())
    }

    /// The value of a setting whose unit is [`PolicyUnit::Count`].
    pub fn count(&self, setting: PolicySetting) -> usize {
        usize::try_from(self.get(setting)).unwrap_or(usize::MAX)
    }

    /// The value of a setting whose unit is [`PolicyUnit::Millis`].
    pub fn duration(&self, setting: PolicySetting) -> Duration {
        Duration::from_millis(self.get(setting))
    }

    /// The mode.
    pub fn mode(&self) -> BalanceMode {
        match self.get(PolicySetting::Mode) {
            0 => BalanceMode::Off,
            1 => BalanceMode::Repair,
            _ => BalanceMode::Full,
        }
    }

    /// Whether the planner is paused.
    pub fn is_paused(&self) -> bool {
        self.get(PolicySetting::Paused) != 0
    }

    /// This policy with one value changed.
    #[must_use]
    pub fn with(mut self, setting: PolicySetting, value: u64) -> Self {
        self.values.insert(setting, value);
        self
    }
}

impl PolicySetting {
    /// Whether setting this `value` lets the planner derive the setting again.
    pub fn is_derived_by(self, value: u64) -> bool {
        self == Self::GroupBytes && value == 0
    }
}
