//! Finds the cgroups, of version 1 or 2, that limit this process.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The directories of the process's cgroup for `controller` and of its visible ancestors. `root` is the file system's.
pub(super) fn directories(root: &Path, controller: &str) -> Option<Vec<PathBuf>> {
    let is_listed = |list: &str| list.split(',').any(|name| name == controller);
    let text = read_to_string(root.join("proc/self/cgroup")).ok()?;
    let memberships: Vec<(&str, &str)> =
        text.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')).collect();
    // Version 2 lists no controllers, and has those that no hierarchy of version 1 has.
    let v1 = memberships.iter().find(|(controllers, _)| is_listed(controllers));
    let (_, path) = *v1.or(memberships.iter().find(|(controllers, _)| controllers.is_empty()))?;
    let mounts = read_to_string(root.join("proc/self/mountinfo")).ok()?;
    mounts.lines().find_map(|line| {
        let (place, source) = line.split_once(" - ")?;
        let is_hierarchy = match v1 {
            Some(_) => source.starts_with("cgroup ") && is_listed(source.rsplit(' ').next()?),
            None => source.starts_with("cgroup2 "),
        };
        // A container may have only its own part of the hierarchy mounted.
        let mut fields = place.split(' ').skip(3);
        let below = Path::new(path).strip_prefix(fields.next()?).ok()?;
        let mount = root.join(fields.next()?.trim_start_matches('/'));
        is_hierarchy.then(|| below.ancestors().map(|part| mount.join(part)).collect())
    })
}

/// The CPU quota in cores, if the cgroup has one.
pub(super) fn quota(directory: &Path) -> Option<f64> {
    let quota = number(directory, "cpu.max", 0).or_else(|| number(directory, "cpu.cfs_quota_us", 0))?;
    let period = number(directory, "cpu.max", 1).or_else(|| number(directory, "cpu.cfs_period_us", 0))?;
    Some(quota as f64 / period as f64)
}

/// The memory limit in bytes, if the cgroup has one.
///
/// `memory.high` counts too, because the kernel throttles a process above it almost to a halt. Version 1 has nothing
/// like it: its soft limit is a reservation, which a process may exceed.
pub(super) fn memory_limit(directory: &Path) -> Option<u64> {
    ["memory.max", "memory.high", "memory.limit_in_bytes"].iter().filter_map(|file| number(directory, file, 0)).min()
}

/// One word of a file. `None` for `max` and `-1`, which mean unlimited.
pub(super) fn number(directory: &Path, file: &str, word: usize) -> Option<u64> {
    let text = read_to_string(directory.join(file)).ok()?;
    text.split_whitespace().nth(word)?.parse().ok()
}
