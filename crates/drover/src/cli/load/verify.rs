//! `drover load --verify`: compares the last row of each key with the cluster.
//!
//! It keeps a 128-bit digest of each value, so it reads the source once and works on a pipe. Expiry times are compared
//! only for rows that have one, because TSV and CSV cannot say.

use std::collections::HashMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_client::{Client, Error, Reason, Timestamp, Versioned};
use drover_records::chunks;
use indicatif::ProgressBar;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

use super::MAX_REPORTED;
use super::source::{Counts, Source};
use crate::cli::{Exit, Global, Output, notice};

struct Expected {
    line: u64,
    value_bytes: usize,
    digest: u128,
    expire_at: Option<Timestamp>,
}

pub async fn run(global: &Global, source: &Source, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let mut last = HashMap::new();
    let Counts { malformed, .. } = source.read(&source.bar(), |row| {
        let value_bytes = row.value.len();
        let digest = xxh3_128(&row.value);
        last.insert(row.key, Expected { line: row.line, value_bytes, digest, expire_at: row.expire_at });
        ControlFlow::Continue(())
    })?;
    let mut rows: Vec<(&Bytes, &Expected)> = last.iter().collect();
    rows.sort_unstable_by_key(|&(key, expected)| (expected.line, key));
    let keys = rows.len() as u64;
    let mut missing = 0;
    let mut different = 0;
    let bar = ProgressBar::new(keys);
    for batch in chunks(rows, |(key, expected)| key.len() + expected.value_bytes) {
        let keys: Vec<Bytes> = batch.iter().map(|&(key, _)| key.clone()).collect();
        for ((key, expected), (found, read_ts)) in batch.into_iter().zip(values_of(&client, &keys).await?) {
            let (count, what) = match found {
                Some(found) if xxh3_128(&found.value) != expected.digest => (&mut different, "has a different value"),
                Some(found) if expected.expire_at.is_none() || found.expire_at == expected.expire_at => continue,
                Some(_) => (&mut different, "has a different expiry"),
                None if expected.expire_at.is_some_and(|at| at <= read_ts) => continue,
                None => (&mut missing, "has no value"),
            };
            *count += 1;
            if missing + different <= MAX_REPORTED {
                bar.suspend(|| notice(&format!("line {}: {} {what}", expected.line, global.notation().format(key))));
            }
        }
        bar.inc(keys.len() as u64);
    }
    drop(bar);
    let text = format!("{keys} keys compared: {missing} missing, {different} different; {malformed} malformed lines");
    let object = json!({ "keys": keys, "missing": missing, "different": different, "malformed": malformed });
    global.print(output, &text, object)?;
    Ok(match (missing + different, malformed) {
        (0, 0) => Exit::Done,
        (0, _) => Exit::Local,
        _ => Exit::No,
    })
}

/// Reads several keys, halving the batch whenever it is too large. Stored values may be larger than those in the file,
/// and the cluster's response limit may be below the batch size. Each result has the time of its read.
async fn values_of(client: &Client, keys: &[Bytes]) -> Result<Vec<(Option<Versioned>, Timestamp)>, Error> {
    let mut values = Vec::with_capacity(keys.len());
    let mut batch_size = keys.len();
    while values.len() < keys.len() {
        let rest = &keys[values.len()..];
        let batch = &rest[..rest.len().min(batch_size)];
        match client.batch_get(batch.to_vec(), None).await {
            Ok(got) => values.extend(got.versions.into_iter().map(|version| (version, got.read_ts))),
            Err(error) if error.reason == Reason::BatchTooLarge && batch.len() > 1 => batch_size = batch.len() / 2,
            Err(error) => return Err(error),
        }
    }
    Ok(values)
}
