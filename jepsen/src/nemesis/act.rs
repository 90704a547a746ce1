//! Breaks processes, the network, clocks, disks and leadership; what takes more than a few lines has a file of its own.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, GroupInfo, NodeId};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::{Broken, Fault, Mend, Nemesis, Outcome};
use crate::cluster::{DATA_GROUPS, State};
use crate::disk::Disks;
use crate::net::{Noise, NoiseKind};

/// Who asks, in the audit log.
pub(super) const ACTOR: &str = "jepsen";
/// How a node says among its figures that its disk is full, and how long it may take to.
const FULL: &str = "drover_disk_full 1";
const SAYS_FULL: Duration = Duration::from_secs(5);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(super) async fn act(&self, fault: Fault, owner: &str, rng: &mut StdRng) -> Result<Broken> {
        match fault {
            Fault::Kill => {
                let Some((target, nodes)) = self.choose(rng).await else { return Ok(Broken::skipped("no such node")) };
                let runs = |node: &u64| self.cluster.state(*node) != State::Down;
                let nodes: Vec<u64> = nodes.into_iter().filter(runs).collect();
                if nodes.is_empty() {
                    return Ok(Broken::skipped("no node that was meant runs"));
                }
                nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
                let what = json!({"target": target.name(), "nodes": nodes});
                Ok(Broken::installed(what, Mend::Start(nodes)))
            }
            Fault::Pause => {
                let Some((target, nodes)) = self.choose(rng).await else { return Ok(Broken::skipped("no such node")) };
                let mut paused = Vec::new();
                for node in nodes {
                    if self.cluster.pause(node)? {
                        paused.push(node);
                    }
                }
                if paused.is_empty() {
                    return Ok(Broken::skipped("no node that was meant runs"));
                }
                let what = json!({"target": target.name(), "nodes": paused});
                Ok(Broken::installed(what, Mend::Resume(paused)))
            }
            Fault::Loss | Fault::Reset | Fault::Delay => {
                let Some(nodes) = self.choose_several(rng).await else { return Ok(Broken::skipped("no such node")) };
                let (kind, permille) = match fault {
                    Fault::Loss => (NoiseKind::Loss, [50, 150, 300][rng.random_range(0..3)]),
                    Fault::Reset => (NoiseKind::Reset, [2, 10, 50][rng.random_range(0..3)]),
                    _ => (NoiseKind::Delay { most_ms: [20, 80, 250][rng.random_range(0..3)] }, 500),
                };
                let noise: Vec<Noise> = nodes.iter().map(|node| Noise { node: *node, kind, permille }).collect();
                self.cluster.net.change(|faults| faults.disturb(owner, noise))?;
                let what = json!({"kind": format!("{kind:?}"), "permille": permille, "nodes": nodes});
                Ok(self.disturbed(owner, what).await)
            }
            Fault::Lag => {
                let group = GroupId(1 + rng.random_range(0..=DATA_GROUPS));
                let Some(leader) = self.cluster.leader(&self.client, group).await else {
                    return Ok(Broken::skipped("no leader is known"));
                };
                let ms = rng.random_range(500..2_500);
                let noise = vec![Noise { node: leader, kind: NoiseKind::Lag { ms }, permille: 1000 }];
                self.cluster.net.change(|faults| faults.disturb(owner, noise))?;
                Ok(self.disturbed(owner, json!({"leader": leader, "group": group.0, "ms": ms})).await)
            }
            Fault::Leader => self.transfer(rng).await,
            Fault::Split => self.split(rng).await,
            Fault::Clock => self.clocks(rng).await,
            Fault::Membership => {
                if !self.cluster.reserve_members() {
                    return Ok(Broken::skipped("a node is being replaced"));
                }
                let done = self.members(rng).await;
                self.cluster.release_members();
                done
            }
            Fault::Snapshot => self.leave_behind(rng).await,
            Fault::Replace | Fault::Damage => self.lose_a_disk(fault, rng).await,
            Fault::SlowDisk => self.slow_disk(rng).await,
            Fault::WriteError | Fault::SyncError | Fault::ReadError => self.failing_disk(fault, rng).await,
            Fault::LeaseClock | Fault::LeaseClockBeyond => self.drift(fault, rng).await,
            Fault::Power => {
                let Some(disks) = &self.cluster.disks else { return Ok(Broken::skipped("no disks of their own")) };
                let Some((target, nodes)) = self.choose(rng).await else { return Ok(Broken::skipped("no such node")) };
                // A node that is down has had its disk cut off already, or has written all.
                let runs = |node: &u64| self.cluster.state(*node) != State::Down && self.cluster.reserve(*node);
                let nodes: Vec<u64> = nodes.into_iter().filter(runs).collect();
                if nodes.is_empty() {
                    return Ok(Broken::skipped("no node that was meant runs"));
                }
                let what = json!({"target": target.name(), "nodes": nodes});
                nodes.iter().try_for_each(|node| self.note_harm(*node, fault, None))?;
                self.cut_power(disks, &nodes)?;
                Ok(Broken::installed(what, Mend::Replug(nodes)))
            }
            Fault::DiskFull => self.fill_disks(rng).await,
            Fault::Move
            | Fault::Abandon
            | Fault::JobPause
            | Fault::CrashTxn
            | Fault::CrashMove
            | Fault::LateRequest
            | Fault::LateTxn
            | Fault::LateMove
            | Fault::Probe
            | Fault::StaleRoutes => Ok(Broken::skipped("these are made elsewhere")),
            _ => self.partition(fault, owner, rng).await,
        }
    }

    /// Cuts nodes that are reserved off from their power, and their disks first.
    pub(super) fn cut_power(&self, disks: &Disks, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|node| disks.cut_power(*node))?;
        nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
        self.excuse_endings(nodes);
        Ok(())
    }

    /// Leaves nodes no space on their disks. A disk is full when its node says so.
    async fn fill_disks(&self, rng: &mut StdRng) -> Result<Broken> {
        let Some(disks) = &self.cluster.disks else { return Ok(Broken::skipped("no disks of their own")) };
        let Some((target, nodes)) = self.running(rng).await else { return Ok(Broken::skipped("no such node runs")) };
        for node in &nodes {
            let filled = self.note_harm(*node, Fault::DiskFull, None).and_then(|()| disks.fill(*node));
            if let Err(why) = filled {
                return Ok(Broken { mend: Mend::Free(nodes), ..Broken::unclear(format!("{why:#}")) });
            }
        }
        let until = Instant::now() + SAYS_FULL;
        loop {
            let mut full: Vec<u64> = Vec::new();
            for node in &nodes {
                let says_so = |metrics: String| metrics.lines().any(|line| line == FULL);
                full.extend(self.cluster.metrics(*node).await.is_ok_and(says_so).then_some(*node));
            }
            if full.len() == nodes.len() || Instant::now() > until {
                let outcome = if full.is_empty() { Outcome::Unclear } else { Outcome::Installed };
                let what = json!({"target": target, "nodes": nodes, "full": full});
                return Ok(Broken { outcome, what, mend: Mend::Free(nodes) });
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    async fn transfer(&self, rng: &mut StdRng) -> Result<Broken> {
        let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        let Some(group) = groups.choose(rng) else { return Ok(Broken::skipped("no groups")) };
        let others = other_voters(group);
        let Some(to) = others.choose(rng) else { return Ok(Broken::skipped("nobody else votes")) };
        let what = json!({"group": group.group_id, "from": group.leader, "to": to});
        let handed = self.client.transfer_leader(GroupId(group.group_id), NodeId(*to)).await;
        handed.map_err(|error| anyhow!("{error}"))?;
        Ok(Broken::installed(what, Mend::Nothing))
    }

    async fn split(&self, rng: &mut StdRng) -> Result<Broken> {
        let hot = (self.hot)();
        let Some(key) = hot.choose(rng) else { return Ok(Broken::skipped("no keys are used")) };
        let map = self.client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let inside = |start: &[u8], end: Option<&bytes::Bytes>| {
            start < key.as_bytes() && end.is_none_or(|end| key.as_bytes() < end.as_ref())
        };
        let Some(route) = map.routes.iter().find(|route| inside(&route.start, route.end.as_ref())) else {
            return Ok(Broken::skipped("a route begins there already"));
        };
        let route_id = drover_client::RouteId(route.route_id);
        let split = self.client.split_route(map.version, route_id, key.clone(), ACTOR).await;
        split.map_err(|error| anyhow!("{error}"))?;
        Ok(Broken::installed(json!({"route": route.route_id, "key": key}), Mend::Nothing))
    }
}

/// Who could lead a group in the place of its leader.
pub(super) fn other_voters(group: &GroupInfo) -> Vec<u64> {
    group.replicas.iter().filter(|r| r.votes && r.node_id != group.leader).map(|r| r.node_id).collect()
}
