//! `drover route merge`: runs the steps of a merge to the end.

use std::time::Duration;

use bytesize::ByteSize;
use drover_client::{
    Client, Error, JobId, JobPhase, MergeMove, MergeOptions, MergePlan, MergeProgress, MoveRefusal, Reason, RouteId,
};
use serde_json::{Value, json};

use super::printer::Printer;
use crate::cli::pace::Pace;
use crate::cli::{Exit, Global, Output, Settle, change, job, notice, retry};

/// Delay before asking a group again to join the routes.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The route that keeps its id; see `route list`
    left: RouteId,
    /// The route that starts where LEFT ends
    right: RouteId,
    #[command(flatten)]
    pace: Pace,
    /// Print the steps without running them; exit code 1 if the merge would be refused
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let mut options = MergeOptions::default();
    options.max_pause = args.pace.max_pause;
    options.max_bytes_per_second = args.pace.max_bytes_per_second();
    match client.plan_merge(args.left, args.right, options).await {
        Ok(plan) if args.dry_run => Ok(print_plan(global, &args, &plan, output).map(|()| Exit::Done)?),
        Ok(plan) => {
            let ended = merge(global, &client, &plan, options, output).await;
            if !matches!(ended, Ok(Exit::Done)) {
                let has_pace = options.max_pause.is_some() || options.max_bytes_per_second.is_some();
                let lost = if has_pace { ", but --max-pause and --max-rate must be given again" } else { "" };
                notice(&format!(
                    "finished steps are kept{lost}; to continue: drover route merge {} {}",
                    args.left, args.right
                ));
            }
            ended
        }
        Err(error) if args.dry_run && is_refusal(&error) => {
            let reason = error.reason.to_string();
            let message = error.message;
            let text = format!("would be refused: {reason}: {message}");
            global.print(output, &text, json!({ "refusal": MoveRefusal { reason, message } }))?;
            Ok(Exit::No)
        }
        Err(error) => Err(error.into()),
    }
}

fn is_refusal(error: &Error) -> bool {
    matches!(error.reason, Reason::InvalidArgument | Reason::UnknownRoute | Reason::FailedPrecondition)
        && !error.is_denial()
}

async fn merge(
    global: &Global,
    client: &Client,
    plan: &MergePlan,
    options: MergeOptions,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let actor = global.actor();
    let mut waiting = String::new();
    let mut has_begun = false;
    loop {
        // Each step follows from the routes and jobs, so it is safe to repeat until an outage ends.
        let repeats = std::mem::replace(&mut has_begun, true);
        let pause =
            |error: &Error| (repeats && (retry::may_pass(error) || error.is_unknown())).then_some(JOIN_INTERVAL);
        let advance = retry::with_pauses(pause, async || client.advance_merge(plan, options, &actor).await);
        match change(Settle::Check("route list".to_owned()), advance).await? {
            MergeProgress::Moving(job) => {
                // Abandoning a job cancels the merge that runs then, but not one that starts during the job's cleanup.
                let was_abandoned = !repeats && job.phase() == JobPhase::Abandoning;
                let printer = job::Printer::new(global, client);
                let exit = job::watch(client, &printer, JobId(job.job_id), Some(*job), output).await?;
                if exit != Exit::Done && !(was_abandoned && exit == Exit::No) {
                    return Ok(exit);
                }
            }
            MergeProgress::Waiting(why) if why != waiting => {
                global.print(output, &format!("waiting: {why}"), json!({ "waiting": why }))?;
                output.flush()?;
                waiting = why;
            }
            MergeProgress::Merged(version, merged) => {
                Printer::new(global, client).list(output, version, &[merged])?;
                return Ok(Exit::Done);
            }
            _ => tokio::time::sleep(JOIN_INTERVAL).await,
        }
    }
}

fn print_plan(global: &Global, args: &Args, plan: &MergePlan, output: &mut Output) -> std::io::Result<()> {
    let job = (plan.job_id != 0).then_some(plan.job_id);
    if global.json {
        let hop = |hop: &MergeMove| {
            json!({
                "route": hop.route_id,
                "source_group": hop.source_group,
                "target_group": hop.target_group,
                "approximate_bytes": hop.approximate_bytes,
                "row_bytes": hop.row_bytes,
            })
        };
        let moves: Vec<Value> = plan.moves.iter().map(hop).collect();
        return output.json(&json!({ "job": job, "moves": moves, "refusal": null }));
    }
    if let Some(job) = job {
        output.line(&format!("would wait for job {job}, then move a route if their shards differ"))?;
    }
    for MergeMove { route_id, source_group, target_group, approximate_bytes, row_bytes } in &plan.moves {
        let size = ByteSize(row_bytes.unwrap_or(*approximate_bytes));
        output.line(&format!(
            "would move route {route_id} (about {size}) from group {source_group} to group {target_group}"
        ))?;
    }
    output.line(&format!("would merge route {} into route {}", args.right, args.left))
}
