//! What the planner has seen of one node.

use std::collections::VecDeque;
use std::time::Duration;

use drover_catalog::{NodeEntry, Policy, PolicySetting};
use drover_wire::proto::v1;

use crate::cpu::{Cpu, SPARE_PERCENT, WIDE_GAP_PERCENT};

/// The polls in a row that a node must miss before it can be dead, however short `dead_after` is.
const MIN_MISSED_POLLS: u32 = 3;
/// The polls in a row at which a node must have had CPU to spare before it takes load.
const SPARE_POLLS: usize = 4;

/// How long a node must be short of CPU before data moves because of it.
pub(crate) fn shortage_wait(policy: &Policy) -> Duration {
    policy.duration(PolicySetting::LeaderCooldown).max(3 * policy.duration(PolicySetting::Interval))
}

#[derive(Debug, Clone, Default)]
pub(crate) struct NodeRecord {
    /// The last answer, without its replicas.
    pub last_status: Option<v1::NodeStatus>,
    /// The time since the last heartbeat, answer to a poll or response to a leader.
    pub silence: Duration,
    /// Whether the node's registration has expired, and a newer node answers at its address.
    pub is_superseded: bool,
    /// Whether that node was seen without replicas. Otherwise it may be an older member that has got a reused address.
    pub was_wiped: bool,
    /// Whether the node's uptime dates from a restart rather than from joining the cluster.
    pub has_restarted: bool,
    /// The time for which the node was short of CPU, less the time for which it was not, since it last shed load.
    pub shortage: Duration,
    /// The time since the node was last too busy for a wide gap to any other.
    pub idle: Duration,
    /// Whether the node has been busy since it shed load of which it had no more than its share.
    pub may_be_slow: bool,
    /// The time since the node last missed a poll or had a stalled or full disk, if that was in this term.
    pub answering: Option<Duration>,
    /// How busy the CPU was at the last polls, oldest first.
    busy_percents: VecDeque<u64>,
    missed_polls: u32,
    /// The catalog time of the last heartbeat. Only changes count, because catalog time jumps after an outage.
    renewed_ms: Option<u64>,
}

impl NodeRecord {
    pub(super) fn observe_heartbeat(&mut self, entry: &NodeEntry, elapsed: Duration) {
        let renewed_ms = Some(entry.presence.as_ref().map_or(0, |presence| presence.renewed.unix_ms()));
        self.silence = if renewed_ms == self.renewed_ms { self.silence + elapsed } else { Duration::ZERO };
        self.renewed_ms = renewed_ms;
    }

    pub(super) fn observe_poll(&mut self, answer: Option<&v1::NodeStatus>, elapsed: Duration) {
        let is_fit = answer.is_some_and(|status| !status.disk_stalled && !status.disk_full);
        self.answering = if is_fit { self.answering.map(|time| time + elapsed) } else { Some(Duration::ZERO) };
        let Some(status) = answer else {
            self.missed_polls = self.missed_polls.saturating_add(1);
            return;
        };
        self.has_restarted |= match &self.last_status {
            Some(last) => status.uptime_ms < last.uptime_ms,
            None => !status.replicas.is_empty(),
        };
        self.missed_polls = 0;
        self.silence = Duration::ZERO;
        self.last_status = Some(v1::NodeStatus { replicas: Vec::new(), ..status.clone() });
    }

    pub(super) fn observe_cpu(&mut self, policy: &Policy, elapsed: Duration) {
        let cpu = self.status().and_then(Cpu::of);
        self.busy_percents.extend(cpu.map(Cpu::percent));
        if self.busy_percents.len() > SPARE_POLLS {
            self.busy_percents.pop_front();
        }
        self.may_be_slow &= self.peak_percent() >= SPARE_PERCENT;
        let is_idle = cpu.is_some_and(|cpu| cpu.own_percent() + WIDE_GAP_PERCENT <= 100);
        self.idle = if is_idle { self.idle + elapsed } else { Duration::ZERO };
        self.shortage = match cpu.is_some_and(Cpu::is_short) {
            true => (self.shortage + elapsed).min(2 * shortage_wait(policy)),
            false => self.shortage.saturating_sub(elapsed),
        };
    }

    /// The busiest that the CPU was at the last polls.
    pub fn peak_percent(&self) -> u64 {
        self.busy_percents.iter().copied().max().unwrap_or(0)
    }

    /// The answer to the last poll.
    pub fn status(&self) -> Option<&v1::NodeStatus> {
        self.last_status.as_ref().filter(|_| self.missed_polls == 0)
    }

    /// The time until the node is dead, if it stays silent.
    pub fn dead_in(&self, dead_after: Duration, interval: Duration) -> Duration {
        if self.is_superseded {
            return Duration::ZERO;
        }
        dead_after.saturating_sub(self.silence).max(interval * MIN_MISSED_POLLS.saturating_sub(self.missed_polls))
    }

    pub fn is_dead(&self, dead_after: Duration) -> bool {
        self.is_superseded || (self.missed_polls >= MIN_MISSED_POLLS && self.silence >= dead_after)
    }
}
