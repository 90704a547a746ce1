//! Prints jobs and move plans.

use std::time::Duration;

use bytesize::ByteSize;
use drover_client::{Client, MovePlan, SplitJob, SplitJobProgress, SplitJobStatus, has_ended};
use serde_json::{Value, json};

use super::json;
use super::text::{
    details, excess_line, headline, is_past_cutover, is_paused, pause_line, phase_name, rate_limit, remark, seconds,
};
use crate::cli::compat::format_time;
use crate::cli::route::RouteKeys;
use crate::cli::{Global, Output};

pub struct Printer {
    pub(super) keys: RouteKeys,
    pub(super) json: bool,
}

impl Printer {
    pub fn new(global: &Global, client: &Client) -> Self {
        Self { keys: RouteKeys::new(global, client), json: global.json }
    }

    /// Prints a job without its progress.
    pub fn job(&self, output: &mut Output, job: SplitJob) -> std::io::Result<()> {
        self.status(output, &SplitJobStatus { job: Some(job), progress: None })
    }

    pub(super) fn list(&self, output: &mut Output, jobs: &[SplitJobStatus]) -> std::io::Result<()> {
        if self.json {
            let jobs: Vec<Value> = jobs.iter().map(|job| json::status(&self.keys, job)).collect();
            return output.json(&json!({ "jobs": jobs }));
        }
        let rows = jobs.iter().filter_map(|status| {
            let job = status.job.as_ref()?;
            let progress = status.progress.as_ref().filter(|progress| progress.bytes_total != 0);
            let copied = |progress: &SplitJobProgress| {
                format!("{} of {}", ByteSize(progress.bytes_copied), ByteSize(progress.bytes_total))
            };
            Some(vec![
                job.job_id.to_string(),
                format!("{}{}", phase_name(job.phase()), if is_paused(job) { " (paused)" } else { "" }),
                self.keys.format(&job.start),
                self.keys.format_end(job.end.as_deref()),
                job.source_group.to_string(),
                job.target_group.to_string(),
                if job.linked { "linked".to_owned() } else { progress.map_or_else(|| "-".to_owned(), copied) },
                format_time(job.created_unix_ms),
                job.actor.clone(),
                remark(status),
            ])
        });
        let head = ["job", "phase", "start", "end", "from group", "to group", "copied", "began", "actor", "remark"];
        output.table(&head, rows.collect())
    }

    pub(super) fn status(&self, output: &mut Output, status: &SplitJobStatus) -> std::io::Result<()> {
        if self.json {
            return output.json(&json::status(&self.keys, status));
        }
        let Some(job) = &status.job else { return Ok(()) };
        output.line(&headline(job))?;
        let start = self.keys.format(&job.start);
        let end = self.keys.format_end(job.end.as_deref());
        output.line(&format!("range [{start}, {end}) of route {}", job.from_route))?;
        let pause = job.max_pause_ms;
        let limit = rate_limit(job.max_bytes_per_second);
        output.line(&format!("maximum write pause {pause} ms, {limit}"))?;
        let began = format_time(job.created_unix_ms);
        let changed = format_time(job.changed_unix_ms);
        let took = Duration::from_millis(job.changed_unix_ms.saturating_sub(job.created_unix_ms));
        let actor = drover_types::escape_controls(&job.actor, &[]);
        output.line(&match has_ended(job.phase()) {
            true => {
                format!("began {began} by {actor}, ended {changed} after {}", humantime::format_duration(took))
            }
            false => format!("began {began} by {actor}, last changed {changed}"),
        })?;
        let epoch = job.epoch;
        let starts = job.starts;
        let fences = job.fences;
        output.line(&format!("epoch {epoch}, starts {starts}, fences {fences}"))?;
        if let Some(failure) = &job.failure {
            let at = format_time(failure.at_unix_ms);
            let phase = phase_name(failure.retry_phase());
            output.line(&format!("failed {at}: {}; a retry resumes at {phase}", failure.why))?;
        }
        if let Some(excess) = excess_line(job) {
            output.line(&excess)?;
        }
        for pause in &job.pauses {
            output.line(&pause_line(job, pause))?;
        }
        if job.linked {
            output.line("linked the range's files, so only the writes during the move are copied")?;
        }
        match (&status.progress, &job.copied) {
            (Some(progress), _) if !is_past_cutover(status) => {
                let copied = ByteSize(progress.bytes_copied);
                let total = ByteSize(progress.bytes_total);
                output.line(&format!("copied {copied} of {total}"))?;
            }
            (_, Some(copied)) => {
                output.line(&format!("copied {} in {}", ByteSize(copied.bytes), seconds(copied.ms)))?;
            }
            (_, None) => {}
        }
        let details = details(status);
        if details.is_empty() { Ok(()) } else { output.line(&details.join(", ")) }
    }

    /// Prints the result of a dry run.
    pub fn plan(&self, output: &mut Output, plan: &MovePlan) -> std::io::Result<()> {
        if self.json {
            return output.json(&json::plan(&self.keys, plan));
        }
        let start = self.keys.format(&plan.start);
        let end = self.keys.format_end(plan.end.as_deref());
        let source = if plan.source_group == 0 { "?".to_owned() } else { plan.source_group.to_string() };
        output.line(&format!("would move [{start}, {end}) from group {source} to group {}", plan.target_group))?;
        if let Some(bytes) = plan.row_bytes.or(plan.approximate_bytes) {
            // The count is absent if the keys are too many, or if the caller may not read them.
            let keys = plan.keys.map_or_else(|| "keys not counted".to_owned(), |keys| format!("{keys} keys"));
            let time = match (plan.likely_copy_ms, plan.copy_ms) {
                // Equal estimates mean that the rate limit, rather than the last move's speed, bounds the copy.
                (Some(likely), least) if least != Some(likely) => {
                    format!(", about {} to copy, as fast as the last move", seconds(likely))
                }
                (_, Some(least)) => format!(", at least {} to copy", seconds(least)),
                (_, None) => ", copy time unknown: no rate limit and no earlier move to estimate from".to_owned(),
            };
            output.line(&format!("about {}, {keys}{time}", ByteSize(bytes)))?;
        }
        for space in &plan.rooms {
            let node = space.node_id;
            let free = ByteSize(space.free_bytes);
            let reserve = ByteSize(space.reserve_bytes);
            match space.error.as_str() {
                "" if space.pending_bytes > 0 => {
                    let pending = ByteSize(space.pending_bytes);
                    let moves = format!("running moves will use {pending}");
                    output.line(&format!("node {node}: {free} free, {reserve} of it reserved, {moves}"))?;
                }
                "" => output.line(&format!("node {node}: {free} free, {reserve} of it reserved"))?,
                error => output.line(&format!("node {node}: not known, {error}"))?,
            }
        }
        match &plan.refusal {
            Some(refusal) => output.line(&format!("would be refused: {}: {}", refusal.reason, refusal.message)),
            None => output.line("would be accepted"),
        }
    }
}
