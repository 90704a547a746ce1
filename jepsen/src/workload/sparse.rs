//! The `sparse` workload: one register in each of many groups, which are idle nearly all the time.
//!
//! Every register is written before the faults and read after them. In between, the clients visit a third of the groups
//! in turn. They arrive together and through all nodes, so a deposed leader that wakes up competes with its successor.

use anyhow::{Result, ensure};
use drover_checkers::history::{ClientInfo, Recorder, Type};
use drover_checkers::register::Action;
use serde_json::json;

use super::{Clients, Kind, Request, perform};
use crate::cluster::READY_TIMEOUT;

/// With the usual four, the cluster has 100 groups.
const GROUPS: u64 = 96;
const VISITED_GROUPS: u64 = GROUPS / 3;
/// The first values start here, above those of any client.
const FIRST_VALUES: u64 = 1 << 40;

/// Returns the register of the clients' `n`th visit.
pub(super) fn visited(n: u64) -> String {
    key(n % VISITED_GROUPS)
}

/// Returns all registers. Each is the first key of its group, and they sort after the other workloads' keys.
pub fn keys() -> Vec<String> {
    (0..GROUPS).map(key).collect()
}

fn key(group: u64) -> String {
    format!("zz/sparse/{group:02}")
}

/// Writes every register, and records that in the history.
///
/// # Errors
/// If a write is not acknowledged.
pub async fn fill(clients: &Clients, recorder: &Recorder, process: u64) -> Result<()> {
    let clients = Clients { own: clients.own.with_deadline(READY_TIMEOUT), ..clients.clone() };
    let who = ClientInfo::new(process, Kind::Sparse.name());
    for (key, value) in keys().into_iter().zip(FIRST_VALUES..) {
        let action = Action::Write { value };
        let request = Request { f: "write", value: json!({"key": key, "action": action}) };
        recorder.invoke(&who, request.f, request.value.clone());
        let ended = perform(Kind::Sparse, &clients, &request).await;
        ensure!(ended.kind == Type::Ok, "{key} could not be written: {}", ended.error.unwrap_or_default());
        recorder.end(&who, request.f, ended);
    }
    Ok(())
}
