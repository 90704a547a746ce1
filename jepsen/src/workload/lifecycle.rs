//! Initial data and final reads.

use std::time::{Duration, Instant};

use drover_checkers::bank::{ACCOUNTS, INITIAL_BALANCE};
use drover_checkers::history::{ClientInfo, Completion, Recorder, Type};
use drover_checkers::register::Action;
use drover_client::Error;
use serde_json::{Value, json};

use super::aws::fifo::drain;
use super::generate::{Request, object};
use super::perform::{account, perform};
use super::redis::stream;
use super::{Clients, Kind, sparse};
use crate::cluster::RANGES;

/// How long to retry a final read.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a workload's initial data.
///
/// # Errors
/// If it cannot be written.
pub async fn set_up(kind: Kind, clients: &Clients) -> Result<(), Error> {
    if kind == Kind::Stream {
        return stream::create_groups(clients.redis()).await;
    }
    if kind != Kind::Bank {
        return Ok(());
    }
    let keys: Vec<String> = (0..ACCOUNTS).map(|n| format!("{}{}", clients.prefix, account(n))).collect();
    clients.protocol().open_accounts(&keys, INITIAL_BALANCE).await
}

/// Reads and records all keys that the clients used.
///
/// # Errors
/// If a read keeps failing after healing.
pub async fn final_reads(
    kind: Kind,
    clients: &Clients,
    recorder: &Recorder,
    keys: u64,
    process: u64,
) -> Result<(), String> {
    let who = ClientInfo { process, workload: kind.name(), node: None, in_keyspace: clients.is_in_keyspace() };
    if kind == Kind::Fifo {
        return drain(clients.aws(), recorder, &who).await;
    }
    for request in final_requests(kind, keys) {
        let until = Instant::now() + FINAL_READ_TIMEOUT;
        loop {
            recorder.invoke(&who, request.f, request.value.clone());
            let ended = perform(kind, clients, &request).await;
            let is_read = ended.kind == Type::Ok;
            let why = ended.error.clone();
            // Only a consumer group's reads have an effect, so another unknown outcome counts as a failure.
            let kind_of_end = if is_read || kind == Kind::Stream { ended.kind } else { Type::Fail };
            recorder.end(&who, request.f, Completion { kind: kind_of_end, ..ended });
            if is_read {
                break;
            }
            if Instant::now() > until {
                return Err(format!("{} of {}: {}", request.f, request.value, why.unwrap_or_default()));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

fn final_requests(kind: Kind, keys: u64) -> Vec<Request> {
    let sets = 0..=keys;
    let all = |name: &'static str| (0..=keys).flat_map(move |n| RANGES.map(|range| format!("{range}/{name}/{n:06}")));
    let read_key = |key: String| Request { f: "read", value: json!({"key": key, "action": Action::Read}) };
    let read = |name: &'static str| -> Vec<Request> { all(name).map(read_key).collect() };
    let transaction = |name: &'static str| -> Vec<Request> {
        let of_set = |n: u64| RANGES.map(|range| json!(["r", format!("{range}/{name}/{n:06}"), null])).to_vec();
        (0..=keys).map(|n| Request { f: "txn", value: of_set(n).into() }).collect()
    };
    match kind {
        Kind::Append => transaction("append"),
        Kind::Wr => transaction("wr"),
        Kind::Register => read("reg"),
        Kind::Delete => read("del"),
        Kind::Stale => read("stale"),
        Kind::Sparse => sparse::keys().into_iter().map(read_key).collect(),
        Kind::Large => vec![read_key(kind.name().to_owned())],
        Kind::Swap => read("swap"),
        Kind::Create | Kind::Overwrite => sets
            .map(|n| Request { f: "read", value: json!({"key": object(kind, n, n), "action": Action::Read}) })
            .collect(),
        Kind::Bank => ["read", "scan"].map(|f| Request { f, value: Value::Null }).to_vec(),
        Kind::Set | Kind::Tally => sets.map(|n| Request { f: "read", value: json!([n, null]) }).collect(),
        Kind::Once => vec![Request { f: "holds", value: Value::Null }],
        Kind::Counter => ["holds", "sent"].map(|f| Request { f, value: Value::Null }).to_vec(),
        Kind::Monotonic => vec![Request { f: "versions", value: Value::Null }],
        Kind::LongFork => sets.map(|n| Request { f: "read", value: json!({"pair": n}) }).collect(),
        Kind::Predicate => sets.map(|n| Request { f: "read", value: json!({"pair": n}) }).collect(),
        Kind::Queue => all("queue").map(|key| Request { f: "remaining", value: json!({"key": key}) }).collect(),
        Kind::Stream => stream::final_requests(),
        Kind::Index => ["audit", "scan"].map(|f| Request { f, value: Value::Null }).to_vec(),
        Kind::Fifo => unreachable!("the queue is drained instead"),
        Kind::Lease => vec![Request { f: "all-expired", value: Value::Null }],
        Kind::Settle => vec![Request { f: "held", value: Value::Null }],
        Kind::Clear => vec![Request { f: "read", value: Value::Null }],
        Kind::Expiry => sets.map(|n| Request { f: "read", value: json!({"set": n, "at": null}) }).collect(),
    }
}
