//! Decides when to send heartbeats and which leases to revoke. Does no I/O.
//!
//! # Model
//!
//! The input is a watch of the lease rows, the renewal rows and the clock row, in commit order. A heartbeat is a write
//! of the clock row, and it advances the clock only when the watch delivers it. That proves that writes succeed, that
//! every Raft group with these rows has a leader, and that all earlier renewals have been seen.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use drover_etcdtypes::row::{CLOCK_KEY, Lease, Malformed, lease_id, lease_key};
use drover_types::{Expectation, Timestamp, Versioned};
use prost::Message;

use super::clock::Clock;
use super::pace::{Pace, is_long_outage};
use super::renewal::Renewal;

/// The delay before a failed task runs again, and before the reaper finishes another node's revocation.
const RETRY_MS: u64 = 1_000;
/// The retry delay after a full disk. It is longer, because that condition lasts and affects many leases at once.
const DISK_FULL_RETRY_MS: u64 = 10_000;
/// After this long without leases, the reaper deletes the clock row.
const IDLE_MS: u64 = 5_000;
/// How many heartbeats may be written but not yet delivered by the watch. A reaper whose watch is stuck thus stops
/// writing, and another node takes over.
const MAX_UNSEEN: usize = 2;

/// What to do about a lease once it is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Expire(Renewal),
    /// Renews the lease in place of its client, whose keep-alives a full disk may have refused.
    Renew,
    /// Finishes the revocation of a closed lease.
    Finish,
}

/// The reaper's state machine. Every `now_ms` argument is monotonic time since the driver first saw the clock row that
/// the reaper took over.
pub(super) struct Reaper {
    clock: Clock,
    /// The version of the clock row.
    version: Option<Timestamp>,
    /// Its later versions, which this reaper has written but not yet observed.
    unseen: Vec<Timestamp>,
    pace: Pace,
    has_taken_over: bool,
    /// The last reading of the clock at which there was a lease.
    busy_ms: u64,
    is_deposed: bool,
    /// The task of each lease, and the reading at which it is due.
    leases: HashMap<i64, (Task, u64)>,
    /// The due time and id of each lease whose task is not running, earliest first.
    queue: BTreeSet<(u64, i64)>,
}

impl Reaper {
    /// A reaper that tries to take over the clock `row`.
    pub fn new(id: u64, row: Option<&Versioned>) -> Self {
        let mut clock = row.map(Clock::take_over).unwrap_or_default();
        clock.reaper = id;
        let version = row.map(|row| row.commit_ts);
        let busy_ms = clock.now_ms;
        let (unseen, pace, leases, queue) = Default::default();
        Self { clock, version, unseen, pace, has_taken_over: false, busy_ms, is_deposed: false, leases, queue }
    }

    /// Whether the clock row was deleted, or written by another reaper.
    pub fn is_deposed(&self) -> bool {
        self.is_deposed
    }

    /// Applies the new version of a row, or its deletion.
    pub fn observe(&mut self, key: &[u8], row: Option<Versioned>, now_ms: u64) -> Result<(), Malformed> {
        if key == CLOCK_KEY {
            match row {
                Some(row) if Some(row.commit_ts) == self.version => {}
                Some(row) if Clock::of(&row).reaper == self.clock.reaper => self.confirm(row.commit_ts, now_ms),
                _ => self.is_deposed = true,
            }
        } else if let Some(id) = lease_id(key) {
            let is_lease_row = key == lease_key(id);
            match row {
                Some(row) if !is_lease_row => {
                    let renewal = Renewal::decode(row)?;
                    let ahead_ms = self.pace.counted_ms(now_ms);
                    self.schedule_in(id, Task::Expire(renewal), ahead_ms.saturating_add(renewal.ttl_ms));
                }
                Some(row) if Lease::decode(row.value.clone())?.is_closed => {
                    self.schedule_in(id, Task::Finish, RETRY_MS)
                }
                // Closing also deletes the renewal row, which must not cancel the new task.
                None if is_lease_row || self.task(id) != Some(Task::Finish) => self.forget(id),
                _ => {}
            }
        }
        Ok(())
    }

    /// The next compare-and-set of the clock row, if one is needed. A value of `None` deletes the row.
    pub fn heartbeat(&self) -> Option<(Expectation, Option<Bytes>)> {
        if self.unseen.len() >= MAX_UNSEEN {
            return None;
        }
        let is_idle = self.leases.is_empty();
        let version = self.unseen.last().copied().or(self.version);
        let expect = version.map(Expectation::Version).or((!is_idle).then_some(Expectation::Absent))?;
        let resigns = is_idle && self.clock.now_ms - self.busy_ms >= IDLE_MS;
        Some((expect, (!resigns).then(|| self.clock.encode_to_vec().into())))
    }

    /// Records the commit of a heartbeat, so that the next one need not wait for the watch.
    pub fn wrote(&mut self, at: Timestamp) {
        self.unseen.extend((Some(at) > self.version).then_some(at));
    }

    /// Takes a task that is due. The reaper learns of its success from the watch, and of its failure through
    /// [`Reaper::retry`].
    pub fn take_due(&mut self) -> Option<(i64, Task)> {
        let now_ms = self.clock.now_ms.saturating_sub(self.pace.withheld_ms());
        let &(due_ms, id) = self.queue.first().filter(|(due_ms, _)| *due_ms < now_ms)?;
        self.queue.remove(&(due_ms, id));
        Some((id, self.task(id)?))
    }

    /// Queues a failed task again. An expiry that failed on a full disk becomes a renewal: the client's keep-alives
    /// were refused too, and it needs time to send one after space returns.
    pub fn retry(&mut self, id: i64, task: Task, was_disk_full: bool) {
        match task {
            _ if self.task(id) != Some(task) => {}
            Task::Expire(_) | Task::Renew if was_disk_full => {
                self.clock.waits_for_space = true;
                self.schedule_in(id, Task::Renew, DISK_FULL_RETRY_MS);
            }
            _ => self.schedule_in(id, task, RETRY_MS),
        }
    }

    fn confirm(&mut self, at: Timestamp, now_ms: u64) {
        // Without leases there is no clock row and no heartbeat. That silence must not count as an outage.
        let was_idle = self.version.replace(at).is_none();
        self.unseen.retain(|written| *written > at);
        let is_takeover = !std::mem::replace(&mut self.has_taken_over, true);
        // After a takeover, only cluster time tells how long there was no reaper. A jump may look like an outage, which
        // only delays expiries.
        let silence_ms = self.pace.elapsed_ms(now_ms).max(if is_takeover { self.clock.silence_ms(at) } else { 0 });
        self.clock.advance(at, self.pace.counted_ms(now_ms), open(&self.leases).map(|(_, renewal, _)| renewal));
        let restarts = !was_idle && is_long_outage(silence_ms);
        if restarts {
            self.clock.restart();
        }
        if was_idle {
            self.pace = Pace::since(now_ms);
        }
        if self.pace.beat(now_ms) || is_takeover {
            for (id, renewal, due_ms) in Vec::from_iter(open(&self.leases)) {
                let Some(deadline_ms) = self.clock.deadline_ms(renewal) else { continue };
                if is_takeover && self.clock.waits_for_space && deadline_ms < self.clock.now_ms {
                    self.schedule(id, Task::Renew, deadline_ms);
                } else if deadline_ms < due_ms || restarts && deadline_ms > due_ms {
                    self.schedule(id, Task::Expire(renewal), deadline_ms);
                }
            }
        }
        if self.clock.waits_for_space {
            self.clock.waits_for_space = self.leases.values().any(|(task, _)| *task == Task::Renew);
        }
        if !self.leases.is_empty() {
            self.busy_ms = self.clock.now_ms;
        }
    }

    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    pub fn task(&self, id: i64) -> Option<Task> {
        self.leases.get(&id).map(|(task, _)| *task)
    }

    fn schedule_in(&mut self, id: i64, task: Task, delay_ms: u64) {
        self.schedule(id, task, self.clock.now_ms.saturating_add(delay_ms));
    }

    fn schedule(&mut self, id: i64, task: Task, due_ms: u64) {
        self.forget(id);
        self.leases.insert(id, (task, due_ms));
        self.queue.insert((due_ms, id));
    }

    fn forget(&mut self, id: i64) {
        if let Some((_, due_ms)) = self.leases.remove(&id) {
            self.queue.remove(&(due_ms, id));
        }
    }
}

/// The leases whose TTL is running, each with the reading at which it is due.
fn open(leases: &HashMap<i64, (Task, u64)>) -> impl Iterator<Item = (i64, Renewal, u64)> {
    leases.iter().filter_map(|(id, (task, due_ms))| match task {
        Task::Expire(renewal) => Some((*id, *renewal, *due_ms)),
        Task::Renew | Task::Finish => None,
    })
}
