//! Decides when to fold segments and when to probe the store's clock.
//!
//! Age is measured against the newest listed segment and never against a local clock. After a burst of writes nothing
//! ages, so a process writes an empty segment, the *clock probe*.

use std::time::{Duration, SystemTime};

use crate::replay::Plan;

const TICKS_BEFORE_PROBE: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    pub segments: usize,
    pub age: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Backlog {
    #[default]
    Small,
    /// There are enough segments, but too few are old.
    Young { newest: SystemTime },
    /// This prefix of the live segments should be folded.
    Due { segments: usize },
}

impl Policy {
    pub fn backlog(self, plan: &Plan) -> Backlog {
        let Some(newest) = plan.newest.filter(|_| plan.live.len() >= self.segments) else { return Backlog::Small };
        let old =
            plan.live.partition_point(|live| newest.duration_since(live.modified).is_ok_and(|age| age >= self.age));
        if old >= self.segments { Backlog::Due { segments: old } } else { Backlog::Young { newest } }
    }
}

/// Counts the ticks over which a young backlog has not aged.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    backlog: Backlog,
    ticks: u32,
}

impl Stall {
    /// Records a tick, and returns whether a clock probe is due.
    pub fn observe(&mut self, backlog: Backlog) -> bool {
        let stalled = matches!(backlog, Backlog::Young { .. }) && backlog == self.backlog;
        *self = Self { backlog, ticks: if stalled { self.ticks % TICKS_BEFORE_PROBE + 1 } else { 0 } };
        self.ticks == TICKS_BEFORE_PROBE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::format::Progress;
    use crate::replay::tests::listed;

    fn backlog(interval_s: u64, old: u64, age_s: u64) -> Backlog {
        let listing = (1..=old).map(|seq| listed(1, seq, 0)).chain([listed(2, 1, age_s)]).collect();
        let policy = Options::default().sync_interval(Duration::from_secs(interval_s)).policy();
        policy.backlog(&Plan::new(&Progress::default(), listing))
    }

    #[test]
    fn compaction_needs_256_segments_older_by_30_seconds_and_two_intervals() {
        assert_eq!(backlog(1, 254, 30), Backlog::Small);
        assert_eq!(backlog(1, 256, 30), Backlog::Due { segments: 256 });
        assert_eq!(backlog(60, 300, 120), Backlog::Due { segments: 300 });
        for young in [backlog(1, 255, 30), backlog(1, 256, 29), backlog(60, 256, 119)] {
            std::assert_matches!(young, Backlog::Young { .. });
        }
    }

    #[test]
    fn a_probe_is_due_after_two_ticks_without_aging() {
        let mut stall = Stall::default();
        let early = backlog(1, 256, 1);
        let late = backlog(1, 256, 2);
        let probes = [early, early, late, late, late, late, late].map(|backlog| stall.observe(backlog));
        assert_eq!(probes, [false, false, false, false, true, false, true]);
        for other in [Backlog::Small, Backlog::Due { segments: 256 }] {
            assert!((0..4).all(|_| !stall.observe(other)));
        }
    }
}
