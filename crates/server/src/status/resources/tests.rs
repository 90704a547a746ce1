use std::fs;
use std::path::Path;
use std::time::Duration;

use super::reading::{Reading, memory_limit};

/// A file's path and text. `[a|b]` is `a` at the first reading and `b` at the second.
type File = (&'static str, &'static str);

/// Three allowed cores, of which two are idle, and 8 MiB.
const MACHINE: [File; 3] = [
    ("proc/self/status", "VmRSS:\t  1024 kB\nCpus_allowed:\tb\nCpus_allowed_list:\t0-1,3-63\n"),
    ("proc/meminfo", "MemTotal:  8192 kB\n"),
    (
        "proc/stat",
        "cpu  0 0 0 [0|300] 0\ncpu0 0 0 0 [5|55] [0|50]\ncpu1 0 0 0 7 0\ncpu2 0 0 0 [0|100] 0\ncpu3 0 0 0 [0|100] 0\n",
    ),
];
const V2: [File; 4] = [
    ("proc/self/cgroup", "0::/pod/node\n"),
    ("proc/self/mountinfo", "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /cg rw shared:4 - cgroup2 cgroup2 rw\n"),
    ("cg/pod/node/cpu.max", "max 100000\n"),
    ("cg/pod/node/memory.max", "max\n"),
];
const V1: [File; 5] = [
    ("proc/self/cgroup", "3:cpuset:/\n2:memory:/docker/a\n1:cpu,cpuacct:/docker/a\n0::/\n"),
    (
        "proc/self/mountinfo",
        "1 0 0:1 / /set rw - cgroup cgroup rw,cpuset\n2 0 0:2 /docker/a /cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
         3 0 0:3 /docker/a /memory ro - cgroup cgroup rw,memory\n4 0 0:4 / /cg rw - cgroup2 cgroup2 rw\n",
    ),
    ("cpu/cpu.cfs_quota_us", "50000\n"),
    ("cpu/cpu.cfs_period_us", "100000\n"),
    ("memory/memory.limit_in_bytes", "4194304\n"),
];

/// The CPU limit, the spare CPU and the memory limit in MiB of a process that uses a fifth of a core for a second.
fn measure(base: &[File], files: &[File]) -> (u64, Option<u64>, u64) {
    let root = tempfile::tempdir().unwrap();
    let [first, second] = [0, 1].map(|n: u32| {
        for (path, text) in MACHINE.iter().chain(base).chain(files) {
            let parts = text.split(['[', ']']).map(|part| part.split('|').nth(n as usize).unwrap_or(part));
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, parts.collect::<String>()).unwrap();
        }
        Reading::take(root.path(), Duration::from_secs(1) * (n + 1), Duration::from_millis(200) * n).unwrap()
    });
    let limits_own_cgroup = base == V1 || files.iter().any(|(path, _)| path.starts_with("cg/pod/node/memory"));
    assert_eq!(memory_limit(root.path()).unwrap().1, limits_own_cgroup);
    let resources = second.since(Some(&first));
    assert_eq!(resources.cpu_used_millicores, resources.cpu_spare_millicores.and(Some(200)));
    (resources.cpu_limit_millicores, resources.cpu_spare_millicores, resources.memory_limit_bytes >> 20)
}

#[test]
fn without_a_quota_the_allowed_cores_are_the_limit() {
    assert_eq!(measure(&[], &[]), (3_000, Some(2_000), 8));
    assert_eq!(measure(&V2, &[]), (3_000, Some(2_000), 8));
    assert_eq!(measure(&V1, &[("cpu/cpu.cfs_quota_us", "-1\n")]), (3_000, Some(2_000), 4));
}

#[test]
fn a_quota_is_shared_with_the_other_processes_below_it() {
    let pod = [
        ("cg/pod/cpu.max", "150000 100000\n"),
        ("cg/pod/cpu.stat", "usage_usec [0|900000]\n"),
        ("cg/pod/memory.max", "2097152\n"),
    ];
    assert_eq!(measure(&V2, &pod), (1_500, Some(600), 2));
    assert_eq!(measure(&V1, &[]), (500, Some(300), 4));
    assert_eq!(measure(&V1, &[("cpu/cpuacct.usage", "[0|600000000]\n")]), (500, Some(0), 4));
}

#[test]
fn the_lowest_threshold_for_throttling_is_a_memory_limit_but_a_reservation_is_not() {
    let own = ("cg/pod/node/memory.high", "3145728\n");
    let pod = ("cg/pod/memory.high", "1048576\n");
    assert_eq!(measure(&V2, &[own]).2, 3);
    assert_eq!(measure(&V2, &[own, ("cg/pod/node/memory.max", "5242880\n")]).2, 3);
    assert_eq!(measure(&V2, &[own, ("cg/pod/node/memory.max", "2097152\n")]).2, 2);
    assert_eq!(measure(&V2, &[own, pod]).2, 1);
    assert_eq!(measure(&V2, &[("cg/pod/memory.high", "max\n"), ("cg/pod/memory.low", "1048576\n")]).2, 8);
    assert_eq!(measure(&V1, &[("memory/memory.soft_limit_in_bytes", "1048576\n")]).2, 4);
}

#[test]
fn throttling_and_a_busy_machine_leave_less_to_spare() {
    assert_eq!(measure(&V1, &[("cpu/cpu.stat", "nr_periods [5|15]\nnr_throttled [1|9]\n")]).1, Some(100));
    assert_eq!(measure(&V1, &[("proc/stat", "cpu0 0 0 0 [0|5] 0\n")]).1, Some(50));
}

#[test]
fn rates_are_unknown_across_a_change_of_the_quota() {
    assert_eq!(measure(&V1, &[("cpu/cpu.cfs_quota_us", "[50000|70000]\n")]), (700, None, 4));
}

#[test]
fn this_kernel_reports_limits() {
    let resources = Reading::take(Path::new("/"), Duration::ZERO, Duration::ZERO).unwrap().since(None);
    assert!(resources.cpu_limit_millicores > 0 && resources.cpu_used_millicores.is_none());
    assert!((1..resources.memory_limit_bytes).contains(&resources.memory_used_bytes));
}
