//! The register workload: each key has a single writer that writes increasing numbers.

use std::collections::BTreeMap;

use anyhow::Result;
use drover_client::{BatchGot, Error, Interval, ScanQuery, Settled, Timestamp, WriteAnswer, WriteKind, WriteOptions};
use drover_types::End;
use rand::RngExt;

use super::Worker;
use crate::history::{EventKind, Outcome};
use crate::machine::now;

/// Number of writers. Each has [`KEYS`] keys in each half of the keyspace.
pub(super) const WRITERS: u64 = 3;
const KEYS: u64 = 3;
/// Number of snapshot reads that the reader remembers.
const SNAPSHOTS: usize = 6;
/// Rows per scan page. Kept small so that a scan spans several pages and routes can change between them.
const PAGE_ROWS: u64 = 5;
/// Maximum attempts to settle a write with an unknown outcome.
const SETTLE_ATTEMPTS: usize = 6;

/// The result of a multi-key read at a timestamp.
struct SnapshotRead {
    at: Timestamp,
    keys: Vec<String>,
    numbers: Vec<u64>,
}

/// Returns a writer's initial keys.
pub(super) fn keys(writer: u64) -> impl Iterator<Item = String> {
    (0..KEYS).flat_map(move |key| ["f", "t"].map(|half| format!("{half}-{writer}-{key}")))
}

/// Parses the number at the start of a value.
pub(super) fn number(value: &[u8]) -> Result<u64> {
    Ok(std::str::from_utf8(value)?.split(' ').next().unwrap_or_default().parse()?)
}

fn numbers(found: BatchGot) -> Result<Vec<u64>> {
    found.versions.into_iter().map(|version| version.map_or(Ok(0), |version| number(&version.value))).collect()
}

impl Worker {
    /// Writes increasing numbers. If an unknown outcome cannot be settled, the writer switches to a new key, because
    /// the write may still be applied.
    pub(super) async fn write(&mut self, writer: u64) -> Result<()> {
        let mut keys: Vec<(String, u64)> = keys(writer).map(|key| (key, 0)).collect();
        let mut generation = 0;
        while self.should_continue() {
            self.pause(60).await;
            let at = self.random.random_range(0..keys.len());
            let (key, last) = &mut keys[at];
            *last += 1;
            let key = key.clone();
            let number = *last;
            self.record(now(), EventKind::WriteStarted { key: key.clone(), number });
            let began = now();
            let outcome = self.put(&key, number).await;
            let unknown = matches!(outcome, Outcome::Unknown(_));
            self.record(began, EventKind::WriteFinished { key: key.clone(), number, outcome });
            if unknown {
                generation += 1;
                keys[at] = (format!("{}-{writer}-{at}-{generation}", &key[..1]), 0);
            }
        }
        Ok(())
    }

    async fn put(&mut self, key: &str, number: u64) -> Outcome {
        let value = format!("{number} {}", "x".repeat(self.random.random_range(0..200)));
        let idempotency = self.client.new_idempotency();
        let kind = WriteKind::Put { key: key.to_owned().into(), value: value.into(), ttl_ms: None };
        let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
        let mut last_error = match self.client.write(kind, options).await {
            Ok(WriteAnswer::Written { commit_ts }) => return Outcome::Done(commit_ts),
            Ok(other) => panic!("unexpected response to a put: {other:?}"),
            Err(error) if error.is_unknown() => error,
            Err(error) => return Outcome::Never(error.message),
        };
        for _ in 0..SETTLE_ATTEMPTS {
            self.pause(500).await;
            last_error = match self.client.settle(key.to_owned(), &idempotency).await {
                Ok(Settled::Applied { commit_ts }) => return Outcome::Done(commit_ts),
                Ok(Settled::Never | Settled::CompareFailed) => return Outcome::Never(last_error.message),
                Err(error) => error,
            };
        }
        Outcome::Unknown(last_error.message)
    }

    /// Runs a mix of gets, batch gets, scans and repeats of earlier snapshot reads.
    pub(super) async fn read(&mut self) -> Result<()> {
        let mut seen: Vec<SnapshotRead> = Vec::new();
        // Start with a snapshot read and its repeat, so that a short run does not leave them to chance.
        let mut opening = [5, 9].into_iter();
        while self.should_continue() {
            self.pause(20).await;
            let writer = self.random.random_range(0..WRITERS);
            let keys: Vec<String> = keys(writer).collect();
            match opening.next().unwrap_or_else(|| self.random.random_range(0..10)) {
                0..5 => {
                    let key = keys[self.random.random_range(0..keys.len())].clone();
                    let began = now();
                    if let Ok(found) = self.client.get(key.clone()).await {
                        let number = found.map_or(Ok(0), |found| number(&found.value))?;
                        self.record(began, EventKind::Read { key, number });
                    }
                }
                5..7 => {
                    let began = now();
                    let request = keys.iter().map(|key| key.clone().into()).collect();
                    let Ok(found) = self.client.batch_get(request, None).await else { continue };
                    let at = found.read_ts;
                    let numbers = numbers(found)?;
                    for (key, number) in keys.iter().zip(&numbers) {
                        self.record(began, EventKind::Read { key: key.clone(), number: *number });
                    }
                    if seen.len() == SNAPSHOTS {
                        seen.remove(0);
                    }
                    seen.push(SnapshotRead { at, keys, numbers });
                }
                7..9 => self.scan().await?,
                _ if seen.is_empty() => {}
                _ => {
                    let SnapshotRead { at, keys, numbers: first } = &seen[self.random.random_range(0..seen.len())];
                    let began = now();
                    let request = keys.iter().map(|key| key.clone().into()).collect();
                    // The read is rejected if the snapshot is too old.
                    if let Ok(found) = self.client.batch_get(request, Some(*at)).await {
                        let first = first.clone();
                        let again = numbers(found)?;
                        self.record(began, EventKind::ReadAgain { at: *at, keys: keys.clone(), first, again });
                    }
                }
            }
        }
        Ok(())
    }

    /// Scans all numbers, page by page.
    async fn scan(&mut self) -> Result<()> {
        let began = now();
        let everything = Interval::new("f-", End::Key("u".into()))?;
        let mut scan = self.client.scan(ScanQuery::new(everything).page(PAGE_ROWS, 0));
        let mut found = BTreeMap::new();
        loop {
            match scan.next_page().await {
                Ok(Some(page)) => {
                    for entry in page.entries {
                        found.insert(entry.key, entry.version.value);
                    }
                }
                Ok(None) => break,
                Err(Error { .. }) => return Ok(()),
            }
        }
        for key in (0..WRITERS).flat_map(keys) {
            let number = found.get(key.as_bytes()).map_or(Ok(0), |value| number(value))?;
            self.record(began, EventKind::Read { key, number });
        }
        Ok(())
    }
}
