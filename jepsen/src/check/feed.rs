//! Checks that a feed's consumers have applied each change exactly once.
//!
//! The copies must equal the store. A repeated or skipped change may leave no trace in them, so the consumers also count
//! the events of each key, and the counts must equal the stored versions.

use std::collections::BTreeMap;
use std::fmt::Debug;

use drover_checkers::Report;
use serde::{Deserialize, Serialize};

use super::{Finding, Verdict, verdict};

/// What the consumers have built, and what the store has at the timestamp that they reached. Maps are by the store's key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Mirrored {
    /// The rows of the store.
    pub rows: BTreeMap<String, String>,
    /// The rows of the mirror.
    pub copies: BTreeMap<String, String>,
    /// The number of versions that were stored after the feed's start, plus one for an initial row.
    pub versions: BTreeMap<String, u64>,
    /// The number of events that the consumers have applied.
    pub counts: BTreeMap<String, u64>,
    /// The number of rows at the feed's start.
    pub initial_rows: u64,
    /// The consumers' commits, except those that a crash interrupted.
    pub commits: Vec<Commit>,
    /// Why the consumers ended early.
    pub error: Option<String>,
}

/// One transaction of a consumer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Commit {
    /// When it ended, in nanoseconds since the run began.
    pub time: u64,
    /// The consumer's number.
    pub consumer: u64,
    /// The number of events in its batch.
    pub events: u64,
    /// The batch's resolved timestamp.
    pub resolved: u64,
    /// How it ended.
    pub outcome: Outcome,
}

/// How a consumer's transaction ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It applied the batch.
    Committed,
    /// It was refused, because the batch was already acknowledged.
    Acknowledged,
    /// It was refused, because another consumer had the feed.
    TakenOver,
    /// Any other error. It may have applied the batch.
    Failed(String),
}

/// The faults ended at `healed_at`, in nanoseconds since the run began.
pub fn check(mirrored: &Mirrored, healed_at: u64) -> Verdict {
    let Mirrored { rows, copies, versions, counts, initial_rows, commits, error } = mirrored;
    let mut findings = Vec::from_iter(error.iter().map(|error| Finding::new("feed-ended", error, Vec::new())));
    findings.extend(differences("mirror-differs", copies, rows));
    findings.extend(differences("count-differs", counts, versions));
    let during_faults =
        |outcome| commits.iter().filter(|commit| commit.time < healed_at && commit.outcome == outcome).count() as u64;
    let covered = [
        ("initial rows", *initial_rows),
        ("commits during the faults", during_faults(Outcome::Committed)),
        ("refused repeats during the faults", during_faults(Outcome::Acknowledged)),
        ("commits refused by a takeover during the faults", during_faults(Outcome::TakenOver)),
    ];
    let unknown = covered.iter().find(|(_, count)| *count == 0).map(|(what, _)| format!("the feed had no {what}"));
    let totals = covered.into_iter().chain([("events", counts.values().sum())]);
    let totals = totals.map(|(what, count)| (what.to_owned(), count)).collect();
    verdict(Report { unknown, ..findings.into() }, totals)
}

fn differences<T: PartialEq + Debug>(
    name: &str,
    mirror: &BTreeMap<String, T>,
    store: &BTreeMap<String, T>,
) -> Vec<Finding> {
    let keys = store.keys().chain(mirror.keys().filter(|key| !store.contains_key(*key)));
    let finding = |key: &String| {
        let what = format!("for {key}, the mirror has {:?} and the store {:?}", mirror.get(key), store.get(key));
        Finding::new(name, what, Vec::new())
    };
    keys.filter(|key| mirror.get(*key) != store.get(*key)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Valid;

    /// `a` is an initial row that was overwritten, and `b` was put and deleted.
    fn valid() -> Mirrored {
        let rows = BTreeMap::from([("a".to_owned(), "2".to_owned())]);
        let versions = BTreeMap::from([("a".to_owned(), 2), ("b".to_owned(), 2)]);
        let commit = |outcome| Commit { time: 1, consumer: 1, events: 4, resolved: 9, outcome };
        let commits = [Outcome::Committed, Outcome::Acknowledged, Outcome::TakenOver].map(commit).to_vec();
        Mirrored {
            copies: rows.clone(),
            rows,
            counts: versions.clone(),
            versions,
            initial_rows: 1,
            commits,
            error: None,
        }
    }

    #[test]
    fn each_impossible_mirror_is_reported() {
        assert_eq!(check(&valid(), 2).valid, Valid::True);
        type Damage = fn(&mut Mirrored);
        let table: [(Damage, &str); 8] = [
            (|seen| seen.copies.clear(), "mirror-differs"),
            (|seen| seen.copies.extend([("a".into(), "1".into())]), "mirror-differs"),
            (|seen| seen.copies.extend([("b".into(), "1".into())]), "mirror-differs"),
            // These repeats, gaps and inventions leave the copies right.
            (|seen| seen.counts.extend([("a".into(), 3)]), "count-differs"),
            (|seen| seen.counts.extend([("a".into(), 1)]), "count-differs"),
            (|seen| seen.counts.retain(|key, _| key != "b"), "count-differs"),
            (|seen| seen.counts.extend([("c".into(), 1)]), "count-differs"),
            (|seen| seen.error = Some("FEED_BROKEN".to_owned()), "feed-ended"),
        ];
        for (damage, expect) in table {
            let mut mirrored = valid();
            damage(&mut mirrored);
            assert_eq!(Vec::from_iter(check(&mirrored, 2).findings.iter().map(|finding| &finding.name)), [expect]);
        }
    }

    #[test]
    fn a_run_needs_initial_rows_and_each_outcome_during_the_faults() {
        assert_eq!(check(&valid(), 1).valid, Valid::Unknown);
        assert_eq!(check(&Mirrored { initial_rows: 0, ..valid() }, 2).valid, Valid::Unknown);
        for missing in 0..3 {
            let mut mirrored = valid();
            mirrored.commits[missing].outcome = Outcome::Failed("TIMEOUT".to_owned());
            assert_eq!(check(&mirrored, 2).valid, Valid::Unknown);
        }
    }
}
