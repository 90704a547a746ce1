//! A node's CPU, and the thresholds that apply to it.

use drover_wire::proto::v1;

/// A node that is this busy is short of CPU.
pub(crate) const SHORT_PERCENT: u64 = 85;
/// A node takes load from one that is short only if it is this many points less busy.
pub(crate) const GAP_PERCENT: u64 = 20;
/// A node this many points busier than another sheds load whatever their shares, because its requests cost more.
pub(crate) const WIDE_GAP_PERCENT: u64 = 50;
/// Load is concentrated on a node only while it stays less busy than this.
pub(crate) const SPARE_PERCENT: u64 = 60;
/// A process that uses less of its limit does not cause a shortage.
const OWN_PERCENT: u64 = 25;
/// No unit of load takes this much CPU time. A node that uses more is busy with something else, such as compactions.
const MAX_UNIT_MS: u64 = 10;

/// In thousandths of a core.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cpu {
    /// Above zero.
    pub limit: u64,
    /// The part of the limit that any process uses.
    pub busy: u64,
    /// What the node's own process uses.
    pub own: u64,
}

impl Cpu {
    pub fn of(status: &v1::NodeStatus) -> Option<Self> {
        let resources = status.resources.as_ref()?;
        let limit = u64::from(u32::try_from(resources.cpu_limit_millicores).ok()?);
        let spare = resources.cpu_spare_millicores?;
        let own = resources.cpu_used_millicores?;
        (limit > 0).then_some(Self { limit, busy: limit.saturating_sub(spare), own: own.min(limit) })
    }

    pub fn percent(self) -> u64 {
        self.busy * 100 / self.limit
    }

    pub fn own_percent(self) -> u64 {
        self.own_percent_with(0)
    }

    /// The share of its limit that the process would use with `added` millicores of work.
    pub fn own_percent_with(self, added: u64) -> u64 {
        self.own.saturating_add(added).saturating_mul(100) / self.limit
    }

    pub fn is_short(self) -> bool {
        self.percent() >= SHORT_PERCENT && self.own_percent() >= OWN_PERCENT
    }

    /// Whether `load` can account for what the process uses.
    pub fn is_due_to(self, load: u64) -> bool {
        load.saturating_mul(MAX_UNIT_MS) >= self.own
    }
}
