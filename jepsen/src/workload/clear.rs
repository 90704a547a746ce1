//! The `clear` workload: puts of unique keys, and range deletes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_checkers::history::{Completion, Type};
use drover_client::{End, Error, Idempotency, Interval, WriteAnswer, WriteKind, WriteOptions};
use serde_json::Value;

use super::Clients;
use super::generate::Request;

/// The key prefix of this workload.
pub(crate) const CLEARED: &str = "t/";
/// How long to try settling a range delete with an unknown outcome.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Puts a key, deletes a range, or reads all keys.
pub(super) async fn clear(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let client = &clients.own;
    let key = |name: &Value| clients.key(&format!("{CLEARED}{}", name.as_str().unwrap_or_default()));
    match request.f {
        "read" => {
            let rows = clients.rows(CLEARED).await?;
            Ok(Completion::ok(rows.iter().map(|(key, _)| &key[CLEARED.len()..]).collect()))
        }
        "clear" => {
            let range = Interval::new(key(&request.value["from"]), End::Key(key(&request.value["to"])));
            Ok(delete(clients, request, range.expect("the generator orders the bounds")).await)
        }
        _ => {
            let ts = client.put(key(&request.value), "").await?;
            Ok(Completion::ok(request.value.clone()).at(ts.raw()))
        }
    }
}

/// Deletes a range in batches. A failed delete may be partial; its `over` field records that it can have no later
/// effect.
async fn delete(clients: &Clients, request: &Request, range: Interval) -> Completion {
    let mut cursor = Bytes::new();
    loop {
        let name = clients.own.new_idempotency();
        let kind = WriteKind::DeleteRange { interval: range.clone(), resume: None };
        let options = WriteOptions { idempotency: Some(name.clone()), cursor: cursor.clone() };
        match clients.own.write(kind, options).await {
            Ok(WriteAnswer::RangeDeleted { cursor: Some(next), .. }) => cursor = next,
            Ok(_) => return Completion::ok(request.value.clone()),
            Err(error) => {
                let mut value = request.value.clone();
                let is_over = !error.is_unknown() || is_settled(clients, range.start(), &cursor, &name).await;
                value["over"] = is_over.into();
                return Completion { kind: Type::Info, value, ts: None, error: Some(error.to_string()) };
            }
        }
    }
}

/// Settles the batch that began at `start` or resumed at `cursor`, so that it cannot apply later. Returns false on
/// timeout.
async fn is_settled(clients: &Clients, start: &Bytes, cursor: &Bytes, name: &Idempotency) -> bool {
    let until = Instant::now() + SETTLE_TIMEOUT;
    for gateway in clients.gateways.iter().cycle() {
        let settled = match cursor.is_empty() {
            true => gateway.settle(start.clone(), name).await,
            false => gateway.settle_continued(cursor.clone(), name).await,
        };
        if settled.is_ok() {
            return true;
        }
        if Instant::now() > until {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    false
}
