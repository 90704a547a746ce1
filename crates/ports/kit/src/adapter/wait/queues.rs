//! The wait queues: the blocked commands of each row, ordered by class and then by arrival. Does no I/O.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use drover_types::{Error, Reason, Timestamp};
use tokio::sync::Notify;

use crate::adapter::Result;

/// The most wait queues of one store. Each needs a watch, and `watch.max_watchers` does not limit those.
const MAX_QUEUES: usize = 50_000;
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
    pub const BEFORE_CLASSES: Self = Self { class: Some(0), arrival: 0 };
    /// The position just before the members of consumer groups.
    pub const BEFORE_GROUPS: Self = Self { class: Some(GROUP_CLASSES), arrival: 0 };

    /// The position that skips the rest of this waiter's class. They compete for the same data, so if this one found
    /// nothing, they would find nothing too.
    pub fn end_of_class(self) -> Self {
        if self.class.is_some() { Self { arrival: u64::MAX, ..self } } else { self }
    }
}

/// Notified when a wait queue needs a batch with a new snapshot.
pub(super) type Due = Arc<Notify>;

struct WaitQueue {
    waiters: BTreeSet<WaiterId>,
    /// The time of the last known write, or else the start of the watch. A waiter that arrives with an older snapshot
    /// may have missed a write, and is retried at once.
    changed: Timestamp,
    /// Like `changed`, for deletions.
    deleted: Timestamp,
    due: Due,
    /// Whether a waiter has come since the last [`WaitQueues::close_if_idle`].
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

pub(crate) struct WaitQueues<T> {
    queues: HashMap<Bytes, WaitQueue>,
    waiters: HashMap<WaiterId, Waiter<T>>,
    arrivals: u64,
}

impl<T> Default for WaitQueues<T> {
    fn default() -> Self {
        Self { queues: HashMap::new(), waiters: HashMap::new(), arrivals: 0 }
    }
}

impl<T> WaitQueues<T> {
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
        let id = WaiterId { class, arrival: self.arrivals };
        let mut opened = Vec::new();
        for row in &rows {
            let queue = self.queues.entry(row.clone()).or_insert_with(|| {
                let due = Due::default();
                opened.push((row.clone(), Arc::clone(&due)));
                WaitQueue { waiters: BTreeSet::new(), changed: after, deleted: after, due, was_used: true }
            });
            queue.waiters.insert(id);
            queue.was_used = true;
            if after < queue.changed || (after < queue.deleted && id > WaiterId::BEFORE_GROUPS) {
                queue.due.notify_one();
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
        if self.queues.len() + rows.iter().filter(|row| !self.queues.contains_key(*row)).count() > MAX_QUEUES {
            let message = format!(
                "this node's clients already wait for {MAX_QUEUES} keys; nothing was changed; use another node"
            );
            return Err(Error::definite(Reason::Overloaded, message));
        }
        Ok(())
    }

    /// Forgets a waiter, and returns its item unless a batch has it.
    pub(super) fn remove(&mut self, id: WaiterId) -> Option<T> {
        let waiter = self.waiters.remove(&id)?;
        for row in &waiter.rows {
            self.queues.get_mut(row).expect("a queue outlives its waiters").waiters.remove(&id);
        }
        waiter.item
    }

    pub(super) fn contains(&self, id: WaiterId) -> bool {
        self.waiters.contains_key(&id)
    }

    pub(super) fn has_waiters(&self, row: &Bytes) -> bool {
        self.queues.get(row).is_some_and(|queue| !queue.waiters.is_empty())
    }

    pub(super) fn has_group_members(&self, row: &Bytes) -> bool {
        self.queues.get(row).is_some_and(|queue| queue.waiters.last() > Some(&WaiterId::BEFORE_GROUPS))
    }

    /// Whether the waiter is in a consumer group and has already seen the write at `written`, so that it would find
    /// nothing again. This is common, because commands such as `XACK` declare the row without writing it.
    pub(super) fn has_seen(&self, id: WaiterId, written: Timestamp) -> bool {
        id > WaiterId::BEFORE_GROUPS && self.waiters.get(&id).is_some_and(|waiter| written <= waiter.after)
    }

    /// Claims the first unclaimed waiter after `place`. Skips those that have already read a snapshot later than
    /// `snapshot`, because they would go back in time.
    pub(super) fn claim(&mut self, row: &Bytes, place: WaiterId, snapshot: Timestamp) -> Option<(WaiterId, T)> {
        self.queues.get(row)?.waiters.range((Excluded(place), Unbounded)).find_map(|id| {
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
        std::mem::take(&mut waiter.skipped_by).iter().for_each(|row| self.queues[row].due.notify_one());
        None
    }

    /// Asks for a batch, because the last one did not serve the whole wait queue.
    pub(super) fn retry(&mut self, row: &Bytes) {
        self.changed(row, Timestamp::ZERO);
    }

    /// Asks for a batch, because the row may have changed at `at`.
    pub(super) fn changed(&mut self, row: &Bytes, at: Timestamp) {
        if let Some(queue) = self.queues.get_mut(row) {
            queue.changed = queue.changed.max(at);
            queue.due.notify_one();
        }
    }

    /// Like [`WaitQueues::changed`], for a deletion, which concerns only the members of groups.
    pub(super) fn deleted(&mut self, row: &Bytes, at: Timestamp) {
        if let Some(queue) = self.queues.get_mut(row) {
            queue.deleted = queue.deleted.max(at);
        }
        if self.has_group_members(row) {
            self.retry(row);
        }
    }

    /// Removes an empty wait queue that no waiter has joined since the last call.
    pub(super) fn close_if_idle(&mut self, row: &Bytes) -> bool {
        let is_idle = |queue: &mut WaitQueue| !std::mem::take(&mut queue.was_used) && queue.waiters.is_empty();
        self.queues.get_mut(row).is_some_and(is_idle) && self.queues.remove(row).is_some()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    static ROW: Bytes = Bytes::from_static(b"row");

    fn park(queues: &mut WaitQueues<char>, after: u64, class: Option<u64>, item: char) -> WaiterId {
        queues.park(vec![ROW.clone()], Timestamp::from_raw(after), class, item).unwrap().0
    }

    fn claim(queues: &mut WaitQueues<char>, place: WaiterId) -> Option<char> {
        queues.claim(&ROW, place, Timestamp::from_raw(10)).map(|(_, item)| item)
    }

    fn is_due(queues: &WaitQueues<char>) -> bool {
        queues.queues[&ROW].due.notified().now_or_never().is_some()
    }

    #[test]
    fn a_change_between_the_attempt_and_the_wait_makes_the_queue_due() {
        let queues = &mut WaitQueues::default();
        park(queues, 5, None, 'a');
        assert!(!is_due(queues));
        park(queues, 4, None, 'b');
        assert!(is_due(queues), "the watch starts too late for this waiter");
        queues.changed(&ROW, Timestamp::from_raw(8));
        assert!(is_due(queues));
        park(queues, 7, None, 'c');
        assert!(is_due(queues));
        park(queues, 8, None, 'd');
        assert!(!is_due(queues));
    }

    #[test]
    fn a_deletion_wakes_only_members_even_if_they_arrive_after_it() {
        let queues = &mut WaitQueues::default();
        park(queues, 5, Some(0), 'a');
        queues.deleted(&ROW, Timestamp::from_raw(8));
        park(queues, 7, Some(0), 'b');
        assert!(!is_due(queues));
        park(queues, 7, Some(GROUP_CLASSES), 'c');
        assert!(is_due(queues));
        queues.deleted(&ROW, Timestamp::from_raw(9));
        assert!(is_due(queues));
    }

    #[test]
    fn a_waiter_that_finds_nothing_stops_only_its_own_class() {
        let queues = &mut WaitQueues::default();
        let waiters = [(None, 'a'), (None, 'b'), (Some(0), 'c'), (Some(0), 'd'), (Some(1), 'e')];
        let [a, _, c, ..] = waiters.map(|(class, item)| park(queues, 1, class, item));
        assert_eq!(claim(queues, a.end_of_class()), Some('b'));
        assert_eq!(claim(queues, c.end_of_class()), Some('e'));
        assert_eq!(claim(queues, c), Some('d'));
    }

    #[test]
    fn a_waiter_runs_in_one_batch_at_a_time_and_never_on_an_older_snapshot() {
        let queues = &mut WaitQueues::default();
        let front = WaiterId::default();
        let a = park(queues, 1, Some(0), 'a');
        park(queues, 11, Some(0), 'b');
        assert_eq!([claim(queues, front), claim(queues, front)], [Some('a'), None]);
        assert_eq!(queues.put_back(a, 'a'), None);
        assert!(is_due(queues), "the second batch skipped it");
        assert_eq!(claim(queues, front), Some('a'));
        assert_eq!(queues.remove(a), None, "the batch decides its outcome");
        assert_eq!(queues.put_back(a, 'a'), Some('a'));
    }

    #[test]
    fn a_queue_closes_after_a_period_without_waiters() {
        let queues = &mut WaitQueues::default();
        let a = park(queues, 1, None, 'a');
        assert!(!queues.close_if_idle(&ROW) && !queues.close_if_idle(&ROW));
        let b = park(queues, 1, None, 'b');
        assert_eq!([queues.remove(a), queues.remove(b)], [Some('a'), Some('b')]);
        assert!(!queues.close_if_idle(&ROW) && queues.close_if_idle(&ROW));
    }
}
