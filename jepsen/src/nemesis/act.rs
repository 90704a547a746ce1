//! Injects process, network, clock, disk and leadership faults. Larger faults have their own modules.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, GroupInfo, NodeId};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::cluster::{DATA_GROUPS, State};
use crate::net::{Noise, NoiseKind};

/// The actor name in the audit log.
pub(super) const ACTOR: &str = "jepsen";
/// The metric line of a node whose disk is full, and how long to wait for it.
const FULL: &str = "drover_disk_full 1";
const FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(super) async fn act(&self, fault: Fault, owner: &str, rng: &mut StdRng) -> Result<Attempt> {
        match fault {
            Fault::Kill => {
                let Some((target, nodes)) = self.choose(rng).await else { return Ok(Attempt::skipped("no such node")) };
                let runs = |node: &u64| self.cluster.state(*node) != State::Down;
                let nodes: Vec<u64> = nodes.into_iter().filter(runs).collect();
                if nodes.is_empty() {
                    return Ok(Attempt::skipped("no target node is running"));
                }
                nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
                let what = json!({"target": target.name(), "nodes": nodes});
                Ok(Attempt::installed(what, Undo::Start(nodes)))
            }
            Fault::Pause => {
                let Some((target, nodes)) = self.choose(rng).await else { return Ok(Attempt::skipped("no such node")) };
                let mut paused = Vec::new();
                for node in nodes {
                    if self.cluster.pause(node)? {
                        paused.push(node);
                    }
                }
                if paused.is_empty() {
                    return Ok(Attempt::skipped("no target node is running"));
                }
                let what = json!({"target": target.name(), "nodes": paused});
                Ok(Attempt::installed(what, Undo::Resume(paused)))
            }
            Fault::Loss | Fault::Reset | Fault::Delay => {
                let Some(nodes) = self.choose_several(rng).await else { return Ok(Attempt::skipped("no such node")) };
                let (kind, permille) = match fault {
                    Fault::Loss => (NoiseKind::Loss, [50, 150, 300][rng.random_range(0..3)]),
                    Fault::Reset => (NoiseKind::Reset, [2, 10, 50][rng.random_range(0..3)]),
                    _ => (NoiseKind::Delay { max_ms: [20, 80, 250][rng.random_range(0..3)] }, 500),
                };
                let noise: Vec<Noise> = nodes.iter().map(|node| Noise { node: *node, kind, permille }).collect();
                self.cluster.net.change(|faults| faults.disturb(owner, noise))?;
                let what = json!({"kind": format!("{kind:?}"), "permille": permille, "nodes": nodes});
                Ok(self.disturbed(owner, what).await)
            }
            Fault::Lag => {
                let group = GroupId(1 + rng.random_range(0..=DATA_GROUPS));
                let Some(leader) = self.cluster.leader(&self.client, group).await else {
                    return Ok(Attempt::skipped("no leader is known"));
                };
                let ms = rng.random_range(500..2_500);
                let noise = vec![Noise { node: leader, kind: NoiseKind::Lag { ms }, permille: 1000 }];
                self.cluster.net.change(|faults| faults.disturb(owner, noise))?;
                Ok(self.disturbed(owner, json!({"leader": leader, "group": group.0, "ms": ms})).await)
            }
            Fault::Leader => self.transfer(rng).await,
            Fault::Certificates => self.rotate_certificates().await,
            Fault::Split => self.split(rng).await,
            Fault::Clock => self.clocks(rng).await,
            Fault::PauseClocks => self.freeze(rng).await,
            Fault::Membership => {
                if !self.cluster.reserve_members() {
                    return Ok(Attempt::skipped("a node is being replaced"));
                }
                let done = self.members(rng).await;
                self.cluster.release_members();
                done
            }
            Fault::Snapshot => self.leave_behind(rng).await,
            Fault::Replace | Fault::Damage => self.lose_a_disk(fault, rng).await,
            Fault::BadDisk => self.bad_disk(rng).await,
            Fault::SlowDisk => self.slow_disk(rng).await,
            Fault::WriteError | Fault::SyncError | Fault::ReadError => self.failing_disk(fault, rng).await,
            Fault::LeaseClock | Fault::LeaseClockBeyond => self.drift(fault, rng).await,
            Fault::Power => self.power(rng).await,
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
            | Fault::Planner
            | Fault::Merge
            | Fault::Adopt
            | Fault::StaleRoutes => Ok(Attempt::skipped("this fault is dispatched elsewhere")),
            _ => self.partition(fault, owner, rng).await,
        }
    }

    /// Fills the target nodes' disks. The fault counts once a node reports a full disk.
    async fn fill_disks(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some(disks) = &self.cluster.disks else { return Ok(Attempt::skipped("nodes have no disk images")) };
        let Some((target, nodes)) = self.running(rng).await else {
            return Ok(Attempt::skipped("no target node is running"));
        };
        for node in &nodes {
            let filled = self.mark_disk_fault(*node, Fault::DiskFull, None).and_then(|()| disks.fill(*node));
            if let Err(why) = filled {
                return Ok(Attempt { undo: Undo::Free(nodes), ..Attempt::unclear(format!("{why:#}")) });
            }
        }
        let until = Instant::now() + FULL_TIMEOUT;
        loop {
            let mut full: Vec<u64> = Vec::new();
            for node in &nodes {
                let reports_full = |metrics: String| metrics.lines().any(|line| line == FULL);
                full.extend(self.cluster.metrics(*node).await.is_ok_and(reports_full).then_some(*node));
            }
            if full.len() == nodes.len() || Instant::now() > until {
                let outcome = if full.is_empty() { Outcome::Unclear } else { Outcome::Installed };
                let what = json!({"target": target, "nodes": nodes, "full": full});
                return Ok(Attempt { outcome, what, undo: Undo::Free(nodes) });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn transfer(&self, rng: &mut StdRng) -> Result<Attempt> {
        let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        let Some(group) = groups.choose(rng) else { return Ok(Attempt::skipped("no groups")) };
        let others = other_voters(group);
        let Some(to) = others.choose(rng) else { return Ok(Attempt::skipped("no other voter")) };
        let what = json!({"group": group.group_id, "from": group.leader, "to": to});
        let handed = self.client.transfer_leader(GroupId(group.group_id), NodeId(*to)).await;
        handed.map_err(|error| anyhow!("{error}"))?;
        Ok(Attempt::installed(what, Undo::Nothing))
    }

    async fn split(&self, rng: &mut StdRng) -> Result<Attempt> {
        let hot = self.route_keys(&(self.hot)());
        let Some(key) = hot.choose(rng) else { return Ok(Attempt::skipped("no keys are used")) };
        let map = self.client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let inside = |start: &[u8], end: Option<&bytes::Bytes>| {
            start < &key[..] && end.is_none_or(|end| &key[..] < end.as_ref())
        };
        let Some(route) = map.routes.iter().find(|route| inside(&route.start, route.end.as_ref())) else {
            return Ok(Attempt::skipped("a route begins there already"));
        };
        let route_id = drover_client::RouteId(route.route_id);
        let split = self.client.split_route(map.version, route_id, key.clone(), ACTOR).await;
        split.map_err(|error| anyhow!("{error}"))?;
        Ok(Attempt::installed(json!({"route": route.route_id, "key": drover_types::escape(key)}), Undo::Nothing))
    }
}

/// Returns a group's voters other than its leader.
pub(super) fn other_voters(group: &GroupInfo) -> Vec<u64> {
    group.replicas.iter().filter(|r| r.votes && r.node_id != group.leader).map(|r| r.node_id).collect()
}
