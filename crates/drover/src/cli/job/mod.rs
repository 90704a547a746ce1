//! `drover job`: inspects and controls the jobs that move ranges between groups.
//!
//! A job is a record in the catalog, and the default group's leader drives it. These commands read the record or ask
//! for a change, which the catalog refuses if the job's phase does not allow it. Ending a watch never affects the job.

mod watch;

use std::time::Duration;

use bytesize::ByteSize;
use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use drover_client::{
    Client, GroupId, JobAction, JobFilter, JobId, JobPhase, MovePlan, NodeRoom, SplitJob, SplitJobPause,
    SplitJobProgress, SplitJobStatus, has_ended,
};
use drover_report::json::{Progress, Refusal, extend, present};
use drover_wire::{decode_phase, encode_phase};
use serde_json::{Map, Value, json};
pub use watch::watch;

use super::Global;
use super::compat::format_time;
use super::exit::Exit;
use super::interrupt::change;
use super::notation::parse_duration;
use super::output::Output;
use super::route_keys::RouteKeys;
use super::settle::Settle;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List running jobs and retained finished jobs, newest first
    List(ListArgs),
    /// Show a job and its progress
    Show { job: JobId },
    /// Watch a job until it finishes or fails
    ///
    /// The exit code is 1 if it is abandoned, and 6 if it fails.
    Watch { job: JobId },
    /// Abandon a job; possible only before cutover
    Abandon { job: JobId },
    /// Retry a failed job
    Retry { job: JobId },
    /// Pause a job before its next step
    Pause { job: JobId },
    /// Resume a paused job
    Resume { job: JobId },
    /// Change a running job's maximum write pause or copy rate
    ///
    /// The change applies from the job's next step.
    Adjust {
        job: JobId,
        #[command(flatten)]
        to: AdjustArgs,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
pub struct AdjustArgs {
    /// Maximum write pause
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    max_pause: Option<Duration>,
    /// Maximum bytes copied per second; 0 for no limit
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::notation::parse_rate)]
    max_rate: Option<ByteSize>,
}

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only unfinished jobs
    #[arg(long, conflicts_with = "ended")]
    live: bool,
    /// Only jobs that are done or abandoned
    #[arg(long)]
    ended: bool,
    /// Only jobs in one of these phases
    #[arg(long, value_delimiter = ',', value_name = "PHASE,...", value_parser = phase_parser())]
    phase: Vec<JobPhase>,
    /// Only jobs that move a range from this group
    #[arg(long, value_name = "GROUP")]
    source: Option<GroupId>,
    /// Only jobs that move a range to this group
    #[arg(long, value_name = "GROUP")]
    target: Option<GroupId>,
    /// Maximum number of jobs to list
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Accepts the names that [`phase_name`] prints.
fn phase_parser() -> impl TypedValueParser<Value = JobPhase> {
    let phases = drover_catalog::job::JobPhase::ALL;
    PossibleValuesParser::new(phases.map(|phase| phase.name())).map(move |name| {
        let phase = phases.into_iter().find(|phase| phase.name() == name);
        encode_phase(phase.expect("the parser accepts only these names"))
    })
}

fn phase_name(phase: JobPhase) -> &'static str {
    decode_phase(phase.into()).map_or("?", |phase| phase.name())
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let printer = Printer::new(global, &client);
    let (job, action) = match command {
        Command::List(args) => {
            let filter = JobFilter {
                ended: (args.live || args.ended).then_some(args.ended),
                phases: args.phase,
                source: args.source,
                target: args.target,
                limit: args.limit,
            };
            printer.list(output, &client.jobs(&filter).await?)?;
            return Ok(Exit::Done);
        }
        Command::Show { job } => {
            printer.status(output, &client.job(job).await?)?;
            return Ok(Exit::Done);
        }
        Command::Watch { job } => return watch(&client, &printer, job, None, output).await,
        Command::Abandon { job } => (job, JobAction::Abandon),
        Command::Retry { job } => (job, JobAction::Retry),
        Command::Pause { job } => (job, JobAction::Pause),
        Command::Resume { job } => (job, JobAction::Resume),
        Command::Adjust { job, to: AdjustArgs { max_pause, max_rate } } => {
            (job, JobAction::Adjust { max_pause, max_bytes_per_second: max_rate.map(|rate| rate.as_u64()) })
        }
    };
    let check_advice = Settle::Check(format!("job show {job}"));
    printer.job(output, change(check_advice, client.change_job(job, action, &global.actor())).await?)?;
    Ok(Exit::Done)
}

/// Whether a job is waiting to be resumed. A finished job never is, even if its `paused` flag is set.
fn is_paused(job: &SplitJob) -> bool {
    job.paused && !has_ended(job.phase())
}

/// Summarizes a job's id, groups and phase.
fn headline(job: &SplitJob) -> String {
    let paused = if is_paused(job) { ", paused" } else { "" };
    let failure = match &job.failure {
        Some(failure) if job.phase() == JobPhase::Failed => format!(": {}", failure.why),
        Some(_) | None => String::new(),
    };
    let (source, target) = (job.source_group, job.target_group);
    let phase = phase_name(job.phase());
    format!("job {} from group {source} to group {target}: {phase}{paused}{failure}", job.job_id)
}

/// Describes a job's progress.
fn details(progress: &SplitJobProgress) -> Vec<String> {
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
fn remark(status: &SplitJobStatus) -> String {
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
fn line(status: &SplitJobStatus) -> String {
    let head = status.job.as_ref().map(headline).unwrap_or_default();
    let Some(progress) = &status.progress else { return head };
    let copied = (progress.bytes_total != 0 || progress.bytes_copied != 0)
        .then(|| format!("{} of {}", ByteSize(progress.bytes_copied), ByteSize(progress.bytes_total)));
    [head].into_iter().chain(copied).chain(details(progress)).collect::<Vec<_>>().join(", ")
}

/// Describes how long one fence paused writes and reads.
fn pause_line(job: &SplitJob, pause: &SplitJobPause) -> String {
    let ms = |us: u64| format!("{}.{} ms", us / 1_000, us % 1_000 / 100);
    let lifted = if is_lifted(job, pause) { ", then it was lifted" } else { "" };
    let (about, writes, reads) = (if pause.by_catalog { "about " } else { "" }, ms(pause.write_us), ms(pause.read_us));
    format!("fence {} held writes for {about}{writes}, reads for {about}{reads}{lifted}", pause.fence)
}

/// Reports the longest write pause if it exceeded the budget, which limits only the projection.
fn excess_line(job: &SplitJob) -> Option<String> {
    let (id, allowed) = (job.job_id, u64::from(job.max_pause_ms));
    let ms = job.pauses.iter().map(|pause| pause.write_us / 1_000).max().filter(|ms| *ms > allowed)?;
    Some(format!("job {id} held writes for {ms} ms, above its maximum pause of {allowed} ms"))
}

/// Whether a fence was lifted without a cutover. Only a job's last fence can lead to one.
fn is_lifted(job: &SplitJob, pause: &SplitJobPause) -> bool {
    job.handed_over_version == 0 || pause.fence < job.fences
}

fn seconds(ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(ms.div_ceil(1_000))).to_string()
}

fn rate(bytes_per_second: u64) -> String {
    if bytes_per_second == 0 { "no limit".to_owned() } else { format!("{}/s", ByteSize(bytes_per_second)) }
}

/// Prints jobs and move plans.
pub struct Printer {
    keys: RouteKeys,
    json: bool,
}

impl Printer {
    pub fn new(global: &Global, client: &Client) -> Self {
        Self { keys: RouteKeys::new(global, client), json: global.json }
    }

    fn json_job(&self, job: &SplitJob) -> Map<String, Value> {
        let mut object = self.keys.bounds_json(&job.start, job.end.as_deref());
        object.insert("job".to_owned(), job.job_id.into());
        object.insert("phase".to_owned(), phase_name(job.phase()).into());
        object.insert("paused".to_owned(), job.paused.into());
        let numbers = [
            ("epoch", job.epoch),
            ("from_route", job.from_route),
            ("source_group", job.source_group),
            ("target_group", job.target_group),
            ("shard", job.shard_id),
            ("max_pause_ms", job.max_pause_ms.into()),
            ("max_bytes_per_second", job.max_bytes_per_second),
            ("created_unix_ms", job.created_unix_ms),
            ("changed_unix_ms", job.changed_unix_ms),
            ("starts", job.starts.into()),
            ("fences", job.fences.into()),
        ];
        object.extend(numbers.map(|(name, number)| (name.to_owned(), number.into())));
        object.insert("actor".to_owned(), job.actor.clone().into());
        let known = [
            ("rows", job.rows),
            ("own_route", present(job.own_route)),
            ("handed_over_version", present(job.handed_over_version)),
        ];
        object.extend(known.into_iter().filter_map(|(name, number)| Some((name.to_owned(), number?.into()))));
        let pause = |pause: &SplitJobPause| {
            let SplitJobPause { fence, write_us, read_us, by_catalog } = *pause;
            let lifted = is_lifted(job, pause);
            json!({ "fence": fence, "write_us": write_us, "read_us": read_us, "by_catalog": by_catalog, "lifted": lifted })
        };
        object.insert("pauses".to_owned(), job.pauses.iter().map(pause).collect());
        if let Some(copied) = &job.copied {
            object.insert("copied".to_owned(), json!({ "bytes": copied.bytes, "ms": copied.ms }));
        }
        if let Some(failure) = &job.failure {
            let retry_phase = phase_name(failure.retry_phase());
            let failure = json!({ "why": failure.why, "at_unix_ms": failure.at_unix_ms, "retry_phase": retry_phase });
            object.insert("failure".to_owned(), failure);
        }
        object
    }

    fn json_status(&self, status: &SplitJobStatus) -> Value {
        let mut object = status.job.as_ref().map(|job| self.json_job(job)).unwrap_or_default();
        if let Some(progress) = &status.progress {
            let fields = json!({
                // Empty where the HTTP API has null.
                "waits_for": progress.waits_for,
                "tracked_left": progress.tracked_left,
                "write_pause_ms": progress.write_pause_ms,
                "read_pause_ms": progress.read_pause_ms,
            });
            object.insert("progress".to_owned(), extend(Progress::from(progress.clone()), fields));
        }
        Value::Object(object)
    }

    /// Prints a job without its progress.
    pub fn job(&self, output: &mut Output, job: SplitJob) -> std::io::Result<()> {
        self.status(output, &SplitJobStatus { job: Some(job), progress: None })
    }

    fn list(&self, output: &mut Output, jobs: &[SplitJobStatus]) -> std::io::Result<()> {
        if self.json {
            let jobs: Vec<Value> = jobs.iter().map(|job| self.json_status(job)).collect();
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
                progress.map_or_else(|| "-".to_owned(), copied),
                format_time(job.created_unix_ms),
                job.actor.clone(),
                remark(status),
            ])
        });
        let head = ["job", "phase", "start", "end", "from group", "to group", "copied", "began", "actor", "remark"];
        output.table(&head, rows.collect())
    }

    fn status(&self, output: &mut Output, status: &SplitJobStatus) -> std::io::Result<()> {
        if self.json {
            return output.json(&self.json_status(status));
        }
        let Some(job) = &status.job else { return Ok(()) };
        output.line(&headline(job))?;
        let (start, end) = (self.keys.format(&job.start), self.keys.format_end(job.end.as_deref()));
        output.line(&format!("range [{start}, {end}) of route {}", job.from_route))?;
        let (pause, limit) = (job.max_pause_ms, rate(job.max_bytes_per_second));
        output.line(&format!("maximum write pause {pause} ms, copied at {limit}"))?;
        let (began, changed) = (format_time(job.created_unix_ms), format_time(job.changed_unix_ms));
        let took = Duration::from_millis(job.changed_unix_ms.saturating_sub(job.created_unix_ms));
        let actor = drover_types::escape_controls(&job.actor, &[]);
        output.line(&match has_ended(job.phase()) {
            true => {
                format!("began {began} by {actor}, ended {changed} after {}", humantime::format_duration(took))
            }
            false => format!("began {began} by {actor}, last changed {changed}"),
        })?;
        let (epoch, starts, fences) = (job.epoch, job.starts, job.fences);
        output.line(&format!("epoch {epoch}, starts {starts}, fences {fences}"))?;
        if let Some(failure) = &job.failure {
            let (at, phase) = (format_time(failure.at_unix_ms), phase_name(failure.retry_phase()));
            output.line(&format!("failed {at}: {}; a retry resumes at {phase}", failure.why))?;
        }
        if let Some(excess) = excess_line(job) {
            output.line(&excess)?;
        }
        for pause in &job.pauses {
            output.line(&pause_line(job, pause))?;
        }
        match (&status.progress, &job.copied) {
            (Some(progress), _) => {
                let (copied, total) = (ByteSize(progress.bytes_copied), ByteSize(progress.bytes_total));
                output.line(&format!("copied {copied} of {total}"))?;
                output.line(&details(progress).join(", "))
            }
            (None, Some(copied)) => {
                output.line(&format!("copied {} in {}", ByteSize(copied.bytes), seconds(copied.ms)))
            }
            (None, None) => Ok(()),
        }
    }

    /// Prints the result of a dry run.
    pub fn plan(&self, output: &mut Output, plan: &MovePlan) -> std::io::Result<()> {
        if self.json {
            return output.json(&self.json_plan(plan));
        }
        let (start, end) = (self.keys.format(&plan.start), self.keys.format_end(plan.end.as_deref()));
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
            let (node, free, reserve) = (space.node_id, ByteSize(space.free_bytes), ByteSize(space.reserve_bytes));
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

    fn json_plan(&self, plan: &MovePlan) -> Value {
        let space = |space: &NodeRoom| {
            let error = (!space.error.is_empty()).then_some(&space.error);
            json!({ "node": space.node_id, "free_bytes": space.free_bytes, "reserve_bytes": space.reserve_bytes, "pending_bytes": space.pending_bytes, "error": error })
        };
        let fields = json!({
            "source_group": present(plan.source_group),
            "target_group": plan.target_group,
            "approximate_bytes": plan.approximate_bytes,
            "row_bytes": plan.row_bytes,
            "keys": plan.keys,
            "copy_ms": plan.copy_ms,
            "likely_copy_ms": plan.likely_copy_ms,
            "nodes": plan.rooms.iter().map(space).collect::<Value>(),
            "refusal": plan.refusal.clone().map(Refusal::from),
        });
        extend(self.keys.bounds_json(&plan.start, plan.end.as_deref()), fields)
    }
}

#[cfg(test)]
mod tests {
    use drover_client::{MoveRefusal, SplitJobCopyTime, SplitJobFailure};

    use super::super::output::tests::Captured;
    use super::*;

    fn job() -> SplitJob {
        SplitJob {
            job_id: 7,
            epoch: 2,
            phase: JobPhase::Backfill.into(),
            start: "m\0".into(),
            from_route: 4,
            source_group: 2,
            target_group: 3,
            max_pause_ms: 100,
            actor: "ada".to_owned(),
            created_unix_ms: 1_000,
            changed_unix_ms: 2_000,
            starts: 1,
            ..SplitJob::default()
        }
    }

    fn progress() -> SplitJobProgress {
        SplitJobProgress {
            job_id: 7,
            waits_for: "a lock on k".to_owned(),
            bytes_copied: 10 << 20,
            bytes_total: 40 << 20,
            bytes_per_second: 5 << 20,
            tracked_left: 120,
            projected_pause_ms: 40,
            eta_ms: Some(6_200),
            ..SplitJobProgress::default()
        }
    }

    fn printed(print: impl FnOnce(&mut Output) -> std::io::Result<()>) -> String {
        let captured = Captured::default();
        let mut output = Output::to(captured.clone());
        print(&mut output).unwrap();
        output.flush().unwrap();
        captured.text()
    }

    const TEXT: Printer = Printer { keys: RouteKeys::PLAIN, json: false };
    const JSON: Printer = Printer { keys: RouteKeys::PLAIN, json: true };

    #[test]
    fn the_status_line_includes_all_known_progress() {
        let status = SplitJobStatus { job: Some(job()), progress: Some(progress()) };
        assert_eq!(
            line(&status),
            "job 7 from group 2 to group 3: backfill, 10.0 MiB of 40.0 MiB, 30.0 MiB left, 5.0 MiB/s, 120 rows behind, \
             projected pause 40 ms, ETA 7s, waits for a lock on k"
        );
        let failure = SplitJobFailure { why: "no disk".to_owned(), ..SplitJobFailure::default() };
        let failed = SplitJob { phase: JobPhase::Failed.into(), paused: true, failure: Some(failure), ..job() };
        let status = SplitJobStatus { job: Some(failed), progress: None };
        assert_eq!(line(&status), "job 7 from group 2 to group 3: failed, paused: no disk");
        let abandoned = SplitJob { phase: JobPhase::Abandoned.into(), paused: true, ..job() };
        assert_eq!(headline(&abandoned), "job 7 from group 2 to group 3: abandoned");
        let waits = SplitJobProgress { waits_for: "its turn".to_owned(), ..SplitJobProgress::default() };
        let status = SplitJobStatus { job: Some(job()), progress: Some(waits) };
        assert_eq!(line(&status), "job 7 from group 2 to group 3: backfill, waits for its turn");
    }

    #[test]
    fn fence_pauses_are_shown_and_lifted_fences_are_marked() {
        let pause = |fence, write_us, read_us| SplitJobPause { fence, write_us, read_us, by_catalog: fence == 1 };
        let done = SplitJob {
            phase: JobPhase::Done.into(),
            fences: 2,
            handed_over_version: 9,
            pauses: vec![pause(1, 1_000_499, 0), pause(2, 41_550, 9_049)],
            ..job()
        };
        let text = printed(|output| TEXT.job(output, done.clone()));
        let lines = "held writes for 1000 ms, above its maximum pause of 100 ms\n\
                     fence 1 held writes for about 1000.4 ms, reads for about 0.0 ms, then it was lifted\n\
                     fence 2 held writes for 41.5 ms, reads for 9.0 ms\n";
        assert!(text.ends_with(lines), "{text}");
        let json: Value = serde_json::from_str(&printed(|output| JSON.job(output, done))).unwrap();
        let second = json!({ "fence": 2, "write_us": 41_550, "read_us": 9_049, "by_catalog": false, "lifted": false });
        assert_eq!((&json["pauses"][1], &json["pauses"][0]["lifted"]), (&second, &true.into()));
        assert!(!printed(|output| TEXT.job(output, job())).contains("held writes"), "no pause was recorded");
    }

    #[test]
    fn copy_time_is_shown_when_there_is_no_live_progress() {
        let copied = Some(SplitJobCopyTime { bytes: 1 << 30, ms: 40_200 });
        let done = SplitJob { phase: JobPhase::Done.into(), copied, ..job() };
        let text = printed(|output| TEXT.job(output, done.clone()));
        assert!(text.ends_with("\ncopied 1.0 GiB in 41s\n"), "{text}");
        let live = SplitJobStatus { job: Some(done.clone()), progress: Some(progress()) };
        let text = printed(|output| TEXT.status(output, &live));
        assert_eq!(text.matches("copied ").count(), 2, "the rate limit and the progress: {text}");
        let json: Value = serde_json::from_str(&printed(|output| JSON.job(output, done))).unwrap();
        assert_eq!(json["copied"], json!({ "bytes": 1 << 30, "ms": 40_200 }));
    }

    #[test]
    fn jobs_are_listed_as_text_and_json() {
        let jobs = [SplitJobStatus { job: Some(job()), progress: Some(progress()) }];
        let text = printed(|output| TEXT.list(output, &jobs));
        assert!(text.contains("backfill") && text.contains("10.0 MiB of 40.0 MiB") && text.contains("ada"), "{text}");
        let json: Value = serde_json::from_str(&printed(|output| JSON.list(output, &jobs))).unwrap();
        let listed = &json["jobs"][0];
        assert_eq!((&listed["job"], &listed["phase"], listed.get("end")), (&7.into(), &"backfill".into(), None));
        assert_eq!(
            (&listed["progress"]["tracked_left"], &listed["progress"]["read_pause_ms"]),
            (&120.into(), &Value::Null)
        );
    }

    #[test]
    fn the_list_shows_truncated_failure_and_wait_reasons() {
        let failure = SplitJobFailure { why: "ü".repeat(61), ..SplitJobFailure::default() };
        let shortened = format!("{}…", "ü".repeat(60));
        let waits = Some(progress());
        // A retried job no longer shows its earlier failure.
        let table = [
            (JobPhase::Failed, waits.clone(), &*shortened),
            (JobPhase::Abandoned, None, &*shortened),
            (JobPhase::Backfill, waits, "waits for a lock on k"),
            (JobPhase::Backfill, Some(SplitJobProgress::default()), "-"),
            (JobPhase::Done, None, "-"),
        ];
        for (phase, progress, expect) in table {
            let job = SplitJob { phase: phase.into(), failure: Some(failure.clone()), ..job() };
            let status = SplitJobStatus { job: Some(job), progress };
            let text = printed(|output| TEXT.list(output, std::slice::from_ref(&status)));
            assert!(text.ends_with(&format!("  {expect}\n")), "{phase:?}: {text}");
        }
    }

    #[test]
    fn a_plan_shows_the_refusal_reason() {
        let plan = MovePlan {
            refusal: Some(MoveRefusal {
                reason: "UNKNOWN_GROUP".to_owned(),
                message: "there is no group 9".to_owned(),
            }),
            start: "a".into(),
            source_group: 2,
            target_group: 9,
            approximate_bytes: Some(1 << 20),
            copy_ms: Some(20),
            rooms: vec![NodeRoom { node_id: 1, error: "no answer".to_owned(), ..NodeRoom::default() }],
            ..MovePlan::default()
        };
        let text = printed(|output| TEXT.plan(output, &plan));
        assert_eq!(
            text,
            "would move [a, -) from group 2 to group 9\nabout 1.0 MiB, keys not counted, at least 1s to copy\n\
             node 1: not known, no answer\nwould be refused: UNKNOWN_GROUP: there is no group 9\n"
        );
        let json: Value = serde_json::from_str(&printed(|output| JSON.plan(output, &plan))).unwrap();
        assert_eq!((&json["refusal"]["reason"], &json["keys"]), (&"UNKNOWN_GROUP".into(), &Value::Null));
    }

    #[test]
    fn a_plan_shows_the_likely_or_minimum_copy_time() {
        // Likely time, minimum time, expected text.
        let table = [
            (Some(40_200), Some(20_000), ", about 41s to copy, as fast as the last move"),
            (Some(40_200), None, ", about 41s to copy, as fast as the last move"),
            (Some(20_000), Some(20_000), ", at least 20s to copy"),
            (None, Some(20_000), ", at least 20s to copy"),
            (None, None, ", copy time unknown: no rate limit and no earlier move to estimate from"),
        ];
        for (likely_copy_ms, copy_ms, expect) in table {
            let sized =
                MovePlan { approximate_bytes: Some(1), row_bytes: Some(1 << 30), keys: Some(5), ..MovePlan::default() };
            let plan = MovePlan { likely_copy_ms, copy_ms, ..sized };
            let text = printed(|output| TEXT.plan(output, &plan));
            assert_eq!(text.lines().nth(1), Some(&*format!("about 1.0 GiB, 5 keys{expect}")));
            let json: Value = serde_json::from_str(&printed(|output| JSON.plan(output, &plan))).unwrap();
            assert_eq!((&json["likely_copy_ms"], &json["copy_ms"]), (&likely_copy_ms.into(), &copy_ms.into()));
        }
    }
}
