//! Counts the messages of a queue. Expiry and timeouts write nothing, so the head cannot keep these counts.

use std::collections::VecDeque;

use drover_adapter::Txn;
use drover_aws::Result;
use drover_keys::Interval;

use super::Queue;
use crate::rows::{self, Due, Group, Keys, now_ms};

const PAGE_ROWS: usize = 4096;
const PAGES_PER_STEP: usize = 8;
/// After this long, the counts so far are the result.
const MAX_DURATION_MS: u64 = 2000;

#[derive(Clone, Copy)]
enum Kind {
    Messages,
    Groups,
    Members,
}

/// A count in progress. It is exact if it takes one step, or if the queue does not change.
#[derive(Clone)]
pub(crate) struct Census {
    keys: Keys,
    at_ms: u64,
    /// The ranges take turns, so that a long backlog does not hide the messages in flight.
    ranges: VecDeque<(Kind, Interval)>,
    total: u64,
    in_flight: u64,
    delayed: u64,
}

impl Census {
    pub fn new(txn: &Txn, queue: &Queue) -> Self {
        let (at_ms, kind) = (now_ms(txn), if queue.name.is_fifo() { Kind::Groups } else { Kind::Messages });
        let ranges =
            [queue.due_rows(queue.head.floor, at_ms), queue.due_rows(Due::after(at_ms), queue.head.ceiling_ms)];
        let ranges = ranges.into_iter().flatten().map(|range| (kind, range)).collect();
        Self { keys: queue.keys.clone(), at_ms, ranges, total: 0, in_flight: 0, delayed: 0 }
    }

    /// Reads some pages. At the end, returns how many messages are visible, in flight and delayed.
    pub async fn step(&mut self, txn: &mut Txn) -> Result<Option<[u64; 3]>> {
        for _ in 0..PAGES_PER_STEP {
            let Some((kind, range)) = self.ranges.pop_front() else { break };
            let savepoint = txn.savepoint();
            let (rows, rest) = txn.page(range, false, PAGE_ROWS).await?;
            for (key, row) in rows {
                match kind {
                    Kind::Messages => self.add_message(self.keys.due_at(&key).at_ms, rows::decode(&row.value)?),
                    Kind::Members => self.add_message(rows::decode(&row.value)?, false),
                    Kind::Groups => self.add_group(&rows::decode(&row.value)?),
                }
            }
            txn.release(savepoint);
            self.ranges.extend(rest.map(|rest| (kind, rest)));
        }
        let is_done = self.ranges.is_empty() || now_ms(txn) >= self.at_ms + MAX_DURATION_MS;
        Ok(is_done.then(|| [self.total.saturating_sub(self.in_flight + self.delayed), self.in_flight, self.delayed]))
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
