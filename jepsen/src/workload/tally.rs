//! The `tally` workload: transactions that insert a row and add its amount to one or two counters.
//!
//! Each key set has one counter in each of the [`RANGES`], followed by that range's rows. A row's value is empty, because
//! the history says what it adds. Requests and results extend those of `set`:
//!
//! | operation | request | result |
//! |---|---|---|
//! | `insert` | `[set, row, insert]` | the same |
//! | `read` | `[set, null]` | `[set, rows, counters]`, from one snapshot |

use std::collections::BTreeMap;

use drover_checkers::history::Completion;
use drover_client::Error;
use drover_workloads::parse_number;
use rand::RngExt;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Clients;
use super::generate::Request;
use crate::cluster::RANGES;

/// What a transaction writes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Insert {
    /// The range of the row.
    pub range: String,
    /// The amount to add, by the counter's range.
    pub amounts: BTreeMap<String, u32>,
    /// Whether it reads and puts the counters instead, and so must conflict with increments.
    pub reads: bool,
}

impl Insert {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let [range, one, other] = [(); 3].map(|()| RANGES[rng.random_range(0..RANGES.len())].to_owned());
        // A third of the transactions write one group, and so commit in one entry.
        let counters = if rng.random_ratio(1, 3) { vec![range.clone()] } else { vec![one, other] };
        let amounts = counters.into_iter().map(|counter| (counter, rng.random_range(1..1_000))).collect();
        Self { range, amounts, reads: rng.random_ratio(1, 10) }
    }
}

/// The key of a counter, which is also the prefix of the rows in its range.
fn counter(range: &str, set: u64) -> String {
    format!("{range}/tally/{set:06}/")
}

pub(super) async fn tally(clients: &Clients, request: &Request) -> Result<Completion, Error> {
    let set = request.value[0].as_u64().expect("the request names a set");
    let Some(row) = request.value[1].as_u64() else { return read(clients, set).await };
    let insert = Insert::deserialize(&request.value[2]).expect("the generator has drawn it");
    let txn = clients.own.begin();
    let row_key = clients.key(&format!("{}{row}", counter(&insert.range, set)));
    // The first key written is the primary: the row in half of the transactions, and a counter in the others.
    if row.is_multiple_of(2) {
        txn.put(row_key.clone(), "");
    }
    for (range, amount) in &insert.amounts {
        let key = clients.key(&counter(range, set));
        if insert.reads {
            let count = txn.get(key.clone()).await?.map_or(Ok(0), |count| parse_number(&count))?;
            txn.put(key, (count + u64::from(*amount)).to_string());
        } else {
            txn.increment(key, i64::from(*amount))?;
        }
    }
    txn.put(row_key, "");
    Ok(Completion::ok(request.value.clone()).at(txn.commit().await?.raw()))
}

async fn read(clients: &Clients, set: u64) -> Result<Completion, Error> {
    let snapshot = clients.own.snapshot(None);
    let mut rows = Vec::new();
    let mut counters = BTreeMap::new();
    for range in RANGES {
        let prefix = counter(range, set);
        for (key, value) in clients.named(snapshot.scan(clients.below(&prefix), false, 0).await?)? {
            if key == prefix {
                counters.insert(range, parse_number(&value)?);
            } else {
                rows.push(parse_number(key.trim_start_matches(&prefix).as_bytes())?);
            }
        }
    }
    Ok(Completion::ok(json!([set, rows, counters])))
}
