//! Stalls requests, transactions and move drivers between two steps while the rest of the cluster continues.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, JobAction, JobId, NodeId, has_ended};
use drover_guards::{CrashPoint, HOLD_MESSAGE, JobMark, Moment, Place, TxnEntry};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::{ACTOR, other_voters};
use super::crash::{self, Scenario};
use super::jobs::assist_job;
use super::{Attempt, Fault, Nemesis, Outcome, Undo};

/// The pause points between a request's arrival and the store.
const REQUEST_POINTS: [Place; 4] =
    [Place::RequestRouted, Place::WriteTimestamped, Place::ReadAdmitted, Place::OracleProven];
/// Held along with a stalled transaction, so that its locks can expire.
const HEARTBEAT: CrashPoint = CrashPoint::Txn(TxnEntry::Heartbeat, Moment::Unsent);
/// Stall durations for requests and transactions, in milliseconds.
const SHORT_MS: [u64; 3] = [40, 250, 1_000];
/// Maximum stall durations for a driver: enough for its successor to finish the step or the whole move.
const LONG_MS: [u64; 3] = [200, 1_000, 5_000];
/// How long to wait for a move to reach a point or end, allowing for other faults.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the fault's points at which a task can pause without blocking its thread.
fn points(fault: Fault) -> Vec<CrashPoint> {
    match fault {
        Fault::LateRequest => REQUEST_POINTS.map(CrashPoint::At).to_vec(),
        Fault::LateTxn => {
            let is_selected = |point: &CrashPoint| match point {
                CrashPoint::Txn(entry, moment) => *entry != TxnEntry::Heartbeat && moment.is_on_the_coordinator(),
                _ => true,
            };
            crash::points(Fault::CrashTxn).into_iter().filter(is_selected).collect()
        }
        _ => {
            let is_selected = |point: &CrashPoint| match point {
                // This would block the request that starts the move.
                CrashPoint::Job(JobMark::Begin, _) => false,
                CrashPoint::Move(_, moment) | CrashPoint::Job(_, moment) => *moment != Moment::Committed,
                CrashPoint::At(_) | CrashPoint::Txn(..) => false,
            };
            let comes = |point: &CrashPoint| is_selected(point) && crash::scenario(*point) == Scenario::Forward;
            crash::points(Fault::CrashMove).into_iter().filter(comes).collect()
        }
    }
}

impl Nemesis {
    /// Briefly stalls one or all nodes at a random point, several times.
    pub(super) async fn stall_at_steps(
        &self,
        fault: Fault,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Attempt> {
        let all = self.allowed(points(fault))?;
        let mut stalls = Vec::new();
        let mut unreached = 0;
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
            let since: Vec<(u64, u64)> = nodes.iter().map(|node| (*node, self.cluster.log_len(*node))).collect();
            let time = Duration::from_millis(*SHORT_MS.choose(rng).expect("there are times"));
            nodes.iter().try_for_each(|node| self.cluster.hold_at(*node, &held))?;
            // Sometimes move leadership away and back before the stalled tasks resume.
            let led_by_others = rng.random_bool(0.5).then_some(self.lead_there_and_back(&nodes, rng));
            let meanwhile = async {
                match led_by_others {
                    Some(changes) => tokio::time::timeout(time, changes).await.is_ok_and(|changed| changed.is_ok()),
                    None => false,
                }
            };
            let (changed, ()) = tokio::join!(meanwhile, tokio::time::sleep(time));
            nodes.iter().try_for_each(|node| self.cluster.resume_at(*node, &held))?;
            let came: Vec<u64> = since
                .iter()
                .filter(|(node, since)| self.paused_at(*node, point, *since))
                .map(|(node, _)| *node)
                .collect();
            if came.is_empty() {
                unreached += 1;
            } else {
                let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                stalls.push(json!({"point": point.to_string(), "nodes": came, "ms": ms, "leaders": changed}));
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        let outcome = if stalls.is_empty() { Outcome::Skipped } else { Outcome::Installed };
        Ok(Attempt { outcome, what: json!({"stalled": stalls, "unreached": unreached}), undo: Undo::Nothing })
    }

    /// Transfers a group's leadership away from one of `nodes` and back.
    async fn lead_there_and_back(&self, nodes: &[u64], rng: &mut StdRng) -> Result<()> {
        let mut groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        groups.retain(|group| nodes.iter().any(|node| self.cluster.id(*node) == group.leader));
        let group = groups.choose(rng).ok_or_else(|| anyhow!("these nodes lead no group"))?;
        let others = other_voters(group);
        let other = others.choose(rng).ok_or_else(|| anyhow!("no other voter"))?;
        for to in [*other, group.leader] {
            let handed = self.client.transfer_leader(GroupId(group.group_id), NodeId(to)).await;
            handed.map_err(|error| anyhow!("{error}"))?;
        }
        Ok(())
    }

    /// Stalls a node at a move step and transfers its leaderships. The new leaders continue the move, so the stalled
    /// step arrives late.
    pub(super) async fn drive_late(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let point = *self.allowed(points(Fault::LateMove))?.choose(rng).expect("there are steps");
        let nodes = self.cluster.nodes();
        let since: Vec<(u64, u64)> = nodes.iter().map(|node| (*node, self.cluster.log_len(*node))).collect();
        nodes.iter().try_for_each(|node| self.cluster.hold_at(*node, &[point]))?;
        let resume_at = |who: &[u64]| who.iter().try_for_each(|node| self.cluster.resume_at(*node, &[point]));
        let id = match self.start_some_move(rng, None).await {
            Ok(id) => id,
            Err(error) => {
                resume_at(&nodes)?;
                return Err(error);
            }
        };
        let came = || since.iter().find(|(node, since)| self.paused_at(*node, point, *since)).map(|(node, _)| *node);
        self.follow(id, Instant::now() + WAIT_TIMEOUT, stop, || came().is_some()).await;
        let Some(late) = came() else {
            resume_at(&nodes)?;
            self.follow(id, Instant::now() + WAIT_TIMEOUT, stop, || false).await;
            let mut attempt = Attempt::skipped("the point was not reached in time");
            attempt.what["point"] = point.to_string().into();
            return Ok(attempt);
        };
        let others: Vec<u64> = nodes.into_iter().filter(|node| *node != late).collect();
        resume_at(&others)?;
        let handed = self.lead_elsewhere(late, rng).await;
        let time = Duration::from_millis(*LONG_MS.choose(rng).expect("there are times"));
        // Abandoning the job makes the stalled step belong to an old epoch.
        let abandoned = rng.random_ratio(1, 3) && self.client.change_job(id, JobAction::Abandon, ACTOR).await.is_ok();
        let ended_before = self.follow(id, Instant::now() + time, stop, || false).await;
        resume_at(&[late])?;
        let ended = self.follow(id, Instant::now() + WAIT_TIMEOUT, stop, || false).await;
        let what = json!({
            "job": id.0, "point": point.to_string(), "node": late, "handed_over": handed, "abandoned": abandoned,
            "ended_before": ended_before, "ended": ended,
        });
        Ok(Attempt::installed(what, Undo::Nothing))
    }

    /// Transfers all of a node's leaderships. Returns how many transfers succeeded.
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

    /// Polls a job until it ends, `until` passes or `enough` holds, and retries it if it fails. Returns whether it
    /// ended.
    pub(super) async fn follow(
        &self,
        id: JobId,
        until: Instant,
        stop: &CancellationToken,
        enough: impl Fn() -> bool,
    ) -> bool {
        let began = Instant::now();
        let mut last = None;
        while Instant::now() < until && !stop.is_cancelled() && !enough() {
            if let Some(job) = self.poll_job(id, &mut last).await {
                if has_ended(job.phase()) {
                    return true;
                }
                assist_job(&self.client, &job, began.elapsed()).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.note_unwatched(id);
        false
    }

    /// Whether the node's log shows a pause at `point` after offset `since`.
    pub(super) fn paused_at(&self, node: u64, point: CrashPoint, since: u64) -> bool {
        self.cluster.log_since(node, since).contains(&format!("{HOLD_MESSAGE}{point}\n"))
    }
}
