//! `drover increment`, `append`, `swap` and `touch`.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Atomic, AtomicAnswer, Client, Edit, Error, Versioned, WriteAnswer, WriteId};
use serde_json::json;

use super::interrupt::InFlight;
use super::notation::parse_period;
use super::{Exit, Global, Output, Settle, kv, notice};

#[derive(Debug, clap::Args)]
pub struct IncrementArgs {
    /// The amount, which may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub by: i64,
    /// If this creates the counter, expire it after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_period, value_name = "DURATION")]
    pub ttl: Option<Duration>,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct TouchArgs {
    /// Expire the value this long from now: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_period, value_name = "DURATION")]
    ttl: Option<Duration>,
    /// Never expire the value
    #[arg(long)]
    no_ttl: bool,
}

pub async fn increment(global: &Global, key: Bytes, args: IncrementArgs, output: &mut Output) -> anyhow::Result<Exit> {
    atomic(global, key, Atomic::Increment { by: args.by, ttl: args.ttl }, output).await
}

/// Runs an append or a swap.
pub async fn write(
    global: &Global,
    args: kv::WriteArgs,
    op: fn(Bytes, Option<Duration>) -> Atomic,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let key = global.notation().parse_key(&args.key)?;
    // The shell gives these commands an empty standard input.
    let value = kv::ValueArgs { needs_input: true, ..args.value }.read(global.notation())?;
    atomic(global, key, op(value, args.ttl), output).await
}

async fn atomic(global: &Global, key: Bytes, op: Atomic, output: &mut Output) -> anyhow::Result<Exit> {
    let answer = run(global, &key, async |client, note| client.atomic_with(key.clone(), op, note).await).await?;
    let commit_ts = answer.commit_ts().to_string();
    let (name, result) = match answer {
        AtomicAnswer::Incremented { count, .. } => ("count", json!(count)),
        AtomicAnswer::Appended { length, .. } => ("length", json!(length)),
        AtomicAnswer::Swapped { previous, .. } if global.json => {
            ("previous", json!(previous.map(|version| kv::row_json(global.notation(), &key, &version, false))))
        }
        AtomicAnswer::Swapped { previous: None, .. } => {
            notice(&format!("{} was written, and had no value before", global.notation().format(&key)));
            return Ok(Exit::Done);
        }
        AtomicAnswer::Swapped { previous, .. } => return kv::print_found(global, output, &key, previous),
        other => anyhow::bail!("the write was applied, with the unexpected result {other:?}"),
    };
    global.print(output, &result.to_string(), json!({ name: result, "commit_ts": commit_ts }))?;
    Ok(Exit::Done)
}

pub async fn touch(global: &Global, key: Bytes, args: TouchArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let edit = |current: Option<&Versioned>| Ok(Edit::touch(current, args.ttl));
    match run(global, &key, async |client, note| client.update_with(key.clone(), edit, note).await).await?.commit_ts {
        Some(commit_ts) => kv::print_written(global, output, &key, WriteAnswer::Written { commit_ts }),
        None => kv::print_found(global, output, &key, None),
    }
}

/// Runs an update. An unknown outcome comes with the command that settles the last write.
async fn run<T>(
    global: &Global,
    key: &Bytes,
    update: impl AsyncFnOnce(&Client, &mut dyn FnMut(&WriteId)) -> Result<T, Error>,
) -> anyhow::Result<T> {
    let client = global.connect().await?;
    let mut last = None;
    let (in_flight, mut signals) = InFlight::listen()?;
    let mut note = |id: &WriteId| {
        last = Some(id.clone());
        in_flight.set();
    };
    let done = signals.write(update(&client, &mut note)).await;
    in_flight.clear();
    done.map_err(|error| match last {
        Some(WriteId::Idempotency(idempotency)) => Settle::Write { key: key.clone(), idempotency }.add_to(error),
        Some(WriteId::Transaction { id, .. }) => Settle::Txn { id, primary: key.clone() }.add_to(error),
        _ => error.into(),
    })
}
