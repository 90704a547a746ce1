//! Injects node faults one at a time, and lets the cluster recover after each.

use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_types::GroupId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Cluster, ClusterError, TIMEOUT};
use crate::wait::{WaitError, wait_until};

/// A node fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Kills a leader with SIGKILL, and restarts it once the group has a new leader.
    KillLeader,
    /// Pauses a leader with SIGSTOP until the group has a new one. It resumes unaware that it was replaced.
    StopLeader,
    /// Isolates a leader until the group has a new one, then delivers the delayed traffic. Requires
    /// [`crate::cluster::ClusterBuilder::with_proxies`].
    IsolateLeader,
    /// Kills a random node and restarts it immediately.
    KillAny,
    /// Kills all nodes, then restarts them.
    KillAll,
    /// Pauses a random node until the workload has made progress through the others.
    StopAny,
    /// Crashes a transaction coordinator at a random step, and restarts it. The workload must commit multi-group
    /// transactions through every node.
    CrashCoordinator,
}

/// The crash points between the steps of a successful commit.
const COORDINATOR_POINTS: [CrashPoint; 7] = [
    CrashPoint::Txn(TxnEntry::PreparePrimary, Moment::Answered),
    CrashPoint::Txn(TxnEntry::PrepareSecondary, Moment::Answered),
    CrashPoint::At(Place::TxnPrepared),
    CrashPoint::At(Place::TxnTimestamped),
    CrashPoint::Txn(TxnEntry::Decide, Moment::Unsent),
    CrashPoint::Txn(TxnEntry::Decide, Moment::Answered),
    CrashPoint::Txn(TxnEntry::ResolveCommitted, Moment::Answered),
];

/// Injects `faults` in order. Leader faults pick one of `groups` at random. After each fault, waits until all nodes are
/// ready. Before the first fault and after each, waits until `successes` has grown by `progress`.
///
/// # Errors
/// If the cluster does not recover.
pub async fn inject_faults(
    cluster: &Cluster,
    groups: &[GroupId],
    faults: &[Fault],
    seed: u64,
    progress: usize,
    successes: impl Fn() -> usize,
) -> Result<(), ClusterError> {
    let mut rng = StdRng::seed_from_u64(seed);
    advance(progress, &successes).await?;
    for fault in faults {
        let group = groups[rng.random_range(0..groups.len())];
        match fault {
            Fault::KillLeader => {
                let leader = cluster.leader(group, TIMEOUT).await?;
                cluster.node(leader).kill()?;
                cluster.leader_after(leader, group, TIMEOUT).await?;
                cluster.node(leader).start()?;
            }
            Fault::StopLeader => {
                let leader = cluster.leader(group, TIMEOUT).await?;
                cluster.node(leader).stop()?;
                cluster.leader_after(leader, group, TIMEOUT).await?;
                cluster.node(leader).resume()?;
            }
            Fault::IsolateLeader => {
                let leader = cluster.leader(group, TIMEOUT).await?;
                cluster.isolate(leader);
                let progressed = async {
                    cluster.leader_after(leader, group, TIMEOUT).await?;
                    Ok::<_, ClusterError>(advance(progress / 10, &successes).await?)
                };
                let progressed = progressed.await;
                cluster.heal();
                progressed?;
            }
            Fault::KillAny => {
                let nodes = cluster.nodes();
                nodes[rng.random_range(0..nodes.len())].restart()?;
            }
            Fault::KillAll => {
                cluster.kill_all()?;
                cluster.start_all(TIMEOUT).await?;
            }
            Fault::StopAny => {
                let node = &cluster.nodes()[rng.random_range(0..cluster.nodes().len())];
                node.stop()?;
                let advanced = advance(progress, &successes).await;
                node.resume()?;
                advanced?;
            }
            Fault::CrashCoordinator => {
                let node = &cluster.nodes()[rng.random_range(0..cluster.nodes().len())];
                let point = COORDINATOR_POINTS[rng.random_range(0..COORDINATOR_POINTS.len())];
                node.crash_at(Some(&point.to_string()));
                let restarted = node.restart();
                node.crash_at(None);
                restarted?;
                node.wait_crash(point, TIMEOUT).await?;
                node.start()?;
            }
        }
        cluster.wait_ready(TIMEOUT).await?;
        advance(progress, &successes).await?;
    }
    Ok(())
}

async fn advance(progress: usize, successes: impl Fn() -> usize) -> Result<(), WaitError> {
    let goal = successes() + progress;
    let what = format!("{goal} operations to have succeeded");
    wait_until(&what, TIMEOUT, async || {
        let now = successes();
        if now >= goal { Ok(()) } else { Err(format!("{now} operations")) }
    })
    .await
}
