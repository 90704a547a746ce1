//! Warns about moves that miss their maximum pause.

use drover_catalog::PLANNER_ACTOR;
use drover_wire::proto::v1::split_job::Phase;
use drover_wire::proto::v1::{SplitJob, SplitJobStatus};

/// A job that has waited this long since its last step is worth an operator's attention.
const WAITING_MS: u64 = 30_000;
/// How long a pause that was too long is reported.
const RECENT_MS: u64 = 3_600_000;
/// The longest pause that a job accepts.
const MAX_PAUSE_MS: u64 = 60_000;

/// `jobs` are the newest first.
pub fn warnings(jobs: &[SplitJobStatus], now_ms: u64) -> impl Iterator<Item = String> {
    let exceeded = jobs.iter().find_map(|status| exceeded(status.job.as_ref()?, now_ms));
    jobs.iter().filter_map(move |status| waiting(status, now_ms)).chain(exceeded)
}

fn waiting(status: &SplitJobStatus, now_ms: u64) -> Option<String> {
    let job = status.job.as_ref()?;
    let progress = status.progress.as_ref()?;
    let is_copied = job.phase() == Phase::Backfill && !job.paused && (job.linked || job.rows.is_some());
    let misses = progress.projected_pause_ms > job.max_pause_ms.into() && !progress.waits_for.is_empty();
    (is_copied && misses && now_ms.saturating_sub(job.changed_unix_ms) >= WAITING_MS).then(|| {
        let id = job.job_id;
        let why = &progress.waits_for;
        if u64::from(job.max_pause_ms) >= MAX_PAUSE_MS {
            return format!("job {id} cannot cut over and waits for {why}");
        }
        let later = if job.actor == PLANNER_ACTOR {
            ", and for later moves with `drover balance set max_pause DURATION`"
        } else {
            ""
        };
        format!(
            "job {id} cannot cut over and waits for {why}; allow a longer pause with \
             `drover job adjust {id} --max-pause DURATION`{later}"
        )
    })
}

/// No operator watches the planner's moves.
fn exceeded(job: &SplitJob, now_ms: u64) -> Option<String> {
    let id = job.job_id;
    let allowed_ms = u64::from(job.max_pause_ms);
    let ms = job.pauses.iter().map(|pause| pause.write_us / 1_000).max().filter(|ms| *ms > allowed_ms)?;
    (job.actor == PLANNER_ACTOR && now_ms.saturating_sub(job.changed_unix_ms) < RECENT_MS).then(|| {
        format!(
            "the planner's job {id} held writes for {ms} ms, above its maximum pause of {allowed_ms} ms; \
             run `drover job show {id}`"
        )
    })
}

#[cfg(test)]
mod tests {
    use drover_wire::proto::v1::{SplitJobPause, SplitJobProgress};

    use super::*;

    #[test]
    fn a_move_that_waits_for_its_pause_or_exceeded_it_is_reported() {
        // Columns: the actor, the projected and the actual pause, the time since the last step, and the warning's end.
        for (actor, projected_pause_ms, held_ms, now_ms, expected) in [
            ("ada", 1_700, 0, WAITING_MS - 1, ""),
            ("ada", 1_700, 0, WAITING_MS, "`drover job adjust 7 --max-pause DURATION`"),
            (PLANNER_ACTOR, 1_700, 0, WAITING_MS, "`drover balance set max_pause DURATION`"),
            (PLANNER_ACTOR, 900, 1_000, WAITING_MS, ""),
            (PLANNER_ACTOR, 900, 1_400, 0, "`drover job show 7`"),
            (PLANNER_ACTOR, 900, 1_400, RECENT_MS, ""),
        ] {
            let job = SplitJob {
                job_id: 7,
                phase: Phase::Backfill.into(),
                actor: actor.to_owned(),
                max_pause_ms: 1_000,
                rows: Some(1),
                pauses: vec![SplitJobPause { write_us: held_ms * 1_000, ..Default::default() }],
                ..Default::default()
            };
            let progress = SplitJobProgress { projected_pause_ms, waits_for: "a pause".into(), ..Default::default() };
            let jobs = [SplitJobStatus { job: Some(job), progress: Some(progress) }];
            let text: String = warnings(&jobs, now_ms).collect();
            assert!(text.ends_with(expected) && text.is_empty() == expected.is_empty(), "{expected:?}: {text}");
        }
    }
}
