//! A node's subscription counts, with a change log from which other nodes replicate them. Does no I/O.
//!
//! The log lists the keys that have changed, and a page carries their current counts. Every key with a count is
//! somewhere in the log, so a reader whose position is outside it can clear its copy and read from the start. Positions
//! begin at a random number, so that a position from before a restart is outside the log too.

use bytes::Bytes;
use drover_types::KeyspaceId;
use prost::Message;
use tokio::sync::watch;

use super::counts::{Counts, Key};
use super::topic::{Mode, Topic};

/// The log is compacted when it has this many entries more than twice the keys.
const SLACK: usize = 4096;
const PAGE_ENTRIES: usize = 4096;

pub(super) struct Ledger {
    pub counts: Counts,
    log: Vec<Key>,
    /// The position after the log. It only rises.
    pub end: watch::Sender<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Page {
    /// The reader must first forget its counts.
    #[prost(bool, tag = "1")]
    restarts: bool,
    #[prost(message, repeated, tag = "2")]
    changes: Vec<Change>,
    /// The reader's next position.
    #[prost(uint64, tag = "3")]
    pub position: u64,
    #[prost(bool, tag = "4")]
    pub has_more: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Change {
    #[prost(bool, tag = "1")]
    is_pattern: bool,
    #[prost(bytes = "vec", tag = "2")]
    name: Vec<u8>,
    #[prost(uint32, tag = "3")]
    keyspace: u32,
    #[prost(uint32, tag = "4")]
    count: u32,
    #[prost(bool, tag = "5")]
    is_shard: bool,
}

impl Default for Ledger {
    fn default() -> Self {
        Self { counts: Counts::default(), log: Vec::new(), end: watch::Sender::new(rand::random_range(1..1 << 62)) }
    }
}

impl Ledger {
    pub fn change(&mut self, key: Key, by: i32) {
        self.counts.set(key.clone(), self.counts.get(&key).saturating_add_signed(by));
        self.log.push(key);
        let mut added = 1;
        if self.log.len() > 2 * self.counts.keys().len() + SLACK {
            self.log = self.counts.keys().cloned().collect();
            added += self.log.len() as u64;
        }
        self.end.send_modify(|end| *end += added);
    }

    /// The changes after `position`.
    pub fn page(&self, position: u64) -> Page {
        let end = *self.end.borrow();
        let unread = end.checked_sub(position).filter(|unread| *unread <= self.log.len() as u64);
        let rest = &self.log[unread.map_or(0, |unread| self.log.len() - unread as usize)..];
        let (keys, later) = rest.split_at(rest.len().min(PAGE_ENTRIES));
        let changes = keys.iter().map(|key @ (topic, keyspace)| Change {
            is_pattern: topic.mode == Mode::Pattern,
            is_shard: topic.mode == Mode::Shard,
            name: topic.name.to_vec(),
            keyspace: keyspace.0,
            count: self.counts.get(key),
        });
        let position = end - later.len() as u64;
        Page { restarts: unread.is_none(), changes: changes.collect(), position, has_more: !later.is_empty() }
    }
}

impl Page {
    pub(super) fn apply(self, counts: &mut Counts) {
        if self.restarts {
            *counts = Counts::default();
        }
        for Change { is_pattern, is_shard, name, keyspace, count } in self.changes {
            let mode = match (is_pattern, is_shard) {
                (true, _) => Mode::Pattern,
                (_, true) => Mode::Shard,
                _ => Mode::Channel,
            };
            counts.set((Topic { mode, name: Bytes::from(name) }, KeyspaceId(keyspace)), count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        (Topic { mode: Mode::Pattern, name: number.to_string().into() }, KeyspaceId(2))
    }

    #[test]
    fn a_reader_catches_up_across_pages_compactions_and_restarts() {
        let mut copy = Counts::default();
        let mut position = 0;
        for kept in [2 * PAGE_ENTRIES, 0, 5] {
            let mut ledger = Ledger::default();
            for (round, churn) in [0, 1, SLACK / 2, 4 * SLACK, 3].into_iter().enumerate() {
                (0..kept).for_each(|number| ledger.change(key(number + round), 1));
                (0..churn).for_each(|number| [1, -1].into_iter().for_each(|by| ledger.change(key(number), by)));
                loop {
                    let page = ledger.page(position);
                    position = page.position;
                    let has_more = page.has_more;
                    page.apply(&mut copy);
                    if !has_more {
                        break;
                    }
                    ledger.change(key(round), -1);
                }
                assert!(copy == ledger.counts && ledger.log.len() <= 2 * copy.keys().len() + SLACK, "{kept} {churn}");
                assert_eq!(ledger.page(position), Page { position, ..Page::default() });
            }
        }
    }

    #[test]
    fn a_page_has_these_bytes() {
        let mut ledger = Ledger { end: watch::Sender::new(5), ..Ledger::default() };
        ledger.change(key(7), 1);
        let page = Page { has_more: true, ..ledger.page(0) };
        assert_eq!(page.encode_to_vec(), b"\x08\x01\x12\x09\x08\x01\x12\x017\x18\x02\x20\x01\x18\x06\x20\x01");
    }
}
