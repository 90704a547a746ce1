//! Estimates the interval between a cluster's backups, and decides when a standby's follower polls for the next one.

use std::time::Duration;

use drover_client::Timestamp;

use crate::{BackupJob, Catalog};

/// How many of the newest backups are used to estimate the period.
const RECENT: usize = 17;
/// The minimum period assumed while there are too few backups for an estimate. It allows a standby to lag by an hour.
const UNKNOWN_PERIOD_MS: u64 = 20 * 60_000;
/// The pauses between two reads of the catalog. S3 bills each as a listing.
const MIN_PAUSE_MS: u64 = 500;
const MAX_PAUSE_MS: u64 = 6_000;

/// The usual time between backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub ms: u64,
    pub is_known: bool,
}

impl Period {
    /// The period of the backups in the lineage of `newest`. Uses the period that a schedule recorded, or else
    /// estimates it from the backups' timestamps.
    pub fn of(catalog: &Catalog, newest: &BackupJob) -> Self {
        let jobs = catalog.complete().map(|backup| &backup.job);
        let recent: Vec<_> = jobs.filter(|job| job.is_whole() && job.same_lineage(newest)).take(RECENT).collect();
        if let Some(ms) = recent.iter().find_map(|job| job.every_ms) {
            return Self { ms, is_known: true };
        }
        Self::estimate(recent.windows(2).map(|pair| unix_ms(pair[0].at) - unix_ms(pair[1].at)).collect())
    }

    /// Picks a long gap between backups, but not the longest. An outage lengthens one gap, while each manual backup
    /// shortens one or two, and manual backups are more common.
    fn estimate(mut gaps_ms: Vec<u64>) -> Self {
        gaps_ms.retain(|gap| *gap > 0);
        gaps_ms.sort_by(|one, other| other.cmp(one));
        match gaps_ms.len() {
            0..3 => Self { ms: gaps_ms.pop().unwrap_or(0).max(UNKNOWN_PERIOD_MS), is_known: false },
            count => Self { ms: gaps_ms[(count + 2) / 5], is_known: true },
        }
    }
}

/// Polls often just when a backup is due, and otherwise ten times a minute. Times are the standby's.
#[derive(Debug, Default)]
pub struct Poll {
    newest: Timestamp,
    due_ms: Option<u64>,
}

impl Poll {
    /// Notes the newest backup that a poll has found.
    pub fn see(&mut self, newest: Timestamp, period: Period, now: Timestamp) {
        if std::mem::replace(&mut self.newest, newest) == newest {
            return;
        }
        // Expect the next backup to take about as long as this one. If this one was already complete when it became
        // due, `took_ms` may be far too high, so start polling earlier next time.
        let now_ms = unix_ms(now);
        let took_ms = unix_ms(now).saturating_sub(unix_ms(newest));
        let was_awaited = self.due_ms.is_some_and(|due_ms| now_ms >= due_ms + MIN_PAUSE_MS);
        let lead_ms = if was_awaited { took_ms / 8 } else { took_ms / 2 };
        self.due_ms = Some(now_ms + if period.is_known { period.ms.saturating_sub(lead_ms) } else { 0 });
    }

    pub fn pause(&self, now: Timestamp) -> Duration {
        let now_ms = unix_ms(now);
        let due_ms = self.due_ms.unwrap_or(0);
        let ms = if now_ms < due_ms { due_ms - now_ms } else { ((now_ms - due_ms) / 2).max(MIN_PAUSE_MS) };
        Duration::from_millis(ms.min(MAX_PAUSE_MS))
    }
}

fn unix_ms(at: Timestamp) -> u64 {
    at.physical().unix_ms()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Id;

    fn at(ms: u64) -> Timestamp {
        Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(ms), 0)
    }

    #[test]
    fn neither_an_outage_nor_backups_by_hand_change_the_period() {
        let period = |odd: &[u64], usual| Period::estimate([odd, &vec![60_000; usual]].concat()).ms;
        assert_eq!(period(&[200_000_000], 2), 60_000);
        assert_eq!(period(&[900, 0], 2), 60_000);
        assert_eq!(period(&[200_000_000, 100_000_000, 5, 5, 5, 5, 5, 5, 5, 5], 6), 60_000);
        assert_eq!([period(&[900], 0), period(&[200_000_000], 1)], [UNKNOWN_PERIOD_MS; 2]);
    }

    #[test]
    fn a_schedule_states_its_period_from_its_first_backup() {
        let job = |ms: u64, every_ms| BackupJob {
            every_ms,
            ..BackupJob::new(Id::new(at(ms), ms as u32), "c".into(), at(ms))
        };
        let jobs = [job(1, None), job(2, None), job(3, Some(86_400_000)), job(4, None), job(5, None)];
        assert_eq!(Period::of(&Catalog::of_complete(&jobs), &jobs[4]), Period { ms: 86_400_000, is_known: true });
        assert!(serde_json::to_string(&jobs[2]).unwrap().ends_with(r#","every_ms":86400000}"#));
    }

    /// Follows 20 backups, and then none. Returns the times of the polls, and how late each backup was found.
    fn follow(period_ms: u64, takes_ms: u64) -> (Vec<u64>, Vec<u64>) {
        let mut poll = Poll::default();
        let mut now = period_ms * 7 / 4 + takes_ms;
        let mut polls = vec![];
        let mut late = vec![];
        while now < 30 * period_ms + 600_000 {
            let newest = ((now - takes_ms) / period_ms).min(20) * period_ms;
            late.extend((poll.newest != at(newest)).then_some(now - newest - takes_ms));
            poll.see(at(newest), Period { ms: period_ms, is_known: true }, at(now));
            polls.push(now);
            now += poll.pause(at(now)).as_millis() as u64;
        }
        (polls, late)
    }

    #[test]
    fn a_follower_finds_regular_backups_at_once_with_few_listings() {
        for (period_ms, takes_ms) in [(1_000, 100), (5_000, 300), (60_000, 200), (60_000, 5_000), (3_600_000, 8_000)] {
            let (polls, late) = follow(period_ms, takes_ms);
            assert!(late[8..].iter().all(|ms| *ms <= MIN_PAUSE_MS), "{period_ms} {takes_ms}: {late:?}");
            let idle_from = if period_ms < 60_000 { 21 * period_ms } else { 0 };
            for start in polls.iter().filter(|start| **start >= idle_from) {
                let count = polls.partition_point(|at| *at < start + 60_000) - polls.partition_point(|at| at < start);
                assert!(count <= 18, "{period_ms} {takes_ms}: {count} polls in the minute from {start}");
            }
        }
    }
}
