//! One queue within a transaction. This module knows no JSON.
//!
//! A function that changes a [`Queue`] changes its metadata only in memory. The operation must end with
//! [`Queue::save`].

mod counter;
mod deliveries;
mod groups;
mod moving;
mod receive;
mod retention;

pub(crate) use counter::{Depth, MessageCounter};
use drover_kit::adapter::Txn;
use drover_types::Interval;
pub(crate) use moving::NextStep;
pub(crate) use receive::{MAX_MESSAGES, Receive, Received};
pub(crate) use retention::sequences;

use crate::Result;
use crate::sqs::name::Name;
use crate::sqs::rows::{self, Due, Field, Generation, Keys, Message, QueueMeta, Sent, Sequence, Settings, now_ms};
use crate::sqs::{digest, error};

/// How long a FIFO queue remembers a deduplication id or a receive attempt.
const DEDUPLICATION_MS: u64 = 300_000;

pub(crate) struct Queue {
    pub name: Name,
    pub meta: QueueMeta,
    pub keys: Keys,
}

impl Queue {
    pub fn new(txn: &mut Txn, name: Name, settings: Settings) -> Self {
        let generation = Generation(digest::random(txn));
        let now = now_ms(txn);
        let next = Sequence(1);
        let floor = Due::after(now);
        Self::of(
            name,
            QueueMeta { generation, next, floor, ceiling_ms: 0, created_ms: now, modified_ms: now, settings },
        )
    }

    fn of(name: Name, meta: QueueMeta) -> Self {
        Self { keys: Keys::new(&name, meta.generation), name, meta }
    }

    pub async fn find(txn: &mut Txn, name: Name) -> Result<Option<Self>> {
        let row = txn.get(&rows::meta_key(&name)).await?;
        row.map(|row| Ok(Self::of(name, rows::decode(&row.value)?))).transpose()
    }

    pub async fn open(txn: &mut Txn, name: Name) -> Result<Self> {
        Self::find(txn, name).await?.ok_or_else(error::no_queue)
    }

    pub fn save(&self, txn: &mut Txn) -> Result<()> {
        Ok(txn.put(rows::meta_key(&self.name), rows::encode(&self.meta), None)?)
    }

    /// Purges the queue by starting an empty generation. The sweeper deletes the old one's rows later.
    pub fn purged(self, txn: &mut Txn) -> Self {
        txn.discard(rows::queue_range(&self.name));
        Self::of(self.name, QueueMeta { generation: Generation(digest::random(txn)), ceiling_ms: 0, ..self.meta })
    }

    /// Adds a message, unless it is a duplicate.
    pub async fn send(&mut self, txn: &mut Txn, message: &Message, delay_s: u64) -> Result<Sent> {
        let (Some(group), Some(id)) = (&message.group, &message.deduplication_id) else {
            return self.append(txn, message, delay_s).await;
        };
        let key = self.keys.sent(if self.meta.settings.deduplicates_per_group { group } else { "" }, id);
        // Prefetch the group's row for `append` in the same request.
        if let Some(row) = &txn.peek_many(&[key.clone(), self.keys.group(group)]).await?[0] {
            return rows::decode(&row.value);
        }
        let sent = self.append(txn, message, delay_s).await?;
        rows::write(txn, key, &sent, message.sent_ms + DEDUPLICATION_MS)?;
        Ok(sent)
    }

    async fn append(&mut self, txn: &mut Txn, message: &Message, delay_s: u64) -> Result<Sent> {
        let expiry_ms = now_ms(txn) + self.meta.settings.retention_s * 1000;
        self.append_until(txn, message, delay_s, expiry_ms).await
    }

    /// Adds a message without deduplication.
    pub async fn append_until(
        &mut self,
        txn: &mut Txn,
        message: &Message,
        delay_s: u64,
        expiry_ms: u64,
    ) -> Result<Sent> {
        let sequence = self.meta.next;
        self.meta.next.0 += 1;
        let due = Due { at_ms: now_ms(txn) + delay_s * 1000, sequence };
        rows::write(txn, self.keys.body(sequence), message, expiry_ms)?;
        match message.group.as_ref().filter(|_| self.name.is_fifo()) {
            Some(group) => self.join_group(txn, group, due, expiry_ms).await?,
            None => self.schedule(txn, due, &false, expiry_ms)?,
        }
        Ok(Sent { id: message.id, sequence })
    }

    /// Writes a due row, and widens the queue's floor and ceiling to include it. Nothing else may write due rows.
    fn schedule(&mut self, txn: &mut Txn, due: Due, value: &impl Field, expiry_ms: u64) -> Result<()> {
        self.meta.floor = self.meta.floor.min(due);
        self.meta.ceiling_ms = self.meta.ceiling_ms.max(due.at_ms);
        rows::write(txn, self.keys.due(due), value, expiry_ms)
    }

    /// The range of due rows from `start` through `until_ms`. `None` if the queue's floor and ceiling show that it is
    /// empty.
    fn due_rows(&self, start: Due, until_ms: u64) -> Option<Interval> {
        let start = start.max(self.meta.floor);
        self.keys.due_range(start, Due::after(until_ms)).filter(|_| start.at_ms <= self.meta.ceiling_ms)
    }

    /// The milliseconds until a row may next become due, but at most `horizon_ms`.
    pub async fn next_due_in(&self, txn: &mut Txn, horizon_ms: u64) -> Result<u64> {
        let now = now_ms(txn);
        let Some(range) = self.due_rows(Due::after(now), now + horizon_ms) else { return Ok(horizon_ms) };
        let (rows, rest) = txn.page(range, false, 1).await?;
        let first = rows.first().map(|(key, _)| key).or(rest.as_ref().map(Interval::start));
        Ok(first.map_or(horizon_ms, |key| self.keys.due_at(key).at_ms - now))
    }
}
