//! The registry of local replicas and of each group's members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_fsm::moving::{LinkId, MoveStep};
use drover_fsm::{Ingestion, decode_move_command, encode_move_facts};
use drover_raftgroup::Group;
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1::VoteCount;
use drover_wire::{GroupCall, GroupDigest, GroupOp, GroupReply};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;

use crate::JobBoard;
use crate::opaque::Opaque;

/// A replica on this node.
#[derive(Clone)]
pub enum Replica {
    /// The replica is recovering, or waiting out a lease that it may have promised before the restart.
    Starting,
    /// The replica participates in its group.
    Running(Arc<Group>),
    /// The replica's storage failed or is corrupt. Holds the cause.
    Stopped(String),
}

/// The replicas on this node, and the member nodes of every group.
#[derive(Default)]
pub struct GroupDirectory {
    local: Opaque<RwLock<BTreeMap<GroupId, Replica>>>,
    members: RwLock<BTreeMap<GroupId, Arc<[NodeId]>>>,
    jobs: JobBoard,
}

impl GroupDirectory {
    /// Registers a local replica or updates its state.
    pub fn set(&self, group: GroupId, replica: Replica) {
        self.local.write().insert(group, replica);
    }

    /// Unregisters the local replica of `group` and returns its last state.
    pub fn remove(&self, group: GroupId) -> Option<Replica> {
        self.local.write().remove(&group)
    }

    /// Records the nodes that hold a replica of `group`. A group without any was removed.
    pub fn set_members(&self, group: GroupId, nodes: Vec<NodeId>) {
        self.members.write().insert(group, nodes.into());
    }

    /// Progress of the jobs that this node drives.
    pub fn jobs(&self) -> &JobBoard {
        &self.jobs
    }

    /// The running replica of `group` on this node.
    pub fn running(&self, group: GroupId) -> Option<Arc<Group>> {
        match self.local.read().get(&group) {
            Some(Replica::Running(replica)) => Some(Arc::clone(replica)),
            Some(Replica::Stopped(_) | Replica::Starting) | None => None,
        }
    }

    /// The running replicas on this node.
    pub fn all_running(&self) -> impl Iterator<Item = (GroupId, Arc<Group>)> + use<> {
        self.replicas().into_iter().filter_map(|(id, replica)| match replica {
            Replica::Running(group) => Some((id, group)),
            Replica::Stopped(_) | Replica::Starting => None,
        })
    }

    /// The local replica of `group`, in any state.
    pub fn replica(&self, group: GroupId) -> Option<Replica> {
        self.local.read().get(&group).cloned()
    }

    /// All replicas on this node.
    pub fn replicas(&self) -> Vec<(GroupId, Replica)> {
        self.local.read().iter().map(|(group, replica)| (*group, replica.clone())).collect()
    }

    /// The nodes with a replica of `group`; empty if there is no such group.
    pub fn members(&self, group: GroupId) -> Arc<[NodeId]> {
        self.members.read().get(&group).cloned().unwrap_or_default()
    }

    /// The ids of all known groups, except removed ones.
    pub fn groups(&self) -> Vec<GroupId> {
        self.members.read().iter().filter(|(_, nodes)| !nodes.is_empty()).map(|(group, _)| *group).collect()
    }

    /// Returns the running local replica of `group` to serve a request.
    ///
    /// # Errors
    /// [`Reason::Unavailable`], [`Reason::ReplicaStopped`] or [`Reason::NotLeader`] if there is none, and
    /// [`Reason::RouteMoved`] if the group was removed.
    pub fn serving(&self, group: GroupId) -> Result<Arc<Group>, Error> {
        match self.replica(group) {
            Some(Replica::Running(replica)) => Ok(replica),
            Some(Replica::Starting) => {
                let message = format!("the replica of group {group} on this node is starting; nothing happened");
                Err(Error::definite(Reason::Unavailable, message))
            }
            Some(Replica::Stopped(why)) => {
                let message = format!("the replica of group {group} on this node has stopped: {why}");
                Err(Error::definite(Reason::ReplicaStopped, message))
            }
            // The caller's map is stale. This reason makes it fetch newer routes instead of trying other replicas.
            None if self.members.read().get(&group).is_some_and(|nodes| nodes.is_empty()) => {
                Err(Error::definite(Reason::RouteMoved, format!("group {group} was removed; nothing happened")))
            }
            None => {
                let message = format!("this node has no replica of group {group}; nothing happened");
                Err(Error::definite(Reason::NotLeader, message))
            }
        }
    }

    /// Runs a group operation on the local replica. `sender` is the vote count of the node that forwarded it.
    ///
    /// # Errors
    /// The operation's error, or the error of [`Self::serving`] if no replica is running.
    pub fn execute(
        &self,
        call: GroupCall,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<GroupReply, Error>> {
        async move {
            let group = self.serving(call.group)?;
            Ok(match call.op {
                GroupOp::Write(op) => GroupReply::Written(group.serve_write(op, deadline).await?),
                GroupOp::Read { op, observed_version } => {
                    GroupReply::Read(group.serve_read(op, observed_version, sender, deadline).await?)
                }
                // The rare operations are boxed, so that they do not enlarge the future of every read and write.
                GroupOp::Digest { index } => {
                    let (index, digest, rows) = Box::pin(group.digest_at(index, deadline)).await?;
                    GroupReply::Digest(GroupDigest { index, digest, rows })
                }
                GroupOp::Claim(request) => GroupReply::Claimed(group.claim_interval(request, deadline).await?),
                GroupOp::Ingest { command } => {
                    let ingestion = Ingestion::from_bytes(command)?;
                    Arc::clone(&group).ingest(ingestion, deadline).await?;
                    GroupReply::Moved(true)
                }
                GroupOp::ReleaseClaim { first_ts } => {
                    group.release_claim(first_ts)?;
                    GroupReply::Moved(true)
                }
                GroupOp::Describe { intervals } => {
                    GroupReply::Described(Box::pin(group.describe_ranges(&intervals, deadline)).await?)
                }
                GroupOp::ReadCatalog { part, limit } => {
                    GroupReply::CatalogRows(Box::pin(group.catalog_rows(part, limit, deadline)).await?)
                }
                GroupOp::Catalog { command } => {
                    GroupReply::Catalog(Box::pin(group.change_catalog(command, deadline)).await?)
                }
                GroupOp::MoveStep { command } => {
                    let command = decode_move_command(command)?;
                    if let MoveStep::ImportChunk(_) | MoveStep::ImportTable(_) = command.step {
                        let message = "move chunks must be sent with ImportRangeVersions; nothing was changed";
                        return Err(Error::definite(Reason::InvalidArgument, message));
                    }
                    GroupReply::Moved(Box::pin(group.propose_move_step(command, deadline)).await?)
                }
                GroupOp::ObserveMove { job } => {
                    let facts = Box::pin(group.move_facts(job, deadline)).await?;
                    GroupReply::MoveFacts(encode_move_facts(&facts))
                }
                GroupOp::JoinIntervals { interval } => {
                    GroupReply::Moved(Box::pin(group.join_owned(interval, deadline)).await?)
                }
                GroupOp::Keyspace { step, observed_version } => {
                    Box::pin(group.propose_keyspace_step(step, observed_version, deadline)).await?;
                    GroupReply::Moved(true)
                }
                GroupOp::ForgetJobs { below } => {
                    GroupReply::Moved(Box::pin(group.forget_jobs_below(below, deadline)).await?)
                }
                GroupOp::SlowWriters { job, epoch, bytes_per_second, duration_ms } => {
                    let duration = Duration::from_millis(duration_ms.into());
                    GroupReply::Moved(group.throttle_writers(job, epoch, bytes_per_second, duration)?)
                }
                GroupOp::SumRange { job, armed_at } => {
                    GroupReply::RangeSum(Box::pin(group.base_checksum(job, armed_at)).await?)
                }
                GroupOp::StageLink { job, source, reserved, marked_at } => {
                    let source = self.serving(source)?;
                    let id = LinkId { job, reserved };
                    GroupReply::Moved(Box::pin(group.stage_link(&source, id, marked_at, deadline)).await?)
                }
                GroupOp::PurgeThrough { index } => GroupReply::Moved(Box::pin(group.purge_for_follower(index)).await),
                GroupOp::DryRunCatalog { command } => {
                    let (reply, changes) = Box::pin(group.dry_run(command, deadline)).await?;
                    GroupReply::DryRun { reply, changes }
                }
                GroupOp::JobProgress { jobs } => {
                    group.require_leader()?;
                    GroupReply::JobProgress(self.jobs.get(&jobs))
                }
            })
        }
        .boxed()
    }
}
