//! The `once` workload: puts to private keys. Only nodes retry; clients never do.

use drover_checkers::history::Completion;
use drover_client::{CompareAndSet, Error, Expectation, Update, WriteAnswer, WriteKind, WriteOptions};
use serde_json::json;

use super::Clients;
use super::generate::Request;
use crate::cluster::RANGES;

/// Puts a key if it is absent, or lists the existing keys.
pub(super) async fn once(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    if request.f == "holds" {
        let mut there = Vec::new();
        for range in RANGES {
            let rows = clients.rows(&format!("{range}/once/")).await?;
            there.extend(rows.into_iter().map(|(key, _)| key));
        }
        return Ok(Completion::ok(json!(there)));
    }
    let key = clients.key(request.value["key"].as_str().unwrap_or_default());
    let kind = WriteKind::CompareAndSet {
        key,
        expect: Expectation::Absent,
        update: Update::Put { value: "1".into(), ttl_ms: None },
    };
    // After a lost response, a node may resend the write only if it has an idempotency key.
    let idempotency = (request.value["named"] == true).then(|| clients.own.new_idempotency());
    let options = WriteOptions { idempotency, ..WriteOptions::default() };
    let gateway = &clients.plain[usize::try_from(clients.turn).unwrap_or(0) % clients.plain.len()];
    let written = match gateway.write(kind, options).await? {
        WriteAnswer::Compared(CompareAndSet::Written { commit_ts }) => Some(commit_ts),
        _ => None,
    };
    let done = Completion::ok(json!({"key": request.value["key"], "written": written.is_some()}));
    Ok(match written {
        Some(commit_ts) => done.at(commit_ts.raw()),
        None => done,
    })
}
