//! One register whose value is stored in more keys than an ordinary transaction may write. Every write is therefore a
//! large transaction, and a read notices one that is applied in part.

use std::collections::BTreeSet;

use drover_checkers::history::Completion;
use drover_checkers::register::{Action, Reply, Seen};
use drover_client::Error;
use drover_workloads::unexpected_value;
use serde_json::{Value, json};

use super::RedisClient;
use super::connection::{number, unexpected};
use crate::cluster::RANGES;

/// The nodes' `txn.max_mutations`.
pub const MAX_MUTATIONS: u32 = 1_000;
/// The keys in each range. Those of the first need two chunks.
const KEYS: [u32; 3] = [2_100, 50, 50];

/// Runs a read or a write of a register history.
pub async fn large(client: &RedisClient, request: &Value) -> Result<Completion, Error> {
    let action: Action = serde_json::from_value(request["action"].clone()).expect("the request has an action");
    let mut node = client.connect().await?;
    let answer = if let Action::Write { value } = action {
        node.call(&command("MSET", Some(value))).await?;
        Reply::Written { commit_ts: None }
    } else {
        let value = common_value(&node.read(&command("MGET", None)).await?)?;
        Reply::Read(value.map(|_| Seen { value, commit_ts: None }))
    };
    Ok(Completion::ok(json!({"key": request["key"], "action": action, "answer": answer})))
}

fn command(name: &str, value: Option<u64>) -> Vec<String> {
    let mut words = vec![name.to_owned()];
    for (range, count) in RANGES.into_iter().zip(KEYS) {
        for n in 0..count {
            words.push(format!("{range}/large/{n:06}"));
            words.extend(value.map(|value| value.to_string()));
        }
    }
    words
}

/// Returns the value that all keys of an `MGET` have.
fn common_value(reply: &drover_resp::Reply) -> Result<Option<u64>, Error> {
    let drover_resp::Reply::Array(items) = reply else { return Err(unexpected(reply)) };
    let values = items.iter().map(number).collect::<Result<BTreeSet<_>, Error>>()?;
    let common = values.first().copied().filter(|_| values.len() == 1);
    common.ok_or_else(|| unexpected_value(format!("a torn transaction left {values:?}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use drover_resp::Reply::{Array, Bulk, Null};

    use super::*;

    #[test]
    fn a_partly_applied_write_is_an_error() {
        let read = |one, other| common_value(&Array(vec![one, other])).ok();
        assert_eq!(read(Bulk("7".into()), Bulk("7".into())), Some(Some(7)));
        assert_eq!(read(Null, Null), Some(None));
        assert_eq!(read(Bulk("7".into()), Bulk("8".into())), None);
        assert_eq!(read(Bulk("7".into()), Null), None);
    }
}
