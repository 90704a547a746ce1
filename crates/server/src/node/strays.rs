//! Counts key ranges that hold rows which their group neither owns nor imports. A scan costs several disk reads per
//! interval of the group, so results are cached.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_fsm::{ExpectedContents, FsmHandle};
use drover_types::GroupId;
use parking_lot::Mutex;

/// How long a result stays cached while the group's ranges are unchanged. Only a bug could add stray rows then.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// The cached scan results of this node's stores.
#[derive(Default)]
pub struct Strays {
    found: Mutex<BTreeMap<GroupId, Scan>>,
}

/// The scan result of one store.
struct Scan {
    /// The store's expected contents at the time of the scan.
    kept: ExpectedContents,
    at: Instant,
    strays: u64,
}

impl Scan {
    fn is_fresh(&self, kept: &ExpectedContents, now: Instant) -> bool {
        self.kept == *kept && now.saturating_duration_since(self.at) < CACHE_TTL
    }
}

impl Strays {
    /// The number of key ranges with stray rows in a replica's store, or `None` if the scan fails.
    pub fn of(&self, group: GroupId, fsm: &FsmHandle) -> Option<u64> {
        let mut found = self.found.lock();
        if let Some(found) = found.get(&group)
            && found.is_fresh(&fsm.expected_contents(), Instant::now())
        {
            return Some(found.strays);
        }
        found.remove(&group);
        let at = Instant::now();
        match fsm.strays() {
            Ok((kept, strays)) => {
                found.insert(group, Scan { kept, at, strays });
                Some(strays)
            }
            Err(error) => {
                tracing::warn!(%group, %error, "cannot scan the store for stray rows");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{End, Interval, JobId, ShardId};

    use super::*;

    #[test]
    fn a_cached_scan_expires_with_time_or_when_ranges_change() {
        let owned = |end: &'static str| {
            let interval = Interval::new("a", End::Key(end.into())).unwrap();
            ExpectedContents { intervals: vec![(ShardId(1), interval)], lists: Vec::new() }
        };
        let listed = ExpectedContents { lists: vec![(ShardId(1), JobId(7))], ..owned("m") };
        let now = Instant::now();
        let found = Scan { kept: owned("m"), at: now, strays: 0 };
        let table = [
            (owned("m"), 0, true),
            (owned("m"), 59, true),
            (owned("m"), 60, false),
            (owned("z"), 0, false),
            (listed, 0, false),
        ];
        for (kept, later, expect) in table {
            let holds = found.is_fresh(&kept, now + Duration::from_secs(later));
            assert_eq!(holds, expect, "{kept:?} {later}");
        }
    }
}
