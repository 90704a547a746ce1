//! Counts the messages of a queue by scanning. The metadata row cannot keep counters, because expiries and timeouts
//! change the counts without any write.

use std::collections::VecDeque;

use drover_kit::adapter::Txn;
use drover_types::Interval;

use super::Queue;
use crate::Result;
use crate::sqs::rows::{self, Due, Group, Keys, Message, Sequence, now_ms};

const PAGE_ROWS: usize = if cfg!(test) { 4 } else { 4096 };
const PAGES_PER_STEP: usize = 8;
/// After this long, the rest of a standard queue's backlog is estimated.
const MAX_DURATION_MS: u64 = 2000;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// A standard queue's due rows that were due when the count started. `Hidden` is the later ones, which are in
    /// flight or delayed.
    Backlog,
    Hidden,
    Groups,
    Members,
}

/// A count in progress. It is exact if it takes one step, or if the queue does not change and nothing is estimated.
#[derive(Clone, Default)]
pub(crate) struct MessageCounter {
    keys: Keys,
    at_ms: u64,
    /// The unread ranges. They are read round-robin, so that the messages in flight are counted even behind a long
    /// backlog.
    ranges: VecDeque<(Kind, Interval)>,
    next: Sequence,
    /// The highest sequence number seen among the visible messages that were never delivered.
    newest: Option<Sequence>,
    /// A lower bound on the sequence numbers of the messages seen so far.
    first: Sequence,
    /// The total size of the message groups seen so far, including messages that have expired.
    grouped: u64,
    total: u64,
    in_flight: u64,
    delayed: u64,
}

/// A queue's size and age, as far as one step of a count can tell.
pub(crate) struct Depth {
    /// How many messages are visible, in flight and delayed.
    pub counts: [u64; 3],
    /// Whether the count finished. If not, the backlog of a standard queue is estimated, and the other figures cover
    /// only the messages that were read.
    pub is_exact: bool,
    /// A lower bound on the sequence numbers of the counted messages.
    pub first: Sequence,
    /// The age of the oldest message. `None` if too many tombstones precede it.
    pub age_ms: Option<u64>,
}

impl Depth {
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

impl Queue {
    /// Measures the queue with a bounded number of reads.
    pub async fn depth(&self, txn: &mut Txn) -> Result<Depth> {
        let mut counter = MessageCounter::new(txn, self);
        let exact = counter.step(txn).await?;
        let is_exact = exact.is_some();
        let first = counter.first;
        let counts = exact.unwrap_or_else(|| counter.estimate());
        let mut age_ms = is_exact.then_some(0);
        if first < self.meta.next {
            let (bodies, _) = txn.page(self.keys.bodies(first, self.meta.next.0 - first.0), false, 1).await?;
            let oldest = bodies.first().map(|(_, row)| rows::decode::<Message>(&row.value)).transpose()?;
            age_ms = oldest.map(|message| now_ms(txn).saturating_sub(message.sent_ms));
        }
        Ok(Depth { counts, is_exact, first, age_ms })
    }
}

impl MessageCounter {
    pub fn new(txn: &Txn, queue: &Queue) -> Self {
        let at_ms = now_ms(txn);
        let next = queue.meta.next;
        let kinds = if queue.name.is_fifo() { [Kind::Groups; 2] } else { [Kind::Backlog, Kind::Hidden] };
        let ranges =
            [queue.due_rows(queue.meta.floor, at_ms), queue.due_rows(Due::after(at_ms), queue.meta.ceiling_ms)];
        let ranges = kinds.into_iter().zip(ranges).filter_map(|(kind, range)| Some((kind, range?))).collect();
        Self { keys: queue.keys.clone(), at_ms, ranges, next, first: next, ..Self::default() }
    }

    /// Counts only the visible messages. That skips a standard queue's future due rows, where a busy queue has many
    /// tombstones.
    pub fn only_visible(mut self) -> Self {
        self.ranges.retain(|(kind, _)| *kind != Kind::Hidden);
        self
    }

    /// Reads some pages. At the end, returns how many messages are visible, in flight and delayed.
    pub async fn step(&mut self, txn: &mut Txn) -> Result<Option<[u64; 3]>> {
        for _ in 0..PAGES_PER_STEP {
            let Some((kind, range)) = self.ranges.pop_front() else { break };
            let savepoint = txn.savepoint();
            let (rows, rest) = txn.page(range, false, PAGE_ROWS).await?;
            for (key, row) in rows {
                match kind {
                    Kind::Backlog | Kind::Hidden => {
                        let due = self.keys.due_at(&key);
                        let was_delivered = rows::decode::<bool>(&row.value)?;
                        self.add_message(due.at_ms, was_delivered);
                        self.first = self.first.min(due.sequence);
                        self.newest =
                            self.newest.max((kind == Kind::Backlog && !was_delivered).then_some(due.sequence));
                    }
                    Kind::Members => self.add_message(rows::decode(&row.value)?, false),
                    Kind::Groups => self.add_group(&rows::decode(&row.value)?),
                }
            }
            txn.release(savepoint);
            self.ranges.extend(rest.map(|rest| (kind, rest)));
        }
        let is_only_backlog = self.ranges.iter().all(|(kind, _)| *kind == Kind::Backlog);
        let is_late = is_only_backlog && self.newest.is_some() && now_ms(txn) >= self.at_ms + MAX_DURATION_MS;
        Ok((self.ranges.is_empty() || is_late).then(|| self.estimate()))
    }

    /// The counts so far, with the messages that the unread ranges probably have.
    fn estimate(&self) -> [u64; 3] {
        let is_unread = |wanted| self.ranges.iter().any(|(kind, _)| *kind == wanted);
        let unseen = match self.newest {
            // Apart from delays, messages are received in the order sent. So assume that all after the newest
            // undelivered one are still queued.
            Some(newest) if is_unread(Kind::Backlog) => self.next.0.saturating_sub(newest.0 + 1 + self.delayed),
            _ if is_unread(Kind::Members) => self.grouped.saturating_sub(self.total),
            _ => 0,
        };
        [(self.total + unseen).saturating_sub(self.in_flight + self.delayed), self.in_flight, self.delayed]
    }

    fn add_message(&mut self, due_ms: u64, was_delivered: bool) {
        self.total += 1;
        let hidden = if was_delivered { &mut self.in_flight } else { &mut self.delayed };
        *hidden += u64::from(due_ms > self.at_ms);
    }

    fn add_group(&mut self, group: &Group) {
        self.first = self.first.min(group.first);
        self.grouped += group.count;
        self.in_flight += group.held.iter().filter(|(_, until_ms)| *until_ms > self.at_ms).count() as u64;
        if (group.delayed_until_ms..group.first_expiry_ms).contains(&self.at_ms) {
            self.total += group.count;
        } else {
            self.ranges.push_back((Kind::Members, self.keys.members(group)));
        }
    }
}
