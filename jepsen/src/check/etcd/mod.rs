//! Checks what only the etcd port has, by comparing the history with the events of a watcher of all keys.
//!
//! [`super::watch`] shows that those events are the stored versions and that their previous values are right.

mod leases;
mod writes;

use std::collections::BTreeMap;

use drover_checkers::Report;
use drover_checkers::history::{Event, operations};

use super::watch::{Change, Mode, Watched};
use super::{Verdict, verdict};

/// A watch event and when it arrived, in nanoseconds since the run began.
type Arrival<'a> = (u64, &'a Change);

/// Checks versions, the outcomes of writes, and leases.
pub fn check(watches: &[Watched], history: &[Event]) -> Verdict {
    let watched = watches.iter().find(|watched| watched.keys.is_empty() && watched.mode == Mode::Steady);
    let batches = watched.into_iter().flat_map(|watched| &watched.batches);
    let events: Vec<_> = batches.flat_map(|batch| batch.changes.iter().map(|change| (batch.time, change))).collect();
    let ops = operations(history);
    let mut counts = BTreeMap::from([("events".to_owned(), events.len() as u64)]);
    let Report { mut findings, unknown, omitted } = leases::check(&ops, &events, &mut counts);
    findings.extend(writes::check(&ops, &events));
    let unknown = unknown.or(events.is_empty().then(|| "no event was watched".to_owned()));
    verdict(Report { findings, unknown, omitted }, counts)
}

#[cfg(test)]
mod tests;
