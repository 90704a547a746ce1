//! The message groups of a FIFO queue.
//!
//! A group is due when its first message is visible. A blocked group is thus outside the scan of a receive, however
//! many messages it has.

use drover_kit::adapter::Txn;

use super::Queue;
use crate::Result;
use crate::sqs::error;
use crate::sqs::rows::{self, Due, Group, Sequence, now_ms};

impl Queue {
    pub(super) async fn group(&self, txn: &mut Txn, id: &str) -> Result<Group> {
        rows::read(txn, &self.keys.group(id)).await?.ok_or_else(error::damaged)
    }

    /// Appends a message whose delay ends at `due` to its group. An existing group keeps its due time.
    pub(super) async fn join_group(&mut self, txn: &mut Txn, id: &str, due: Due, expiry_ms: u64) -> Result<()> {
        let mut group = rows::read(txn, &self.keys.group(id)).await?.unwrap_or_else(|| Group {
            id: id.into(),
            due: Due { at_ms: due.at_ms.min(expiry_ms), ..due },
            first: due.sequence,
            last: due.sequence,
            count: 0,
            first_expiry_ms: expiry_ms,
            last_expiry_ms: expiry_ms,
            delayed_until_ms: due.at_ms,
            held: Vec::new(),
        });
        group.last = due.sequence;
        group.count += 1;
        group.first_expiry_ms = group.first_expiry_ms.min(expiry_ms);
        group.last_expiry_ms = group.last_expiry_ms.max(expiry_ms);
        group.delayed_until_ms = group.delayed_until_ms.max(due.at_ms);
        rows::write(txn, self.keys.member(id, due.sequence), &due.at_ms, expiry_ms)?;
        self.write_group(txn, &group)
    }

    pub(super) fn leave_group(&mut self, txn: &mut Txn, mut group: Group, sequence: Sequence) -> Result<()> {
        txn.delete(self.keys.member(&group.id, sequence))?;
        group.count = group.count.saturating_sub(1);
        group.held.retain(|(held, _)| *held != sequence);
        self.reschedule_group(txn, group, now_ms(txn))
    }

    /// Makes a group due when its first delivery times out, or at `earliest_ms` if that is later. Deletes an empty group.
    pub(super) fn reschedule_group(&mut self, txn: &mut Txn, mut group: Group, earliest_ms: u64) -> Result<()> {
        txn.delete(self.keys.due(group.due))?;
        if group.count == 0 {
            return Ok(txn.delete(self.keys.group(&group.id))?);
        }
        group.due.at_ms = group.held.first().map_or(earliest_ms, |(_, until_ms)| earliest_ms.max(*until_ms));
        self.write_group(txn, &group)
    }

    fn write_group(&mut self, txn: &mut Txn, group: &Group) -> Result<()> {
        rows::write(txn, self.keys.group(&group.id), group, group.last_expiry_ms)?;
        self.schedule(txn, group.due, group, group.last_expiry_ms)
    }
}
