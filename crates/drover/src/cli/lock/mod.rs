//! `drover lock` and `drover elect`: hold a lock while a command runs, or until a signal.
//!
//! The command gets its own process group ([`job`]), so that its children can be stopped with it. That group borrows
//! the terminal ([`tty`]), and is gone before the lock is released. If this process is killed, [`watchdog`] stops it.

mod job;
pub mod signals;
mod tty;
pub mod watchdog;

use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use drover_client::{LockGuard, LockOptions, Observer, Reason};
use serde_json::{Map, Value, json};

use self::job::{Ended, Job};
use self::signals::Signals;
use super::exit::LockLost;
use super::notation::parse_period;
use super::short::Quoting;
use super::watch::Waiter;
use super::{Exit, Global, Output, notice};

const NOTES: &str = "\
COMMAND gets the fencing token in DROVER_FENCING_TOKEN. If the lock is lost, its process group gets SIGTERM, and SIGKILL \
after a sixth of the TTL. The exit code is that of COMMAND, 1 if --wait runs out, or 7 if the lock is lost. \
Options such as --keyspace apply only to the lock; COMMAND inherits variables such as DROVER_KEYSPACE.";

/// A terminal is told about a longer wait.
const QUIET_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Hold a lock while a command runs
    #[command(after_help = NOTES)]
    Lock {
        /// The lock's key, taken literally
        name: OsString,
        #[command(flatten)]
        hold: HoldArgs,
    },
    /// Campaign in an election, or observe its leader
    #[command(after_help = NOTES)]
    Elect {
        /// The election's key, taken literally
        name: OsString,
        /// What observers see while this candidate leads, such as its address
        #[arg(required_unless_present = "observe")]
        value: Option<OsString>,
        /// Print the leader's token and value, and each change
        #[arg(long, short = 'l', alias = "listen", conflicts_with_all = ["value", "ttl", "wait", "command"])]
        observe: bool,
        #[command(flatten)]
        hold: HoldArgs,
    },
}

#[derive(Debug, Args)]
pub struct HoldArgs {
    /// How long the lock outlives a holder that has died
    #[arg(long, default_value = "15s", value_parser = parse_ttl, value_name = "DURATION")]
    ttl: Duration,
    /// Stop waiting for another holder after this long; 0s tries once [default: no limit]
    #[arg(long, value_parser = parse_wait, value_name = "DURATION")]
    wait: Option<Duration>,
    /// The program and its arguments [default: print the token and wait for a signal]
    #[arg(last = true)]
    command: Vec<OsString>,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = Some(parse_period(text)?).filter(|ttl| LockOptions::TTLS.contains(ttl));
    ttl.ok_or_else(|| "it must be between 1s and 1d".to_owned())
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    if ["0", "0ms", "0s", "0m", "0h", "0d"].contains(&text) { Ok(Duration::ZERO) } else { parse_period(text) }
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    let quoting = Quoting::of(global);
    let key = |name| notation.parse_key(&quoting.text(name));
    match command {
        Command::Lock { name, hold } => campaign(global, key(name)?, Bytes::new(), &hold, output).await,
        Command::Elect { name, observe: true, .. } => observe(global, key(name)?, output).await,
        Command::Elect { name, value, hold, .. } => {
            let value = notation.parse(&quoting.text(value.unwrap_or_default()))?;
            campaign(global, key(name)?, value, &hold, output).await
        }
    }
}

async fn campaign(
    global: &Global,
    name: Bytes,
    value: Bytes,
    args: &HoldArgs,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let shown = global.notation().format(&name);
    let options = LockOptions::default().ttl(args.ttl).wait(args.wait.unwrap_or(Duration::MAX)).value(value);
    let mut acquiring = pin!(client.lock_with(name, options));
    let acquired = tokio::select! {
        acquired = &mut acquiring => acquired,
        () = tokio::time::sleep(QUIET_WAIT) => {
            notice(&format!("waiting for {shown}"));
            acquiring.await
        }
    };
    let Some(guard) = acquired? else {
        notice(&format!("another client holds {shown}; nothing was changed or run"));
        if global.json {
            output.json(&json!({ "token": null }))?;
        }
        return Ok(Exit::No);
    };
    let ended = hold(global, &guard, args, output).await;
    match guard.release().await {
        Ok(()) => {}
        Err(error) if error.reason == Reason::FailedPrecondition && !error.is_denial() => {
            return Err(LockLost(error).into());
        }
        Err(error) => notice(&format!("warning: {shown} may stay locked until its TTL has passed: {error}")),
    }
    ended?.map_or(Ok(Exit::Done), Ended::propagate)
}

/// Returns how the command ended, if there is one.
async fn hold(
    global: &Global,
    guard: &LockGuard,
    args: &HoldArgs,
    output: &mut Output,
) -> anyhow::Result<Option<Ended>> {
    let mut signals = Signals::listen()?;
    if guard.is_lost() {
        return Err(LockLost(guard.lost().await).into());
    }
    let Some((program, arguments)) = args.command.split_first() else {
        global.print(output, &guard.token().to_string(), json!({ "token": guard.token().to_string() }))?;
        output.flush()?;
        return tokio::select! {
            _ = signals.next() => Ok(None),
            lost = guard.lost() => Err(LockLost(lost).into()),
        };
    };
    let mut command = std::process::Command::new(program);
    command.args(arguments).env("DROVER_FENCING_TOKEN", guard.token().to_string());
    let mut job = Job::start(command, args.ttl / 6)?;
    let ended = tokio::select! {
        ended = job.wait(&mut signals) => ended.map(Some),
        lost = guard.lost() => Err(LockLost(lost).into()),
    };
    tokio::task::block_in_place(|| job.stop());
    ended
}

async fn observe(global: &Global, name: Bytes, output: &mut Output) -> anyhow::Result<Exit> {
    let mut observer = global.connect().await?.observe(name).await?;
    let mut waiter = Waiter::default();
    let notation = global.notation();
    loop {
        match (waiter.next(&mut observer, Observer::next, Observer::interruption).await?, global.json) {
            (None, false) => output.line("vacant")?,
            (None, true) => output.json(&json!({ "token": null }))?,
            (Some(leader), false) => output.line(&format!("{}\t{}", leader.token, notation.format(&leader.value)))?,
            (Some(leader), true) => {
                let mut object = Map::from_iter([("token".to_owned(), Value::from(leader.token.to_string()))]);
                notation.add_json(&mut object, "value", &leader.value);
                output.json(&object)?;
            }
        }
        output.flush()?;
    }
}
