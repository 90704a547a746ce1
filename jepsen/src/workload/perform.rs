//! Runs generated operations against the cluster.

use std::time::Duration;

use bytes::Bytes;
use drover_checkers::bank::ACCOUNTS;
use drover_checkers::history::{Completion, Type};
use drover_checkers::isolation::Datatype;
use drover_client::{Error, Timestamp};
use drover_workloads::perform::{failed, register, transaction};
use drover_workloads::{OnConflict, Snapshot, Transfer, parse_number, unexpected_value};
use serde_json::{Map, Value, json};

use super::aws::append::append;
use super::aws::fifo::fifo;
use super::aws::index::index;
use super::clear::clear;
use super::count::counter;
use super::etcd::lease::lease;
use super::generate::{Request, STAMPED, all_expiring};
use super::once::once;
use super::redis::large::large;
use super::redis::queue::queue;
use super::redis::stream::stream;
use super::settle::settle;
use super::tally::tally;
use super::{Clients, Kind};
use crate::cluster::RANGES;

/// Runs one operation and returns its completion for the history.
pub async fn perform(kind: Kind, clients: &Clients, request: &Request) -> Completion {
    let done = match kind {
        Kind::Append if clients.aws.is_some() => append(clients.aws(), &request.value).await,
        Kind::Append => transaction(clients.protocol(), clients.prefix, Datatype::List, &request.value).await,
        Kind::Wr => transaction(clients.protocol(), clients.prefix, Datatype::Register, &request.value).await,
        Kind::Register | Kind::Delete | Kind::Stale | Kind::Sparse => {
            register(clients.protocol(), clients.prefix, &request.value).await
        }
        Kind::Bank => bank(clients, request).await,
        Kind::Set => set(clients, request).await,
        Kind::Counter => counter(clients, request).await,
        Kind::Monotonic => monotonic(clients, request).await,
        Kind::LongFork => long_fork(clients, request).await,
        Kind::Predicate => predicate(clients, request).await,
        Kind::Expiry => expiry(clients, request).await,
        Kind::Settle => settle(clients, request).await,
        Kind::Clear => clear(clients, request).await,
        Kind::Once => once(clients, request).await,
        Kind::Tally => tally(clients, request).await,
        Kind::Index => index(clients.aws(), request).await,
        Kind::Fifo => fifo(clients.aws(), request).await,
        Kind::Swap | Kind::Create | Kind::Overwrite => clients.s3().perform(kind, &request.value).await,
        Kind::Large => large(clients.redis(), &request.value).await,
        Kind::Queue => queue(clients.redis(), request).await,
        Kind::Stream => stream(clients.redis(), request).await,
        Kind::Lease => lease(clients.etcd.as_ref().expect("`Test::kinds` requires the etcd port"), request).await,
    };
    done.unwrap_or_else(|error| failed(&request.value, &error))
}

pub(super) fn account(n: u64) -> String {
    format!("bank/{n}")
}

async fn bank(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let Snapshot { read_ts, rows } = match request.f {
        "transfer" => return transfer(clients, &request.value).await,
        "scan" => clients.protocol().read_prefix(clients.key("bank/"), false).await?,
        _ => clients.protocol().read_keys((0..ACCOUNTS).map(|n| clients.key(&account(n))).collect()).await?,
    };
    let mut accounts = Map::new();
    for (key, balance) in clients.named(rows)? {
        accounts.insert(key.trim_start_matches("bank/").to_owned(), parse_number(&balance)?.into());
    }
    Ok(Completion::ok(json!({"read_ts": read_ts, "accounts": accounts})))
}

async fn transfer(clients: &Clients, args: &Value) -> Result<Completion, Error> {
    let of = |name: &str| args[name].as_u64().unwrap_or(0);
    let [from, to] = ["from", "to"].map(|name| format!("{}{}", clients.prefix, account(of(name))));
    let (kind, ts, error) = match clients.protocol().transfer(&from, &to, of("amount"), OnConflict::Fail).await? {
        Transfer::Committed(ts) => (Type::Ok, ts, None),
        Transfer::InsufficientFunds => (Type::Fail, None, Some("not enough money".to_owned())),
    };
    Ok(Completion { kind, value: args.clone(), ts, error })
}

/// Returns a set's key prefix. The first set's prefix matches the fixed initial splits.
pub(crate) fn set_prefix(set: u64) -> String {
    if set == 0 { "set/".to_owned() } else { format!("set{set:04}/") }
}

/// Returns an element's value. Most are empty, and a few exceed one scan batch.
fn held(element: u64) -> Bytes {
    if element % 500 == 250 { format!("{element:012} ").repeat(8_000).into() } else { Bytes::new() }
}

/// Runs a set operation. Values are (set, argument) pairs, as in Jepsen's independent histories.
async fn set(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let set = request.value[0].as_u64().unwrap_or(0);
    let prefix = set_prefix(set);
    if request.f == "read" {
        let rows = clients.rows(&prefix).await?;
        let found = rows.iter().map(|(key, value)| {
            let element = parse_number(key.as_bytes().get(prefix.len() + 1..).unwrap_or_default())?;
            if *value == held(element) { Ok(element) } else { Err(unexpected_value(key.as_bytes())) }
        });
        return Ok(Completion::ok(json!([set, found.collect::<Result<Vec<u64>, Error>>()?])));
    }
    let value = request.value[1].as_u64().unwrap_or(0);
    let letter = char::from(b'a' + u8::try_from(value % 26).unwrap_or(0));
    let ts = clients.own.put(clients.key(&format!("{prefix}{letter}{value:012}")), held(value)).await?;
    Ok(Completion::ok(request.value.clone()).at(ts.raw()))
}

async fn monotonic(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    if request.f == "versions" {
        let keys: Vec<String> =
            RANGES.iter().flat_map(|range| (0..STAMPED).map(move |n| format!("{range}/mono/{n:06}"))).collect();
        let got = clients.own.batch_get(keys.iter().map(|key| clients.key(key)).collect(), None).await?;
        let found = keys.into_iter().zip(got.versions);
        let found = found.filter_map(|(key, version)| Some((key, version?.commit_ts.raw().into())));
        return Ok(Completion::ok(
            json!({"read_ts": got.read_ts.raw(), "versions": found.collect::<Map<String, Value>>()}),
        ));
    }
    if request.f == "stamp" {
        let keys = RANGES.iter().map(|range| clients.key(&format!("{range}/mono/000000"))).collect();
        let got = clients.own.batch_get(keys, None).await?;
        return Ok(Completion::ok(json!({"read_ts": got.read_ts.raw()})));
    }
    let key = request.value["key"].as_str().unwrap_or_default().to_owned();
    let ts = clients.own.put(clients.key(&key), request.value["value"].to_string()).await?;
    Ok(Completion::ok(request.value.clone()).at(ts.raw()))
}

/// The two keys of a pair, in two groups.
pub(super) fn pair(name: &str, value: &Value) -> [String; 2] {
    let pair = value["pair"].as_u64().unwrap_or(0);
    let [one, _, other] = RANGES;
    [one, other].map(|range| format!("{range}/{name}/{pair:06}/"))
}

async fn long_fork(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let keys = pair("fork", &request.value).map(|key| clients.key(&key));
    if request.f == "write" {
        let which = usize::from(request.value["which"] == json!(1));
        let ts = clients.own.put(keys[which].clone(), "1").await?;
        return Ok(Completion::ok(request.value.clone()).at(ts.raw()));
    }
    let got = clients.own.batch_get(keys.to_vec(), None).await?;
    let seen: Vec<bool> = got.versions.iter().map(Option::is_some).collect();
    Ok(Completion::ok(json!({"pair": request.value["pair"], "seen": seen})))
}

async fn expiry(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let args = &request.value;
    let key = |name: &str| clients.key(args[name].as_str().unwrap_or_default());
    let ts = match request.f {
        "read" => {
            let keys = all_expiring(args["set"].as_u64().unwrap_or(0));
            let at = args["at"].as_u64();
            let wanted = keys.iter().map(|key| clients.key(key)).collect();
            let got = clients.own.batch_get(wanted, at.map(Timestamp::from_raw)).await?;
            let found = keys.iter().zip(got.versions).filter_map(|(key, version)| Some((key, version?)));
            let found = found.map(|(key, version)| {
                Ok((key.clone(), json!([parse_number(&version.value)?, version.commit_ts.raw()])))
            });
            let found = found.collect::<Result<Map<String, Value>, Error>>()?;
            // Only the latest snapshot follows real time.
            let of = if at.is_some() { "as_of" } else { "read_ts" };
            return Ok(Completion::ok(
                json!({"set": args["set"], "keys": keys, of: got.read_ts.raw(), "versions": found}),
            ));
        }
        "put" => {
            let value = args["value"].to_string();
            match args["ttl_ms"].as_u64() {
                Some(ms) => clients.own.put_ttl(key("key"), value, Duration::from_millis(ms)).await?,
                None => clients.own.put(key("key"), value).await?,
            }
        }
        "delete" => clients.own.delete(key("key")).await?,
        _ => {
            let txn = clients.own.begin();
            let read = txn.get(key("from")).await?.map(|value| parse_number(&value)).transpose()?;
            match read {
                Some(_) => txn.put(key("key"), args["value"].to_string()),
                None => txn.delete(key("key")),
            }
            let ts = txn.commit().await?;
            let mut done = args.clone();
            done["read"] = read.into();
            return Ok(Completion::ok(done).at(ts.raw()));
        }
    };
    Ok(Completion::ok(args.clone()).at(ts.raw()))
}

async fn predicate(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let prefixes = pair("pred", &request.value);
    let txn = clients.own.begin();
    let mut rows = Vec::new();
    for prefix in &prefixes {
        rows.extend(txn.scan(clients.below(prefix), false, 0).await?);
    }
    if request.f == "read" {
        let found = rows.iter().map(|(_, value)| parse_number(value)).collect::<Result<Vec<u64>, Error>>()?;
        return Ok(Completion::ok(json!({"pair": request.value["pair"], "rows": found})));
    }
    if !rows.is_empty() {
        let value = request.value.clone();
        let error = Some("the ranges are not empty".to_owned());
        return Ok(Completion { kind: Type::Fail, value, ts: None, error });
    }
    let which = usize::from(request.value["which"] == json!(1));
    txn.put(clients.key(&format!("{}{}", prefixes[which], request.value["row"])), request.value["row"].to_string());
    Ok(Completion::ok(request.value.clone()).at(txn.commit().await?.raw()))
}
