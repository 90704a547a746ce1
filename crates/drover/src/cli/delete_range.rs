//! Range deletes: the dry run, the batches, and how to undo them.

use bytes::Bytes;
use drover_client::{Client, Error, Interval, Reason, Timestamp, WriteAnswer, WriteKind, WriteOptions};
use indicatif::ProgressBar;
use serde_json::json;

use super::interrupt::unless_interrupted;
use super::notation::RangeArgs;
use super::{Exit, Global, Notation, Output, Settle, UsageError, kv, notice, revert};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub range: RangeArgs,
    /// Delete all keys
    #[arg(long)]
    pub all: bool,
    /// Count the keys, and delete nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl Args {
    pub fn interval(&self, notation: Notation) -> Result<Interval, UsageError> {
        let interval = self.range.interval(notation)?;
        // An empty bound does not limit the range, and may come from an unset variable in a script.
        let why = match self.all {
            true if !self.range.is_unbounded() => "--all cannot be combined with a range; nothing was deleted",
            false if interval == Interval::all() => {
                "that would delete everything: pass a key to --start, --end or --prefix, or confirm with --all"
            }
            false if self.range.start.as_deref() == Some("") => {
                "--start is empty: pass a key or omit the flag; --all deletes everything"
            }
            _ => return Ok(interval),
        };
        Err(UsageError(why.to_owned()))
    }
}

#[derive(Default)]
struct Progress {
    deleted: u64,
    batches: u64,
    /// The last timestamp before the first batch that deleted a key.
    restore_at: Option<Timestamp>,
    /// The timestamp of the last batch.
    until: Option<Timestamp>,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let interval = args.interval(global.notation())?;
    let range = describe(&args.range);
    if args.dry_run {
        return dry_run(global, interval, &format!("in {range}"), output).await;
    }
    let client = global.connect().await?;
    let mut progress = Progress::default();
    let started = kv::learn_time(&client).await;
    let result = unless_interrupted(delete(&client, &interval, &mut progress)).await?;
    let Progress { deleted, batches, restore_at, until } = progress;
    if let Err(mut error) = result {
        if batches > 0 {
            error.message += &format!("; {deleted} keys were deleted by {batches} earlier batches");
        }
        // A batch without a response may have deleted keys too.
        if let Some(at) = restore_at.or(started.filter(|_| error.is_unknown())) {
            error.message += &format!("\n{}", undo(global, &interval, at, None));
        }
        return Err(Settle::for_bulk(&client).add_to(error));
    }
    if global.json {
        let restore_at = restore_at.map(|at| at.to_string());
        output.json(&json!({ "deleted": deleted, "batches": batches, "restore_at": restore_at }))?;
        return Ok(Exit::Done);
    }
    notice(&match restore_at {
        Some(at) => format!("deleted {range}\n{}", undo(global, &interval, at, until)),
        None => format!("{range} is empty"),
    });
    output.line(&format!("{deleted} keys deleted in {batches} batches"))?;
    Ok(Exit::Done)
}

/// Prints how many keys a delete would remove. `place` ends the sentence.
pub async fn dry_run(global: &Global, interval: Interval, place: &str, output: &mut Output) -> anyhow::Result<Exit> {
    let keys = global.connect().await?.count(interval, None).await?;
    let text = format!("{keys} keys would be deleted {place}");
    global.print(output, &text, json!({ "dry_run": true, "count": keys, "deleted": 0 }))?;
    Ok(Exit::Done)
}

/// Sends the batches itself, because [`Client::delete_range`] does not report their timestamps.
async fn delete(client: &Client, interval: &Interval, progress: &mut Progress) -> Result<(), Error> {
    let spinner = ProgressBar::new_spinner();
    let mut next = Some(Bytes::new());
    while let Some(cursor) = next {
        let kind = WriteKind::DeleteRange { interval: interval.clone(), resume: None };
        let response = client.write(kind, WriteOptions { cursor, ..WriteOptions::default() }).await?;
        let WriteAnswer::RangeDeleted { deleted, cursor, commit_ts } = response else {
            return Err(Error::unknown(Reason::Internal, "an unexpected response to a range delete"));
        };
        if progress.deleted == 0 && deleted > 0 {
            progress.restore_at = commit_ts.and_then(Timestamp::prev);
        }
        progress.until = progress.until.max(commit_ts);
        progress.deleted += deleted;
        progress.batches += 1;
        spinner.set_message(format!("{} keys deleted", progress.deleted));
        next = cursor;
    }
    Ok(())
}

fn describe(range: &RangeArgs) -> String {
    match (&range.prefix, &range.start, &range.end) {
        (Some(prefix), _, _) => format!("the range of keys that start with {prefix}"),
        (None, Some(start), Some(end)) => format!("the range from {start} up to, but not including, {end}"),
        (None, Some(start), None) => format!("the range from {start} to the last key"),
        (None, None, Some(end)) => format!("the range of keys before {end}"),
        (None, None, None) => "the range of all keys".to_owned(),
    }
}

/// Advice whose last line is a command for a POSIX shell.
fn undo(global: &Global, interval: &Interval, at: Timestamp, until: Option<Timestamp>) -> String {
    let until = until.map_or_else(String::new, |until| format!(" --until {until}"));
    let command = revert::command(global, interval, &format!("--to {at}{until} --missing-only"));
    format!("to undo the delete, run this within storage.gc_retention_ms (10 minutes by default):\n  {command}")
}
