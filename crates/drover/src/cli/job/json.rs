//! Jobs and move plans as `--json` prints them.

use drover_client::{MovePlan, NodeRoom, SplitJob, SplitJobPause, SplitJobStatus};
use drover_report::json::{self, Progress, extend, present, without, without_nulls};
use serde_json::{Value, json};

use super::text::{is_lifted, phase_name};
use crate::cli::route::RouteKeys;

pub fn status(keys: &RouteKeys, status: &SplitJobStatus) -> Value {
    let mut object = status.job.as_ref().map_or_else(|| json!({}), |found| job(keys, found));
    if let Some(progress) = &status.progress {
        let fields = json!({
            // An empty string if the job waits for nothing. The HTTP API has null instead.
            "waits_for": progress.waits_for,
            "tracked_left": progress.tracked_left,
            "write_pause_ms": progress.write_pause_ms,
            "read_pause_ms": progress.read_pause_ms,
        });
        object["progress"] = extend(Progress::from(progress.clone()), fields);
    }
    object
}

fn job(keys: &RouteKeys, job: &SplitJob) -> Value {
    let pause = |pause: &SplitJobPause| {
        let SplitJobPause { fence, write_us, read_us, by_catalog } = *pause;
        let lifted = is_lifted(job, pause);
        json!({ "fence": fence, "write_us": write_us, "read_us": read_us, "by_catalog": by_catalog, "lifted": lifted })
    };
    let failure = job.failure.as_ref().map(|failure| {
        json!({ "why": failure.why, "at_unix_ms": failure.at_unix_ms, "retry_phase": phase_name(failure.retry_phase()) })
    });
    let fields = json!({
        "job": job.job_id,
        "phase": phase_name(job.phase()),
        "paused": job.paused,
        "epoch": job.epoch,
        "from_route": job.from_route,
        "source_group": job.source_group,
        "target_group": job.target_group,
        "shard": job.shard_id,
        "max_pause_ms": job.max_pause_ms,
        "max_bytes_per_second": job.max_bytes_per_second,
        "created_unix_ms": job.created_unix_ms,
        "changed_unix_ms": job.changed_unix_ms,
        "starts": job.starts,
        "fences": job.fences,
        "actor": job.actor,
        "linked": job.linked,
        "rows": job.rows,
        "own_route": present(job.own_route),
        "handed_over_version": present(job.handed_over_version),
        "pauses": job.pauses.iter().map(pause).collect::<Value>(),
        "copied": job.copied.map(|copied| json!({ "bytes": copied.bytes, "ms": copied.ms })),
        "failure": failure,
    });
    extend(keys.bounds_json(&job.start, job.end.as_deref()), without_nulls(fields))
}

pub fn plan(keys: &RouteKeys, plan: &MovePlan) -> Value {
    let space = |space: &NodeRoom| {
        json!({
            "node": space.node_id,
            "free_bytes": space.free_bytes,
            "reserve_bytes": space.reserve_bytes,
            "pending_bytes": space.pending_bytes,
            "error": present(space.error.as_str()),
        })
    };
    let shared = without(json::MovePlan::from(plan), &["target_nodes"]);
    let fields = json!({ "target_group": plan.target_group, "nodes": plan.rooms.iter().map(space).collect::<Value>() });
    extend(keys.bounds_json(&plan.start, plan.end.as_deref()), extend(shared, fields))
}
