//! Requests, transactions and drivers of moves that stand still between two steps, and go on when others have gone on.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, JobAction, JobId, NodeId, has_ended};
use drover_guards::{CrashPoint, HOLD_MESSAGE, JobMark, Moment, Place, TxnEntry};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::{ACTOR, other_voters};
use super::crash::{self, Course};
use super::jobs::push_on;
use super::{Broken, Fault, Mend, Nemesis, Outcome};

/// Where requests stand still: any step between its arrival and the store.
const OF_REQUESTS: [Place; 4] =
    [Place::RequestRouted, Place::WriteTimestamped, Place::ReadAdmitted, Place::OracleProven];
/// Nobody keeps the locks of a transaction alive that stands still.
const HEARTBEAT: CrashPoint = CrashPoint::Txn(TxnEntry::Heartbeat, Moment::Unsent);
/// For how long requests and transactions stand still, in milliseconds.
const SHORT_MS: [u64; 3] = [40, 250, 1_000];
/// For how long a driver does, at most: until another one is past that step, or past the whole move.
const LONG_MS: [u64; 3] = [200, 1_000, 5_000];
/// How long a move may take to come to a step, or to its end, beside other faults.
const COMES: Duration = Duration::from_secs(15);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

/// Steps at which somebody can wait without keeping the thread, of what a nemesis lets stand still.
fn points(fault: Fault) -> Vec<CrashPoint> {
    match fault {
        Fault::LateRequest => OF_REQUESTS.map(CrashPoint::At).to_vec(),
        Fault::LateTxn => {
            let is_meant = |point: &CrashPoint| match point {
                CrashPoint::Txn(entry, moment) => *entry != TxnEntry::Heartbeat && moment.is_on_the_coordinator(),
                _ => true,
            };
            crash::points(Fault::CrashTxn).into_iter().filter(is_meant).collect()
        }
        _ => {
            let is_meant = |point: &CrashPoint| match point {
                // Who asks for a move would wait for it.
                CrashPoint::Job(JobMark::Begin, _) => false,
                CrashPoint::Move(_, moment) | CrashPoint::Job(_, moment) => *moment != Moment::Committed,
                CrashPoint::At(_) | CrashPoint::Txn(..) => false,
            };
            let comes = |point: &CrashPoint| is_meant(point) && crash::course(*point) == Course::Forward;
            crash::points(Fault::CrashMove).into_iter().filter(comes).collect()
        }
    }
}

impl Nemesis {
    /// Lets whoever comes to a step on some nodes stand still for a moment, a few times, each time at another step.
    pub(super) async fn stand_still_at_steps(
        &self,
        fault: Fault,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Broken> {
        let all = self.allowed(points(fault))?;
        let (mut stood, mut nobody) = (Vec::new(), 0);
        for _ in 0..rng.random_range(3..=6) {
            if stop.is_cancelled() {
                break;
            }
            let point = *all.choose(rng).expect("there are steps");
            let mut held = vec![point];
            held.extend((fault == Fault::LateTxn).then_some(HEARTBEAT));
            let mut nodes = self.cluster.nodes();
            if rng.random_bool(0.5) {
                nodes = vec![*nodes.choose(rng).expect("there are nodes")];
            }
            let since: Vec<(u64, u64)> = nodes.iter().map(|node| (*node, self.cluster.has_said(*node))).collect();
            let time = Duration::from_millis(*SHORT_MS.choose(rng).expect("there are times"));
            nodes.iter().try_for_each(|node| self.cluster.hold_at(*node, &held))?;
            // A group may have had two leaders when they go on, the second of them on the same node.
            let led_by_others = rng.random_bool(0.5).then_some(self.lead_there_and_back(&nodes, rng));
            let meanwhile = async {
                match led_by_others {
                    Some(changes) => tokio::time::timeout(time, changes).await.is_ok_and(|changed| changed.is_ok()),
                    None => false,
                }
            };
            let (changed, ()) = tokio::join!(meanwhile, tokio::time::sleep(time));
            nodes.iter().try_for_each(|node| self.cluster.let_go(*node, &held))?;
            let came: Vec<u64> = since
                .iter()
                .filter(|(node, since)| self.stood_at(*node, point, *since))
                .map(|(node, _)| *node)
                .collect();
            if came.is_empty() {
                nobody += 1;
            } else {
                let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                stood.push(json!({"point": point.to_string(), "nodes": came, "ms": ms, "leaders": changed}));
            }
            tokio::time::sleep(LOOK * 5).await;
        }
        let outcome = if stood.is_empty() { Outcome::Skipped } else { Outcome::Installed };
        Ok(Broken { outcome, what: json!({"stood": stood, "nobody_came": nobody}), mend: Mend::Nothing })
    }

    /// Has another node lead a group that one of these leads, and then the same one again.
    async fn lead_there_and_back(&self, nodes: &[u64], rng: &mut StdRng) -> Result<()> {
        let mut groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        groups.retain(|group| nodes.iter().any(|node| self.cluster.id(*node) == group.leader));
        let group = groups.choose(rng).ok_or_else(|| anyhow!("they lead nothing"))?;
        let others = other_voters(group);
        let other = others.choose(rng).ok_or_else(|| anyhow!("nobody else votes"))?;
        for to in [*other, group.leader] {
            let handed = self.client.transfer_leader(GroupId(group.group_id), NodeId(to)).await;
            handed.map_err(|error| anyhow!("{error}"))?;
        }
        Ok(())
    }

    /// Lets who comes to a step of a move stand still there, and others lead whatever he leads: they go on with the move, and his step
    /// comes late.
    pub(super) async fn drive_late(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Broken> {
        let point = *self.allowed(points(Fault::LateMove))?.choose(rng).expect("there are steps");
        let nodes = self.cluster.nodes();
        let since: Vec<(u64, u64)> = nodes.iter().map(|node| (*node, self.cluster.has_said(*node))).collect();
        nodes.iter().try_for_each(|node| self.cluster.hold_at(*node, &[point]))?;
        let let_go = |who: &[u64]| who.iter().try_for_each(|node| self.cluster.let_go(*node, &[point]));
        let id = match self.start_some_move(rng, None).await {
            Ok(id) => id,
            Err(error) => {
                let_go(&nodes)?;
                return Err(error);
            }
        };
        let came = || since.iter().find(|(node, since)| self.stood_at(*node, point, *since)).map(|(node, _)| *node);
        self.follow(id, Instant::now() + COMES, stop, || came().is_some()).await;
        let Some(late) = came() else {
            let_go(&nodes)?;
            self.follow(id, Instant::now() + COMES, stop, || false).await;
            let mut broken = Broken::skipped("nobody came there in time");
            broken.what["point"] = point.to_string().into();
            return Ok(broken);
        };
        let others: Vec<u64> = nodes.into_iter().filter(|node| *node != late).collect();
        let_go(&others)?;
        let handed = self.lead_elsewhere(late, rng).await;
        let time = Duration::from_millis(*LONG_MS.choose(rng).expect("there are times"));
        // Then the step is one of a course that is over.
        let called_off = rng.random_ratio(1, 3) && self.client.change_job(id, JobAction::Abandon, ACTOR).await.is_ok();
        let ended_before = self.follow(id, Instant::now() + time, stop, || false).await;
        let_go(&[late])?;
        let ended = self.follow(id, Instant::now() + COMES, stop, || false).await;
        let what = json!({
            "job": id.0, "point": point.to_string(), "node": late, "handed_over": handed, "called_off": called_off,
            "ended_before": ended_before, "ended": ended,
        });
        Ok(Broken::installed(what, Mend::Nothing))
    }

    /// Has others lead the groups that a node leads; how many do.
    async fn lead_elsewhere(&self, node: u64, rng: &mut StdRng) -> usize {
        let Ok(groups) = self.client.groups().await else { return 0 };
        let id = self.cluster.id(node);
        let mut handed = 0;
        for group in groups.iter().filter(|group| group.leader == id) {
            let others = other_voters(group);
            let Some(to) = others.choose(rng) else { continue };
            let handing = self.client.transfer_leader(GroupId(group.group_id), NodeId(*to));
            handed += usize::from(handing.await.is_ok());
        }
        handed
    }

    /// Watches a job until it has ended, `until`, or as long as `enough` does not hold. A job that fails is tried again. Whether it has
    /// ended.
    pub(super) async fn follow(
        &self,
        id: JobId,
        until: Instant,
        stop: &CancellationToken,
        enough: impl Fn() -> bool,
    ) -> bool {
        let (began, mut last) = (Instant::now(), None);
        while Instant::now() < until && !stop.is_cancelled() && !enough() {
            if let Some(job) = self.look_at(id, &mut last).await {
                if has_ended(job.phase()) {
                    return true;
                }
                push_on(&self.client, &job, began.elapsed()).await;
            }
            tokio::time::sleep(LOOK).await;
        }
        self.note_unwatched(id);
        false
    }

    /// Whether somebody has come to wait at a point on a node, by what it said behind so many bytes.
    pub(super) fn stood_at(&self, node: u64, point: CrashPoint, since: u64) -> bool {
        self.cluster.said_since(node, since).contains(&format!("{HOLD_MESSAGE}{point}\n"))
    }
}
