//! The `counter` workload: sends each increment through several nodes with one idempotency key. Atomic
//! increments and compare-and-sets share the counters.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use drover_checkers::history::{Completion, Type};
use drover_client::{
    Atomic, AtomicAnswer, Client, CompareAndSet, Error, Expectation, Settled, Update, WriteAnswer, WriteKind,
    WriteOptions,
};
use drover_workloads::parse_number;
use serde_json::json;

use super::Clients;
use super::generate::Request;
use crate::cluster::RANGES;

/// Maximum wait before abandoning an attempt.
const ABANDON_AFTER_MS: u64 = 20;

/// Sends a write through three nodes, and discards the first two responses. After an error, the outcome is unknown.
async fn send_thrice<'a, F: Future>(clients: &'a Clients, send: impl Fn(&'a Client) -> F) -> F::Output {
    let gateway =
        |attempt| &clients.gateways[usize::try_from(clients.turn + attempt).unwrap_or(0) % clients.gateways.len()];
    for attempt in 0..2 {
        // Odd turns wait for the response before discarding it.
        let wait = match (clients.turn + attempt).is_multiple_of(2) {
            true => Duration::from_millis((clients.turn + attempt * 7) % ABANDON_AFTER_MS),
            false => gateway(attempt).deadline(),
        };
        let _ = tokio::time::timeout(wait, send(gateway(attempt))).await;
    }
    send(gateway(2)).await
}

/// Repeats an atomic increment with one idempotency key, and determines the outcome.
async fn increment(clients: &Clients, request: &Request, key: Bytes) -> Completion {
    let idempotency = clients.own.new_idempotency();
    let op = Atomic::Increment { by: 1, ttl: None };
    let sent = send_thrice(clients, |gateway| gateway.write_atomic(key.clone(), op.clone(), &idempotency)).await;
    if let Ok(AtomicAnswer::Incremented { commit_ts, count }) = sent {
        return Completion::ok(json!({"key": request.value["key"], "holds": count})).at(commit_ts.raw());
    }
    let kind = match clients.own.settle(key, &idempotency).await {
        Ok(Settled::Applied { commit_ts }) => return Completion::ok(request.value.clone()).at(commit_ts.raw()),
        Ok(Settled::CompareFailed | Settled::Never) => Type::Fail,
        Err(_) => Type::Info,
    };
    Completion { kind, value: request.value.clone(), ts: None, error: sent.err().map(|error| error.to_string()) }
}

/// Repeats a write with one idempotency key, and determines the outcome. Returns `None` if it stays unknown.
async fn send_repeatedly(clients: &Clients, kind: WriteKind) -> Option<WriteAnswer> {
    let idempotency = clients.own.new_idempotency();
    let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
    if let Ok(answer) = send_thrice(clients, |gateway| gateway.write(kind.clone(), options.clone())).await {
        return Some(answer);
    }
    let settled = clients.own.settle(kind.record_key().clone(), &idempotency).await;
    match settled {
        Ok(Settled::Applied { commit_ts }) => Some(match kind {
            WriteKind::CompareAndSet { .. } => WriteAnswer::Compared(CompareAndSet::Written { commit_ts }),
            _ => WriteAnswer::Written { commit_ts },
        }),
        Ok(settled) => Some(WriteAnswer::Settled(settled)),
        Err(_) => None,
    }
}

/// Increments a counter, runs [`again`], or performs a final read.
pub(super) async fn counter(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let key = clients.key(request.value["key"].as_str().unwrap_or_default());
    let unclear =
        |why: &str| Completion { kind: Type::Info, value: request.value.clone(), ts: None, error: Some(why.into()) };
    match request.f {
        "again" => return again(clients, request, key).await,
        "holds" => return counters(clients).await,
        "sent" => return sent_again(clients).await,
        // The lowest bit of the turn already selects the attempt to abandon.
        _ if (clients.turn / 2).is_multiple_of(2) => return Ok(increment(clients, request, key).await),
        _ => {}
    }
    let before = clients.own.get(key.clone()).await?;
    let (expect, held) = match &before {
        None => (Expectation::Absent, 0),
        Some(version) => (Expectation::Value(version.value.clone()), parse_number(&version.value)?),
    };
    let update = Update::Put { value: (held + 1).to_string().into(), ttl_ms: None };
    match send_repeatedly(clients, WriteKind::CompareAndSet { key, expect, update }).await {
        Some(WriteAnswer::Compared(CompareAndSet::Written { commit_ts })) => {
            let value = json!({"key": request.value["key"], "holds": held + 1});
            Ok(Completion::ok(value).at(commit_ts.raw()))
        }
        Some(_) => {
            let value = request.value.clone();
            let error = Some("the counter was changed meanwhile".to_owned());
            Ok(Completion { kind: Type::Fail, value, ts: None, error })
        }
        None => Ok(unclear("outcome unknown after three attempts and a settle")),
    }
}

/// Puts 1, then 2, to a private key and resends the first put. It must return its original result and change nothing.
async fn again(clients: &Clients, request: &Request, key: Bytes) -> Result<Completion, Error> {
    let put = |value: &'static str| WriteKind::Put { key: key.clone(), value: value.into(), ttl_ms: None };
    let options = WriteOptions { idempotency: Some(clients.own.new_idempotency()), ..WriteOptions::default() };
    let first = clients.own.write(put("1"), options.clone()).await?;
    let then = async {
        clients.own.put(key.clone(), "2").await?;
        let gateway = &clients.gateways[usize::try_from(clients.turn).unwrap_or(0) % clients.gateways.len()];
        let again = gateway.write(put("1"), options).await?;
        let held = clients.own.get(key.clone()).await?.map(|version| parse_number(&version.value)).transpose()?;
        Ok::<_, Error>((again, held))
    };
    let ts = |answer: &WriteAnswer| match answer {
        WriteAnswer::Written { commit_ts } => commit_ts.raw(),
        _ => 0,
    };
    match then.await {
        Ok((again, held)) => {
            let value = json!({"key": request.value["key"], "first": ts(&first), "again": ts(&again), "holds": held});
            Ok(Completion::ok(value))
        }
        // The first put applied, so this is not a definite failure.
        Err(error) => {
            Ok(Completion { kind: Type::Info, value: request.value.clone(), ts: None, error: Some(error.to_string()) })
        }
    }
}

/// Reads the keys written by [`again`].
async fn sent_again(clients: &Clients) -> Result<Completion, Error> {
    let mut held = BTreeMap::new();
    for range in RANGES {
        for (key, value) in clients.rows(&format!("{range}/again/")).await? {
            held.insert(key, parse_number(&value)?);
        }
    }
    Ok(Completion::ok(json!(held)))
}

/// Reads all counters.
async fn counters(clients: &Clients) -> Result<Completion, Error> {
    let keys = RANGES.map(|range| format!("{range}/count/000000"));
    let got = clients.own.batch_get(keys.iter().map(|key| clients.key(key)).collect(), None).await?;
    let mut held = BTreeMap::new();
    for (key, version) in keys.into_iter().zip(got.versions) {
        held.insert(key, version.map_or(Ok(0), |version| parse_number(&version.value))?);
    }
    Ok(Completion::ok(json!(held)))
}
