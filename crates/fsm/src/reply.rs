//! Hands the reply to an entry from apply to its proposer.
//!
//! openraft's response has the released type [`ApplyReply`], which cannot grow. A proposer therefore opens a
//! [`ReplySlot`] for its command, learns only the log index from openraft, and takes the reply from the slot. A proposer
//! without a slot gets the released reply.

use std::sync::{Arc, Weak};

use drover_catalog::CatalogReply;
use drover_catalog::node::Refusal;
use drover_kv::node::OpResult;
use drover_rafttypes::{ApplyReply, CommandBytes, ControlReply};
use parking_lot::Mutex;

use crate::FsmHandle;

/// The result of applying one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The reply to a blank or membership entry.
    None,
    /// The reply to a write batch: one result per operation, in order.
    Writes(Vec<OpResult>),
    /// The catalog's reply or refusal. A refusal changes nothing.
    Catalog(Box<Result<CatalogReply, Refusal>>),
    /// The reply to any other command.
    Control(ControlReply),
}

/// Receives the replies to the entries that contain one command, until it is dropped.
pub struct ReplySlot {
    command: CommandBytes,
    /// By log index. There can be several, because a resent transaction step may have the same bytes.
    replies: Mutex<Vec<(u64, Reply)>>,
}

impl ReplySlot {
    /// Takes the reply to the entry at `index`, which openraft has reported as applied.
    pub fn take(&self, index: u64) -> Option<Reply> {
        self.replies.lock().drain(..).find_map(|(applied, reply)| (applied == index).then_some(reply))
    }
}

/// The open slots of one replica. The proposer's limit on entries in flight keeps the list short.
#[derive(Default)]
pub(crate) struct ReplySlots(Mutex<Vec<Weak<ReplySlot>>>);

impl ReplySlots {
    fn open(&self, command: CommandBytes) -> Arc<ReplySlot> {
        let slot = Arc::new(ReplySlot { command, replies: Mutex::default() });
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot));
        slot
    }

    /// Fills the slots of `command`, and returns what openraft passes on.
    pub(crate) fn deliver(&self, index: u64, command: &[u8], reply: Reply) -> ApplyReply {
        let slots = self.0.lock();
        // The log's cache usually returns the proposer's own buffer, which saves comparing the bytes.
        let is_same = |slot: &Arc<ReplySlot>| std::ptr::eq(&slot.command.0[..], command) || slot.command.0 == command;
        let mut waiting = slots.iter().filter_map(Weak::upgrade).filter(is_same);
        let Some(first) = waiting.next() else {
            // Only the node proposes commands whose replies have no released form, and it has stopped waiting.
            return reply.try_into().unwrap_or(ApplyReply::None);
        };
        waiting.for_each(|slot| slot.replies.lock().push((index, reply.clone())));
        first.replies.lock().push((index, reply));
        ApplyReply::None
    }
}

impl FsmHandle {
    /// Opens a slot for the reply to `command`. Call it before proposing the command.
    pub fn reply_slot(&self, command: &CommandBytes) -> Arc<ReplySlot> {
        self.shared.reply_slots.open(command.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_proposer_gets_the_reply_to_its_own_entry() {
        let slots = ReplySlots::default();
        let [first, resent, other] = ["a", "a", "b"].map(|command| slots.open(CommandBytes(command.into())));
        let [done, repeated] = [ControlReply::Done, ControlReply::AlreadyDone].map(Reply::Control);
        assert_eq!(slots.deliver(1, b"a", done.clone()), ApplyReply::None);
        assert_eq!(slots.deliver(2, b"a", repeated.clone()), ApplyReply::None);
        assert_eq!([resent.take(2), first.take(1), other.take(1)], [Some(repeated), Some(done.clone()), None]);
        drop(other);
        assert_eq!(slots.deliver(3, b"b", done), ApplyReply::Control(ControlReply::Done));
    }
}
