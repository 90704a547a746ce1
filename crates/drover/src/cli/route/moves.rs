//! Starts or plans the move of `drover route move` and `drover route split --to-group`.

use drover_client::{CatalogVersion, GroupId, JobId, MoveRequest, MoveWhat, Route, RouteId};

use super::{SPLIT_ATTEMPTS, is_version_conflict};
use crate::cli::interrupt::unless_interrupted;
use crate::cli::key_names::KeyNames;
use crate::cli::pace::Pace;
use crate::cli::{Exit, Global, Output, Settle, UsageError, job};

/// Options of a move.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct MoveArgs {
    #[command(flatten)]
    pace: Pace,
    /// Print the plan without creating a job; exit code 1 if the move would be refused
    #[arg(long)]
    dry_run: bool,
    /// Watch the job until it finishes or fails, with the exit codes of `drover job watch`
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

impl MoveArgs {
    pub fn is_empty(&self) -> bool {
        self.pace == Pace::default() && !self.dry_run && !self.wait
    }
}

/// The parameters of a move, except its range.
pub struct MoveParams {
    pub route: RouteId,
    pub expect_version: Option<CatalogVersion>,
    pub group: GroupId,
    pub options: MoveArgs,
}

/// Starts a move and optionally watches it, or prints its plan. `what` computes the range from the current routes.
pub async fn run(
    global: &Global,
    params: MoveParams,
    what: impl Fn(&[Route], KeyNames) -> Result<MoveWhat, UsageError>,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let printer = job::Printer::new(global, &client);
    let names = KeyNames::fetch(&client).await?;
    let mut retries = 1..SPLIT_ATTEMPTS;
    loop {
        let routes = client.routes().await?;
        if client.keyspace_id() != 0 && routes.routes.iter().all(|route| route.route_id != params.route.0) {
            let advice = format!("nothing was changed; run `drover route list --keyspace {}`", client.keyspace_name());
            return Err(UsageError(format!("route {} holds no keys of the keyspace; {advice}", params.route)).into());
        }
        let request = MoveRequest {
            expected: params.expect_version.unwrap_or(routes.version),
            route: params.route,
            what: what(&routes.routes, names)?,
            target: params.group,
            max_pause: params.options.pace.max_pause,
            max_bytes_per_second: params.options.pace.max_bytes_per_second(),
        };
        if params.options.dry_run {
            let plan = client.plan_move(&request, &global.actor()).await?;
            printer.plan(output, &plan)?;
            return Ok(if plan.refusal.is_none() { Exit::Done } else { Exit::No });
        }
        match unless_interrupted(client.start_move(&request, &global.actor())).await? {
            Err(error)
                if params.expect_version.is_none() && is_version_conflict(&error) && retries.next().is_some() => {}
            Err(error) => return Err(Settle::Check("job list".to_owned()).add_to(error)),
            Ok(started) => {
                let id = JobId(started.job_id);
                if params.options.wait {
                    return job::watch(&client, &printer, id, Some(started), output).await;
                }
                printer.job(output, started)?;
                if !global.json {
                    output.line(&format!("to follow it: drover job watch {id}"))?;
                }
                return Ok(Exit::Done);
            }
        }
    }
}
