//! Probes that enable an [`InjectedBug`] on a node. The next component must reject its effect.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{GroupId, JobAction, JobPhase, MoveRequest, RouteId, TxnId};
use drover_guards::{BUG_MESSAGE, INJECT, InjectedBug};
use drover_testkit::moves::route_of;
use drover_wire::proto::v1::txn_client::TxnClient;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::history::{DELIVERY_TIME, EXPIRY_TIME};
use super::moves::LONG_PAUSE;
use super::replicas::FLUSH_TIME;
use super::requests::puts;
use super::{Armed, Held, POLL_INTERVAL, PREFIXES, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::routes::hole;

/// Enables a bug on some nodes until dropped.
struct Injection<'a> {
    nemesis: &'a Nemesis,
    bug: InjectedBug,
    /// The nodes and their initial log offsets.
    nodes: Vec<(u64, u64)>,
    _armed: Vec<Armed<'a>>,
}

impl<'a> Injection<'a> {
    fn on(nemesis: &'a Nemesis, bug: InjectedBug, nodes: &[u64]) -> Result<Self> {
        let since = nodes.iter().map(|node| (*node, nemesis.cluster.log_len(*node))).collect();
        let armed = nodes.iter().map(|node| Armed::by(&nemesis.cluster, *node, format!("{INJECT}{bug}")));
        Ok(Self { nemesis, bug, nodes: since, _armed: armed.collect::<Result<_>>()? })
    }

    /// Waits until a node triggers the bug and its effects have propagated.
    async fn reached(&self) -> Result<()> {
        self.nemesis.wait_for_log(&self.nodes, &format!("{BUG_MESSAGE}{}\n", self.bug)).await?;
        tokio::time::sleep(DELIVERY_TIME * 2).await;
        Ok(())
    }
}

impl Nemesis {
    pub(super) async fn no_version(&self, rng: &mut StdRng) -> ProbeResult {
        let (node, _) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let gateway = self.cluster.plain_client(node, REQUEST_TIMEOUT / 3).await?;
        let injection = Injection::on(self, InjectedBug::NoVersion, &[node])?;
        let written = gateway.put(fixture.moves.clone(), "1").await;
        injection.reached().await?;
        Ok(written.is_ok().then(|| format!("{} was put by a request without a catalog version", fixture.moves)))
    }

    /// Kills the coordinator after the bug. Needs a short `txn.max_age_ms`, so that the transaction record expires
    /// before the locks do.
    pub(super) async fn earlier_attempt(&self, rng: &mut StdRng) -> ProbeResult {
        let name = rng.random::<u32>();
        let keys = PREFIXES.map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
        let primary = GroupId(route_of(&required(self.client.routes().await)?, &keys[0])?.group_id);
        let busy = [self.leader_of(primary).await?, self.leader_of(GroupId::DEFAULT).await?];
        let gateway = self.cluster.nodes().into_iter().find(|node| !busy.contains(node)).context("all nodes lead")?;
        let mut txns = TxnClient::connect(self.url(gateway)).await?;
        let unresolved = Held::at(self, "txn.resolve_committed.unsent", &[gateway])?;
        let injection = Injection::on(self, InjectedBug::EarlierAttempt, &[gateway])?;
        txns.commit(puts(TxnId(rng.random()), 2, self.now().await?, &keys)).await?;
        injection.reached().await?;
        self.cluster.kill(gateway)?;
        drop((injection, unresolved));
        tokio::time::sleep(EXPIRY_TIME / 2).await;
        let forgets = self.change_leader(primary, &[gateway]).await;
        self.cluster.start_node(gateway)?;
        forgets?;
        tokio::time::sleep(DELIVERY_TIME * 2).await;
        let found = required(self.client.with_deadline(WAIT_TIMEOUT).batch_get(keys.to_vec(), None).await)?.versions;
        let lost = keys.iter().zip(found).find(|(_, found)| found.is_none());
        Ok(lost.map(|(key, _)| format!("{key:?} of a committed transaction is missing")))
    }

    /// Drops a route from an update on a node without a catalog replica.
    pub(super) async fn routes_cut(&self, bug: InjectedBug, rng: &mut StdRng) -> ProbeResult {
        let holders = drivers(&self.cluster);
        let node = self.cluster.nodes().into_iter().find(|node| !holders.contains(node));
        let node = node.context("needs a node without a catalog replica")?;
        let injection = Injection::on(self, bug, &[node])?;
        if bug == InjectedBug::MapCut {
            self.cluster.kill(node)?;
            self.cluster.start_node(node)?;
        } else {
            let key = self.fixture(rng).await?.moves;
            let map = required(self.client.routes().await)?;
            let route = RouteId(route_of(&map, key.as_bytes())?.route_id);
            required(self.client.split_route(map.version, route, key, ACTOR).await)?;
        }
        injection.reached().await?;
        // Having no map or a stale map is acceptable.
        let map = async { self.cluster.client(Some(node), REQUEST_TIMEOUT).await.ok()?.routes().await.ok() }.await;
        drop(injection);
        if let Some(key) = map.and_then(|map| hole(&map.routes)) {
            // The node would not fetch a correct map on its own.
            self.cluster.kill(node)?;
            self.cluster.start_node(node)?;
            return Ok(Some(format!("node {node} uses a map without exactly one owner for {key:?}")));
        }
        self.cluster.wait_ready(WAIT_TIMEOUT).await.map(|()| None)
    }

    /// Repeats a group's initial grant after a move. The ownership check detects any violation.
    pub(super) async fn grant_again(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        self.wait_for_job(self.begin_move(&fixture.move_request).await?, stop).await?;
        let injection = Injection::on(self, InjectedBug::GrantAgain, &self.cluster.nodes())?;
        self.change_leader(fixture.move_request.target, &[]).await?;
        injection.reached().await.map(|()| None)
    }

    /// Purges the log without a flush, then restarts the node. Needs short log retention.
    pub(super) async fn purge_unflushed(&self, rng: &mut StdRng) -> ProbeResult {
        let (node, _) = self.two_nodes(rng)?;
        let injection = Injection::on(self, InjectedBug::PurgeUnflushed, &[node])?;
        injection.reached().await?;
        tokio::time::sleep(FLUSH_TIME * 2).await;
        self.cluster.kill(node)?;
        drop(injection);
        let opens = self.reopens(node).await?;
        Ok((!opens).then(|| format!("node {node} purged entries that it needs to restart")))
    }

    /// A move must finish unaided and keep its data despite a bug in the driver.
    pub(super) async fn buggy_driver(&self, bug: InjectedBug, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        required(self.client.put(fixture.moves.clone(), "1").await)?;
        let injection = Injection::on(self, bug, &drivers(&self.cluster))?;
        let id = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..fixture.move_request }).await?;
        injection.reached().await?;
        drop(injection);
        let until = Instant::now() + WAIT_TIMEOUT;
        let phase = loop {
            let phase = required(self.client.job(id).await)?.job.context("job not found")?.phase();
            if matches!(phase, JobPhase::Done | JobPhase::Failed) || Instant::now() > until {
                break phase;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        if phase == JobPhase::Done {
            let is_lost = required(self.client.get(fixture.moves.clone()).await)?.is_none();
            return Ok(is_lost.then(|| format!("{} was lost by job {id}", fixture.moves)));
        }
        // The workloads detect any damage to keys. After the cutover, this request is rejected.
        let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        let what = format!("job {id} is stuck in {} after the injected bug `{bug}`", phase.as_str_name());
        ensure!(self.is_alone(), what);
        Ok(Some(what))
    }
}
