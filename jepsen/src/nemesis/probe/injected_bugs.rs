//! Questions to a cluster in which a node makes a mistake ([`InjectedBug`]): whoever is next has to refuse it.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{GroupId, JobAction, JobPhase, MoveRequest, RouteId, TxnId};
use drover_guards::{BUG_MESSAGE, INJECT, InjectedBug};
use drover_testkit::moves::route_of;
use drover_wire::proto::v1::txn_client::TxnClient;
use rand::Rng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::history::{ARRIVES, EXPIRES};
use super::moves::LONG_PAUSE;
use super::replicas::FLUSHED;
use super::requests::puts;
use super::{Armed, BANDS, COMES, Held, LOOK, SOON, Told, drivers, told};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::routes::hole;

/// Some nodes make a mistake wherever they can, until this is dropped.
struct Injection<'a> {
    nemesis: &'a Nemesis,
    bug: InjectedBug,
    /// With how much each had said before.
    nodes: Vec<(u64, u64)>,
    _armed: Vec<Armed<'a>>,
}

impl<'a> Injection<'a> {
    fn on(nemesis: &'a Nemesis, bug: InjectedBug, nodes: &[u64]) -> Result<Self> {
        let since = nodes.iter().map(|node| (*node, nemesis.cluster.has_said(*node))).collect();
        let armed = nodes.iter().map(|node| Armed::by(&nemesis.cluster, *node, format!("{INJECT}{bug}")));
        Ok(Self { nemesis, bug, nodes: since, _armed: armed.collect::<Result<_>>()? })
    }

    /// Waits until one of them has made it, and what follows from that has arrived.
    async fn comes(&self) -> Result<()> {
        self.nemesis.one_says(&self.nodes, &format!("{BUG_MESSAGE}{}\n", self.bug)).await?;
        tokio::time::sleep(ARRIVES * 2).await;
        Ok(())
    }
}

impl Nemesis {
    pub(super) async fn no_version(&self, rng: &mut StdRng) -> Told {
        let ((node, _), ground) = (self.two_nodes(rng)?, self.ground(rng).await?);
        let door = self.cluster.plain_client(node, SOON / 3).await?;
        let injection = Injection::on(self, InjectedBug::NoVersion, &[node])?;
        let written = door.put(ground.moves.clone(), "1").await;
        injection.comes().await?;
        Ok(written.is_ok().then(|| format!("{} was put by a request that names no map", ground.moves)))
    }

    /// The coordinator is lost behind its mistake. The record of the transaction is old enough to go, by a short `txn.max_age_ms`,
    /// before the time of its locks is over.
    pub(super) async fn earlier_attempt(&self, rng: &mut StdRng) -> Told {
        let name = rng.random::<u32>();
        let keys = BANDS.map(|band| Bytes::from(format!("{band}{name:08x}")));
        let primary = GroupId(route_of(&told(self.client.routes().await)?, &keys[0])?.group_id);
        let busy = [self.leads(primary).await?, self.leads(GroupId::DEFAULT).await?];
        let door = self.cluster.nodes().into_iter().find(|node| !busy.contains(node)).context("all nodes lead")?;
        let mut txns = TxnClient::connect(self.url(door)).await?;
        let unresolved = Held::at(self, "txn.resolve_committed.unsent", &[door])?;
        let injection = Injection::on(self, InjectedBug::EarlierAttempt, &[door])?;
        txns.commit(puts(TxnId(rng.random()), 2, self.now().await?, &keys)).await?;
        injection.comes().await?;
        self.cluster.kill(door)?;
        drop((injection, unresolved));
        tokio::time::sleep(EXPIRES / 2).await;
        let forgets = self.lead_anew(primary, &[door]).await;
        self.cluster.start_node(door)?;
        forgets?;
        tokio::time::sleep(ARRIVES * 2).await;
        let found = told(self.client.with_deadline(COMES).batch_get(keys.to_vec(), None).await)?.versions;
        let lost = keys.iter().zip(found).find(|(_, found)| found.is_none());
        Ok(lost.map(|(key, _)| format!("a transaction was committed, and its {key:?} is not there")))
    }

    /// A node that is told the routes by others.
    pub(super) async fn routes_cut(&self, bug: InjectedBug, rng: &mut StdRng) -> Told {
        let holders = drivers(&self.cluster);
        let node = self.cluster.nodes().into_iter().find(|node| !holders.contains(node));
        let node = node.context("it takes a node without the catalog")?;
        let injection = Injection::on(self, bug, &[node])?;
        if bug == InjectedBug::MapCut {
            self.cluster.kill(node)?;
            self.cluster.start_node(node)?;
        } else {
            let (key, map) = (self.ground(rng).await?.moves, told(self.client.routes().await)?);
            let route = RouteId(route_of(&map, key.as_bytes())?.route_id);
            told(self.client.split_route(map.version, route, key, ACTOR).await)?;
        }
        injection.comes().await?;
        // To know no map, or an old one, is right.
        let map = async { self.cluster.client(Some(node), SOON).await.ok()?.routes().await.ok() }.await;
        drop(injection);
        if let Some(key) = map.and_then(|map| hole(&map.routes)) {
            // It would not hear of a better one.
            self.cluster.kill(node)?;
            self.cluster.start_node(node)?;
            return Ok(Some(format!("node {node} goes by a map that does not give {key:?} to one group")));
        }
        self.cluster.wait_ready(COMES).await.map(|()| None)
    }

    /// Who owns what since when is for the logs to tell.
    pub(super) async fn grant_again(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        self.over(self.begin_move(&ground.asked).await?, stop).await?;
        let injection = Injection::on(self, InjectedBug::GrantAgain, &self.cluster.nodes())?;
        self.lead_anew(ground.asked.target, &[]).await?;
        injection.comes().await.map(|()| None)
    }

    /// It takes a log of which little is kept.
    pub(super) async fn purge_unflushed(&self, rng: &mut StdRng) -> Told {
        let (node, _) = self.two_nodes(rng)?;
        let injection = Injection::on(self, InjectedBug::PurgeUnflushed, &[node])?;
        injection.comes().await?;
        tokio::time::sleep(FLUSHED * 2).await;
        self.cluster.kill(node)?;
        drop(injection);
        let opens = self.opens_again(node).await?;
        Ok((!opens).then(|| format!("node {node} has purged entries that it needs to start again")))
    }

    /// A move comes to its end by itself, with what it moves, although who drives it has made a mistake.
    pub(super) async fn driven_wrongly(&self, bug: InjectedBug, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        told(self.client.put(ground.moves.clone(), "1").await)?;
        let injection = Injection::on(self, bug, &drivers(&self.cluster))?;
        let id = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..ground.asked }).await?;
        injection.comes().await?;
        drop(injection);
        let until = Instant::now() + COMES;
        let phase = loop {
            let phase = told(self.client.job(id).await)?.job.context("the job is not known")?.phase();
            if matches!(phase, JobPhase::Done | JobPhase::Failed) || Instant::now() > until {
                break phase;
            }
            tokio::time::sleep(LOOK).await;
        };
        if phase == JobPhase::Done {
            let is_lost = told(self.client.get(ground.moves.clone()).await)?.is_none();
            return Ok(is_lost.then(|| format!("{} was put, and is gone since job {id}", ground.moves)));
        }
        // What that does to the keys is for the workloads to find. It is refused where there is no way back.
        let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        let what = format!("job {id} is in {} since the mistake `{bug}`", phase.as_str_name());
        ensure!(self.is_alone, what);
        Ok(Some(what))
    }
}
