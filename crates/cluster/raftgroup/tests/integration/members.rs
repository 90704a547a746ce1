//! The membership driver follows the current catalog, and a new leader continues an unfinished change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use drover_catalog::{
    CatalogCommandKind, GroupDescriptor, NodeAddresses, Replica, ReplicaRole, ReplicaState, Topology,
};
use drover_raftgroup::ReplicaPlan;
use drover_types::{Error, GroupId, NodeId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::support::cluster::{Cluster, long_timeouts};

const GROUP: GroupId = GroupId(2);

/// A catalog with one group, and this node's cached copy of it.
struct Plan {
    known: watch::Sender<Arc<Topology>>,
    wanted: watch::Sender<GroupDescriptor>,
    /// Whether `known` tracks `wanted`.
    fresh: bool,
    requests: AtomicUsize,
}

impl Plan {
    fn new(wanted: GroupDescriptor, known: &GroupDescriptor, fresh: bool) -> Arc<Self> {
        let known = watch::Sender::new(Arc::new(topology(known)));
        Arc::new(Self { known, wanted: watch::Sender::new(wanted), fresh, requests: AtomicUsize::new(0) })
    }

    fn change(&self, change: impl FnOnce(&mut GroupDescriptor)) {
        self.wanted.send_modify(change);
        if self.fresh {
            self.known.send_replace(Arc::new(topology(&self.wanted.borrow())));
        }
    }

    /// Waits until the group has these replicas, all of them active.
    async fn converged(&self, nodes: &[u64]) {
        let nodes: BTreeSet<NodeId> = nodes.iter().copied().map(NodeId).collect();
        let has_converged = |wanted: &GroupDescriptor| wanted.active() == nodes && wanted.replicas.len() == nodes.len();
        self.wanted.subscribe().wait_for(has_converged).await.unwrap();
    }

    fn add(&self, node: u64) {
        self.change(|wanted| {
            let id = wanted.next_replica;
            wanted.next_replica = ReplicaId(id.0 + 1);
            let joining = Replica { id, role: ReplicaRole::Learner, state: ReplicaState::Joining };
            wanted.replicas.insert(NodeId(node), joining);
        });
    }

    fn remove(&self, node: u64) {
        self.change(|wanted| wanted.replicas.get_mut(&NodeId(node)).unwrap().state = ReplicaState::Leaving);
    }
}

impl ReplicaPlan for Plan {
    fn known(&self) -> watch::Receiver<Arc<Topology>> {
        self.known.subscribe()
    }

    fn wanted(&self, _deadline: Instant) -> BoxFuture<'_, Result<Option<GroupDescriptor>, Error>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let wanted = self.wanted.borrow().clone();
        async move { Ok(Some(wanted)) }.boxed()
    }

    fn tell(&self, kind: CatalogCommandKind, _deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        match kind {
            CatalogCommandKind::PromoteReplica { node, replica: id, .. } => self.change(|wanted| {
                let active = Replica { id, role: ReplicaRole::Voter, state: ReplicaState::Active };
                wanted.replicas.insert(node, active);
            }),
            CatalogCommandKind::DropReplica { node, .. } => {
                self.change(|wanted| {
                    wanted.replicas.remove(&node);
                });
            }
            other => panic!("unexpected command from the driver: {other:?}"),
        }
        async { Ok(()) }.boxed()
    }
}

fn topology(group: &GroupDescriptor) -> Topology {
    let addresses = |n: u64| NodeAddresses { address: format!("127.0.0.1:{n}"), admin_address: String::new() };
    Topology {
        revision: 1,
        nodes: (1..=6).map(|n| (NodeId(n), addresses(n))).collect(),
        groups: [(GROUP, group.clone())].into(),
    }
}

fn descriptor<const N: usize>(nodes: [u64; N]) -> GroupDescriptor {
    GroupDescriptor::new(GROUP, &nodes.map(NodeId).into())
}

fn drive(
    cluster: &Cluster,
    ids: &[u64],
    plan: &Arc<Plan>,
    stop: &CancellationToken,
) -> Vec<tokio::task::JoinHandle<()>> {
    let drive = |id: &u64| {
        let plan: Arc<dyn ReplicaPlan> = Arc::<Plan>::clone(plan);
        tokio::spawn(Arc::clone(cluster.group(*id)).follow_plan(plan, stop.clone()))
    };
    ids.iter().map(drive).collect()
}

fn voters(cluster: &Cluster, id: u64) -> Vec<u64> {
    cluster.group(id).raft().metrics().borrow_watched().membership_config.membership().voter_ids().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn membership_follows_the_catalog_and_a_removed_leader_transfers_first() {
    let mut cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, other, third] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    let mut ids = vec![leader, other, third];
    for id in [4, 5] {
        cluster.start(id).await;
        ids.push(id);
    }
    let plan = Plan::new(descriptor([1, 2, 3]), &descriptor([1, 2, 3]), true);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &ids, &plan, &stop);
    plan.add(4);
    plan.converged(&[1, 2, 3, 4]).await;
    plan.add(5);
    plan.converged(&[1, 2, 3, 4, 5]).await;
    assert_eq!(voters(&cluster, leader), [1, 2, 3, 4, 5]);
    assert!(cluster.snapshots() >= 2, "a new replica does not replay the log from its beginning");
    cluster.caught_up(leader).await;

    plan.remove(leader);
    let mut left: Vec<u64> = ids.iter().copied().filter(|id| *id != leader).collect();
    left.sort_unstable();
    plan.converged(&left).await;
    let next = cluster.written_by_leader(&left, "k", "w").await;
    assert_eq!(voters(&cluster, next), left);
    assert_eq!(cluster.get(next, "k", Duration::from_secs(5)).await.unwrap().as_deref(), Some("w"));
    // The removed replica neither leads nor disrupts the remaining ones.
    assert!(!cluster.group(leader).is_leader());
    stop.cancel();
    futures::future::join_all(drivers).await;
    cluster.close().await;
}

/// Hazard H25.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_stale_cache_follows_the_current_catalog() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, ..] = cluster.roles();
    // The cached catalog predates replica 3, which therefore looks like a stray.
    let plan = Plan::new(descriptor([1, 2, 3]), &descriptor([1, 2]), false);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &[1, 2, 3], &plan, &stop);
    while plan.requests.load(Ordering::Relaxed) < 3 && voters(&cluster, leader).len() == 3 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(voters(&cluster, leader), [1, 2, 3]);
    stop.cancel();
    futures::future::join_all(drivers).await;
    cluster.close().await;
}

/// The deposed leader can still reach the catalog, but does not know the replica that was added during the partition.
///
/// Hazard H25.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_does_not_report_a_voter_as_removed() {
    let mut cluster = Cluster::found(3, long_timeouts()).await;
    cluster.start(4).await;
    let [old, a, b] = cluster.roles();
    for other in [a, b, 4] {
        cluster.cut(old, other);
    }
    let plan = Plan::new(descriptor([1, 2, 3]), &descriptor([1, 2, 3]), true);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &[a, b, 4], &plan, &stop);
    plan.add(4);
    plan.converged(&[1, 2, 3, 4]).await;
    stop.cancel();
    futures::future::join_all(drivers).await;

    // From here on, only the old leader runs a driver.
    plan.remove(4);
    assert!(cluster.group(old).is_leader(), "the old leader stepped down too early");
    let requests = plan.requests.load(Ordering::Relaxed);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &[old], &plan, &stop);
    let is_listed = || plan.wanted.borrow().replicas.contains_key(&NodeId(4));
    // The second catalog read shows that the first attempt has finished.
    while plan.requests.load(Ordering::Relaxed) < requests + 2 && is_listed() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(is_listed(), "node 4 would destroy a replica that votes");
    assert_eq!(voters(&cluster, old), [1, 2, 3]);
    assert_eq!(voters(&cluster, a), [1, 2, 3, 4]);
    stop.cancel();
    futures::future::join_all(drivers).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_learner_is_not_promoted_and_can_be_removed() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, ..] = cluster.roles();
    let plan = Plan::new(descriptor([1, 2, 3]), &descriptor([1, 2, 3]), true);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &[1, 2, 3], &plan, &stop);
    // Node 4 is not running.
    plan.add(4);
    let learners = |cluster: &Cluster| -> Vec<u64> {
        let metrics = cluster.group(leader).raft().metrics().borrow_watched().clone();
        metrics.membership_config.membership().non_write_voter_ids().collect()
    };
    while learners(&cluster) != [4] {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // Let the driver poll the learner a few times. The group must stay available.
    let requests = plan.requests.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(plan.requests.load(Ordering::Relaxed) <= requests + 1, "the driver reads the catalog while it waits");
    cluster.put(leader, "k", "v").await.unwrap();
    assert_eq!(voters(&cluster, leader), [1, 2, 3]);
    plan.remove(4);
    plan.converged(&[1, 2, 3]).await;
    assert_eq!(learners(&cluster), [0; 0]);
    stop.cancel();
    futures::future::join_all(drivers).await;
    cluster.close().await;
}

/// Hazard H25.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_set_without_a_live_quorum_is_refused() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, offline, leaves] = cluster.roles();
    cluster.cut(leader, offline);
    cluster.cut(leaves, offline);
    let silent_for = || {
        let last_responses = cluster.group(leader).raft().metrics().borrow_watched().heartbeat.clone().unwrap();
        last_responses[&offline].map_or(Duration::MAX, |at| at.into_inner().elapsed())
    };
    while silent_for() <= Duration::from_millis(long_timeouts().election_max_ms) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let plan = Plan::new(descriptor([1, 2, 3]), &descriptor([1, 2, 3]), true);
    let stop = CancellationToken::new();
    let drivers = drive(&cluster, &[leader], &plan, &stop);
    plan.remove(leaves);
    // The second catalog read shows that the first attempt has finished.
    while plan.requests.load(Ordering::Relaxed) < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.put(leader, "k", "v").await.unwrap();
    assert_eq!(voters(&cluster, leader), [1, 2, 3]);
    cluster.heal();
    let mut left = [leader, offline];
    left.sort_unstable();
    plan.converged(&left).await;
    stop.cancel();
    futures::future::join_all(drivers).await;
    cluster.close().await;
}
