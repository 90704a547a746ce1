//! Decides when to send heartbeats and which leases to revoke. Does no I/O.
//!
//! # Model
//!
//! The input is the changes of the lease rows, the renewal rows and the clock row, in commit order. A heartbeat is a write
//! of the clock row, and counts once it comes back as such a change. That proves that writes succeed, that every group with
//! these rows has a leader, and that all earlier renewals have been seen.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use drover_etcdtypes::row::{CLOCK_KEY, Lease, Malformed, lease_id, lease_key};
use drover_hlc::Timestamp;
use drover_kv::{Expectation, Versioned};
use prost::Message;

use super::clock::Clock;
use super::renewal::Renewal;

/// The delay before a failed task runs again, and before the reaper finishes another node's revocation.
const RETRY_MS: u64 = 1_000;
/// A disk stays full for long, and every lease on it retries.
const DISK_FULL_RETRY_MS: u64 = 10_000;
/// After this long without leases, the reaper deletes the clock row.
const IDLE_MS: u64 = 5_000;

/// What to do about a lease once it is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Expire(Renewal),
    /// Renews the lease in place of its client, whose keep-alives a full disk may have refused.
    Renew,
    /// Finishes the revocation of a closed lease.
    Finish,
}

/// Each `now_ms` is the monotonic time since an origin that the driver chooses.
pub(super) struct Reaper {
    clock: Clock,
    /// The version of the clock row.
    version: Option<Timestamp>,
    /// When this reaper saw its last heartbeat.
    heartbeat_ms: Option<u64>,
    /// The last reading of the clock at which there was a lease.
    busy_ms: u64,
    is_deposed: bool,
    /// The task of each lease, and the reading at which it is due.
    leases: HashMap<i64, (Task, u64)>,
    /// The leases whose task is not running, by that reading.
    queue: BTreeSet<(u64, i64)>,
}

impl Reaper {
    /// A reaper that tries to take over the clock `row`.
    pub fn new(id: u64, row: Option<&Versioned>) -> Self {
        let mut clock = row.map(Clock::of).unwrap_or_default();
        clock.reaper = id;
        let (version, busy_ms) = (row.map(|row| row.commit_ts), clock.now_ms);
        let (leases, queue) = Default::default();
        Self { clock, version, heartbeat_ms: None, busy_ms, is_deposed: false, leases, queue }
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
                    let ahead_ms = self.heartbeat_ms.map_or(0, |last| now_ms - last);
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
        let is_idle = self.leases.is_empty();
        let expect = self.version.map(Expectation::Version).or((!is_idle).then_some(Expectation::Absent))?;
        let resigns = is_idle && self.clock.now_ms - self.busy_ms >= IDLE_MS;
        Some((expect, (!resigns).then(|| self.clock.encode_to_vec().into())))
    }

    /// Takes a task that is due. Its success arrives as a change, and its failure through [`Reaper::retry`].
    pub fn take_due(&mut self) -> Option<(i64, Task)> {
        let &(due_ms, id) = self.queue.first().filter(|(due_ms, _)| *due_ms < self.clock.now_ms)?;
        self.queue.remove(&(due_ms, id));
        Some((id, self.task(id)?))
    }

    /// Queues a failed task again. After a full disk the TTL restarts instead, because space may return just before a retry.
    pub fn retry(&mut self, id: i64, task: Task, was_disk_full: bool) {
        match task {
            _ if self.task(id) != Some(task) => {}
            Task::Expire(_) | Task::Renew if was_disk_full => self.schedule_in(id, Task::Renew, DISK_FULL_RETRY_MS),
            _ => self.schedule_in(id, task, RETRY_MS),
        }
    }

    fn confirm(&mut self, at: Timestamp, now_ms: u64) {
        self.version = Some(at);
        let elapsed_ms = self.heartbeat_ms.replace(now_ms).map(|last| now_ms - last);
        let open = self.leases.iter().filter_map(|(id, (task, due_ms))| match task {
            Task::Expire(renewal) => Some((*id, *renewal, *due_ms)),
            Task::Renew | Task::Finish => None,
        });
        if self.clock.advance(at, elapsed_ms, open.clone().map(|(_, renewal, _)| renewal)) {
            for (id, renewal, due_ms) in open.collect::<Vec<_>>() {
                if let Some(deadline_ms) = self.clock.deadline_ms(renewal).filter(|deadline_ms| *deadline_ms != due_ms)
                {
                    self.schedule(id, Task::Expire(renewal), deadline_ms);
                }
            }
        }
        if !self.leases.is_empty() {
            self.busy_ms = self.clock.now_ms;
        }
    }

    fn task(&self, id: i64) -> Option<Task> {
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
