//! Checks watches by rebuilding a copy of the data from each watcher's events.
//!
//! Watches and reads of changes share code in the server, so the events are also compared with scans and with the
//! writes that clients saw acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::Event;
use drover_checkers::{Report, bank};
use serde::{Deserialize, Serialize};

use super::{Finding, Verdict, verdict};

/// How a watcher consumes events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Keeps one watch, which the client reconnects.
    #[default]
    Steady,
    /// Repeatedly drops its watch, falls behind, and resumes on the next node.
    Resuming,
    /// Reads the whole run after it has ended.
    Late,
}

/// What one watcher saw. No key existed at its start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Watched {
    /// The keyspace that it watched through.
    pub keyspace: String,
    /// The start of its keys; empty for all keys.
    pub keys: String,
    /// How it consumed events.
    pub mode: Mode,
    /// The timestamp that it started after.
    pub start: u64,
    /// What it received, in order.
    pub batches: Vec<Batch>,
    /// The stored versions up to its last resolved timestamp, in any order.
    pub stored: Vec<Version>,
    /// Why it ended early.
    pub error: Option<String>,
}

/// One response of a watch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// When it arrived, in nanoseconds since the run began.
    pub time: u64,
    /// The resolved timestamp.
    pub resolved: u64,
    /// The events.
    pub changes: Vec<Change>,
    /// The rows of a scan at the resolved timestamp, if one was made.
    pub scan: Option<Vec<Version>>,
}

/// A watch event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The new version.
    pub version: Version,
    /// The value that it replaced.
    pub previous: Option<Version>,
}

/// A version of a key. Versions sort in the order of a watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// The commit timestamp.
    pub ts: u64,
    /// The key.
    pub key: String,
    /// The value, or `None` for a deletion.
    pub value: Option<String>,
    /// The expiry.
    pub expire_at: Option<u64>,
    /// What the etcd port adds to a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<Metadata>,
}

/// The metadata of a value in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Metadata {
    /// The timestamp of `create_revision`.
    pub created: u64,
    /// The number of puts since then.
    pub version: i64,
    /// The lease, or zero.
    pub lease: i64,
}

impl Version {
    fn is_live(&self, at: u64) -> bool {
        self.value.is_some() && self.expire_at.is_none_or(|expire_at| at < expire_at)
    }
}

/// The kind of an anomaly, and its explanation.
type Anomaly = (&'static str, String);

/// Reports the first anomaly of each watcher. The faults ended at `healed_at`, in nanoseconds since the run began.
pub fn check(watches: &[Watched], history: &[Event], healed_at: u64) -> Verdict {
    let mut report = Report { unknown: watches.is_empty().then(|| "no watcher ran".to_owned()), ..Report::default() };
    let mut counts = BTreeMap::new();
    for watched in watches {
        let who = format!("{:?} watcher of {:?} in {}", watched.mode, watched.keys, watched.keyspace);
        if let Err((name, what)) = replay(watched).and_then(|()| is_complete(watched, history)) {
            report.findings.push(Finding::new(name, format!("{who}: {what}"), Vec::new()));
        }
        let in_time = |batch: &Batch| watched.mode == Mode::Late || batch.time < healed_at;
        if watched.keys.is_empty() && !watched.batches.iter().any(|batch| in_time(batch) && !batch.changes.is_empty()) {
            report.unknown = Some(format!("{who} got no event while the faults ran"));
        }
        let scans = watched.batches.iter().filter(|batch| batch.scan.is_some());
        *counts.entry("scans".to_owned()).or_default() += scans.count() as u64;
        counts.insert(who, versions(watched).count() as u64);
    }
    verdict(report, counts)
}

fn versions(watched: &Watched) -> impl Iterator<Item = &Version> {
    watched.batches.iter().flat_map(|batch| &batch.changes).map(|change| &change.version)
}

/// Applies the events to a copy, and checks it after each timestamp.
fn replay(watched: &Watched) -> Result<(), Anomaly> {
    let mut copy: BTreeMap<&str, &Version> = BTreeMap::new();
    let mut resolved = watched.start;
    let mut last = (0, "");
    for batch in &watched.batches {
        if batch.resolved < resolved {
            return Err((
                "resolved-back",
                format!("the resolved timestamp fell from {resolved} to {}", batch.resolved),
            ));
        }
        for commit in batch.changes.chunk_by(|one, other| one.version.ts == other.version.ts) {
            for Change { version, previous } in commit {
                if (version.ts, version.key.as_str()) <= last {
                    return Err(("disorder", format!("{version:?} followed {last:?}")));
                }
                if version.ts <= resolved || version.ts > batch.resolved {
                    let what = format!("{version:?} came in the batch for ({resolved}, {}]", batch.resolved);
                    return Err(("outside-batch", what));
                }
                last = (version.ts, version.key.as_str());
                let replaced = copy.insert(&version.key, version).filter(|old| old.is_live(version.ts));
                if replaced != previous.as_ref() {
                    return Err(("wrong-previous", format!("{version:?} replaced {replaced:?}, not {previous:?}")));
                }
            }
            check_total(&copy, last.0)?;
        }
        resolved = batch.resolved;
        let live = copy.values().copied().filter(|version| version.is_live(resolved));
        if let Some([copied, scanned]) = batch.scan.as_ref().and_then(|rows| first_difference(live, rows.iter())) {
            return Err((
                "copy-differs",
                format!("at {resolved}, the copy has {copied:?} where a scan has {scanned:?}"),
            ));
        }
    }
    Ok(())
}

/// Checks the bank's total, if the copy has accounts.
fn check_total(copy: &BTreeMap<&str, &Version>, at: u64) -> Result<(), Anomaly> {
    let accounts = copy.range("bank/".."bank0").map(|(_, version)| version.value.as_ref()?.parse().ok());
    let balances: Vec<Option<i64>> = accounts.collect();
    if balances.is_empty() {
        return Ok(());
    }
    let readable: Vec<i64> = balances.iter().flatten().copied().collect();
    bank::check_snapshot(&readable, balances.len(), bank::TOTAL)
        .map_err(|(name, why)| (name, format!("at {at}, {why}")))
}

/// Checks that the watcher got the stored versions and the acknowledged writes.
fn is_complete(watched: &Watched, history: &[Event]) -> Result<(), Anomaly> {
    if let Some(error) = &watched.error {
        return Err(("watch-ended", error.clone()));
    }
    let mut stored: Vec<&Version> = watched.stored.iter().collect();
    stored.sort();
    if let Some([event, stored]) = first_difference(versions(watched), stored.into_iter()) {
        return Err(("events-differ", format!("it got {event:?} where {stored:?} is stored")));
    }
    let seen: BTreeSet<u64> = versions(watched).map(|version| version.ts).collect();
    match history.iter().find(|event| watched.keys.is_empty() && event.ts.is_some_and(|ts| !seen.contains(&ts))) {
        Some(write) => Err(("missed-write", format!("it got no event for {write:?}"))),
        None => Ok(()),
    }
}

fn first_difference<T: PartialEq>(
    mut one: impl Iterator<Item = T>,
    mut other: impl Iterator<Item = T>,
) -> Option<[Option<T>; 2]> {
    let pairs = std::iter::repeat_with(|| [one.next(), other.next()]);
    pairs.take_while(|pair| *pair != [None, None]).find(|[one, other]| one != other)
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type;
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use super::*;
    use crate::check::Valid;

    /// Two accounts and a transfer at 20; then `x` expires at 40, is put again at 40, and is deleted.
    fn valid() -> Watched {
        let put = |ts, key: &str, value: u64| Version {
            ts,
            key: key.into(),
            value: Some(value.to_string()),
            expire_at: None,
            etcd: None,
        };
        let stored = vec![
            put(10, "bank/0", 400),
            put(10, "bank/1", 400),
            put(20, "bank/0", 395),
            put(20, "bank/1", 405),
            Version { expire_at: Some(40), ..put(30, "x", 1) },
            put(40, "x", 2),
            Version { value: None, ..put(50, "x", 0) },
        ];
        let change = |&(new, old): &(usize, Option<usize>)| Change {
            version: stored[new].clone(),
            previous: old.map(|old| stored[old].clone()),
        };
        let batch = |resolved, changes: &[_], scan: &[Version]| Batch {
            time: 1,
            resolved,
            changes: changes.iter().map(change).collect(),
            scan: Some(scan.to_vec()),
        };
        let batches = vec![
            batch(15, &[(0, None), (1, None)], &stored[..2]),
            batch(39, &[(2, Some(0)), (3, Some(1)), (4, None)], &stored[2..5]),
            batch(60, &[(5, None), (6, Some(5))], &stored[2..4]),
        ];
        Watched { start: 5, batches, stored, ..Watched::default() }
    }

    fn found(watched: Watched, acknowledged: u64) -> Vec<String> {
        let history = sequence("bank", &[(Type::Ok, "transfer", json!(null), json!(null), acknowledged)]);
        check(&[watched], &history, 2).findings.into_iter().map(|finding| finding.name).collect()
    }

    #[test]
    fn each_impossible_stream_is_reported() {
        assert_eq!(found(valid(), 20), [""; 0]);
        assert_eq!(found(valid(), 21), ["missed-write"]);
        type Damage = fn(&mut Watched);
        let table: [(Damage, &str); 12] = [
            (|seen| seen.batches[2].resolved = 38, "resolved-back"),
            (|seen| seen.batches[0].changes.swap(0, 1), "disorder"),
            (|seen| seen.batches[2].changes.extend_from_within(1..), "disorder"),
            (|seen| seen.batches[0].resolved = 20, "outside-batch"),
            (|seen| seen.batches[2].resolved = 49, "outside-batch"),
            (|seen| drop(seen.batches[1].changes.remove(1)), "wrong-total"),
            (|seen| seen.batches[2].changes[0].previous = Some(seen.stored[4].clone()), "wrong-previous"),
            (|seen| seen.batches[2].changes.truncate(1), "copy-differs"),
            (|seen| seen.batches[1].changes[2].version.expire_at = None, "copy-differs"),
            // The put and the deletion leave no trace in a scan.
            (|seen| seen.batches[2].changes.clear(), "events-differ"),
            (|seen| seen.stored.truncate(6), "events-differ"),
            (|seen| seen.error = Some("SNAPSHOT_TOO_OLD".to_owned()), "watch-ended"),
        ];
        for (damage, expect) in table {
            let mut watched = valid();
            damage(&mut watched);
            assert_eq!(found(watched, 20), [expect]);
        }
    }

    #[test]
    fn watchers_must_get_events_before_the_faults_end() {
        assert_eq!([2, 1].map(|healed_at| check(&[valid()], &[], healed_at).valid), [Valid::True, Valid::Unknown]);
        assert_eq!(check(&[], &[], 2).valid, Valid::Unknown);
    }
}
