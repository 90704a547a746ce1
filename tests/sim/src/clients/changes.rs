//! Range moves, membership changes and the choice of a timestamp step, which run concurrently with the workloads.

use anyhow::Result;
use drover_client::{
    GroupId, Interval, JobAction, JobId, MoveRequest, MoveWhat, NodeId, ReplicaState, RouteId, ServedOptions,
};
use drover_types::End;
use rand::RngExt;

use super::Worker;
use crate::history::EventKind;
use crate::machine::now;
use crate::node::{DATA_GROUPS, NODES, REPLICAS};

impl Worker {
    /// Moves ranges back and forth, and abandons some of the moves.
    pub(super) async fn move_ranges(&mut self) -> Result<()> {
        while self.should_continue() {
            self.pause(1_800).await;
            let began = now();
            let Ok(routes) = self.client.routes().await else { continue };
            let route = &routes.routes[self.random.random_range(0..routes.routes.len())];
            let others = (2..2 + DATA_GROUPS).map(GroupId).filter(|group| group.0 != route.group_id);
            let Some(target) = others.last() else { continue };
            let end = route.end.clone().map_or(End::Unbounded, End::Key);
            let whole = Interval::new(route.start.clone(), end)?;
            let letter = char::from(b'a' + self.random.random_range(0..26)).to_string();
            let route_count = routes.routes.iter().filter(|route| !route.start.starts_with(b"~")).count();
            let what = match whole.contains(letter.as_bytes()) && letter.as_bytes() != &route.start[..] {
                true if route_count < 8 => MoveWhat::From(letter.into()),
                _ => MoveWhat::Range(whole),
            };
            let request = MoveRequest {
                expected: routes.version,
                route: RouteId(route.route_id),
                what,
                target,
                max_pause: None,
                max_bytes_per_second: None,
            };
            let summary = match self.client.start_move(&request, "sim").await {
                Ok(job) => {
                    self.record(
                        began,
                        EventKind::MoveChange(format!("job {}: {:?} to group {target}", job.job_id, request.what)),
                    );
                    if !self.random.random_bool(0.2) {
                        continue;
                    }
                    self.pause(400).await;
                    let abandoned = self.client.change_job(JobId(job.job_id), JobAction::Abandon, "sim").await;
                    format!("abandon job {}: {:?}", job.job_id, abandoned.map(|job| job.phase).map_err(|e| e.reason))
                }
                Err(error) => format!("move request failed: {:?}", error.reason),
            };
            self.record(began, EventKind::MoveChange(summary));
        }
        Ok(())
    }

    /// Sets a timestamp step at a random time, by creating a keyspace with revisions, and then writes that keyspace.
    pub(super) async fn set_step(&mut self) -> Result<()> {
        let step: u64 = [16, 512, 4_096][self.random.random_range(0..3usize)];
        self.pause(15_000).await;
        while self.should_continue() {
            let options = ServedOptions::new("etcd").step(step);
            if self.client.create_served_keyspace("etcd", options, "sim").await.is_ok() {
                break;
            }
            self.pause(1_000).await;
        }
        while self.should_continue() {
            let began = now();
            if let Ok(keyspace) = self.client.keyspace("etcd").await
                && let Ok(at) = keyspace.put("k", "v").await
            {
                self.record(began, EventKind::RevisionWritten { step, at });
            }
            self.pause(200).await;
        }
        Ok(())
    }

    /// Lets the planner replace failed replicas.
    pub(super) async fn start_repairs(&mut self) -> Result<()> {
        while self.client.set_balance_policy("mode", "repair", "sim").await.is_err() {
            self.pause(200).await;
        }
        Ok(())
    }

    /// Replaces replicas: adds one on a node that has none for the group, then removes a random one.
    pub(super) async fn replace_replicas(&mut self) -> Result<()> {
        while self.should_continue() {
            self.pause(5_000).await;
            let began = now();
            let Ok(groups) = self.client.groups().await else { continue };
            let group = &groups[self.random.random_range(0..groups.len())];
            let id = GroupId(group.group_id);
            let nodes = group.replicas.iter().map(|replica| NodeId(replica.node_id));
            let members: Vec<NodeId> = nodes.collect();
            let stable = group.replicas.iter().all(|replica| replica.state() == ReplicaState::Active && replica.votes);
            let summary = if members.len() > REPLICAS && stable {
                let node = members[self.random.random_range(0..members.len())];
                let removed = self.client.remove_replicas(id, &[node], "sim").await;
                format!("remove node {node} from group {id}: {:?}", removed.map(drop).map_err(|error| error.reason))
            } else if let Some(node) = (1..=NODES).map(NodeId).find(|node| !members.contains(node)) {
                let added = self.client.add_replica(id, node, "sim").await;
                format!("add node {node} to group {id}: {:?}", added.map(drop).map_err(|error| error.reason))
            } else {
                continue;
            };
            self.record(began, EventKind::MembershipChange(summary));
        }
        Ok(())
    }
}
