//! Reverts the objects of a served keyspace. The nodes take each step, and keep no record of it.

use std::time::{Duration, Instant};

use drover_client::{Client, Error, Hold, HoldKeeper, Interval, Reason, Timestamp};
use drover_types::protocols::Protocol;
use drover_wire::proto::v1::RevertOutcome::{Kept, Lost, Newer, Unchanged};
use drover_wire::proto::v1::{RevertObjectsRequest, RevertObjectsResponse};
use indicatif::ProgressBar;

use super::outcomes::{self, Outcomes};
use super::plan::Plan;
use super::{Args, NO_HOLD, PREVIEW_LEASE, Times, ask, headline, hold_name, release_hold, resumable, summary};
use crate::cli::backup::moment;
use crate::cli::{Exit, Global, Output, UsageError, notice, retry};

/// One step may copy a large collection.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a step is repeated after its first failure.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

struct Job<'a> {
    global: &'a Global,
    args: Args,
    client: Client,
    plan: Plan,
    databases: Vec<Plan>,
    /// Also the revert's id.
    began: Timestamp,
}

/// The result of one pass over all objects.
#[derive(Default)]
struct Pass {
    outcomes: Outcomes,
    /// Copies a skipped object, preferably a newer one.
    copy: Option<Plan>,
    is_until_collected: bool,
}

pub async fn run(
    global: &Global,
    args: Args,
    client: Client,
    protocol: &'static Protocol,
    names: Interval,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let keyspace = client.keyspace_name().to_owned();
    let now = client.now().await?;
    let [to, until] = [args.to, args.until].map(|moment| moment.map_or(now, |moment| moment.resolve(now)));
    let began = args.resume.unwrap_or(now);
    let usage = |why: String| Err(UsageError(format!("{why}; nothing was changed")).into());
    if let Some(id) = args.undo {
        return usage(format!(
            "a served keyspace has no record for --undo; its objects' earlier state is at --to {id}"
        ));
    } else if args.all_databases && protocol.databases == 1 {
        return usage(format!("{} has only one database, so leave out --all-databases", protocol.name));
    } else if args.from_keyspace.as_ref() == Some(&keyspace) {
        return usage("--from-keyspace names the keyspace to revert, so leave it out".to_owned());
    } else if let later = to.max(until).max(began)
        && later > now
    {
        let message =
            format!("{} is in the future: the cluster's time is {}; nothing was changed", moment(later), moment(now));
        return Err(Error::definite(Reason::FailedPrecondition, message).into());
    }
    let plan = Plan {
        protocol,
        keyspace,
        from_keyspace: args.from_keyspace.clone(),
        all_databases: args.all_databases,
        names,
        item: args.item.clone(),
        rename: args.rename.as_ref().map(|name| global.notation().parse_key(name)).transpose()?,
        to,
        until,
        // Only --until tells the mistake from what clients have written since.
        missing_only: args.missing_only || args.until.is_none(),
    };
    let mut job = Job { databases: plan.databases(&client).await?, global, args, client, plan, began };

    let keeper = job.take_hold().await?;
    let Some(end) = job.confirm(output).await.transpose() else { return job.write(keeper, output).await };
    if keeper.is_some() && job.args.resume.is_none() {
        release_hold(global, &job.client, began).await;
    }
    end
}

impl Job<'_> {
    /// Holds the earliest of the revert's times that can still be held. An etcd keyspace may keep older history itself.
    async fn take_hold(&mut self) -> anyhow::Result<Option<HoldKeeper>> {
        let name = hold_name(self.began);
        let Plan { to, until, .. } = &self.plan;
        let lease = if self.args.resume.is_none() { PREVIEW_LEASE } else { self.args.hold };
        // A new hold could start later than the first run's, and would replace it.
        if self.args.resume.is_some() {
            match self.client.renew_hold(&name, lease).await {
                Ok(Some(Hold { keyspaces, .. })) if keyspaces.is_empty() || keyspaces.contains(&self.plan.keyspace) => {
                    // A database that it lacks is newer than the revert.
                    self.databases.retain(|plan| keyspaces.is_empty() || keyspaces.contains(&plan.keyspace));
                    return Ok(Some(self.client.keep_hold(&name, lease)));
                }
                Err(error) if !error.is_permission_denied() => return Err(error.for_read().into()),
                _ => {}
            }
        }
        let keyspaces = self.databases.iter().flat_map(|plan| [Some(&plan.keyspace), plan.from_keyspace.as_ref()]);
        let keyspaces = Vec::from_iter(keyspaces.flatten().map(String::as_str));
        for at in [Some(*to.min(until)), Some(*to.max(until)), Some(self.began), None] {
            match self.client.set_hold_in(&keyspaces, &name, at, lease, &self.global.actor()).await {
                Ok(hold) => {
                    if hold.at > *to && self.plan.protocol.has_revisions() {
                        notice("warning: --to is too old for a hold, so a compaction may end the revert");
                    }
                    return Ok(Some(self.client.keep_hold(&name, lease)));
                }
                Err(error) if error.reason == Reason::SnapshotTooOld && at.is_some() => {}
                Err(error) if error.is_permission_denied() => break,
                Err(error) => return Err(error.for_read().into()),
            }
        }
        notice(NO_HOLD);
        Ok(None)
    }

    /// Returns an exit code if nothing is to be written.
    async fn confirm(&self, output: &mut Output) -> anyhow::Result<Option<Exit>> {
        let Args { dry_run, list, yes, .. } = self.args;
        let mut preview = self.pass(true, list && dry_run, output).await?;
        if preview.is_until_collected {
            notice(
                "warning: the history does not reach back to --until, so deletions since then cannot be seen; an object \
                 that a client has deleted on purpose may return",
            );
        }
        if dry_run || preview.outcomes.written() == 0 {
            if list && !dry_run {
                preview = self.pass(true, true, output).await?;
            }
            self.report(&preview, output)?;
            return Ok(Some(Exit::Done));
        }
        let lines = self.lines(&preview, true).into_iter().chain(self.kept_notice(&preview));
        if yes { Ok(None) } else { ask(lines.collect()).await }
    }

    async fn write(&self, keeper: Option<HoldKeeper>, output: &mut Output) -> anyhow::Result<Exit> {
        let Self { global, args, client, plan, began, .. } = self;
        let keeper = keeper.map(|_| client.keep_hold(&hold_name(*began), args.hold));
        let again = plan.command(global, &format!("{} --resume {began}", args.hold_flag()));
        let pass = resumable(global, &again, "objects", self.pass(false, args.list, output)).await?;
        // Skipped objects can be copied for as long as the hold lasts.
        if keeper.map(drop).is_some()
            && let Err(error) = client.raise_hold(&hold_name(*began), plan.to.min(plan.until), args.hold).await
        {
            notice(&format!("warning: the hold {} may end early: {error}", hold_name(*began)));
        }
        self.report(&pass, output)?;
        Ok(Exit::Done)
    }

    async fn pass(&self, dry_run: bool, lists: bool, output: &mut Output) -> anyhow::Result<Pass> {
        let spinner = if lists { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        let mut pass = Pass::default();
        let mut seen = 0;
        for (number, plan) in self.databases.iter().enumerate() {
            // The first write to a numbered database creates its keyspace.
            let new_is_empty = number > 0 && plan.from_keyspace.is_none();
            let mut request = RevertObjectsRequest { dry_run, new_is_empty, ..plan.request() };
            loop {
                let step = self.step(&request).await?;
                seen += step.objects.len();
                spinner.set_message(format!("{seen} objects {}", if dry_run { "compared" } else { "done" }));
                for object in step.objects {
                    if lists && object.outcome() != Unchanged {
                        // A closed pipe counts as success, so it must not end the writes.
                        outcomes::print(self.global, &plan.keyspace, &object, output)
                            .or_else(|error| if dry_run { Err(error) } else { Ok(()) })?;
                    }
                    if matches!(object.outcome(), Newer | Kept) && pass.outcomes.count(&[Newer, object.outcome()]) == 0
                    {
                        pass.copy = plan.rename.is_none().then(|| plan.copy(&object));
                    }
                    pass.outcomes.add(object);
                }
                pass.is_until_collected |= step.is_until_collected;
                request.cursor = step.cursor;
                if request.cursor.is_empty() {
                    break;
                }
            }
        }
        Ok(pass)
    }

    async fn step(&self, request: &RevertObjectsRequest) -> Result<RevertObjectsResponse, Error> {
        let client = self.client.with_deadline(self.global.timeout.max(STEP_TIMEOUT));
        let mut failed = None;
        let pause = |error: &Error| {
            (is_temporary(error) && failed.get_or_insert_with(Instant::now).elapsed() <= RETRY_FOR)
                .then_some(RETRY_DELAY)
        };
        let mut error = match retry::with_pauses(pause, async || client.revert_objects(request).await).await {
            Ok(step) => return Ok(step),
            Err(error) => error,
        };
        if error.reason == Reason::SnapshotTooOld {
            error.message = format!(
                "the cluster has no history of this range at {}; choose a later --to, or use a backup: run `drover \
                 restore REPO --keyspace {} --to-keyspace old --at {}`, and replace --to with `--from-keyspace \
                 old`\ncause: {}",
                moment(self.plan.to),
                request.keyspace,
                self.plan.to,
                error.message
            );
        }
        Err(if request.dry_run { error.for_read() } else { error })
    }

    fn lines(&self, Pass { outcomes, .. }: &Pass, is_preview: bool) -> Vec<String> {
        let source = self.plan.from_keyspace.as_ref().map(|name| format!("keyspace {name} at ")).unwrap_or_default();
        let head = headline(outcomes.written(), "object", is_preview, &(source + &moment(self.plan.to)));
        [head].into_iter().chain(outcomes.lines(self.global.notation())).collect()
    }

    fn kept_notice(&self, pass: &Pass) -> Option<String> {
        let kept = pass.outcomes.count(&[Kept]);
        let Args { until, missing_only, rename, .. } = &self.args;
        (kept > 0 && until.is_none() && !missing_only && rename.is_none()).then(|| {
            format!(
                "{kept} kept, because without --until a revert only puts missing objects back; pass the time at which \
                 the mistake ended as --until to also overwrite and delete"
            )
        })
    }

    fn report(&self, pass: &Pass, output: &mut Output) -> std::io::Result<()> {
        let Self { global, args, plan, .. } = self;
        if global.json {
            let times = Times { began: self.began, to: plan.to, until: plan.until };
            return output.json(&summary(pass.outcomes.fields(), times, args.dry_run, None));
        }
        output.lines(self.lines(pass, args.dry_run))?;
        output.flush()?;
        self.kept_notice(pass).iter().for_each(|line| notice(line));
        if !args.list && pass.outcomes.count(&[Kept, Newer, Lost]) > 0 {
            notice(&format!("to list every object by name:\n  {}", plan.command(global, " --dry-run --list")));
        }
        if let Some(copy) = &pass.copy {
            let command = copy.command(global, "");
            notice(&format!("to copy the old state of a skipped object, if it had one:\n  {command}"));
        }
        Ok(())
    }
}

fn is_temporary(error: &Error) -> bool {
    retry::may_pass(error) || error.is_unknown() || matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted)
}
