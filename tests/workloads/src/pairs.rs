//! The long-fork workload: two independent writers each write one key of a pair, while readers read both.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use drover_client::{Client, End, Interval};
use drover_testkit::ledger::{Outcome, outcome_of};
use drover_types::Error;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::check::Observation;

/// Runs one pair after another, each with two writers and several concurrent readers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pairs;

/// Progress counters of the workload.
#[derive(Debug, Default)]
pub struct PairCount {
    done: AtomicUsize,
    one_sided: AtomicUsize,
}

impl PairCount {
    /// Number of pairs with both writes acknowledged.
    pub fn done(&self) -> usize {
        self.done.load(Ordering::SeqCst)
    }

    /// Number of reads that saw exactly one write. Only these can reveal a fork.
    pub fn one_sided(&self) -> usize {
        self.one_sided.load(Ordering::SeqCst)
    }
}

/// The results of the workload.
#[derive(Debug, Default)]
pub struct PairReport {
    /// All successful reads.
    pub observations: Vec<Observation>,
    /// Each pair's id, with the outcomes of its two writes.
    pub written: Vec<(u64, [Outcome; 2])>,
}

impl Pairs {
    /// Runs one task per lane until `stop` is cancelled. A lane consists of two writers and some readers.
    ///
    /// # Panics
    /// If a task panics.
    pub async fn run(
        self,
        lanes: Vec<([Client; 2], Vec<Client>)>,
        count: &Arc<PairCount>,
        stop: &CancellationToken,
    ) -> PairReport {
        let mut tasks = JoinSet::new();
        let step = lanes.len() as u64;
        for (lane, (writers, readers)) in (0u64..).zip(lanes) {
            let count = Arc::clone(count);
            let stop = stop.clone();
            tasks.spawn(async move {
                let mut report = PairReport::default();
                let mut pair = lane;
                while !stop.is_cancelled() {
                    run_pair(pair, &writers, &readers, &count, &mut report).await;
                    pair += step;
                }
                report
            });
        }
        let mut all = PairReport::default();
        for report in super::join(tasks).await {
            all.observations.extend(report.observations);
            all.written.extend(report.written);
        }
        all
    }

    /// Reads every pair once more.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(self, client: &Client, report: &mut PairReport) -> Result<(), Error> {
        for (pair, _) in &report.written {
            let seen = read_pair(client, *pair, 0).await?;
            report.observations.push(Observation { pair: *pair, how: "the final read".to_owned(), seen });
        }
        Ok(())
    }
}

/// Returns a pair's keys, which are in one group or in two.
fn keys(pair: u64) -> [String; 2] {
    match pair % 3 {
        0 => [format!("b/pair/{pair}/x"), format!("c/pair/{pair}/y")],
        _ => [format!("b/pair/{pair}/x"), format!("y/pair/{pair}/y")],
    }
}

async fn run_pair(pair: u64, writers: &[Client; 2], readers: &[Client], count: &PairCount, report: &mut PairReport) {
    let written = CancellationToken::new();
    let writing = async {
        let [x, y] = keys(pair);
        let outcomes = tokio::join!(write(&writers[0], x, pair), write(&writers[1], y, pair));
        written.cancel();
        [outcomes.0, outcomes.1]
    };
    let reading = readers.iter().enumerate().map(|(number, reader)| {
        let written = &written;
        async move {
            let mut observations = Vec::new();
            for kind in number.. {
                let last = written.is_cancelled();
                if let Ok(seen) = read_pair(reader, pair, kind).await {
                    count.one_sided.fetch_add(usize::from(seen[0] != seen[1]), Ordering::SeqCst);
                    observations.push(Observation {
                        pair,
                        how: format!("reader {number} by {}", KINDS[kind % KINDS.len()]),
                        seen,
                    });
                }
                if last {
                    return observations;
                }
            }
            observations
        }
    });
    let (outcomes, observations) = tokio::join!(writing, futures::future::join_all(reading));
    count.done.fetch_add(usize::from(outcomes == [Outcome::Acknowledged; 2]), Ordering::SeqCst);
    report.written.push((pair, outcomes));
    report.observations.extend(observations.into_iter().flatten());
}

/// Writes the key with a put, a single-group transaction, or a two-group transaction that briefly holds locks.
async fn write(client: &Client, key: String, pair: u64) -> Outcome {
    let result = match pair % 4 {
        0 => client.put(key, "1").await,
        kind => {
            let txn = client.begin();
            if kind > 1 {
                txn.put(format!("n/beside/{key}"), "1");
            }
            txn.put(key, "1");
            txn.commit().await
        }
    };
    result.map_or_else(|error| outcome_of(&error), |_| Outcome::Acknowledged)
}

const KINDS: [&str; 4] = ["one read", "a transaction", "a transaction in reverse order", "scans of a snapshot"];

async fn read_pair(client: &Client, pair: u64, kind: usize) -> Result<[bool; 2], Error> {
    let [x, y] = keys(pair);
    match kind % KINDS.len() {
        0 => {
            let got = client.batch_get(vec![x.into(), y.into()], None).await?.versions;
            Ok([got[0].is_some(), got[1].is_some()])
        }
        1 => {
            let txn = client.begin();
            let x = txn.get(x).await?.is_some();
            let y = txn.get(y).await?.is_some();
            txn.commit().await?;
            Ok([x, y])
        }
        2 => {
            let txn = client.begin();
            let y = txn.get(y).await?.is_some();
            let x = txn.get(x).await?.is_some();
            txn.commit().await?;
            Ok([x, y])
        }
        _ => {
            let snapshot = client.snapshot(None);
            let part = |key: &str| Interval::new(key.to_owned(), End::Key(Bytes::from(format!("{key}~"))));
            let scan = async |key: &str| {
                let part = part(key).expect("the end is after the start");
                Ok::<_, Error>(!snapshot.scan(part, false, 0).await?.is_empty())
            };
            Ok([scan(&x).await?, scan(&y).await?])
        }
    }
}
