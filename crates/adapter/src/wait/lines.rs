//! The wait queues: the blocked commands of each row, ordered by class and then by arrival. Does no I/O.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Error, Reason};
use tokio::sync::Notify;

use crate::Result;

/// The most wait queues of one store. Each needs a watch, and `watch.max_watchers` does not limit those.
const MAX_LINES: usize = 50_000;
const MAX_ROWS_PER_WAITER: usize = 1024;
/// The bit that is set in the class of a consumer group, so that its waiters sort after all others.
pub(super) const GROUP_CLASSES: u64 = 1 << 63;

/// Identifies a waiter, and is its position in each wait queue. The default sorts before every waiter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WaiterId {
    class: Option<u64>,
    arrival: u64,
}

impl WaiterId {
    /// The position just before the waiters that have a class.
    pub const COMPETITORS: Self = Self { class: Some(0), arrival: 0 };
    /// The position just before the members of consumer groups.
    pub const MEMBERS: Self = Self { class: Some(GROUP_CLASSES), arrival: 0 };

    /// The position that skips the rest of this waiter's class. They compete for the same data, so if this one found
    /// nothing, they would find nothing too.
    pub fn past_competitors(self) -> Self {
        if self.class.is_some() { Self { arrival: u64::MAX, ..self } } else { self }
    }
}

/// Notified when a wait queue needs a batch with a new snapshot.
pub(super) type Due = Arc<Notify>;

struct Line {
    waiters: BTreeSet<WaiterId>,
    /// The time of the last known write, or else the start of the watch. A waiter that arrives with an older snapshot
    /// may have missed a write, and is retried at once.
    changed: Timestamp,
    /// Like `changed`, for deletions.
    deleted: Timestamp,
    due: Due,
    /// Whether a waiter has come since the last [`Lines::close_if_idle`].
    was_used: bool,
}

struct Waiter<T> {
    rows: Vec<Bytes>,
    after: Timestamp,
    /// `None` while a batch has claimed it.
    item: Option<T>,
    /// The rows whose batches skipped this waiter because another batch had claimed it. Their queues are served again
    /// when it is put back.
    skipped_by: BTreeSet<Bytes>,
}

pub(crate) struct Lines<T> {
    lines: HashMap<Bytes, Line>,
    waiters: HashMap<WaiterId, Waiter<T>>,
    arrivals: u64,
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        Self { lines: HashMap::new(), waiters: HashMap::new(), arrivals: 0 }
    }
}

impl<T> Lines<T> {
    /// Adds a waiter to the queue of each row. Returns its id, and the newly created queues, which need a watch from
    /// `after`.
    pub(super) fn park(
        &mut self,
        rows: Vec<Bytes>,
        after: Timestamp,
        class: Option<u64>,
        item: T,
    ) -> Result<(WaiterId, Vec<(Bytes, Due)>)> {
        self.admit(&rows)?;
        self.arrivals += 1;
        let (id, mut opened) = (WaiterId { class, arrival: self.arrivals }, Vec::new());
        for row in &rows {
            let line = self.lines.entry(row.clone()).or_insert_with(|| {
                let due = Due::default();
                opened.push((row.clone(), Arc::clone(&due)));
                Line { waiters: BTreeSet::new(), changed: after, deleted: after, due, was_used: true }
            });
            line.waiters.insert(id);
            line.was_used = true;
            if after < line.changed || (after < line.deleted && id > WaiterId::MEMBERS) {
                line.due.notify_one();
            }
        }
        self.waiters.insert(id, Waiter { rows, after, item: Some(item), skipped_by: BTreeSet::new() });
        Ok((id, opened))
    }

    fn admit(&self, rows: &[Bytes]) -> Result<()> {
        if rows.len() > MAX_ROWS_PER_WAITER {
            let message =
                format!("a command can wait for at most {MAX_ROWS_PER_WAITER} keys; nothing was changed; name fewer");
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        if self.lines.len() + rows.iter().filter(|row| !self.lines.contains_key(*row)).count() > MAX_LINES {
            let message =
                format!("this node's clients already wait for {MAX_LINES} keys; nothing was changed; use another node");
            return Err(Error::definite(Reason::Overloaded, message));
        }
        Ok(())
    }

    /// Forgets a waiter, and returns its item unless a batch has it.
    pub(super) fn remove(&mut self, id: WaiterId) -> Option<T> {
        let waiter = self.waiters.remove(&id)?;
        for row in &waiter.rows {
            self.lines.get_mut(row).expect("a line outlives its waiters").waiters.remove(&id);
        }
        waiter.item
    }

    pub(super) fn contains(&self, id: WaiterId) -> bool {
        self.waiters.contains_key(&id)
    }

    pub(super) fn has_waiters(&self, row: &Bytes) -> bool {
        self.lines.get(row).is_some_and(|line| !line.waiters.is_empty())
    }

    pub(super) fn has_members(&self, row: &Bytes) -> bool {
        self.lines.get(row).is_some_and(|line| line.waiters.last() > Some(&WaiterId::MEMBERS))
    }

    /// Whether the waiter is in a consumer group and has already seen the write at `written`, so that it would find
    /// nothing again. This is common, because commands such as `XACK` declare the row without writing it.
    pub(super) fn has_seen(&self, id: WaiterId, written: Timestamp) -> bool {
        id > WaiterId::MEMBERS && self.waiters.get(&id).is_some_and(|waiter| written <= waiter.after)
    }

    /// Claims the first unclaimed waiter after `place`. Skips those that have already read a snapshot later than
    /// `snapshot`, because they would go back in time.
    pub(super) fn claim(&mut self, row: &Bytes, place: WaiterId, snapshot: Timestamp) -> Option<(WaiterId, T)> {
        self.lines.get(row)?.waiters.range((Excluded(place), Unbounded)).find_map(|id| {
            let waiter = self.waiters.get_mut(id).filter(|waiter| waiter.after <= snapshot)?;
            waiter.skipped_by.extend(waiter.item.is_none().then(|| row.clone()));
            Some((*id, waiter.item.take()?))
        })
    }

    /// Releases a claimed waiter, which keeps its position in each queue. Returns the item if the waiter was removed
    /// meanwhile.
    pub(super) fn put_back(&mut self, id: WaiterId, item: T) -> Option<T> {
        let Some(waiter) = self.waiters.get_mut(&id) else { return Some(item) };
        waiter.item = Some(item);
        std::mem::take(&mut waiter.skipped_by).iter().for_each(|row| self.lines[row].due.notify_one());
        None
    }

    /// Asks for a batch, because the last one did not serve the whole wait queue.
    pub(super) fn retry(&mut self, row: &Bytes) {
        self.changed(row, Timestamp::ZERO);
    }

    /// Asks for a batch, because the row may have changed at `at`.
    pub(super) fn changed(&mut self, row: &Bytes, at: Timestamp) {
        if let Some(line) = self.lines.get_mut(row) {
            line.changed = line.changed.max(at);
            line.due.notify_one();
        }
    }

    /// Like [`Lines::changed`], for a deletion, which concerns only the members of groups.
    pub(super) fn deleted(&mut self, row: &Bytes, at: Timestamp) {
        if let Some(line) = self.lines.get_mut(row) {
            line.deleted = line.deleted.max(at);
        }
        if self.has_members(row) {
            self.retry(row);
        }
    }

    /// Removes an empty wait queue that no waiter has joined since the last call.
    pub(super) fn close_if_idle(&mut self, row: &Bytes) -> bool {
        let is_idle = |line: &mut Line| !std::mem::take(&mut line.was_used) && line.waiters.is_empty();
        self.lines.get_mut(row).is_some_and(is_idle) && self.lines.remove(row).is_some()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    static ROW: Bytes = Bytes::from_static(b"row");

    fn park(lines: &mut Lines<char>, after: u64, class: Option<u64>, item: char) -> WaiterId {
        lines.park(vec![ROW.clone()], Timestamp::from_raw(after), class, item).unwrap().0
    }

    fn claim(lines: &mut Lines<char>, place: WaiterId) -> Option<char> {
        lines.claim(&ROW, place, Timestamp::from_raw(10)).map(|(_, item)| item)
    }

    fn is_due(lines: &Lines<char>) -> bool {
        lines.lines[&ROW].due.notified().now_or_never().is_some()
    }

    #[test]
    fn a_change_between_the_attempt_and_the_wait_makes_the_line_due() {
        let lines = &mut Lines::default();
        park(lines, 5, None, 'a');
        assert!(!is_due(lines));
        park(lines, 4, None, 'b');
        assert!(is_due(lines), "the watch starts too late for this waiter");
        lines.changed(&ROW, Timestamp::from_raw(8));
        assert!(is_due(lines));
        park(lines, 7, None, 'c');
        assert!(is_due(lines));
        park(lines, 8, None, 'd');
        assert!(!is_due(lines));
    }

    #[test]
    fn a_deletion_wakes_only_members_even_if_they_arrive_after_it() {
        let lines = &mut Lines::default();
        park(lines, 5, Some(0), 'a');
        lines.deleted(&ROW, Timestamp::from_raw(8));
        park(lines, 7, Some(0), 'b');
        assert!(!is_due(lines));
        park(lines, 7, Some(GROUP_CLASSES), 'c');
        assert!(is_due(lines));
        lines.deleted(&ROW, Timestamp::from_raw(9));
        assert!(is_due(lines));
    }

    #[test]
    fn a_waiter_that_finds_nothing_stops_only_its_own_class() {
        let lines = &mut Lines::default();
        let waiters = [(None, 'a'), (None, 'b'), (Some(0), 'c'), (Some(0), 'd'), (Some(1), 'e')];
        let [a, _, c, ..] = waiters.map(|(class, item)| park(lines, 1, class, item));
        assert_eq!(claim(lines, a.past_competitors()), Some('b'));
        assert_eq!(claim(lines, c.past_competitors()), Some('e'));
        assert_eq!(claim(lines, c), Some('d'));
    }

    #[test]
    fn a_waiter_runs_in_one_batch_at_a_time_and_never_on_an_older_snapshot() {
        let (lines, front) = (&mut Lines::default(), WaiterId::default());
        let a = park(lines, 1, Some(0), 'a');
        park(lines, 11, Some(0), 'b');
        assert_eq!([claim(lines, front), claim(lines, front)], [Some('a'), None]);
        assert_eq!(lines.put_back(a, 'a'), None);
        assert!(is_due(lines), "the second batch skipped it");
        assert_eq!(claim(lines, front), Some('a'));
        assert_eq!(lines.remove(a), None, "the batch decides its outcome");
        assert_eq!(lines.put_back(a, 'a'), Some('a'));
    }

    #[test]
    fn a_line_closes_after_a_period_without_waiters() {
        let lines = &mut Lines::default();
        let a = park(lines, 1, None, 'a');
        assert!(!lines.close_if_idle(&ROW) && !lines.close_if_idle(&ROW));
        let b = park(lines, 1, None, 'b');
        assert_eq!([lines.remove(a), lines.remove(b)], [Some('a'), Some('b')]);
        assert!(!lines.close_if_idle(&ROW) && lines.close_if_idle(&ROW));
    }
}
