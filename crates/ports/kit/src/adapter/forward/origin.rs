//! Chooses what to forward, and where.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use drover_types::{NodeId, Timestamp};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::reply_record::{self, Ticket};
use crate::adapter::Store;
use crate::adapter::job::Pipeline;
use crate::adapter::queue::Keys;

/// A row stays busy for one to two of these periods after its last contended batch or forwarded command.
const BUSY_PERIOD: Duration = Duration::from_secs(10);
/// A period ends early with this many busy rows.
const MAX_BUSY_ROWS: usize = 4096;
/// How many rows of one batch become busy.
const BUSY_ROWS_PER_BATCH: usize = 16;
/// How long nothing is forwarded to a node after it has declined a request.
const PAUSE: Duration = Duration::from_secs(1);
/// The most forwarded requests in flight, because each occupies a stream of a peer connection. Further commands run on
/// this node.
const MAX_REQUESTS: usize = 256;

/// The state that a store needs to forward commands. Does no I/O.
#[derive(Default)]
pub(crate) struct Origin {
    /// The *busy* rows of this period and the last: those whose batches had several clients, a conflict or undeclared
    /// reads. Commands that write them are forwarded.
    busy: [HashSet<Bytes>; 2],
    period_end: Option<Instant>,
    paused: HashMap<NodeId, Instant>,
    /// The newest timestamp seen, and when.
    clock: Option<(Timestamp, Instant)>,
    tickets: u64,
    /// The keys of the reply records that requests in flight are using.
    slots: HashSet<Bytes>,
    /// The channel to each anchor's sender task.
    pub(super) senders: HashMap<Bytes, UnboundedSender<Pipeline>>,
}

impl Origin {
    fn is_busy(&mut self, row: &Bytes, now: Instant) -> bool {
        self.age(now);
        self.busy.iter().any(|rows| rows.contains(row))
    }

    fn note_busy(&mut self, row: &Bytes, now: Instant) {
        self.age(now);
        if !self.busy[0].contains(row) {
            // Copy the key, because a slice could keep a large request in memory.
            self.busy[0].insert(Bytes::copy_from_slice(row));
        }
    }

    fn age(&mut self, now: Instant) {
        let end = *self.period_end.get_or_insert(now);
        if now >= end || self.busy[0].len() >= MAX_BUSY_ROWS {
            let last = (now < end + BUSY_PERIOD).then_some(std::mem::take(&mut self.busy[0]));
            self.busy[1] = last.unwrap_or_default();
            self.period_end = Some(now + BUSY_PERIOD);
        }
    }

    pub(super) fn pause(&mut self, node: NodeId, now: Instant) {
        self.paused.insert(node, now + PAUSE);
    }

    pub(super) fn has_clock(&self) -> bool {
        self.clock.is_some()
    }

    /// Records a timestamp of the cluster. The first timestamp must be a fresh one, so that the tickets exceed those
    /// from before a restart.
    pub(super) fn observe(&mut self, time: Timestamp, now: Instant) {
        self.clock = self.clock.max(Some((time, now)));
    }

    /// Issues the ticket for a request that must commit within about `lifetime`. It occupies one of the anchor's reply
    /// record slots until [`Origin::release`].
    pub(super) fn issue(&mut self, anchor: &Bytes, me: NodeId, now: Instant, lifetime: Duration) -> Option<Ticket> {
        let (time, seen) = self.clock.filter(|_| self.slots.len() < MAX_REQUESTS)?;
        let row =
            (0..=u8::MAX).map(|slot| reply_record::row(anchor, me, slot)).find(|row| self.slots.insert(row.clone()))?;
        let not_after =
            Timestamp::new(time.physical().saturating_add_ms((now - seen + lifetime).as_millis() as u64), 0);
        self.note_busy(anchor, now);
        self.tickets += 1;
        let secret = Bytes::copy_from_slice(&rand::random::<[u8; 32]>());
        Some(Ticket { row, time: time.raw(), number: self.tickets, not_after: not_after.raw(), secret })
    }

    pub(super) fn release(&mut self, ticket: &Ticket) {
        self.slots.remove(&ticket.row);
    }
}

impl Store {
    /// Marks rows as busy, so that later commands on them are forwarded to their leader.
    pub(crate) fn note_busy(&self, rows: &Keys) {
        let mut origin = self.origin.lock();
        let now = Instant::now();
        rows.iter().take(BUSY_ROWS_PER_BATCH).for_each(|row| origin.note_busy(row, now));
    }

    /// Whether the commands on this row currently run on another node.
    pub(crate) fn is_forwarded(&self, row: &Bytes) -> bool {
        let is_busy = self.origin.lock().is_busy(row, Instant::now());
        is_busy && self.executor_of(row).is_some()
    }

    /// Chooses the row to whose leader the pipeline is forwarded, or returns `None` if it should run here. On a row
    /// that is not busy, forwarding would save only one round trip, and cost the write of a reply record.
    pub(crate) fn anchor_of(&self, pipeline: &Pipeline) -> Option<Bytes> {
        let mut jobs = pipeline.jobs.iter().map_while(|job| Some((job, job.call.forwardable()?)));
        let anchor = jobs.find_map(|(job, command)| match command.has_undeclared_reads() {
            true => job.writes.first().or(job.reads.first()),
            false => job.writes.iter().find(|row| self.origin.lock().is_busy(row, pipeline.arrived)),
        })?;
        (self.executor_of(anchor).is_some() && self.may_write(&pipeline.session, anchor)).then(|| anchor.clone())
    }

    /// The leader of `anchor`, if it is another node that could store a reply record.
    pub(super) fn executor_of(&self, anchor: &Bytes) -> Option<NodeId> {
        let attachment = self.attachment();
        let leader = attachment.remote_leader(anchor)?;
        attachment.limits().check_key(&reply_record::row(anchor, attachment.node(), 0)).ok()?;
        self.background.check_space(attachment.id(), [anchor].into_iter(), 0).ok()?;
        self.origin.lock().paused.get(&leader).is_none_or(|until| *until <= Instant::now()).then_some(leader)
    }

    /// How long a forwarded command may wait before it starts. Most of its deadline then remains to run it on its
    /// origin.
    pub(super) fn forwarding_timeout(&self) -> Duration {
        self.attachment().default_timeout() / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_stays_busy_while_it_is_forwarded_and_its_slots_get_ascending_tickets() {
        let mut origin = Origin::default();
        let row = Bytes::from("k");
        let start = Instant::now();
        let issue = |origin: &mut Origin, periods| origin.issue(&row, NodeId(1), start + BUSY_PERIOD * periods, PAUSE);
        assert_eq!(issue(&mut origin, 0), None);
        origin.observe(Timestamp::from_raw(7), start);
        let [first, second] = [0, 1].map(|periods| issue(&mut origin, periods).unwrap());
        origin.release(&first);
        origin.observe(Timestamp::ZERO, start);
        let third = issue(&mut origin, 2).unwrap();
        assert!(first.row != second.row && first.row == third.row);
        assert!((first.time, first.number) < (third.time, third.number) && first.not_after < third.not_after);
        assert!(origin.is_busy(&row, start + BUSY_PERIOD * 3) && !origin.is_busy(&row, start + BUSY_PERIOD * 4));
    }
}
