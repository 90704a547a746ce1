//! The `settle` workload: abandons puts and settles them. The reported outcome must hold even if the put arrives late.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_checkers::history::{Completion, Type};
use drover_client::{Error, Idempotency, Reason, ScanQuery, Settled, Timestamp, WriteAnswer, WriteKind, WriteOptions};
use serde_json::{Value, json};

use super::Clients;
use super::generate::Request;
use crate::cluster::RANGES;

/// The lifetime of an idempotency key, in cluster time.
const VALID_MS: u64 = 2_000;

/// Abandons a put, settles it through a second node, and resends it through a third. Other operations resend an expired
/// put or read all keys.
pub(super) async fn settle(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let own = &clients.own;
    if request.f == "held" {
        return held(clients).await;
    }
    let key = clients.key(request.value["key"].as_str().unwrap_or_default());
    let unclear = |error: &Error| {
        let value = request.value.clone();
        let error = Some(error.to_string());
        Completion { kind: Type::Info, value, ts: None, error }
    };
    let send = async |turn: u64, name: &Idempotency| {
        let gateway = &clients.gateways[usize::try_from(clients.turn + turn).unwrap_or(0) % clients.gateways.len()];
        let options = WriteOptions { idempotency: Some(name.clone()), ..WriteOptions::default() };
        gateway.write(WriteKind::Put { key: key.clone(), value: "1".into(), ttl_ms: None }, options).await
    };
    if let Some(not_after) = request.value["not_after"].as_u64() {
        let name = Idempotency { key: key.clone(), not_after: Timestamp::from_raw(not_after) };
        return Ok(match send(0, &name).await {
            // An expired idempotency key proves that this attempt changed nothing.
            Err(error) if error.is_unknown() && error.reason != Reason::IdempotencyExpired => unclear(&error),
            answer => Completion::ok(json!({"key": request.value["key"], "again": written(answer)})),
        });
    }
    let now = own.batch_get(vec![key.clone()], None).await?.read_ts;
    let not_after = Timestamp::new(now.physical().saturating_add_ms(VALID_MS), 0);
    let name = Idempotency { key: key.clone(), not_after };
    let timeout = Duration::from_millis(request.value["wait_ms"].as_u64().unwrap_or(0));
    let first = tokio::time::timeout(timeout, send(0, &name)).await.ok().and_then(written);
    let other = &clients.gateways[usize::try_from(clients.turn + 1).unwrap_or(0) % clients.gateways.len()];
    let settled = match other.settle(key.clone(), &name).await {
        Ok(Settled::Applied { commit_ts }) => Some(commit_ts.raw()),
        Ok(Settled::Never | Settled::CompareFailed) => Some(0),
        Err(error) if first.is_none() => return Ok(unclear(&error)),
        Err(_) => None,
    };
    let again = written(send(2, &name).await);
    let holds = own.get(key.clone()).await.ok().map(|version| version.map_or(0, |version| version.commit_ts.raw()));
    let key = &request.value["key"];
    let not_after = not_after.raw();
    let value = json!({
        "key": key, "not_after": not_after, "first": first, "settled": settled, "again": again, "holds": holds
    });
    Ok(Completion::ok(value).at(settled.or(first).unwrap_or(0)))
}

/// Returns a successful put's commit timestamp. A rejection reveals nothing about earlier attempts.
fn written(answer: Result<WriteAnswer, Error>) -> Option<u64> {
    match answer {
        Ok(WriteAnswer::Written { commit_ts }) => Some(commit_ts.raw()),
        _ => None,
    }
}

/// Reads the commit timestamp of every key.
async fn held(clients: &Clients) -> Result<Completion, Error> {
    let mut held: BTreeMap<String, Value> = BTreeMap::new();
    for range in RANGES {
        let mut scan = clients.own.scan(ScanQuery::new(clients.below(&format!("{range}/settle/"))).keys_only());
        while let Some(page) = scan.next_page().await? {
            for entry in page.entries {
                held.insert(clients.name(&entry.key)?, entry.version.commit_ts.raw().into());
            }
        }
    }
    Ok(Completion::ok(json!(held)))
}
