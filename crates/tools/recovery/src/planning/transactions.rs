//! Decides the locks that survive, and finds the transactions in doubt.

use std::collections::{BTreeMap, BTreeSet};

use drover_fsm::RemoteLocks;
use drover_guards::{self as guards, Guard};

use super::evidence::Evidence;
use crate::inspection::AttemptName;
use crate::plan::{Condition, Range, Transaction, overlapping, ranges_from};
use crate::text::Key;

pub fn plan(evidence: &Evidence, ranges: &[Range]) -> Vec<Transaction> {
    let range = |key: &Key| &ranges_from(ranges, &key.0)[0];
    let is_intact = |key: &Key| range(key).condition == Condition::Intact;
    // A marker is written only after the commit, so it is proof on any replica.
    let markers = evidence.replicas().flat_map(|replica| &replica.commits).filter(|commit| commit.primary.is_none());
    let mut committed: BTreeMap<_, _> = markers.map(|marker| (&marker.txn, marker.commit_ts)).collect();
    let mut unfinished: BTreeMap<&AttemptName, BTreeSet<Key>> = BTreeMap::new();
    // Committed transactions that may have lost a lock.
    let mut partial = BTreeSet::new();

    for (&group, (_, replica)) in &evidence.best {
        for record in &replica.commits {
            // A record may come from an entry that was never committed. It yields to an intact owner of its key.
            let counts = |primary: &&Key| range(primary).group == group || !is_intact(primary);
            let Some(primary) = record.primary.as_ref().filter(counts) else { continue };
            committed.insert(&record.txn, record.commit_ts);
            let keys = || record.remote.iter().chain([primary]);
            let is_whole = keys().all(is_intact) && spans_are_intact(primary, &record.remote, ranges);
            if !record.remote.is_empty() && !is_whole {
                partial.insert(&record.txn);
                unfinished.entry(&record.txn).or_default().extend(keys().cloned());
            }
        }
        for locks in replica.locks.iter().filter(|locks| locks.keys.iter().any(|key| range(key).group == group)) {
            unfinished.entry(&locks.txn).or_default().extend(locks.keys.iter().chain([&locks.primary]).cloned());
        }
    }
    let decide = |(txn, keys): (&AttemptName, BTreeSet<Key>)| Transaction {
        txn: txn.clone(),
        commit_ts: committed.get(txn).copied(),
        in_doubt: (partial.contains(txn) || !keys.iter().all(is_intact)) && guards::on(Guard::RecoveryReportsDoubt),
        keys,
    };
    unfinished.into_iter().map(decide).collect()
}

/// Whether every range in a record's spans is intact. A span lay in one route at the commit, but its middle may have
/// moved since.
fn spans_are_intact(primary: &Key, list: &[Key], ranges: &[Range]) -> bool {
    let list: Vec<_> = list.iter().map(|key| key.0.clone()).collect();
    let RemoteLocks::Spans(spans) = RemoteLocks::decode(&primary.0, &list) else { return true };
    spans.into_iter().flat_map(|span| overlapping(ranges, Some(span))).all(|range| range.condition == Condition::Intact)
}
