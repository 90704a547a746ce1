//! The node's status and readiness checks.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::ReplicaState;
use drover_coordinator::{GroupDirectory, Replica};
use drover_datadir::disk::DiskState;
use drover_datadir::{RecordState, ReplicaRecords};
use drover_front::{DISPUTED, Front};
use drover_raftgroup::Group;
use drover_rafttypes::LogId;
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::topology::TopologyCache;
use super::{Check, NodeClock, Readiness};
use crate::tls::NodeTls;

/// A view of a node's components, for status reporting.
#[derive(Clone)]
pub struct NodeView {
    /// The node id.
    pub node: NodeId,
    /// The gRPC address for clients and peers.
    pub grpc_address: String,
    /// The HTTP address for health and metrics.
    pub admin_address: String,
    /// The failure domain; empty if none is set.
    pub zone: String,
    /// When the process started.
    pub started: Instant,
    /// The runtime state of the local replicas.
    pub directory: Arc<GroupDirectory>,
    /// The durable records of the local replicas.
    pub records: Arc<ReplicaRecords>,
    /// The cached topology.
    pub topology: Arc<TopologyCache>,
    /// Free space.
    pub disk: watch::Receiver<DiskState>,
    /// Whether the disk is stalled.
    pub disk_stalled: watch::Receiver<bool>,
    /// Bytes that must stay free.
    pub disk_reserve_bytes: u64,
    /// The size to which the Raft log may grow.
    pub raftlog_max_bytes: u64,
    /// The entry point for client requests.
    pub front: Arc<Front>,
    /// Whether the cluster version lets the node serve.
    pub gate: super::VersionGate,
    /// The node's hybrid logical clock.
    pub clock: Arc<NodeClock>,
    /// The node's certificates.
    pub tls: Arc<NodeTls>,
    /// Authenticates the node's callers.
    pub authority: Arc<drover_front::Authority>,
}

impl NodeView {
    /// The current status of the node and its replicas.
    pub fn status(&self) -> v1::NodeStatus {
        let disk = *self.disk.borrow();
        let (revocations_id, revocations) = self.tls.revocations();
        v1::NodeStatus {
            node_id: self.node.0,
            grpc_address: self.grpc_address.clone(),
            admin_address: self.admin_address.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            disk_used_bytes: disk.used_bytes,
            disk_free_bytes: disk.free_bytes,
            disk_full: disk.full,
            disk_reserve_bytes: self.disk_reserve_bytes,
            disk_stalled: *self.disk_stalled.borrow(),
            is_disputed: self.front.is_disputed(),
            clock_unix_ms: self.clock.wall().unix_ms(),
            raftlog_max_bytes: self.raftlog_max_bytes,
            zone: self.zone.clone(),
            tls_stage: self.tls.stage_name().to_owned(),
            tls_warnings: self.tls.warnings().into_iter().chain(self.authority.access_key_warning()).collect(),
            cluster_key_id: self.authority.cluster_key_id(),
            revocations_id,
            revocations,
            next_certificate: self.tls.next_expiry(),
            expiring_tokens: self.authority.expiring_tokens(),
            draining: self.front.is_draining(),
            replicas: self.directory.replicas().into_iter().map(|(id, replica)| replica_status(id, &replica)).collect(),
            version_wait: self.gate.finding().unwrap_or_default(),
            last_timestamp: self.clock.highest().raw(),
            ..Default::default()
        }
    }
}

impl Readiness for NodeView {
    fn checks(&self) -> Vec<Check> {
        let routes = self.front.coordinator().routes();
        let mut checks = vec![
            Check::new("serving", !self.front.is_draining(), "accepting client requests"),
            match routes.is_known() {
                true => Check::new("routes", true, format!("version {}", routes.current().version())),
                false => Check::new("routes", false, "the catalog is not known yet"),
            },
        ];
        checks.extend(self.gate.check());
        if self.front.is_disputed() {
            checks.push(Check::new("start", false, DISPUTED));
        }
        if *self.disk_stalled.borrow() {
            checks.push(Check::new("disk", false, "stalled: a write or sync has exceeded disk.stall_timeout_ms"));
        }
        let topology = self.topology.current();
        let here = self.records.here();
        for group in topology.groups.values().filter(|group| !here.contains_key(&group.id)) {
            let mine = group.replicas.get(&self.node).is_some_and(|replica| replica.state == ReplicaState::Active);
            if mine {
                checks.push(Check::new(format!("group {}", group.id), false, "the assigned replica is lost"));
            }
        }
        for (group, record) in here {
            let what = format!("group {group}");
            let listed = topology.groups.get(&group).and_then(|group| group.replicas.get(&self.node));
            match (record.state, listed.map(|replica| replica.state)) {
                (RecordState::Removing | RecordState::Gone, _) | (_, Some(ReplicaState::Leaving)) => continue,
                // A joining replica does not serve yet, so it does not affect readiness.
                (_, Some(ReplicaState::Joining)) => {
                    checks.push(Check::new(what, true, "the replica is joining"));
                    continue;
                }
                (RecordState::Founding | RecordState::Held, _) => {}
            }
            checks.push(match self.directory.replica(group) {
                None | Some(Replica::Starting) => Check::new(what, false, "the replica is starting"),
                Some(Replica::Stopped(why)) => Check::new(what, false, why),
                Some(Replica::Running(group)) => ready(what, &group),
            });
        }
        checks
    }
}

/// A replica is ready if it is in contact with its group, knows a leader, has its initial grants, and is at most 1,000
/// entries behind the leader's commit index.
fn ready(what: String, group: &Group) -> Check {
    let lag = {
        let metrics = group.raft().metrics();
        let metrics = metrics.borrow_watched();
        // The local commit index ends with the local log, so it hides the entries that have not arrived.
        let committed = index(metrics.cluster_committed).max(index(metrics.local_committed));
        committed.saturating_sub(index(metrics.last_applied))
    };
    // Knowing a leader is not enough: a vote stored before a restart also names one.
    match group.last_contact() {
        None => return Check::new(what, false, "no contact with a leader since startup"),
        Some(silent) if silent > contact_timeout(group) => {
            return Check::new(what, false, format!("no contact with the group for {} ms", silent.as_millis()));
        }
        Some(_) => {}
    }
    match group.known_leader() {
        None => Check::new(what, false, "no leader is known"),
        Some(leader) if lag > 1_000 => Check::new(what, false, format!("led by node {leader}; {lag} entries behind")),
        Some(_) if !group.fsm().state().bootstrapped => {
            Check::new(what, false, "waiting for the group's initial ranges")
        }
        Some(leader) => Check::new(what, true, format!("led by node {leader}")),
    }
}

/// Allows time for a few elections.
fn contact_timeout(group: &Group) -> std::time::Duration {
    std::time::Duration::from_millis(group.options().election_max_ms.saturating_mul(5))
}

/// Whether the replica leads and a majority responds. A leader without one keeps its role until it sees a newer term.
pub fn leads_majority(group: &Group) -> bool {
    group.is_leader() && group.last_contact().is_some_and(|silent| silent <= contact_timeout(group))
}

pub fn index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}

fn replica_status(id: GroupId, replica: &Replica) -> v1::ReplicaStatus {
    let idle = |role: v1::replica_status::Role, why: &str| v1::ReplicaStatus {
        group_id: id.0,
        role: role.into(),
        error: why.to_owned(),
        ..Default::default()
    };
    let group = match replica {
        Replica::Running(group) => group,
        Replica::Starting => return idle(v1::replica_status::Role::Unspecified, "the replica is starting"),
        Replica::Stopped(why) => return idle(v1::replica_status::Role::Stopped, why),
    };
    let metrics = group.raft().metrics().borrow_watched().clone();
    let role = match metrics.state {
        // The Raft task cannot record a new leader while the disk is stalled.
        ServerState::Leader if group.is_withdrawn() => v1::replica_status::Role::Follower,
        ServerState::Leader => v1::replica_status::Role::Leader,
        ServerState::Follower => v1::replica_status::Role::Follower,
        ServerState::Candidate => v1::replica_status::Role::Candidate,
        ServerState::Learner => v1::replica_status::Role::Learner,
        ServerState::Shutdown => v1::replica_status::Role::Stopped,
    };
    let (verified_unix_ms, verify_by_unix_ms) = group.fsm().verification();
    let last_log_index = metrics.last_log_index.unwrap_or(0);
    // A follower's lag is unknown until it has responded to the new leader.
    let lag = |matched: &Option<LogId>| matched.map(|matched| last_log_index.saturating_sub(index(Some(matched))));
    let silences = group.follower_silence().into_iter();
    // Raft reports an election a moment before the leadership begins.
    let leading = (role == v1::replica_status::Role::Leader).then(|| group.leading_for().unwrap_or_default());
    let follower_lag = metrics.replication.iter().flatten();
    v1::ReplicaStatus {
        group_id: id.0,
        role: role.into(),
        term: metrics.current_term,
        leader: metrics.current_leader.filter(|_| !group.is_withdrawn()).unwrap_or(0),
        last_log_index,
        committed_index: index(metrics.local_committed),
        applied_index: index(metrics.last_applied),
        flushed_index: index(*group.fsm().flushed_log_id().borrow()),
        purged_index: index(metrics.purged),
        voters: metrics.membership_config.membership().voter_ids().collect(),
        learners: metrics.membership_config.membership().non_write_voter_ids().collect(),
        compared_unix_ms: group.fsm().comparison().compared_ms,
        is_disputed: group.fsm().comparison().disputed_in.is_some(),
        damage: group.fsm().failure().borrow().clone().unwrap_or_default(),
        verified_unix_ms,
        verify_by_unix_ms,
        state_bytes: group.fsm().store().stats().state_bytes(),
        apply_ms: group.fsm().apply_time().as_millis() as u64,
        follower_lag: follower_lag.filter_map(|(node, matched)| Some((*node, lag(matched)?))).collect(),
        follower_silence_ms: silences.map(|(node, time)| (node.0, time.as_millis() as u64)).collect(),
        leading_ms: leading.map(|time| time.as_millis() as u64),
        last_contact_ms: group.last_contact().map(|time| time.as_millis() as u64),
        ..Default::default()
    }
}
