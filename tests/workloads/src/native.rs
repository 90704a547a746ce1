//! Runs the workloads through the native client. Numbers are decimal, and a comma ends each element of a list.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use drover_checkers::register::{Action, Expect, Reply, Seen};
use drover_client::{Client, CompareAndSet, Error, Expectation, Interval, Timestamp, Transaction, Update, Versioned};

use crate::{OnConflict, Snapshot, Step, Transfer, WorkloadClient, parse_number};

/// How long a new cluster may take to commit its first transaction.
const SETUP_TIMEOUT: Duration = Duration::from_secs(90);

#[async_trait]
impl WorkloadClient for Client {
    async fn register(&self, key: String, action: Action) -> Result<Reply, Error> {
        let written = |ts: Timestamp| Reply::Written { commit_ts: Some(ts.raw()) };
        Ok(match action {
            Action::Read => Reply::Read(self.get(key).await?.as_ref().map(seen).transpose()?),
            Action::Write { value } => written(self.put(key, value.to_string()).await?),
            Action::Delete => written(self.delete(key).await?),
            Action::Cas { expect, update } => {
                let put = |value: u64| Update::Put { value: value.to_string().into(), ttl_ms: None };
                match self.compare_and_set(key, expectation(expect), update.map_or(Update::Delete, put)).await? {
                    CompareAndSet::Written { commit_ts } => written(commit_ts),
                    CompareAndSet::Failed { current } => Reply::CompareFailed(current.as_ref().map(seen).transpose()?),
                }
            }
        })
    }

    async fn transact(&self, steps: &mut [(String, Step)]) -> Result<Option<u64>, Error> {
        let txn = self.begin();
        for (key, step) in steps {
            let key = key.clone();
            match step {
                Step::Read(value) => *value = txn.get(key).await?.as_deref().map(parse_number).transpose()?,
                Step::Write(value) => txn.put(key, value.to_string()),
                Step::ReadList(list) => *list = parse_list(&txn.get(key).await?.unwrap_or_default())?,
                Step::Append(element) => {
                    let list = txn.get(key.clone()).await?.unwrap_or_default();
                    txn.put(key, [&list, format!("{element},").as_bytes()].concat());
                }
            }
        }
        Ok(Some(txn.commit().await?.raw()))
    }

    async fn open_accounts(&self, keys: &[String], balance: i64) -> Result<(), Error> {
        let open = |txn: Transaction| async move {
            keys.iter().for_each(|key| txn.put(key.clone(), balance.to_string()));
            Ok(())
        };
        self.with_deadline(SETUP_TIMEOUT).transaction(open).await
    }

    async fn transfer(&self, from: &str, to: &str, amount: u64, on_conflict: OnConflict) -> Result<Transfer, Error> {
        if on_conflict == OnConflict::Retry {
            let moved = self.transaction(|txn| move_funds(txn, from, to, amount)).await?;
            return Ok(if moved { Transfer::Committed(None) } else { Transfer::InsufficientFunds });
        }
        let txn = self.begin();
        let moved = move_funds(txn.clone(), from, to, amount).await?;
        Ok(if moved { Transfer::Committed(Some(txn.commit().await?.raw())) } else { Transfer::InsufficientFunds })
    }

    async fn read_keys(&self, keys: Vec<Bytes>) -> Result<Snapshot, Error> {
        let got = self.batch_get(keys.clone(), None).await?;
        let rows = keys.into_iter().zip(got.versions).filter_map(|(key, version)| Some((key, version?.value)));
        Ok(Snapshot { read_ts: Some(got.read_ts.raw()), rows: rows.collect() })
    }

    async fn read_prefix(&self, prefix: Bytes, reverse: bool) -> Result<Snapshot, Error> {
        let snapshot = self.snapshot(None);
        let rows = snapshot.scan(Interval::prefix(prefix), reverse, 0).await?;
        Ok(Snapshot { read_ts: Some(snapshot.read_ts().expect("a scan takes the snapshot").raw()), rows })
    }
}

/// Returns `false`, and writes nothing, if the funds are insufficient.
async fn move_funds(txn: Transaction, from: &str, to: &str, amount: u64) -> Result<bool, Error> {
    let balance = |value: Option<Bytes>| value.map_or(Ok(0), |value| parse_number(&value));
    let source = balance(txn.get(from.to_owned()).await?)?;
    let target = balance(txn.get(to.to_owned()).await?)?;
    let Some(remaining) = source.checked_sub(amount) else { return Ok(false) };
    if from != to {
        txn.put(from.to_owned(), remaining.to_string());
        txn.put(to.to_owned(), (target + amount).to_string());
    }
    Ok(true)
}

/// Parses a list whose elements each end with a comma.
///
/// # Errors
/// If an element is not a number.
pub fn parse_list(list: &[u8]) -> Result<Vec<u64>, Error> {
    let elements = list.split_inclusive(|byte| *byte == b',');
    elements.map(|element| parse_number(element.strip_suffix(b",").unwrap_or(element))).collect()
}

fn seen(version: &Versioned) -> Result<Seen, Error> {
    Ok(Seen { value: Some(parse_number(&version.value)?), commit_ts: Some(version.commit_ts.raw()) })
}

fn expectation(expect: Expect) -> Expectation {
    match expect {
        Expect::Absent => Expectation::Absent,
        Expect::Present => Expectation::Present,
        Expect::Value(value) => Expectation::Value(value.to_string().into()),
        Expect::Version(commit_ts) => Expectation::Version(Timestamp::from_raw(commit_ts)),
    }
}
