//! The kernel's counters at one moment, and the rates between two moments.

use std::fs::read_to_string;
use std::path::Path;
use std::time::Duration;

use drover_wire::proto::v1::NodeResources;

use super::cgroup;

/// The unit of `/proc/stat`, `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) struct Reading {
    at: Duration,
    /// The CPU time of the process.
    used: Duration,
    pools: Vec<Pool>,
    memory_used_bytes: u64,
    memory_limit_bytes: u64,
}

/// A supply of CPU time. Only the differences between the counters of two readings have a meaning.
struct Pool {
    cores: f64,
    idle_seconds: f64,
    /// The periods of a quota, and those in which it ran out.
    periods: u64,
    throttled: u64,
}

impl Reading {
    /// Reads the files below `root` at time `at`, when the process has `used` this much CPU time.
    pub fn take(root: &Path, at: Duration, used: Duration) -> Option<Self> {
        let read = |file: &str| read_to_string(root.join(file)).ok();
        let cgroups = |controller: &str| cgroup::directories(root, controller).unwrap_or_default();
        let status = read("proc/self/status")?;
        let mut pools = vec![Pool::of_machine(&read("proc/stat")?, field(&status, "Cpus_allowed_list:")?)?];
        pools.extend(cgroups("cpu").iter().filter_map(|directory| Pool::of_cgroup(directory, at, used)));
        let (memory_limit_bytes, _) = memory_limit(root)?;
        Some(Self { at, used, pools, memory_used_bytes: count(&status, "VmRSS:")? * 1024, memory_limit_bytes })
    }

    /// The figures for a status. The rates need an `earlier` reading under the same limits.
    pub fn since(&self, earlier: Option<&Self>) -> NodeResources {
        let mut resources = NodeResources {
            cpu_limit_millicores: self.limits().min().unwrap_or(0),
            memory_used_bytes: self.memory_used_bytes,
            memory_limit_bytes: self.memory_limit_bytes,
            ..Default::default()
        };
        if let Some(earlier) = earlier.filter(|earlier| earlier.at < self.at && earlier.limits().eq(self.limits())) {
            let seconds = (self.at - earlier.at).as_secs_f64();
            let spare = self.pools.iter().zip(&earlier.pools).map(|(now, then)| now.spare_cores(then, seconds));
            resources.cpu_spare_millicores = spare.map(millicores).min();
            resources.cpu_used_millicores =
                Some(millicores(self.used.saturating_sub(earlier.used).as_secs_f64() / seconds));
        }
        resources
    }

    fn limits(&self) -> impl Iterator<Item = u64> {
        self.pools.iter().map(|pool| millicores(pool.cores))
    }
}

impl Pool {
    /// The online cores in `allowed`, a list such as `0-3,8`.
    fn of_machine(stat: &str, allowed: &str) -> Option<Self> {
        let mut ranges = Vec::new();
        for range in allowed.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            ranges.push(first.parse::<u32>().ok()?..=last.parse::<u32>().ok()?);
        }
        let mut pool = Self { cores: 0.0, idle_seconds: 0.0, periods: 0, throttled: 0 };
        for (core, ticks) in stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' ')) {
            if core.parse::<u32>().is_ok_and(|core| ranges.iter().any(|range| range.contains(&core))) {
                pool.cores += 1.0;
                // The columns `idle` and `iowait`.
                for column in ticks.split_whitespace().skip(3).take(2) {
                    pool.idle_seconds += column.parse::<f64>().ok()? / TICKS_PER_SECOND;
                }
            }
        }
        (pool.cores > 0.0).then_some(pool)
    }

    /// `None` without a quota. Version 1 may keep no usage beside the quota, and then only the process's own counts.
    fn of_cgroup(directory: &Path, at: Duration, own: Duration) -> Option<Self> {
        let cores = cgroup::quota(directory)?;
        let stat = read_to_string(directory.join("cpu.stat")).unwrap_or_default();
        let v1 = || cgroup::number(directory, "cpuacct.usage", 0).map(Duration::from_nanos);
        let used = count(&stat, "usage_usec").map(Duration::from_micros).or_else(v1).unwrap_or(own);
        Some(Self {
            cores,
            idle_seconds: cores * at.as_secs_f64() - used.as_secs_f64(),
            periods: count(&stat, "nr_periods").unwrap_or(0),
            throttled: count(&stat, "nr_throttled").unwrap_or(0),
        })
    }

    /// Bursts can exhaust a quota although the average is below it. At most the other periods have time to spare.
    fn spare_cores(&self, earlier: &Self, seconds: f64) -> f64 {
        let periods = self.periods.saturating_sub(earlier.periods).max(1);
        let throttled = self.throttled.saturating_sub(earlier.throttled) as f64 / periods as f64;
        ((self.idle_seconds - earlier.idle_seconds) / seconds).min(self.cores * (1.0 - throttled))
    }
}

/// The bytes that the process may use, and whether its own cgroup has a limit below the installed memory.
pub(super) fn memory_limit(root: &Path) -> Option<(u64, bool)> {
    let installed = count(&read_to_string(root.join("proc/meminfo")).ok()?, "MemTotal:")? * 1024;
    let cgroups = cgroup::directories(root, "memory").unwrap_or_default();
    let mut limits = cgroups.iter().map(|directory| cgroup::memory_limit(directory).unwrap_or(installed));
    let own = limits.next().unwrap_or(installed).min(installed);
    Some((limits.fold(own, u64::min), own < installed))
}

fn millicores(cores: f64) -> u64 {
    (cores * 1_000.0).round() as u64
}

/// The word after `name`, on the line that starts with it.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
}

fn count(text: &str, name: &str) -> Option<u64> {
    field(text, name)?.parse().ok()
}
