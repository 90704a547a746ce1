//! `drover job`: inspects and controls the jobs that move ranges between groups.
//!
//! A job is a record in the catalog, and the default group's leader drives it. These commands read the record or ask
//! for a change, which the catalog refuses if the job's phase does not allow it. Ending a watch never affects the job.

mod json;
mod printer;
#[cfg(test)]
mod tests;
mod text;
mod watch;

use std::time::Duration;

use bytesize::ByteSize;
use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use drover_client::{GroupId, JobAction, JobFilter, JobId, JobPhase};
use drover_wire::encode_phase;
pub use printer::Printer;
pub use watch::watch;

use super::notation::parse_duration;
use super::{Exit, Global, Output, Settle, change};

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

/// Accepts the names that [`text::phase_name`] prints.
fn phase_parser() -> impl TypedValueParser<Value = JobPhase> {
    let phases = drover_catalog::job::JobPhase::ALL;
    PossibleValuesParser::new(phases.map(|phase| phase.name())).map(move |name| {
        let phase = phases.into_iter().find(|phase| phase.name() == name);
        encode_phase(phase.expect("the parser accepts only these names"))
    })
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
