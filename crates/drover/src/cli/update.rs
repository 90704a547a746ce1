//! `drover increment` and `drover touch`.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Edit, Error, Updated, Versioned, WriteAnswer, WriteId};
use serde_json::json;

use super::exit::Exit;
use super::interrupt::{Signals, interrupted_error};
use super::notation::parse_period;
use super::output::Output;
use super::settle::Settle;
use super::{Global, kv};

#[derive(Debug, clap::Args)]
pub struct IncrementArgs {
    /// The amount, which may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    /// If this creates the counter, expire it after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_period, value_name = "DURATION")]
    ttl: Option<Duration>,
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
    let add = |current: Option<&Versioned>| Edit::increment(current, args.by, args.ttl);
    let updated = update(global, &key, |current| add(current).map(|(edit, _)| edit)).await?;
    let (_, sum) = add(updated.previous.as_ref())?;
    match global.json {
        true => output.json(&json!({ "count": sum, "commit_ts": updated.commit_ts.map(|at| at.to_string()) }))?,
        false => output.line(&sum.to_string())?,
    }
    Ok(Exit::Done)
}

pub async fn touch(global: &Global, key: Bytes, args: TouchArgs, output: &mut Output) -> anyhow::Result<Exit> {
    match update(global, &key, |current| Ok(Edit::touch(current, args.ttl))).await?.commit_ts {
        Some(commit_ts) => kv::print_written(global, output, &key, WriteAnswer::Written { commit_ts }),
        None => kv::print_found(global, output, &key, None),
    }
}

/// Runs an update. An unknown outcome comes with the command that settles the last write.
async fn update(
    global: &Global,
    key: &Bytes,
    edit: impl FnMut(Option<&Versioned>) -> Result<Edit, Error>,
) -> anyhow::Result<Updated> {
    let (client, mut last) = (global.connect().await?, None);
    let (in_flight, mut signals) = Signals::listen()?;
    let runs = client.update_with(key.clone(), edit, |id| {
        last = Some(id.clone());
        in_flight.set();
    });
    let done = signals.run_cancellable(runs).await.unwrap_or_else(|| Err(interrupted_error()));
    in_flight.clear();
    done.map_err(|error| match last {
        Some(WriteId::Idempotency(idempotency)) => Settle::Write { key: key.clone(), idempotency }.add_to(error),
        Some(WriteId::Transaction { id, .. }) => Settle::Txn { id, primary: key.clone() }.add_to(error),
        _ => error.into(),
    })
}
