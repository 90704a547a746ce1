//! `drover revert`: holds the history, shows what would change, asks, and runs a [`Revert`].
//!
//! A revert's whole state is its arguments and the time at which it began, so the printed commands resume and undo it.
//! A served keyspace has its own job, in `served`.

mod outcomes;
mod plan;
mod served;

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use drover_backup::{Existing, Progress, Revert, RevertPeriod, Tally};
use drover_client::{Client, HoldKeeper, Interval, Reason, Timestamp};
use futures::TryFutureExt;
use indicatif::ProgressBar;
use serde_json::{Map, Value};

use super::backup::{classify, moment, parse_lease};
use super::interrupt::unless_interrupted;
use super::key_names::KeyNames;
use super::notation::{RangeArgs, YEAR_2001_MS, parse_period, parse_time};
use super::progress::redrawing;
use super::prompt::{ask, can_ask};
use super::{Exit, Global, Output, UsageError, notice, objects, scope, tally};

/// The lease until the first write, which is all that a killed preview leaves behind.
const PREVIEW_LEASE: Duration = Duration::from_secs(300);
/// The default of `--hold`, which printed commands leave out.
const DEFAULT_HOLD: &str = "1h";
const NO_HOLD: &str = "warning: holds need the backup grant, so the old state must stay within storage.gc_retention_ms";
const SERVED: &str = "For a served keyspace";

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "drover revert [OPTIONS] --to <TIME>\n       drover revert [OPTIONS] --from-keyspace <NAME>"
)]
pub struct Args {
    #[command(flatten)]
    range: RangeArgs,
    /// Revert one key
    #[arg(long, conflicts_with_all = ["start", "end", "prefix"])]
    key: Option<String>,
    /// Revert all keys
    #[arg(long, conflicts_with_all = ["start", "end", "prefix", "key"])]
    all: bool,
    /// The moment to return to: a timestamp, an RFC 3339 time, or an age such as 5m
    #[arg(long, value_name = "TIME", value_parser = parse_moment, required_unless_present = "from_keyspace")]
    to: Option<Moment>,
    /// Skip the keys that have changed after this moment [default: now]
    ///
    /// Without it, a revert of a served keyspace only puts missing objects back.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    until: Option<Moment>,
    /// Only put deleted keys back
    #[arg(long)]
    missing_only: bool,
    /// Show what would change, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; required without a terminal
    #[arg(long, short)]
    yes: bool,
    /// How long the cluster keeps the history for a resume or an undo
    #[arg(long, value_name = "DURATION", default_value = DEFAULT_HOLD, value_parser = parse_lease)]
    hold: Duration,
    /// Finish an interrupted revert; its error has the whole command
    #[arg(long, value_name = "ID", requires = "until")]
    resume: Option<Timestamp>,
    /// Take back the writes of a revert; its output has the whole command
    #[arg(long, value_name = "ID", requires = "until", conflicts_with = "resume")]
    undo: Option<Timestamp>,
    /// Take the old state from this keyspace, such as a restored backup
    #[arg(long, value_name = "NAME", value_parser = scope::parse_name, help_heading = SERVED)]
    from_keyspace: Option<String>,
    /// Copy the old state to this name or prefix, which replaces --key or --prefix
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["start", "end", "all"], help_heading = SERVED)]
    rename: Option<String>,
    /// Only the item with this key, in DynamoDB's JSON; --key names its table
    #[arg(long, value_name = "KEY", value_parser = objects::parse_item, requires = "key", help_heading = SERVED)]
    item: Option<Bytes>,
    /// Also revert the keyspaces NAME-1, NAME-2 and so on, as after FLUSHALL
    #[arg(long, help_heading = SERVED)]
    all_databases: bool,
    /// Print each object that differs from its old state, with its outcome
    #[arg(long, help_heading = SERVED)]
    list: bool,
}

#[derive(Debug, Clone, Copy)]
enum Moment {
    At(Timestamp),
    Ago(Duration),
}

fn parse_moment(text: &str) -> Result<Moment, String> {
    const EXPECTED: &str = "expected an age with its unit, such as 5m, a timestamp from `drover history`, such as \
                            1798459200000.0, or an RFC 3339 time, such as 2026-12-28T14:29:59Z";
    if let Ok(age) = parse_period(text) {
        return Ok(Moment::Ago(age));
    }
    // Seconds ago, a Unix time and an etcd revision would all parse as a timestamp in 1970.
    if text.parse::<u64>().is_ok() || text.parse::<Timestamp>().is_ok_and(|at| at.physical().unix_ms() < YEAR_2001_MS) {
        return Err(format!("a bare number is ambiguous; {EXPECTED}"));
    }
    parse_time(text).map(Moment::At).map_err(|_| EXPECTED.to_owned())
}

impl Moment {
    fn resolve(self, now: Timestamp) -> Timestamp {
        match self {
            Moment::At(at) => at,
            Moment::Ago(age) => Timestamp::new(now.physical().saturating_sub_ms(age.as_millis() as u64), 0),
        }
    }
}

impl Args {
    /// Each run sets the hold again, so the default would cut a longer one short.
    fn hold_flag(&self) -> String {
        match parse_lease(DEFAULT_HOLD) == Ok(self.hold) {
            true => String::new(),
            false => format!(" --hold {}s", self.hold.as_secs()),
        }
    }

    fn check_native(&self, global: &Global) -> Result<(), UsageError> {
        self.key.as_ref().map(|key| global.notation().parse_key(key)).transpose()?;
        let why = if self.from_keyspace.is_some() || self.rename.is_some() {
            "--from-keyspace and --as need a served keyspace; nothing was changed; to take native keys from a backup, use \
             `drover restore REPO --missing-only` with the range"
        } else if self.item.is_some() || self.all_databases || self.list {
            "--item, --all-databases and --list need a served keyspace; nothing was changed; name one in --keyspace"
        } else {
            return Ok(());
        };
        Err(UsageError(why.to_owned()))
    }

    fn interval(&self, global: &Global) -> Result<Interval, UsageError> {
        if let Some(key) = &self.key {
            // A Redis key may have an empty name.
            return global.notation().parse(key).map(Interval::point);
        }
        let interval = self.range.interval(global.notation())?;
        // An empty bound may come from an unset variable in a script.
        if !self.all && (interval == Interval::all() || self.range.start.as_deref() == Some("")) {
            return Err(UsageError(
                "pass a key to --prefix, --key, --start or --end, or revert everything with --all".into(),
            ));
        }
        Ok(interval)
    }
}

/// A revert of `interval` in the same cluster and keyspace, for a POSIX shell. It asks only where this process could.
pub fn command(global: &Global, interval: &Interval, rest: &str) -> String {
    let start = interval.start();
    let range = if *interval == Interval::all() {
        " --all".to_owned()
    } else if *interval == Interval::prefix(start.clone()) {
        quoted("prefix", start)
    } else if !start.is_empty() && *interval == Interval::point(start.clone()) {
        quoted("key", start)
    } else {
        let start = (!start.is_empty()).then(|| quoted("start", start));
        start.into_iter().chain(interval.end().as_key().map(|end| quoted("end", end))).collect()
    };
    let yes = if can_ask() { "" } else { " --yes" };
    let keyspace = global.keyspace.as_ref().map_or_else(String::new, |name| format!(" --keyspace {name}"));
    let endpoints = global.endpoints.join(",");
    let flags = global.flags();
    format!("drover revert{range} {rest}{yes}{keyspace} --endpoints {endpoints}{flags}")
}

fn quoted(name: &str, key: &Bytes) -> String {
    format!(" --{name}='{}'", drover_types::escape(key).replace('\'', r"\x27").replace('*', r"\x2a"))
}

fn hold_name(id: Timestamp) -> String {
    format!("revert/{id}")
}

async fn release_hold(global: &Global, client: &Client, id: Timestamp) {
    if let Err(error) = client.release_hold(&hold_name(id), &global.actor()).await {
        notice(&format!("warning: the hold {} may remain until its lease ends: {error}", hold_name(id)));
    }
}

/// Runs the writes of a revert of `things`, and says that the command `again` continues them.
async fn resumable<T>(global: &Global, again: &str, things: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    if !global.json {
        // A killed process prints no error.
        notice(&format!("writing; if this is interrupted, continue with:\n  {again}"));
    }
    let advice = format!("the revert is unfinished, and some {things} may be written; continue it with `{again}`");
    unless_interrupted(work).await?.context(advice)
}

/// The first line of a preview or a result.
fn headline(written: u64, thing: &str, is_preview: bool, target: &str) -> String {
    let verb = if is_preview { "would be reverted" } else { "reverted" };
    format!("{written} {thing}{} {verb} to {target}", if written == 1 { "" } else { "s" })
}

/// The timestamps that describe a revert.
#[derive(Clone, Copy)]
struct Times {
    /// When it began, which is also its id.
    began: Timestamp,
    to: Timestamp,
    until: Timestamp,
}

/// The result as JSON.
fn summary(counts: Map<String, Value>, times: Times, dry_run: bool, undo: Option<&str>) -> Value {
    let mut object = Value::Object(counts);
    for (name, at) in [("id", times.began), ("to", times.to), ("until", times.until)] {
        object[name] = at.to_string().into();
    }
    object["dry_run"] = dry_run.into();
    object["undo"] = undo.into();
    object
}

struct Job<'a> {
    global: &'a Global,
    args: Args,
    client: Client,
    interval: Interval,
    to: Timestamp,
    until: Timestamp,
    /// Also the revert's id.
    began: Timestamp,
    revert: Revert,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> Result<Exit> {
    let interval = args.interval(global)?;
    if !(args.yes || args.dry_run || can_ask()) {
        let why = "there is no terminal to confirm the revert; nothing was sent; pass --dry-run or --yes";
        return Err(UsageError(why.to_owned()).into());
    }
    let client = global.connect().await?;
    let names = KeyNames::fetch(&client).await?;
    if names.is_served() {
        return served::run(global, args, client, names.protocol, interval, output).await;
    }
    args.check_native(global)?;
    let now = client.now().await?;
    let [to, until] = [args.to, args.until].map(|moment| moment.map_or(now, |moment| moment.resolve(now)));
    let existing = if args.missing_only { Existing::Keep } else { Existing::Overwrite };
    let revert = Revert::new(&client, interval.clone(), RevertPeriod { to, until }, existing)
        .await
        .map_err(|error| explain(to, error))?;
    let revert = revert.undo(args.undo.is_some());
    let earlier = args.resume.or(args.undo);
    let job = Job { global, args, client, interval, to, until, began: earlier.unwrap_or(now), revert };

    let keeper = job.take_hold().await?;
    let Some(end) = job.confirm(output).await.transpose() else { return job.write(keeper, output).await };
    // This run wrote nothing, but an earlier one still needs its hold.
    if keeper.is_some() && job.is_new() {
        release_hold(global, &job.client, job.began).await;
    }
    end
}

impl Job<'_> {
    fn hold(&self) -> String {
        hold_name(self.began)
    }

    /// Whether no earlier run has written under this id.
    fn is_new(&self) -> bool {
        self.args.resume.or(self.args.undo).is_none()
    }

    /// Returns `None` if the user may not take holds.
    async fn take_hold(&self) -> Result<Option<HoldKeeper>> {
        let lease = if self.is_new() { PREVIEW_LEASE } else { self.args.hold };
        match self.client.set_hold_for(&self.interval, &self.hold(), Some(self.to), lease, &self.global.actor()).await {
            Ok(_) => Ok(Some(self.client.keep_hold(&self.hold(), lease))),
            Err(error) if error.is_permission_denied() => {
                notice(NO_HOLD);
                Ok(None)
            }
            Err(error) => Err(explain(self.to, error.for_read().into())),
        }
    }

    /// Returns an exit code if nothing is to be written.
    async fn confirm(&self, output: &mut Output) -> Result<Option<Exit>> {
        // Even with --yes, this finds missing history or access before the first write.
        let progress = Progress::default();
        let preview = with_spinner(&progress, "compared", self.revert.preview(self.began, &progress)).await;
        let preview = preview.map_err(|error| explain(self.to, error))?;
        if self.args.dry_run || preview.written() == 0 {
            self.report(&preview, None, output)?;
            return Ok(Some(Exit::Done));
        }
        if self.args.yes {
            return Ok(None);
        }
        ask(self.lines(&preview, true)).await
    }

    async fn write(&self, keeper: Option<HoldKeeper>, output: &mut Output) -> Result<Exit> {
        let keeper = keeper.map(|_| self.client.keep_hold(&self.hold(), self.args.hold));
        let again = self.command(if self.args.undo.is_some() { "undo" } else { "resume" });
        let progress = Progress::default();
        let work = with_spinner(&progress, "done", self.revert.run(self.began, &progress));
        let tally = resumable(self.global, &again, "keys", work.map_err(|error| explain(self.to, error))).await?;
        let undo = self.args.undo.is_none().then(|| self.command("undo"));
        let is_held = keeper.is_some();
        drop(keeper);
        let kept = match &undo {
            Some(_) if is_held => self.client.raise_hold(&self.hold(), self.to, self.args.hold).await.ok().flatten(),
            _ => None,
        };
        if is_held && undo.is_none() {
            release_hold(self.global, &self.client, self.began).await;
        }
        let printed = self.report(&tally, undo.as_deref(), output).and_then(|()| output.flush());
        if let Some(undo) = undo.filter(|_| !self.global.json) {
            let period = match kept {
                Some(_) => humantime::format_duration(self.args.hold).to_string(),
                None => "storage.gc_retention_ms of --to".to_owned(),
            };
            notice(&format!("to undo the revert, run this within {period}:\n  {undo}"));
        }
        Ok(printed.map(|()| Exit::Done)?)
    }

    fn command(&self, flag: &str) -> String {
        let Self { to, until, began, .. } = self;
        let missing_only = if self.args.missing_only { " --missing-only" } else { "" };
        let hold = self.args.hold_flag();
        let rest = format!("--to {to} --until {until}{missing_only}{hold} --{flag} {began}");
        command(self.global, &self.interval, &rest)
    }

    fn lines(&self, tally: &Tally, is_preview: bool) -> Vec<String> {
        let target = if self.args.undo.is_some() { self.until } else { self.to };
        let head = headline(tally.written(), "key", is_preview, &moment(target));
        [head].into_iter().chain(tally::lines(tally, self.global.notation())).collect()
    }

    fn report(&self, tally: &Tally, undo: Option<&str>, output: &mut Output) -> std::io::Result<()> {
        let times = Times { began: self.began, to: self.to, until: self.until };
        let object = summary(tally::fields(tally), times, self.args.dry_run, undo);
        self.global.print_lines(output, self.lines(tally, self.args.dry_run), object)
    }
}

fn explain(to: Timestamp, error: drover_backup::Error) -> anyhow::Error {
    match error {
        drover_backup::Error::Cluster(error) if error.reason == Reason::SnapshotTooOld => {
            let message = format!(
                "the cluster has no history of this range at {}; choose a later --to, or use a backup: \
                 `drover restore REPO --at {to}` with the range, and --missing-only or --overwrite. If a hold names \
                 the keyspace of these keys, revert them with --keyspace\ncause: {}",
                moment(to),
                error.message
            );
            error.reworded(|_| message).into()
        }
        other => classify(other),
    }
}

async fn with_spinner<T>(progress: &Progress, verb: &str, work: impl Future<Output = T>) -> T {
    let spinner = ProgressBar::new_spinner();
    redrawing(work, || spinner.set_message(format!("{} keys {verb}", progress.status().rows))).await
}
