//! Runs the `stream` workload. A delivery's `messages` are also the requests that acknowledge them.

use drover_checkers::history::Completion;
use drover_client::Error;
use drover_resp::Reply;
use drover_workloads::parse_number;
use serde_json::{Value, json};

use super::RedisClient;
use super::connection::{string, unexpected};
use crate::cluster::RANGES;
use crate::workload::Request;

/// The consumer groups of every stream.
pub const GROUPS: [&str; 2] = ["billing", "mail"];

/// Every stream's key, with each of its groups.
fn groups() -> impl Iterator<Item = (String, &'static str)> {
    RANGES.into_iter().flat_map(|range| GROUPS.map(|group| (format!("{range}/stream/000000"), group)))
}

pub async fn create_groups(client: &RedisClient) -> Result<(), Error> {
    let mut node = client.connect().await?;
    for (key, group) in groups() {
        node.call(&["XGROUP", "CREATE", &key, group, "0", "MKSTREAM"]).await?;
    }
    Ok(())
}

/// Takes each group's new entries, and then claims all that are pending.
pub fn final_requests() -> Vec<Request> {
    let all = |(key, group)| json!({"key": key, "group": group, "consumer": "last", "count": 1_000_000, "idle_ms": 0});
    groups().map(all).flat_map(|value| ["take", "remaining"].map(|f| Request { f, value: value.clone() })).collect()
}

pub async fn stream(client: &RedisClient, Request { f, value }: &Request) -> Result<Completion, Error> {
    let [key, group, consumer, id] = ["key", "group", "consumer", "id"].map(|name| value[name].as_str().unwrap_or(""));
    let count = &value["count"];
    let block = if value["blocks"] == true { "BLOCK 300" } else { "" };
    let line = match *f {
        "add" => format!("XADD {key} * element {:04096}", value["element"].as_u64().expect("an add has an element")),
        "ack" => format!("XACK {key} {group} {id}"),
        "take" => format!("XREADGROUP GROUP {group} {consumer} COUNT {count} {block} STREAMS {key} >"),
        "history" => format!("XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS {key} 0"),
        _ => format!("XAUTOCLAIM {key} {group} {consumer} {} 0 COUNT {count}", value["idle_ms"]),
    };
    let reply = client.connect().await?.call(&Vec::from_iter(line.split_whitespace())).await?;
    let (name, result) = match (*f, &reply) {
        ("add", _) => ("id", text(&reply)?.into()),
        ("ack", Reply::Integer(removed @ (0 | 1))) => ("removed", json!(*removed == 1)),
        ("take", Reply::NullArray) => ("messages", json!([])),
        ("take" | "history", _) => {
            let [stream] = items(&reply)?;
            let [_key, entries] = items(stream)?;
            ("messages", messages(key, group, entries)?)
        }
        _ => {
            let [_cursor, entries, deleted] = items(&reply)?;
            // No client deletes an entry.
            items::<0>(deleted)?;
            ("messages", messages(key, group, entries)?)
        }
    };
    let mut completion = Completion::ok(value.clone());
    completion.value[name] = result;
    Ok(completion)
}

fn messages(key: &str, group: &str, entries: &Reply) -> Result<Value, Error> {
    let Reply::Array(entries) = entries else { return Err(unexpected(entries)) };
    let message = |entry| {
        let [id, fields] = items(entry)?;
        let [_name, element] = items(fields)?;
        Ok(json!({"key": key, "group": group, "id": text(id)?, "element": parse_number(text(element)?.as_bytes())?}))
    };
    entries.iter().map(message).collect()
}

fn items<const N: usize>(reply: &Reply) -> Result<&[Reply; N], Error> {
    let Reply::Array(items) = reply else { return Err(unexpected(reply)) };
    items.as_array().ok_or_else(|| unexpected(reply))
}

fn text(reply: &Reply) -> Result<String, Error> {
    Ok(string(reply)?.ok_or_else(|| unexpected(reply))?.escape_ascii().to_string())
}
