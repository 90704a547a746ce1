//! `drover etcd import`: copies a live etcd into a served keyspace, with its revisions. `export` is the way back.
//!
//! `member` reads etcd and `feed` its changes. `target` writes the detached keyspace, and `mirror` keeps the two equal.
//! This file has the phases: copy, follow, and cut over.
//!
//! # Invariants
//!
//! - The source's keys and leases are only read.
//! - Attaching is the last step, so no client sees a part of the import.
//! - There is no stored progress. A rerun compares every key, and writes those that differ.

mod args;
mod dial;
mod export;
mod feed;
mod member;
mod mirror;
mod snapshot;
mod target;

use std::io::IsTerminal;
use std::pin::pin;

use anyhow::Result;
pub use args::Command;
use args::ImportArgs;
use drover_client::{Error, Reason};
use feed::Compacted;
use indicatif::ProgressBar;
use member::Member;
use mirror::{Mirror, Mismatch, Totals};
use serde_json::json;
use target::Target;

use super::exit::exit_for;
use super::failure::{Syntax, report_error};
use super::importing::{self, retry, show_key};
use super::{Exit, Global, Output, UsageError, notice};

/// How often etcd may compact unread changes before the import gives up.
const MAX_RESTARTS: u32 = 5;

pub async fn run(global: &Global, command: Command, output: &mut Output) -> Result<Exit> {
    let args = match command {
        Command::Import(args) => args,
        Command::Export(args) => return Box::pin(export::run(global, &args, output)).await,
    };
    if args.asks() && !std::io::stdin().is_terminal() {
        let message = "there is no terminal to confirm the cut-over; nothing was sent; pass --cut-over if etcd's \
                       clients have stopped, or else --cut-over-when FILE";
        return Err(UsageError(message.to_owned()).into());
    }
    let source = Member::connect(&args.source, global.timeout).await?;
    let client = global.connect_cluster().await?;
    let name = global.keyspace.as_deref().unwrap_or("etcd");
    if source.is_in(client.cluster_id().await?) {
        let message = "the URL is this cluster's own etcd port; nothing was changed; pass the URL of the etcd to copy";
        return Err(UsageError(message.to_owned()).into());
    }
    let mut has_begun = false;
    let work = async {
        let target = Target::claim(&client, name, source.cluster_id, args.timestamp_step, global.actor()).await?;
        has_begun = true;
        let totals = import(global, &args, &source, &target, output).await?;
        Ok((totals, target.attach(totals.revision).await?))
    };
    let done = importing::interruptible(Box::pin(work)).await;
    let (Totals { keys, leases, revision }, base) = match done {
        Ok(done) => done,
        Err(error) if !has_begun && exit_for(&error) != Exit::Unknown => return Err(error),
        Err(error) => return fail(global, output, unfinished(name, error)),
    };
    let text = format!(
        "imported and verified {keys} keys and {leases} leases at revision {revision}; point etcd's clients at the \
         port of keyspace {name}"
    );
    let object = json!({
        "state": "imported", "keyspace": name, "keys": keys, "leases": leases, "revision": revision, "base": base,
    });
    global.print(output, &text, object)?;
    output.flush()?;
    Ok(Exit::Done)
}

/// Reports a [`Mismatch`] as a negative result, and returns any other error.
fn fail(global: &Global, output: &mut Output, error: anyhow::Error) -> Result<Exit> {
    if !error.is::<Mismatch>() {
        return Err(error);
    }
    // A closed pipe must not turn this into success.
    let _ = report_error(global, Syntax::Cli(&[], "", ""), output, &error, Exit::No);
    Ok(Exit::No)
}

fn unfinished(name: &str, error: anyhow::Error) -> anyhow::Error {
    error.context(format!(
        "the import into keyspace {name} is unfinished, and etcd is unchanged; repeat the command to continue"
    ))
}

fn refusal(message: String) -> anyhow::Error {
    Error::definite(Reason::FailedPrecondition, message).into()
}

/// Returns when the keyspace has been verified against an etcd without writers.
async fn import(
    global: &Global,
    args: &ImportArgs,
    source: &Member,
    target: &Target,
    output: &mut Output,
) -> Result<Totals> {
    let bar = ProgressBar::new(0);
    // An unanswered question outlasts a restart, because a read of the terminal cannot be cancelled.
    let mut confirmation = pin!(confirmed(args));
    for _ in 0..=MAX_RESTARTS {
        let attempt = async {
            let mut mirror = Mirror::copy(source, target, &bar).await?;
            loop {
                if !args.cut_over {
                    // The import matters more than a reader that has left.
                    let _ = bar.suspend(|| announce(global, args, mirror.revision, output));
                }
                mirror.follow_until(&mut confirmation).await?;
                confirmation.set(confirmed(args));
                match mirror.cut_over(args.quiet_for).await {
                    Err(error) if args.asks() && matches!(error.downcast_ref(), Some(Mismatch::Written(_))) => {
                        bar.suspend(|| notice(&format!("warning: {error}")));
                    }
                    result => return result,
                }
            }
        };
        match attempt.await {
            Err(error) if error.is::<Compacted>() => {
                bar.suspend(|| notice(&format!("warning: {error}; comparing all keys again")));
            }
            result => return result,
        }
    }
    Err(refusal(format!("{Compacted}, {} times; compact it less often, or reduce its writes", MAX_RESTARTS + 1)))
}

fn announce(global: &Global, args: &ImportArgs, revision: i64, output: &mut Output) -> std::io::Result<()> {
    let text = format!("following etcd from revision {revision}");
    let json = json!({ "state": "following", "revision": revision });
    importing::announce(global, &text, &json, args.cut_over_when.as_deref(), output)
}

/// Waits until the operator says that etcd's clients have stopped.
async fn confirmed(args: &ImportArgs) -> Result<()> {
    if args.cut_over { Ok(()) } else { importing::confirmed(args.cut_over_when.as_deref()).await }
}
