//! Real Raft nodes that communicate only through this crate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_rafttypes::{CommandBytes, Node, TypeConfig, Vote};
use drover_transport::Tuning;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use openraft::{Config, Raft, ReadPolicy, SnapshotPolicy};

use crate::endpoint::leader_vote;
use crate::memory::{MemoryLog, MemoryMachine};
use crate::node::{GROUP, REPLICA, TestNode, eventually, options, tuning};
use crate::proxy::{Held, Proxy};

struct Replica {
    node: TestNode,
    raft: Raft<TypeConfig, MemoryMachine>,
    machine: MemoryMachine,
}

impl Replica {
    async fn start(id: u64) -> Self {
        // Keep pings from closing a connection while a test pauses its traffic.
        let rare_pings = Tuning { keep_alive_interval_ms: 60_000, ..tuning() };
        let node = TestNode::start_with(options(id, 1, u8::try_from(id).unwrap(), rare_pings)).await;
        let config = Config {
            heartbeat_interval: 100,
            election_timeout_min: 500,
            election_timeout_max: 1_000,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            replication_lag_threshold: 10,
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let machine = MemoryMachine::new(node.dir.path().to_owned());
        let network = node.pool.raft_network(GROUP);
        let raft = Raft::new(id, config, network, MemoryLog::default(), machine.clone()).await.unwrap();
        node.set_group(GROUP, Arc::new(raft.clone()));
        Self { node, raft, machine }
    }

    fn leader(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Whether a quorum has acknowledged this leader. Until then it has no lease, and openraft accepts no writes.
    fn is_acknowledged(&self) -> bool {
        self.raft.metrics().borrow_watched().last_quorum_acked.is_some()
    }

    fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    async fn write(&self, command: String) {
        self.raft.client_write(CommandBytes(command.into())).await.unwrap();
    }
}

/// A group of three; the first one leads.
async fn group() -> Vec<Replica> {
    let replicas = vec![Replica::start(1).await, Replica::start(2).await, Replica::start(3).await];
    for replica in &replicas {
        for other in &replicas {
            replica.node.pool.set_address(other.node.id, &other.node.address);
        }
    }
    let member = |replica: &Replica| (replica.node.id.0, Node::new(&replica.node.address, REPLICA));
    let members: BTreeMap<u64, Node> = replicas.iter().map(member).collect();
    replicas[0].raft.initialize(members).await.unwrap();
    eventually("all follow one leader", || {
        let leader = replicas[0].leader();
        leader.is_some() && replicas.iter().all(|replica| replica.leader() == leader)
    })
    .await;
    eventually("the leader accepts writes", || leader_of(&replicas).is_acknowledged()).await;
    // A heartbeat can name the leader before the membership arrives. Until then, a replica would never campaign.
    eventually("all know the voters", || replicas.iter().all(|replica| replica.raft.voter_ids().count() == 3)).await;
    replicas
}

fn leader_of(replicas: &[Replica]) -> &Replica {
    let leader = replicas.iter().find_map(Replica::leader).unwrap();
    replicas.iter().find(|replica| replica.node.id.0 == leader).unwrap()
}

fn numbered(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|n| format!("command {n}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_elect_a_leader_and_apply_the_same_commands() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    join_all(numbered(0..2_000).into_iter().map(|command| leader.write(command))).await;
    eventually("all commands are applied", || replicas.iter().all(|r| r.machine.commands().len() == 2_000)).await;
    let applied = leader.machine.commands();
    assert!(replicas.iter().all(|replica| replica.machine.commands() == applied));
    let mut sorted: Vec<Bytes> = applied;
    sorted.sort();
    let mut expect: Vec<Bytes> = numbered(0..2_000).into_iter().map(Bytes::from).collect();
    expect.sort();
    assert_eq!(sorted, expect);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_to_the_target_node() {
    let replicas = group().await;
    for _ in 0..3 {
        let from = leader_of(&replicas);
        let to = replicas.iter().find(|replica| replica.node.id != from.node.id).unwrap().node.id.0;
        let term = from.term();
        from.raft.trigger().transfer_leader(to).await.unwrap();
        eventually("all follow the new leader", || replicas.iter().all(|replica| replica.leader() == Some(to))).await;
        assert_eq!(leader_of(&replicas).term(), term + 1, "a transfer takes exactly one term");
        eventually("the leader accepts writes", || leader_of(&replicas).is_acknowledged()).await;
        leader_of(&replicas).write("after".into()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_of_a_living_leader_grants_no_pre_vote_and_keeps_its_term() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    leader.write("one".into()).await;
    let follower = replicas.iter().find(|replica| replica.node.id != leader.node.id).unwrap();
    let term = follower.term();
    let to = Node::new(&follower.node.address, REPLICA);
    let mut network = leader.node.pool.raft_network(GROUP).new_client(follower.node.id.0, &to).await;
    let mut candidate = leader_vote(term + 1);
    candidate.committed = false;
    let option = RPCOption::new(Duration::from_secs(30));
    let response = network.pre_vote(VoteRequest::new(candidate, None), option).await.unwrap();
    assert!(!response.vote_granted);
    assert_eq!(follower.term(), term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_keeps_its_term_and_catches_up_when_it_is_back() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    let isolated = replicas.iter().find(|replica| replica.node.id != leader.node.id).unwrap();
    let nowhere = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let others = || replicas.iter().filter(|replica| replica.node.id != isolated.node.id);
    for other in others() {
        other.node.pool.set_address(isolated.node.id, &nowhere);
        isolated.node.pool.set_address(other.node.id, &nowhere);
    }
    let failures = || others().map(|other| isolated.node.stats_of(other.node.id).calls_not_sent).sum::<u64>();
    let before = failures();
    eventually("the isolated node has campaigned several times", || failures() >= before + 6).await;
    assert_eq!(isolated.term(), leader.term(), "failed pre-votes do not raise the term");
    join_all(numbered(0..100).into_iter().map(|command| leader.write(command))).await;
    for other in others() {
        other.node.pool.set_address(isolated.node.id, &isolated.node.address);
        isolated.node.pool.set_address(other.node.id, &other.node.address);
    }
    eventually("the node has caught up", || isolated.machine.commands() == leader.machine.commands()).await;
    assert_eq!(leader.leader(), Some(leader.node.id.0), "the leader is unchanged");
}

/// The stream fails before it polls its first request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_to_a_dead_peer_is_not_retried_in_a_tight_loop() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    let dead = replicas.iter().find(|replica| replica.node.id != leader.node.id).unwrap().node.id;
    let nowhere = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    leader.node.pool.set_address(dead, &nowhere);
    let began = std::time::Instant::now();
    leader.write("one".into()).await;
    eventually("the leader has retried", || leader.node.stats_of(dead).calls_not_sent >= 30).await;
    assert!(began.elapsed() > Duration::from_millis(500), "30 attempts took {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_transfer_by_the_current_leader_overrides_its_lease() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    leader.write("one".into()).await;
    let others: Vec<&Replica> = replicas.iter().filter(|replica| replica.node.id != leader.node.id).collect();
    let candidate = &others[0].node;
    let voter = &others[1].node;
    let term = leader.term();
    let mut network =
        candidate.pool.raft_network(GROUP).new_client(voter.id.0, &Node::new(&voter.address, REPLICA)).await;
    let last = Some(crate::endpoint::log_id(term, 1_000));
    for (authorizing_term, is_granted) in [(term + 1, false), (term, true)] {
        let mut request = VoteRequest::new(Vote::new(authorizing_term + 1, candidate.id.0), last);
        request.leadership_transfer_from = Some(Vote::new_committed(authorizing_term, leader.node.id.0));
        let response = network.vote(request, RPCOption::new(Duration::from_secs(30))).await.unwrap();
        assert_eq!(response.vote_granted, is_granted, "{response}");
    }
}

/// Both followers' responses to the last entry arrive long after a new leader took over. The first response commits the
/// entry. The old leader then sends the commit index to the other follower, in a request that ends at the same log id
/// as that follower's delayed response.
///
/// Hazard H2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_responses_do_not_renew_a_partitioned_leaders_lease() {
    let replicas = group().await;
    let old = leader_of(&replicas);
    let others: Vec<&Replica> = replicas.iter().filter(|replica| replica.node.id != old.node.id).collect();
    let links =
        [Proxy::start(others[0].node.address.clone()).await, Proxy::start(others[1].node.address.clone()).await];
    for (other, link) in others.iter().zip(&links) {
        let connects = || old.node.stats_of(other.node.id).connects;
        let before = connects();
        old.node.pool.set_address(other.node.id, &link.address);
        eventually("the leader connects through the proxy", || connects() > before).await;
    }
    old.write("before".into()).await;
    eventually("the write is applied", || replicas.iter().all(|replica| replica.machine.commands().len() == 1)).await;

    let last = |replica: &Replica| replica.raft.metrics().borrow_watched().last_log_index;
    let before = last(old);
    links.iter().for_each(|link| link.hold(Held { requests: false, responses: true }));
    let raft = old.raft.clone();
    let late = tokio::spawn(async move { raft.client_write(CommandBytes("late".into())).await });
    eventually("both have the last entry", || others.iter().all(|other| last(other) > before)).await;
    links.iter().for_each(|link| link.hold(Held { requests: true, responses: true }));
    let nowhere = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    others.iter().for_each(|other| other.node.pool.set_address(old.node.id, &nowhere));
    let leads = |replica: &&&Replica| replica.leader() == Some(replica.node.id.0) && replica.is_acknowledged();
    eventually("a new leader is elected", || others.iter().any(|other| leads(&other))).await;
    others.iter().find(leads).unwrap().write("new".into()).await;

    links[0].hold(Held { requests: true, responses: false });
    eventually("the first late response commits the entry", || late.is_finished()).await;
    late.await.unwrap().unwrap();
    links[1].hold(Held { requests: true, responses: false });
    for _ in 0..100 {
        let proof = old.raft.ensure_linearizable(ReadPolicy::LeaseRead).await;
        assert!(proof.is_err(), "the deposed leader would serve stale reads");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(old.leader(), Some(old.node.id.0), "inconclusive: the old leader learned of its successor");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_gets_a_snapshot_when_the_log_is_gone() {
    let replicas = group().await;
    let leader = leader_of(&replicas);
    join_all(numbered(0..200).into_iter().map(|command| leader.write(command))).await;
    leader.raft.trigger().snapshot().await.unwrap();
    let purged = || leader.raft.metrics().borrow_watched().purged;
    eventually("the log is purged", || purged().is_some_and(|purged| purged.index >= 200)).await;

    let late = Replica::start(4).await;
    late.node.pool.set_address(leader.node.id, &leader.node.address);
    leader.raft.add_learner(4, Node::new(&late.node.address, REPLICA), true).await.unwrap();
    eventually("the learner has caught up", || late.machine.commands() == leader.machine.commands()).await;
    assert!(leader.node.stats_of(late.node.id).snapshots_sent >= 1);
    leader.write("after".into()).await;
    eventually("the learner applies new entries", || late.machine.commands().len() == 201).await;
}
