//! Applies a new retention period to the queued messages, by rewriting the expiry of their rows.
//!
//! `SetQueueAttributes` takes the first step, and stores the ranges that remain. The sweeper of any node takes the
//! others. Each step changes all rows of a message together, and derives the expiry from the queue's current setting,
//! so it is safe to repeat.

use bytes::Bytes;
use drover_kit::adapter::{Row, Txn};
use drover_types::{End, Interval};

use super::Queue;
use crate::Result;
use crate::sqs::error;
use crate::sqs::rows::{self, Delivery, Due, Message, Ranges, Sequence, now_ms};

pub(super) const STEP_MESSAGES: usize = 256;
pub(super) const STEP_BYTES: usize = 1 << 20;

impl Queue {
    /// Starts to apply the queue's retention period to its messages. This replaces any such change in progress.
    pub async fn start_retention_change(&mut self, txn: &mut Txn) -> Result<()> {
        // A standard queue is scanned by its due rows, since their keys cannot be derived from the bodies. A consumer
        // can move a due row out of the scan's way, but the message then has a delivery row, so those are scanned next.
        let ranges = match self.name.is_fifo() {
            true => vec![self.keys.bodies(Sequence(0), self.meta.next.0)],
            false => {
                let due = self.due_rows(self.meta.floor, self.meta.ceiling_ms);
                due.into_iter().chain([self.keys.deliveries(self.meta.next)]).collect()
            }
        };
        if self.update_ranges(txn, ranges).await? {
            txn.discard(rows::queue_range(&self.name));
        }
        Ok(())
    }

    /// Takes a step and saves the queue, if a retention change is in progress. Returns whether it still is.
    pub async fn continue_retention_change(&mut self, txn: &mut Txn) -> Result<bool> {
        let Some(ranges) = rows::read::<Ranges>(txn, &self.keys.retention_change()).await? else { return Ok(false) };
        let ranges = ranges.into_iter().map(|(start, end)| Interval::new(start, End::Key(end)).ok());
        let ranges = ranges.collect::<Option<_>>().ok_or_else(error::damaged)?;
        let continues = self.update_ranges(txn, ranges).await?;
        self.save(txn).map(|()| continues)
    }

    async fn update_ranges(&mut self, txn: &mut Txn, ranges: Vec<Interval>) -> Result<bool> {
        let mut remaining = Ranges::new();
        for range in ranges {
            let rest = if remaining.is_empty() { self.update_page(txn, range).await? } else { Some(range) };
            remaining.extend(rest.and_then(|rest| Some((rest.start().clone(), rest.end().as_key()?.clone()))));
        }
        match remaining.is_empty() {
            true => txn.delete(self.keys.retention_change())?,
            false => txn.put(self.keys.retention_change(), rows::encode(&remaining), None)?,
        }
        Ok(!remaining.is_empty())
    }

    /// Updates one page of messages, and returns the rest of `range`. Each key in it must end with a sequence number.
    async fn update_page(&mut self, txn: &mut Txn, range: Interval) -> Result<Option<Interval>> {
        let (keys, rest) = txn.key_page(range.clone(), false, STEP_MESSAGES).await?;
        let sequences = sequences(&keys)?;
        self.prefetch(txn, &sequences).await?;
        let mut bytes = 0;
        for (key, sequence) in keys.into_iter().zip(sequences) {
            if bytes >= STEP_BYTES {
                return Ok(Interval::new(key, range.end().clone()).ok());
            }
            let body = txn.peek(&self.keys.body(sequence)).await?.ok_or_else(error::damaged)?;
            bytes += body.value.len();
            self.update_expiry(txn, &key, sequence, body).await?;
        }
        Ok(rest)
    }

    /// Caches the rows of messages that are mostly consecutive, with two requests.
    pub(super) async fn prefetch(&self, txn: &mut Txn, sequences: &[Sequence]) -> Result<()> {
        let Some(first) = sequences.first() else { return Ok(()) };
        let mut keys: Vec<_> = sequences.iter().map(|sequence| self.keys.delivery(*sequence)).collect();
        let (bodies, _) = txn.page(self.keys.bodies(*first, STEP_MESSAGES as u64), false, sequences.len()).await?;
        for ((_, body), sequence) in bodies.iter().zip(sequences).filter(|_| self.name.is_fifo()) {
            let id = rows::decode::<Message>(&body.value)?.group.unwrap_or_default();
            keys.extend([self.keys.group(&id), self.keys.member(&id, *sequence)]);
        }
        Ok(txn.peek_many(&keys).await.map(drop)?)
    }

    /// Rewrites all rows of one message with its new expiry. `found` is the due row's key if the queue is standard and
    /// the message has no delivery.
    async fn update_expiry(&mut self, txn: &mut Txn, found: &Bytes, sequence: Sequence, body: Row) -> Result<()> {
        let message = rows::decode::<Message>(&body.value)?;
        let old_ms = rows::expiry_ms(&body)?;
        let retention_ms = self.meta.settings.retention_s * 1000;
        let mut expiry_ms = message.sent_ms + retention_ms;
        if message.source.is_some() && !self.name.is_fifo() {
            // A dead letter's retention period began when it was moved. That time is not stored, so use its old expiry,
            // capped at one new period from now.
            expiry_ms = expiry_ms.max(old_ms.min(now_ms(txn) + retention_ms));
        }
        if expiry_ms == old_ms {
            return Ok(());
        }
        rows::write(txn, self.keys.body(sequence), &message, expiry_ms)?;
        let delivery = rows::read::<Delivery>(txn, &self.keys.delivery(sequence)).await?;
        let until_ms = delivery.as_ref().map(|delivery| delivery.until_ms);
        if let Some(delivery) = delivery {
            rows::write(txn, self.keys.delivery(sequence), &Delivery { expiry_ms, ..delivery }, expiry_ms)?;
        }
        let Some(id) = message.group.filter(|_| self.name.is_fifo()) else {
            let due = until_ms.map_or_else(|| self.keys.due_at(found), |at_ms| Due { at_ms, sequence });
            return self.schedule(txn, due, &until_ms.is_some(), expiry_ms);
        };
        let member = self.keys.member(&id, sequence);
        let mut group = self.group(txn, &id).await?;
        let delayed_ms = rows::read::<u64>(txn, &member).await?.ok_or_else(error::damaged)?;
        rows::write(txn, member, &delayed_ms, expiry_ms)?;
        group.first_expiry_ms = group.first_expiry_ms.min(expiry_ms);
        group.last_expiry_ms = group.last_expiry_ms.max(expiry_ms);
        if let Some((held, until_ms)) = group.held.iter_mut().find(|(held, _)| *held == sequence).zip(until_ms) {
            held.1 = until_ms.min(expiry_ms);
        }
        let earliest_ms = group.due.at_ms.min(expiry_ms.max(now_ms(txn)));
        self.reschedule_group(txn, group, earliest_ms)
    }
}

/// The sequence numbers that the keys end with.
pub(crate) fn sequences(keys: &[Bytes]) -> Result<Vec<Sequence>> {
    keys.iter().map(|key| Ok(Sequence(u64::from_be_bytes(*key.last_chunk().ok_or_else(error::damaged)?)))).collect()
}
