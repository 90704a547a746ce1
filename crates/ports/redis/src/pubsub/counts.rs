//! How many subscriptions one node has.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_types::KeyspaceId;

use super::topic::{Mode, Topic};
use crate::glob;

/// A topic, and the database in which it was subscribed. A user needs a grant in that database to see the
/// subscriptions.
pub(super) type Key = (Topic, KeyspaceId);

/// The number of subscriptions for each key. Keys without any are removed.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Counts(BTreeMap<Key, u32>);

impl Counts {
    pub fn get(&self, key: &Key) -> u32 {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub fn set(&mut self, key: Key, count: u32) {
        match count {
            0 => self.0.remove(&key),
            _ => self.0.insert(key, count),
        };
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.0.keys()
    }

    pub fn of_mode(&self, mode: Mode) -> impl Iterator<Item = (&Key, &u32)> {
        self.starting_at(Topic { mode, name: Bytes::new() }).take_while(move |((topic, _), _)| topic.mode == mode)
    }

    pub fn of_channel(&self, mode: Mode, name: &Bytes) -> impl Iterator<Item = (&Key, &u32)> {
        let channel = Topic { mode, name: name.clone() };
        self.starting_at(channel.clone()).take_while(move |((topic, _), _)| *topic == channel)
    }

    /// The subscriptions that a message matches.
    pub fn receivers(&self, mode: Mode, channel: &Bytes) -> usize {
        let patterns = self
            .of_mode(Mode::Pattern)
            .filter(|((pattern, _), _)| mode == Mode::Channel && glob::matches(&pattern.name, channel));
        self.of_channel(mode, channel).chain(patterns).map(|(_, count)| *count as usize).sum()
    }

    fn starting_at(&self, topic: Topic) -> impl Iterator<Item = (&Key, &u32)> {
        self.0.range((topic, KeyspaceId(0))..)
    }
}
