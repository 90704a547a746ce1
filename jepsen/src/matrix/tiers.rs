//! The cells of each tier.

use clap::ValueEnum;

use crate::nemesis::Fault::{Adopt, Certificates, Kill, Merge, Move, Partition, Planner, Split};
use crate::nemesis::{Activity, Fault};
use crate::run::Test;
use crate::workload::Kind;
use crate::workload::Kind::{Append, Bank, Clear, Counter, Delete, Expiry, Settle};

/// A predefined set of runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Four workloads with five fault sets each, the liveness faults, the planner, TLS, adoption, watches, etcd,
    /// Redis, DynamoDB, SQS, S3, 100 groups, power failures, bad disks, aged data, a standby, paused
    /// virtual machines, a feed, and ingestions with linked splits.
    Ci,
    /// Every workload with every fault that the guarantees cover.
    Nightly,
    /// All workloads for an hour, with three faults at a time.
    Soak,
}

/// Workloads that the nightly tier runs together, so that every workload meets every fault in one night. Each row
/// includes cross-group transactions, which some faults need. Historical reads stay apart from `delete`, which shortens
/// retention.
pub(super) const NIGHTLY_WORKLOADS: [&[Kind]; 3] = [
    &[Kind::Append, Kind::Expiry, Kind::Counter, Kind::LongFork, Kind::Clear],
    &[Kind::Bank, Kind::Register, Kind::Set, Kind::Monotonic, Kind::Delete],
    &[Kind::Wr, Kind::Predicate, Kind::Stale, Kind::Settle, Kind::Once, Kind::Tally],
];

/// Faults that the nightly tier injects while the planner works.
const WITH_PLANNER: [[Fault; 2]; 4] = [
    [Fault::Kill, Fault::Partition],
    [Fault::Pause, Fault::Clock],
    [Fault::Power, Fault::Loss],
    [Fault::Snapshot, Fault::Split],
];

/// A cell with fewer successful operations proves too little.
const MIN_SUCCESSES: usize = 1_000;

/// The runs of a tier. `time_s` replaces the duration of each.
pub fn cells(tier: Tier, seed: u64, time_s: Option<u64>) -> Vec<Test> {
    let mut cells = match tier {
        Tier::Ci => ci(),
        Tier::Nightly => nightly(),
        Tier::Soak => soak(),
    };
    for (cell, seed) in cells.iter_mut().zip(seed..) {
        // Distinct seeds let the cells of one fault cover more cases.
        cell.seed = seed;
        cell.time_s = time_s.unwrap_or(cell.time_s);
    }
    cells
}

fn cell(workloads: &[Kind], nemeses: &[Fault], time_s: u64) -> Test {
    Test {
        workloads: workloads.iter().map(|kind| kind.name().to_owned()).collect(),
        nemeses: match workloads.contains(&Kind::Stale) {
            true => Fault::with_stale_routes(nemeses.to_vec()),
            false => nemeses.to_vec(),
        },
        time_s,
        min_successes: MIN_SUCCESSES,
        rate: 100 * workloads.len().min(4) as u64,
        nodes: 5,
        clients: 8,
        ..Test::default()
    }
}

/// A short cell on three nodes.
fn light(watch: bool, kinds: &[Kind], faults: &[Fault]) -> Test {
    Test {
        watch,
        rate: 200,
        clients: 8,
        nodes: 3,
        net: Some("loopback".to_owned()),
        // Spend the time on failovers, not on outages and the locks of killed coordinators.
        targets: vec![if watch { "leader" } else { "default-leader" }.to_owned()],
        settings: vec!["txn.lock_ttl_ms=2s".to_owned()],
        ..cell(kinds, faults, 30)
    }
}

/// The faults that the guarantees cover.
fn covered() -> impl Iterator<Item = Fault> {
    Fault::ALL.iter().copied().filter(|fault| fault.is_covered())
}

fn ci() -> Vec<Test> {
    let faults: [&[Fault]; 5] = [&[], &[Kill], &[Partition], &[Move], &[Move, Kill]];
    let kinds = [Kind::Append, Kind::Register, Kind::Bank, Kind::Set];
    let safety = kinds.iter().flat_map(|kind| faults.iter().map(|faults| cell(&[*kind], faults, 20)));
    let liveness = [(Fault::SlowLinks, 3), (Fault::PartialPartition, 5), (Fault::StalledDisk, 3)];
    // Proxies delay traffic on any kernel; namespaces need NFQUEUE.
    let liveness = liveness.map(|(fault, nodes)| Test {
        nodes,
        rate: 60,
        net: Some("loopback".to_owned()),
        ..cell(&[Kind::Append], &[fault], 25)
    });
    let planner = Test {
        rate: 60,
        clients: 4,
        net: Some("loopback".to_owned()),
        ..cell(&[Kind::Append, Kind::Bank], &[Planner, Kill, Partition], 40)
    };
    let gather = Test {
        gather: true,
        rate: 60,
        clients: 4,
        net: Some("loopback".to_owned()),
        ..cell(&[Kind::Bank, Kind::Set], &[Planner, Kill, Partition], 55)
    };
    let tls = Test {
        nodes: 3,
        rate: 60,
        net: Some("loopback".to_owned()),
        ..cell(&[Kind::Append], &[Certificates, Move, Kill], 30)
    };
    let adoption = light(false, &[Bank, Counter, Append, Delete, Settle], &[Adopt, Move, Kill]);
    let watch = light(true, &[Bank, Expiry], &[Kill, Partition, Move]);
    let both = light(true, &[Bank, Expiry, Clear], &[Adopt, Split, Merge, Kill]);
    let idle = Test {
        nodes: 3,
        rate: 80,
        targets: vec!["one".to_owned()],
        net: Some("loopback".to_owned()),
        ..cell(&[Kind::Sparse, Append], &[Kill, Partition, Fault::Pause], 60)
    };
    let aged = [Kind::Set, Clear, Kind::Predicate, Delete];
    let aged = Test { aged: true, ..light(false, &aged, &[Move, Split, Merge, Kill]) };
    let standby = Test { standby: true, ..light(false, &[Bank, Append, Clear], &[Move, Kill]) };
    let frozen = Test {
        targets: ["leader", "default-leader"].map(str::to_owned).to_vec(),
        settings: Vec::new(),
        ..light(false, &[Kind::Register, Kind::Monotonic], &[Fault::PauseClocks])
    };
    let feed = Test {
        feed: true,
        watch: false,
        rate: 100,
        ..light(true, &[Kind::Register, Kind::Tally], &[Kill, Partition, Move])
    };
    let bulk = Test { bulk: true, ..feed.clone() };
    let features = [planner, tls, adoption, watch, both];
    safety
        .chain(liveness)
        .chain(features)
        .chain(ports())
        .chain([idle])
        .chain(disks())
        .chain([aged, standby, frozen, gather, feed, bulk])
        .collect()
}

/// The CI cells that go through the etcd, Redis, AWS and S3 ports.
fn ports() -> impl Iterator<Item = Test> {
    let etcd = Test { etcd: true, ..light(true, Kind::ETCD, &[Move, Kill, Partition]) };
    let redis = [&[Append, Kind::Queue][..], &[Kind::Wr, Kind::Register, Bank], &[Kind::Stream]];
    let redis = redis.map(|kinds| Test { redis: true, watch: false, ..light(true, kinds, &[Move, Kill, Partition]) });
    let aws = [&[Append, Kind::Index][..], &[Kind::Fifo]].map(|kinds| Test {
        aws: true,
        watch: false,
        ..light(true, kinds, &[Move, Kill, Partition])
    });
    let s3 = Test { s3: true, watch: false, ..light(true, Kind::S3, &[Move, Kill, Partition]) };
    [etcd].into_iter().chain(redis).chain(aws).chain([s3])
}

/// The CI cells with power failures and bad disks.
fn disks() -> [Test; 3] {
    use Activity::{LargeCommit, LargePrepare, TableMove, Upload};

    let power = |kinds: &[Kind], during: &[Activity]| Test {
        power_during: during.to_vec(),
        // Only a failure of all nodes loses a write that was acknowledged before it was synced.
        targets: ["all", "all", "leader"].map(str::to_owned).to_vec(),
        rate: 80,
        time_s: 60,
        ..light(false, kinds, &[Fault::Power, Move])
    };
    [
        Test { redis: true, ..power(&[Kind::Large, Append], &[TableMove, LargePrepare, LargeCommit]) },
        Test { s3: true, ..power(&[Kind::Swap, Kind::Overwrite], &[TableMove, Upload]) },
        Test { rate: 45, targets: Vec::new(), ..light(false, &[Append, Bank, Kind::Set], &[Fault::BadDisk, Move]) },
    ]
}

fn nightly() -> Vec<Test> {
    let composed = [&[][..], &[Move, Move], &[Move, Kill, Partition]].map(<[Fault]>::to_vec);
    let planned = WITH_PLANNER.map(|[one, other]| vec![Planner, one, other]);
    let faults: Vec<Vec<Fault>> =
        composed.into_iter().chain(planned).chain(covered().map(|fault| vec![fault])).collect();
    let of_kinds = NIGHTLY_WORKLOADS.iter().flat_map(|kinds| faults.iter().map(move |faults| (*kinds, faults)));
    of_kinds.map(|(kinds, faults)| cell(kinds, faults, 60)).collect()
}

fn soak() -> Vec<Test> {
    let faults: Vec<Fault> = covered()
        .filter(|fault| {
            !fault.checks_liveness() && ![Planner, Certificates, Adopt, Merge, Fault::BadDisk].contains(fault)
        })
        .collect();
    // A short outage should recover from the log and a long one from a snapshot. Copies use many chunks, which
    // can be reordered.
    let settings = ["raft.log_retention_entries=20", "migration.streams=4", "migration.chunk_bytes=64KiB"];
    // An hour's log must fit its disk image, and verifying an hour's data must leave CPU for the clients. Groups
    // sleep during outages.
    let lasting = ["storage.raftlog_max_bytes=64MiB", "storage.scrub_interval_ms=30s", "raft.idle_after_ms=1s"];
    let settings = settings.into_iter().chain(lasting).map(str::to_owned).collect();
    // With all faults active together, no operation would succeed.
    vec![Test { at_once: Some(3), covers_moves: true, settings, ..cell(Kind::NATIVE, &faults, 3600) }]
}
