//! Compares the replicas of the groups that this node leads, one span at a time (design record 0045).
//!
//! Each group stores its own progress, so the next leader resumes a pass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{Coordinator, Dispatcher};
use drover_front::op;
use drover_fsm::Command;
use drover_planner::comparison::Round;
use drover_raftgroup::Group;
use drover_types::{NodeId, WallClock};
use drover_wire::proto::storage::v1::Comparison;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::millis;
use crate::status::leads_majority;

/// The most spans that a node starts in one interval, for each core. With two cores and a day, that is one in 1.7 s.
const SPANS_PER_CORE: u32 = 25_000;
/// More cores do not make the disk faster.
const MAX_CORES: usize = 32;
const SPAN_TIMEOUT: Duration = Duration::from_secs(30);
/// A voter that has been silent for longer counts as down.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// Compares each group once per `interval`, if that is not zero.
pub async fn run(interval: Duration, coordinator: Arc<Coordinator>, wall: Arc<dyn WallClock>) {
    let dispatcher = coordinator.dispatcher();
    let started = Instant::now();
    let cores = std::thread::available_parallelism().ok().filter(|_| !drover_seams::is_simulated());
    let per_span = interval / (SPANS_PER_CORE * cores.map_or(1, |cores| cores.get().min(MAX_CORES) as u32));
    // A pass that ended without a voter is due at once, as is a span that timed out. Both wait, as a first pass does.
    let mut rests_until = BTreeMap::new();
    let delay = interval / 24;
    while !interval.is_zero() {
        let mut pause = (interval / 4).clamp(Duration::from_millis(50), Duration::from_secs(10));
        rests_until.retain(|_, until| *until > Instant::now());
        for id in Vec::from_iter(dispatcher.directory().replicas().into_iter().map(|(id, _)| id)) {
            let Some(group) = dispatcher.directory().running(id).filter(|group| leads_majority(group)) else {
                continue;
            };
            let before = group.fsm().comparison();
            let now_ms = wall.now().unix_ms();
            let began = Instant::now();
            let is_due = match before == Comparison::default() {
                true => started.elapsed() >= delay,
                false => before.disputed_in.is_some() || now_ms.abs_diff(before.compared_ms) >= millis(interval),
            };
            if is_due
                && !rests_until.contains_key(&id)
                && let Ok(leadership) = group.require_leader()
            {
                let deadline = began + interval.clamp(MAX_SILENCE, SPAN_TIMEOUT);
                match leadership
                    .wait_for(deadline, Box::pin(compare(dispatcher, group, before, now_ms, deadline)))
                    .await
                {
                    Ok(Some(after)) if after.disputed_in.is_some() || after.majority_index != 0 => {}
                    Ok(Some(after)) if !after.cursor.is_empty() => pause = Duration::ZERO,
                    Ok(None) if Instant::now() < deadline => tracing::debug!(group = %id, "a span was not compared"),
                    _ => _ = rests_until.insert(id, Instant::now() + delay),
                }
                sleep(per_span.max(began.elapsed()).min(interval)).await;
            }
        }
        sleep(pause).await;
    }
}

/// Compares the next span and records the verdict, unless it is inconclusive.
async fn compare(
    dispatcher: &Dispatcher,
    group: Arc<Group>,
    before: Comparison,
    now_ms: u64,
    deadline: Instant,
) -> Option<Comparison> {
    let leadership = group.require_leader().ok()?;
    let mut round = collect(dispatcher, &group, &before, deadline).await?;
    let suspects = round.suspects();
    if !suspects.is_empty() {
        // A fault in one read must not cost a replica.
        round = collect(dispatcher, &group, &before, deadline).await.filter(|again| again.suspects() == suspects)?;
    }
    let after = round.verdict(before, now_ms);
    let command = Command::RecordComparison(after.clone()).encode(leadership.term).ok()?;
    group.propose_control(&leadership, command, deadline).await.ok().map(|_| after)
}

/// Makes the replicas hash the next span. Returns `None` if a voter that is up gives no digest, or the voters change.
async fn collect(dispatcher: &Dispatcher, group: &Group, before: &Comparison, deadline: Instant) -> Option<Round> {
    let membership = || group.raft().metrics().borrow_watched().membership_config.clone();
    let stored = membership();
    let mut round = Round::default();
    let [voters] = &stored.membership().get_joint_config()[..] else { return None };
    round.membership = stored.log_id().as_ref()?.index;
    round.voters = voters.len();
    round.index = group.take_digest(&Command::DigestSpan(before.cursor.clone()), deadline).await.ok()?;
    round.next = group.fsm().span_digest(round.index).await?.1;
    for node in voters {
        let op = op::group::digest(round.index);
        // A leader has no silence for itself, nor for a follower that has never responded.
        let silence = group.follower_silence().get(&NodeId(*node)).copied();
        if silence.map_or(dispatcher.node().0 == *node, |silence| silence <= MAX_SILENCE) {
            let reply = dispatcher.send_to(NodeId(*node), group.id(), op, deadline).await.ok()?;
            round.digests.insert(*node, reply.digest);
        }
    }
    // A new leader may have read `before` ahead of applying its predecessor's last verdict.
    (membership().log_id() == stored.log_id() && group.fsm().comparison() == *before).then_some(round)
}
