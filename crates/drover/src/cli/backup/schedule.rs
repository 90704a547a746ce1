//! `drover backup schedule`: does what is due until a signal arrives, or until it cannot succeed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_backup::{Access, Cluster, Due, Error, Failures, Recipients, Repository, Runner, Schedule};

use super::args::ScheduleArgs;
use super::job::{Unit, with_bar};
use super::{classify, close, report, status};
use crate::cli::interrupt::until_signal;
use crate::cli::{Global, Output, UsageError, format_error, notice};

/// The longest wait before the next poll or retry.
const MAX_WAIT: Duration = Duration::from_secs(60);

struct Scheduler<'a> {
    global: &'a Global,
    args: ScheduleArgs,
    schedule: Schedule,
    recipients: Recipients,
    repository: Repository,
    cluster: Arc<dyn Cluster>,
}

pub async fn run(global: &Global, args: ScheduleArgs, output: &mut Output) -> anyhow::Result<()> {
    if args.full_every < args.every {
        return Err(UsageError("--full-every must not be shorter than --every".to_owned()).into());
    }
    let schedule = Schedule::new(args.range.interval(global.notation())?, args.every, args.full_every);
    let schedule = schedule.keyspace(global.keyspace.clone());
    let recipients = args.recipients.load()?;
    let (repository, cluster) = args.repository.connect(global, Access::Create).await?;
    let scheduler = Scheduler { global, args, schedule, recipients, repository, cluster };
    until_signal(scheduler.repeat(output)).await?.transpose()?;
    notice("stopped; the same command continues the schedule, and resumes an unfinished backup");
    close(scheduler.repository).await;
    Ok(())
}

impl Scheduler<'_> {
    async fn repeat(&self, output: &mut Output) -> anyhow::Result<()> {
        let mut failures = Failures::default();
        let pause = (self.args.every / 2).min(MAX_WAIT);
        loop {
            let runner = self.args.speed.runner(&self.repository, &self.cluster).encrypt_to(self.recipients.clone());
            let runner = runner.with_tokens(self.args.take.with_tokens).every(self.args.every);
            let started = Instant::now();
            let wait = match self.step(&runner, &mut failures, output).await.map_err(anyhow::Error::downcast::<Error>) {
                Ok(wait) => wait,
                Err(Ok(error)) => {
                    let status = runner.progress().status();
                    let cost = started.elapsed() + pause;
                    if !failures.record(&error, &status, cost, self.args.retry_for) {
                        return Err(
                            classify(error).context("the schedule has stopped; remove the cause and start it again")
                        );
                    }
                    notice(&format!("error: {}; trying again in {pause:?}", format_error(&classify(error))));
                    pause
                }
                // As text, because a broken pipe would count as success.
                Err(Err(error)) => {
                    anyhow::bail!("the schedule has stopped, because it cannot write its output: {error}")
                }
            };
            tokio::time::sleep(wait.min(MAX_WAIT)).await;
        }
    }

    /// Takes the backup that is due, if any, and returns how long to wait. Only the output fails with another type
    /// than [`Error`].
    async fn step(&self, runner: &Runner, failures: &mut Failures, output: &mut Output) -> anyhow::Result<Duration> {
        let progress = runner.progress();
        let attempt = match runner.due(&self.schedule).await? {
            Due::Wait(wait) => {
                failures.clear();
                return Ok(wait);
            }
            Due::Resume(id) => with_bar(progress, Unit::Spans, runner.resume(&id, self.schedule.hold())).await,
            Due::Create(options) => with_bar(progress, Unit::Spans, runner.create(&options)).await,
        };
        let warn = |why| notice(&format!("warning: {why}; taking a full backup"));
        let created = match attempt {
            Ok(created) => created,
            Err(error) => with_bar(progress, Unit::Spans, runner.start_over(&self.schedule, error, warn)).await?,
        };
        // A prune that fails is no reason to stop taking backups.
        failures.clear();
        status::announce(runner, &created, &self.args.take, Some(self.args.every)).await;
        report::created(self.global, &created, output)?;
        output.flush()?;
        if let Some(age) = self.args.keep_for {
            let pruned = runner.prune_before(&created.backup.job, age).await?;
            if !pruned.retired.is_empty() || !pruned.deleted.is_empty() {
                report::pruned(self.global, &pruned, false, output)?;
                output.flush()?;
            }
        }
        Ok(Duration::ZERO)
    }
}
