//! Hands the reply to an entry from apply to its proposer.
//!
//! openraft's response has the released type [`ApplyReply`], which cannot grow. A proposer therefore opens a
//! [`ReplySlot`], learns the log index from openraft's response, and takes the reply by that index. An index names one
//! applied entry, so it does not matter whether a command was resent, the leader changed, or the entry was read from
//! disk.

use std::sync::Arc;

use drover_catalog::{CatalogRefusal, CatalogReply};
use drover_rafttypes::{ApplyReply, ControlReply};
use drover_types::OpResult;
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
    Catalog(Box<Result<CatalogReply, CatalogRefusal>>),
    /// The reply to any other command.
    Control(ControlReply),
}

/// The replies that a replica's proposers may still take. Their limit on entries in flight keeps the lists short.
#[derive(Default)]
pub(crate) struct Replies {
    /// By log index.
    kept: Vec<(u64, Reply)>,
    /// The index of the newest reply.
    newest: u64,
    /// For each open slot, the value of `newest` when it was opened. Ascending.
    slots: Vec<u64>,
}

impl Replies {
    /// Keeps `reply` for the open slots, and returns its released form for openraft to pass on.
    pub(crate) fn deliver(&mut self, index: u64, reply: Reply) -> ApplyReply {
        self.newest = index;
        if !self.slots.is_empty() {
            self.kept.push((index, reply.clone()));
        }
        // Only the node proposes commands whose replies have no released form, and it does not read this one.
        reply.try_into().unwrap_or(ApplyReply::None)
    }
}

/// Keeps the replies to the entries that are applied while it exists.
pub struct ReplySlot {
    replies: Arc<Mutex<Replies>>,
    opened_after: u64,
}

impl ReplySlot {
    fn open(replies: &Arc<Mutex<Replies>>) -> Self {
        let Replies { newest, slots, .. } = &mut *replies.lock();
        slots.push(*newest);
        Self { replies: Arc::clone(replies), opened_after: *newest }
    }

    /// Takes the reply to the entry at `index`, which openraft has reported as applied.
    pub fn take(&self, index: u64) -> Option<Reply> {
        let kept = &mut self.replies.lock().kept;
        kept.iter().position(|(applied, _)| *applied == index).map(|at| kept.remove(at).1)
    }
}

impl Drop for ReplySlot {
    /// Discards the replies that are older than every other slot. Their proposers have stopped waiting.
    fn drop(&mut self) {
        let Replies { kept, slots, .. } = &mut *self.replies.lock();
        slots.remove(slots.binary_search(&self.opened_after).expect("an open slot is listed"));
        kept.retain(|(index, _)| slots.first().is_some_and(|oldest| index > oldest));
    }
}

impl FsmHandle {
    /// Opens a slot for the reply to a command. Call it before proposing the command.
    pub fn reply_slot(&self) -> ReplySlot {
        ReplySlot::open(&self.shared.replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_kept_only_while_its_proposer_may_take_it() {
        let replies = Arc::default();
        let [abandoned, first] = [(); 2].map(|()| ReplySlot::open(&replies));
        let [done, repeated] = [ControlReply::Done, ControlReply::AlreadyDone].map(Reply::Control);
        assert_eq!(replies.lock().deliver(1, done.clone()), ApplyReply::Control(ControlReply::Done));
        replies.lock().deliver(2, done.clone());
        let resent = ReplySlot::open(&replies);
        replies.lock().deliver(3, repeated.clone());
        drop(abandoned);
        assert_eq!(first.take(2), Some(done.clone()));
        drop(first);
        assert_eq!([resent.take(1), resent.take(3)], [None, Some(repeated)]);
        drop(resent);
        replies.lock().deliver(4, done);
        assert!(replies.lock().kept.is_empty());
    }
}
