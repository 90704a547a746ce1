//! The network. Each step that a migrator chooses becomes a message, which may be delayed, duplicated or dropped.

use std::collections::BTreeMap;

use drover_catalog::job::JobEvent;
use drover_fsm::MoveCommand;
use drover_types::{GroupId, JobEpoch, JobId};

use crate::shared::hash_of;

/// A step sent to the catalog or to a group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Message {
    /// A job event for the catalog.
    Catalog {
        /// The job that the event applies to.
        job: JobId,
        /// The sender's job epoch, or `None` for an operator request.
        epoch: Option<JobEpoch>,
        /// The event.
        event: JobEvent,
    },
    /// A move command for a group.
    Group {
        /// The destination group.
        to: GroupId,
        /// The entry to append to the group's log.
        command: MoveCommand,
    },
}

/// Identifies a message in the network.
pub type MessageId = u64;

/// Messages that may still arrive. Never delivering a message models its loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Network {
    /// Each message, and whether it has already arrived once.
    messages: BTreeMap<MessageId, (Message, bool)>,
}

impl Network {
    /// The number of messages that have not arrived.
    pub fn in_flight(&self) -> usize {
        self.messages.values().filter(|(_, arrived)| !arrived).count()
    }

    /// Sends a message. Identical messages are stored once.
    pub fn send(&mut self, message: Message) {
        self.messages.entry(hash_of(&message)).or_insert((message, false));
    }

    /// The deliverable messages, and whether each has already arrived.
    pub fn messages(&self) -> impl Iterator<Item = (MessageId, &Message, bool)> {
        self.messages.iter().map(|(id, (message, arrived))| (*id, message, *arrived))
    }

    /// Returns the message with this id.
    pub fn message(&self, id: MessageId) -> Option<&Message> {
        self.messages.get(&id).map(|(message, _)| message)
    }

    /// Records a delivery. If `duplicates` is set, the message stays deliverable.
    pub fn arrived(&mut self, id: MessageId, duplicates: bool) {
        if duplicates {
            self.messages.entry(id).and_modify(|(_, arrived)| *arrived = true);
        } else {
            self.messages.remove(&id);
        }
    }
}
