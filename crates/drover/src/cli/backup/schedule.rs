//! `drover backup schedule`: does what is due until a signal arrives.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use drover_backup::{Access, Cluster, CreateOptions, Created, Due, Error, Repository, Retention, Runner, Schedule};

use super::args::ScheduleArgs;
use super::job::{Unit, with_bar};
use super::{classify, close, report};
use crate::cli::exit::UsageError;
use crate::cli::interrupt::Signals;
use crate::cli::output::Output;
use crate::cli::{Global, format_error, notice};

/// The longest wait before the next poll or retry.
const MAX_WAIT: Duration = Duration::from_secs(60);

struct Scheduler<'a> {
    global: &'a Global,
    args: ScheduleArgs,
    schedule: Schedule,
    repository: Repository,
    cluster: Arc<dyn Cluster>,
}

pub async fn run(global: &Global, args: ScheduleArgs, output: &mut Output) -> anyhow::Result<()> {
    if args.full_every < args.every {
        return Err(UsageError("--full-every must not be shorter than --every".to_owned()).into());
    }
    let schedule = Schedule::new(args.range.interval(global.notation())?, args.every, args.full_every);
    let schedule = schedule.keyspace(global.keyspace.clone());
    let (repository, cluster) = args.repository.connect(global, Access::Create).await?;
    let scheduler = Scheduler { global, args, schedule, repository, cluster };
    let (in_flight, mut signals) = Signals::listen()?;
    in_flight.set();
    let ended = signals.run_cancellable(scheduler.repeat(output)).await;
    in_flight.clear();
    ended.transpose()?;
    notice("stopped; the same command continues the schedule, and resumes an unfinished backup");
    close(scheduler.repository).await;
    Ok(())
}

impl Scheduler<'_> {
    async fn repeat(&self, output: &mut Output) -> anyhow::Result<()> {
        // A failure of the first step is usually a wrong setup, which no retry fixes.
        let mut wait = self.step(output).await?;
        loop {
            tokio::time::sleep(wait.min(MAX_WAIT)).await;
            wait = match self.step(output).await {
                Ok(wait) => wait,
                Err(error) if error.is::<io::Error>() => return Err(error),
                Err(error) => {
                    let wait = (self.args.every / 2).min(MAX_WAIT);
                    notice(&format!("error: {}; trying again in {wait:?}", format_error(&error)));
                    wait
                }
            };
        }
    }

    /// Takes the backup that is due, if any, and returns how long to wait.
    async fn step(&self, output: &mut Output) -> anyhow::Result<Duration> {
        let runner = self.args.speed.runner(&self.repository, &self.cluster);
        let created = match runner.due(&self.schedule).await.map_err(classify)? {
            Due::Wait(wait) => return Ok(wait),
            Due::Resume(id) => with_bar(runner.progress(), Unit::Spans, runner.resume(&id, self.schedule.hold())).await,
            Due::Create(options) => with_bar(runner.progress(), Unit::Spans, create(&runner, options)).await,
        };
        let created = created.map_err(classify)?;
        report::created(self.global, &created, output)?;
        output.flush()?;
        if let Some(age) = self.args.keep_for {
            let job = &created.backup.job;
            let retention = Retention::For { age, now_unix_ms: job.at.physical().unix_ms() };
            let pruned = self.repository.prune(&retention, Some(job)).await.map_err(classify)?;
            if !pruned.retired.is_empty() || !pruned.deleted.is_empty() {
                report::pruned(self.global, &pruned, false, output)?;
                output.flush()?;
            }
        }
        Ok(Duration::ZERO)
    }
}

/// Takes a full backup if the chain cannot continue.
async fn create(runner: &Runner, options: CreateOptions) -> Result<Created, Error> {
    let why = match runner.create(&options).await {
        Err(Error::BrokenChain(damage)) => damage.to_string(),
        Err(Error::KeyspacesChanged(why)) => why,
        created => return created,
    };
    notice(&format!("warning: {why}; taking a full backup"));
    runner.create(&CreateOptions { incremental: false, ..options }).await
}
