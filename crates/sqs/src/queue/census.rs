//! Counts the messages of a queue. Expiry and timeouts write nothing, so the head cannot keep these counts.

use std::collections::VecDeque;

use drover_adapter::Txn;
use drover_aws::Result;
use drover_keys::Interval;

use super::Queue;
use crate::rows::{self, Due, Group, Keys, Sequence, now_ms};

const PAGE_ROWS: usize = if cfg!(test) { 4 } else { 4096 };
const PAGES_PER_STEP: usize = 8;
/// After this long, the rest of a standard queue's backlog is estimated.
const MAX_DURATION_MS: u64 = 2000;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The due rows of a standard queue, up to the start of the count and after it.
    Backlog,
    Hidden,
    Groups,
    Members,
}

/// A count in progress. It is exact if it takes one step, or if the queue does not change and nothing is estimated.
#[derive(Clone)]
pub(crate) struct Census {
    keys: Keys,
    at_ms: u64,
    /// The ranges take turns, so that a long backlog does not hide the messages in flight.
    ranges: VecDeque<(Kind, Interval)>,
    next: Sequence,
    /// The latest message of the backlog so far that was never delivered.
    newest: Option<Sequence>,
    total: u64,
    in_flight: u64,
    delayed: u64,
}

impl Census {
    pub fn new(txn: &Txn, queue: &Queue) -> Self {
        let (at_ms, next) = (now_ms(txn), queue.head.next);
        let kinds = if queue.name.is_fifo() { [Kind::Groups; 2] } else { [Kind::Backlog, Kind::Hidden] };
        let ranges =
            [queue.due_rows(queue.head.floor, at_ms), queue.due_rows(Due::after(at_ms), queue.head.ceiling_ms)];
        let ranges = kinds.into_iter().zip(ranges).filter_map(|(kind, range)| Some((kind, range?))).collect();
        Self { keys: queue.keys.clone(), at_ms, ranges, next, newest: None, total: 0, in_flight: 0, delayed: 0 }
    }

    /// Skips what the number of visible messages does not need. A busy queue has many tombstones there.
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
                        let (due, was_delivered) = (self.keys.due_at(&key), rows::decode::<bool>(&row.value)?);
                        self.add_message(due.at_ms, was_delivered);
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
        let unseen = match self.newest {
            _ if self.ranges.is_empty() => 0,
            // Receives take messages in the order of their sends, apart from delays, so the later ones still wait.
            Some(newest) if is_only_backlog && now_ms(txn) >= self.at_ms + MAX_DURATION_MS => {
                self.next.0.saturating_sub(newest.0 + 1 + self.delayed)
            }
            _ => return Ok(None),
        };
        Ok(Some([self.total.saturating_sub(self.in_flight + self.delayed) + unseen, self.in_flight, self.delayed]))
    }

    fn add_message(&mut self, due_ms: u64, was_delivered: bool) {
        self.total += 1;
        let hidden = if was_delivered { &mut self.in_flight } else { &mut self.delayed };
        *hidden += u64::from(due_ms > self.at_ms);
    }

    fn add_group(&mut self, group: &Group) {
        self.in_flight += group.held.iter().filter(|(_, until_ms)| *until_ms > self.at_ms).count() as u64;
        if (group.delayed_until_ms..group.first_expiry_ms).contains(&self.at_ms) {
            self.total += group.count;
        } else {
            self.ranges.push_back((Kind::Members, self.keys.members(group)));
        }
    }
}
