//! What a consumer can do with a message that it has received.

use drover_guards::{self as guards, Guard};
use drover_kit::adapter::Txn;

use super::{DEDUPLICATION_MS, Queue, Received};
use crate::Result;
use crate::sqs::error;
use crate::sqs::receipt::Receipt;
use crate::sqs::rows::{self, Attempt, Delivery, Due, Sequence, now_ms};
use crate::sqs::settings::VISIBILITY_S;

impl Queue {
    /// The latest delivery of the message that a receipt handle names, if the message still exists.
    async fn delivery(&self, txn: &mut Txn, receipt: Receipt) -> Result<Option<Delivery>> {
        if receipt.generation != self.meta.generation {
            return Ok(None);
        }
        rows::read(txn, &self.keys.delivery(receipt.sequence)).await
    }

    /// Deletes a message, and also succeeds if it is already gone. The receipt handle of an earlier delivery deletes
    /// nothing, which is an error only in a FIFO queue.
    pub async fn delete(&mut self, txn: &mut Txn, receipt: Receipt) -> Result<()> {
        let Some(delivery) = self.delivery(txn, receipt).await? else { return Ok(()) };
        if delivery.token != receipt.token && guards::on(Guard::ReceiptIsLatest) {
            return if self.name.is_fifo() { Err(error::stale_receipt(&receipt.handle(&self.name))) } else { Ok(()) };
        }
        let sequence = receipt.sequence;
        self.erase(txn, sequence)?;
        let Some(id) = &delivery.group else {
            return Ok(txn.delete(self.keys.due(Due { at_ms: delivery.until_ms, sequence }))?);
        };
        let group = self.group(txn, id).await?;
        self.leave_group(txn, group, sequence)
    }

    /// Deletes the rows that a message has in both kinds of queue.
    pub(super) fn erase(&self, txn: &mut Txn, sequence: Sequence) -> Result<()> {
        txn.delete(self.keys.body(sequence))?;
        Ok(txn.delete(self.keys.delivery(sequence))?)
    }

    pub async fn change_visibility(&mut self, txn: &mut Txn, receipt: Receipt, timeout_s: u64) -> Result<()> {
        let Some(mut delivery) = self.delivery(txn, receipt).await?.filter(|latest| latest.token == receipt.token)
        else {
            return Err(error::stale_receipt(&receipt.handle(&self.name)));
        };
        let limit_s = *VISIBILITY_S.end();
        if timeout_s > limit_s.saturating_sub(now_ms(txn).saturating_sub(delivery.received_ms) / 1000) {
            let reason = format!("Total VisibilityTimeout for the message is beyond the limit [{limit_s} seconds]");
            return Err(error::invalid("VisibilityTimeout", timeout_s, reason));
        }
        self.hide(txn, receipt, &mut delivery, timeout_s).await
    }

    async fn hide(&mut self, txn: &mut Txn, receipt: Receipt, delivery: &mut Delivery, timeout_s: u64) -> Result<()> {
        let sequence = receipt.sequence;
        let until_ms = now_ms(txn) + timeout_s * 1000;
        if let Some(id) = &delivery.group {
            let mut group = self.group(txn, id).await?;
            // The handle is stale if the timeout has ended and another consumer has since received earlier messages of
            // the group.
            let held = group.held.iter_mut().find(|(held, _)| *held == sequence);
            held.ok_or_else(|| error::stale_receipt(&receipt.handle(&self.name)))?.1 = until_ms.min(delivery.expiry_ms);
            self.reschedule_group(txn, group, now_ms(txn))?;
        } else {
            txn.delete(self.keys.due(Due { at_ms: delivery.until_ms, sequence }))?;
            self.schedule(txn, Due { at_ms: until_ms, sequence }, &true, delivery.expiry_ms)?;
        }
        delivery.until_ms = until_ms;
        delivery.received_ms = if timeout_s == 0 { until_ms } else { delivery.received_ms.min(now_ms(txn)) };
        rows::write(txn, self.keys.delivery(sequence), &*delivery, delivery.expiry_ms)
    }

    pub fn record_attempt(&self, txn: &mut Txn, id: &str, messages: &[Received]) -> Result<()> {
        let attempt: Attempt = messages.iter().map(|one| (one.receipt.sequence, one.receipt.token)).collect();
        rows::write(txn, self.keys.attempt(id), &attempt, now_ms(txn) + DEDUPLICATION_MS)
    }

    /// Handles a repeated `ReceiveRequestAttemptId`: returns the same messages and restarts their timeouts, if all are
    /// still in flight from that attempt.
    pub async fn repeat_attempt(&mut self, txn: &mut Txn, id: &str, timeout_s: u64) -> Result<Option<Vec<Received>>> {
        let Some(attempt) = rows::read::<Attempt>(txn, &self.keys.attempt(id)).await? else { return Ok(None) };
        let mut messages = Vec::new();
        for (sequence, token) in attempt {
            let receipt = Receipt { generation: self.meta.generation, sequence, token };
            let delivery = match self.delivery(txn, receipt).await? {
                Some(delivery) if delivery.token == token && delivery.until_ms > now_ms(txn) => delivery,
                _ => return Ok(None),
            };
            let message = rows::read(txn, &self.keys.body(sequence)).await?.ok_or_else(error::damaged)?;
            messages.push(Received { receipt, message, delivery });
        }
        for Received { receipt, delivery, .. } in &mut messages {
            self.hide(txn, *receipt, delivery, timeout_s).await?;
        }
        Ok(Some(messages))
    }
}
