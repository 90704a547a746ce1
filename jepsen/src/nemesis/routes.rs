//! Makes coordinators use stale routes.

use std::time::Duration;

use anyhow::{Result, anyhow};
use drover_client::GroupId;
use drover_guards::{CrashPoint, Place};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::cluster::State;

/// The point at which a node receives route updates.
pub(super) const ROUTE_UPDATE: &[CrashPoint] = &[CrashPoint::At(Place::RoutesHeard)];
/// Timeout for listing a node's routes.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(2);

impl Nemesis {
    /// Withholds route updates from a node while a range moves. Sometimes the range moves back, so that the stale map
    /// names the right group although another has accepted writes since. Then checks that the node's map is stale.
    pub(super) async fn keep_routes_stale(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let runs = |node: &u64| self.cluster.state(*node) == State::Running;
        let nodes: Vec<u64> = self.cluster.nodes().into_iter().filter(runs).collect();
        // Clients of `stale` use nodes without a catalog replica, if there are any.
        let holders = self.cluster.replicas(GroupId::DEFAULT.0);
        let without: Vec<u64> = nodes.iter().copied().filter(|node| !holders.contains(node)).collect();
        let Some(node) = without.choose(rng).or_else(|| nodes.choose(rng)).copied() else {
            return Ok(Attempt::skipped("no node is running"));
        };
        let others: Vec<u64> = nodes.into_iter().filter(|other| *other != node).collect();
        let Some(other) = others.choose(rng).copied() else {
            return Ok(Attempt::skipped("fewer than two nodes are running"));
        };
        // An unpinned client could get its routes from the stale node.
        let others = self.cluster.client(Some(other), ROUTES_TIMEOUT).await?;
        let Some(request) = self.find_move(rng).await? else {
            return Ok(Attempt::skipped("no range to move"));
        };
        self.cluster.hold_at(node, ROUTE_UPDATE)?;
        let moved = self.one_move(Fault::Move, request.clone(), rng, stop).await;
        let source = moved.as_ref().ok().and_then(|moved| moved.what["source"].as_u64());
        let back = match source.filter(|_| rng.random_bool(0.5) && !stop.is_cancelled()) {
            Some(source) => Some(match self.rebuild_move(&others, request, GroupId(source)).await {
                Ok(request) => self.one_move(Fault::Move, request, rng, stop).await,
                Err(error) => Err(error),
            }),
            None => None,
        };
        let versions = async {
            let itself = self.cluster.client(Some(node), ROUTES_TIMEOUT).await?;
            let known = itself.routes().await.map_err(|error| anyhow!("{error}"))?.version;
            let newest = others.routes().await.map_err(|error| anyhow!("{error}"))?.version;
            anyhow::Ok((known, newest))
        };
        let (outcome, what) = match versions.await {
            Ok((known, newest)) => {
                let outcome = if known < newest { Outcome::Installed } else { Outcome::Skipped };
                (outcome, json!({"node": node, "knows": known.0, "newest": newest.0}))
            }
            Err(error) => (Outcome::Unclear, json!({"node": node, "why": format!("{error:#}")})),
        };
        // Always resume route updates.
        let mut attempt = Attempt { outcome, what, undo: Undo::LetGo(node, ROUTE_UPDATE) };
        for (name, moved) in [("move", Some(moved)), ("back", back)] {
            match moved {
                Some(Ok(moved)) => attempt.what[name] = moved.what,
                Some(Err(error)) => attempt.what[name] = format!("{error:#}").into(),
                None => {}
            }
        }
        Ok(attempt)
    }
}
