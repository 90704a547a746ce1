//! Describes a job and its progress in words.

use std::time::Duration;

use bytesize::ByteSize;
use drover_client::{JobPhase, SplitJob, SplitJobPause, SplitJobProgress, SplitJobStatus, has_ended};
use drover_wire::decode_phase;

pub fn phase_name(phase: JobPhase) -> &'static str {
    decode_phase(phase.into()).map_or("?", |phase| phase.name())
}

/// Whether a job is waiting to be resumed. A finished job never is, even if its `paused` flag is set.
pub fn is_paused(job: &SplitJob) -> bool {
    job.paused && !has_ended(job.phase())
}

/// Summarizes a job's id, groups and phase.
pub fn headline(job: &SplitJob) -> String {
    let paused = if is_paused(job) { ", paused" } else { "" };
    let linked = if job.linked { ", files linked" } else { "" };
    let failure = match &job.failure {
        Some(failure) if job.phase() == JobPhase::Failed => format!(": {}", failure.why),
        Some(_) | None => String::new(),
    };
    let source = job.source_group;
    let target = job.target_group;
    let phase = phase_name(job.phase());
    format!("job {} from group {source} to group {target}: {phase}{linked}{paused}{failure}", job.job_id)
}

/// Whether the target serves the range already. The job's last figures about its copy then no longer apply.
pub fn is_past_cutover(status: &SplitJobStatus) -> bool {
    status.job.as_ref().is_some_and(|job| matches!(job.phase(), JobPhase::Cleanup | JobPhase::Done))
}

/// Describes what remains of a copy.
fn copy_details(progress: &SplitJobProgress) -> Vec<String> {
    let mut parts = Vec::new();
    // All three are zero before the copy starts. An empty range has only a projected pause.
    if progress.bytes_total != 0 || progress.bytes_copied != 0 || progress.projected_pause_ms != 0 {
        let left = progress.bytes_total.saturating_sub(progress.bytes_copied);
        parts.push(format!("{} left", ByteSize(left)));
        // The rate is zero until enough has been copied to estimate it.
        let rate = Some(progress.bytes_per_second).filter(|rate| *rate > 0);
        parts.extend(rate.map(|rate| format!("{}/s", ByteSize(rate))));
        parts.push(format!("{} rows behind", progress.tracked_left));
        parts.push(format!("projected pause {} ms", progress.projected_pause_ms));
    }
    parts.extend(progress.eta_ms.map(|ms| format!("ETA {}", seconds(ms))));
    parts
}

/// Describes a job's progress.
pub fn details(status: &SplitJobStatus) -> Vec<String> {
    let Some(progress) = &status.progress else { return Vec::new() };
    let mut parts = if is_past_cutover(status) { Vec::new() } else { copy_details(progress) };
    parts.extend(progress.write_pause_ms.map(|ms| format!("writes were held for {ms} ms")));
    parts.extend(progress.read_pause_ms.map(|ms| format!("reads were held for {ms} ms")));
    if !progress.waits_for.is_empty() {
        parts.push(format!("waits for {}", progress.waits_for));
    }
    parts
}

/// Characters of a remark to show before truncating it.
const MAX_REMARK_CHARS: usize = 60;

/// The remark column: why a job failed or what it is waiting for, truncated to fit.
pub fn remark(status: &SplitJobStatus) -> String {
    let job = status.job.as_ref();
    let failed = job.filter(|job| matches!(job.phase(), JobPhase::Failed | JobPhase::Abandoned));
    let why = failed.and_then(|job| job.failure.as_ref()).map(|failure| failure.why.clone());
    let waits_for = status.progress.as_ref().map(|progress| &progress.waits_for).filter(|text| !text.is_empty());
    let waits = waits_for.map(|waits_for| format!("waits for {waits_for}"));
    let text = why.or(waits).unwrap_or_else(|| "-".to_owned());
    match text.char_indices().nth(MAX_REMARK_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Formats a job and its progress on one line.
pub fn line(status: &SplitJobStatus) -> String {
    let head = status.job.as_ref().map(headline).unwrap_or_default();
    let Some(progress) = &status.progress else { return head };
    let copied = (!is_past_cutover(status) && (progress.bytes_total != 0 || progress.bytes_copied != 0))
        .then(|| format!("{} of {}", ByteSize(progress.bytes_copied), ByteSize(progress.bytes_total)));
    [head].into_iter().chain(copied).chain(details(status)).collect::<Vec<_>>().join(", ")
}

/// Describes how long one fence paused writes and reads.
pub fn pause_line(job: &SplitJob, pause: &SplitJobPause) -> String {
    let ms = |us: u64| format!("{}.{} ms", us / 1_000, us % 1_000 / 100);
    let lifted = if is_lifted(job, pause) { ", then it was lifted" } else { "" };
    let about = if pause.by_catalog { "about " } else { "" };
    let writes = ms(pause.write_us);
    let reads = ms(pause.read_us);
    format!("fence {} held writes for {about}{writes}, reads for {about}{reads}{lifted}", pause.fence)
}

/// Reports the longest write pause if it exceeded the budget. That can happen, because the budget limits only the
/// projected pause.
pub fn excess_line(job: &SplitJob) -> Option<String> {
    let id = job.job_id;
    let allowed = u64::from(job.max_pause_ms);
    let ms = job.pauses.iter().map(|pause| pause.write_us / 1_000).max().filter(|ms| *ms > allowed)?;
    Some(format!("job {id} held writes for {ms} ms, above its maximum pause of {allowed} ms"))
}

/// Whether a fence was lifted without a cutover. Only a job's last fence can lead to one.
pub fn is_lifted(job: &SplitJob, pause: &SplitJobPause) -> bool {
    job.handed_over_version == 0 || pause.fence < job.fences
}

pub fn seconds(ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(ms.div_ceil(1_000))).to_string()
}

pub fn rate_limit(bytes_per_second: u64) -> String {
    match bytes_per_second {
        0 => "no rate limit".to_owned(),
        limit => format!("rate limit {}/s", ByteSize(limit)),
    }
}
