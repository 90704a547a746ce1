//! A node's subscriptions, by channel and by pattern.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::Caller;
use drover_front::budget::{Charge, Pool};
use drover_types::{Interval, KeyspaceId, Timestamp};

use super::inbox::{DELIVERY_BYTES, Delivery, Inbox};
use super::ledger::Ledger;
use super::message::Message;
use super::topic::{Mode, Topic};
use crate::rows::meta_key;

const TOO_SLOW: &str = "its unsent messages exceed their share of limits.inflight_bytes";
const REVOKED: &str = "its grant on a channel was revoked, or cannot be confirmed";

/// One connection's subscription to a topic.
#[derive(Clone)]
pub(super) struct Subscriber {
    pub inbox: Arc<Inbox>,
    pub caller: Caller,
    /// The connection's database when it subscribed.
    pub keyspace: KeyspaceId,
    /// Whether the connection is in `UNSUBSCRIBE`, waiting for earlier messages. The ledger then no longer counts it.
    pub is_leaving: bool,
}

impl Subscriber {
    /// Whether it may read `rows` of `keyspace`. Disconnects it if it has lost the right to its subscription.
    fn authorize(&self, topic: &Topic, keyspace: KeyspaceId, rows: &Interval, is_event: bool) -> bool {
        match self.caller.current_permissions() {
            Ok(rights) if is_event || rights.keys.of(self.keyspace).read.covers(rows) || topic.is_public() => {
                rights.keys.of(keyspace).read.covers(rows)
            }
            _ => {
                self.inbox.fail(REVOKED);
                false
            }
        }
    }
}

/// By the connection's id.
type Subscribers = BTreeMap<i64, Subscriber>;

pub(super) struct Registry {
    pub topics: BTreeMap<Topic, Subscribers>,
    pub ledger: Ledger,
    /// The sum of [`Topic::weight`] over all subscriptions.
    pub weight: usize,
    /// Counts the bytes of unsent messages, and enforces no limit itself. Charging them to the node's pool for
    /// responses would stall the watchers.
    unsent: Pool,
}

impl Default for Registry {
    fn default() -> Self {
        Self { topics: BTreeMap::new(), ledger: Ledger::default(), weight: 0, unsent: Pool::new(0) }
    }
}

impl Registry {
    /// The connection must not have this subscription yet.
    pub fn add(&mut self, topic: Topic, subscriber: Subscriber) {
        self.weight += topic.weight();
        self.ledger.change((topic.clone(), subscriber.keyspace), 1);
        self.topics.entry(topic).or_default().insert(subscriber.inbox.id, subscriber);
    }

    pub fn mark_leaving(&mut self, topic: &Topic, id: i64) {
        if let Some(subscriber) = self.topics.get_mut(topic).and_then(|subscribers| subscribers.get_mut(&id))
            && !std::mem::replace(&mut subscriber.is_leaving, true)
        {
            self.ledger.change((topic.clone(), subscriber.keyspace), -1);
        }
    }

    pub fn remove(&mut self, topic: &Topic, id: i64) {
        self.mark_leaving(topic, id);
        let Some(subscribers) = self.topics.get_mut(topic) else { return };
        self.weight -= subscribers.remove(&id).map_or(0, |_| topic.weight());
        if subscribers.is_empty() {
            self.topics.remove(topic);
        }
    }

    fn patterns(&self) -> impl Iterator<Item = (&Topic, &Subscribers)> {
        self.topics.range(Topic { mode: Mode::Pattern, name: Bytes::new() }..)
    }

    /// The channel itself, then the patterns that match it.
    fn matching(&self, Message { mode, channel, .. }: &Message) -> impl Iterator<Item = (&Topic, &Subscribers)> {
        let exact = self.topics.get_key_value(&Topic { mode: *mode, name: channel.clone() });
        let patterns = self.patterns().filter(move |(pattern, _)| *mode == Mode::Channel && pattern.matches(channel));
        exact.into_iter().chain(patterns)
    }

    /// Queues a message of `source`. All inboxes together hold at most `capacity` bytes and one more message, and each
    /// holds half of that. A notification needs a grant on its `key` instead of its channel.
    pub fn deliver(&self, message: &Message, key: Option<&Bytes>, source: KeyspaceId, at: Timestamp, capacity: usize) {
        while self.unsent.used_bytes() > capacity {
            let slowest = self.inboxes().filter(|inbox| inbox.bytes() > 0).max_by_key(|inbox| inbox.bytes());
            let Some(slowest) = slowest else { break };
            slowest.fail(TOO_SLOW);
        }
        let rows = Interval::point(meta_key(key.unwrap_or(&message.channel)));
        let shared = Arc::new(self.unsent.force(message.bytes()));
        for (topic, subscribers) in self.matching(message) {
            for Subscriber { inbox, .. } in
                subscribers.values().filter(|subscriber| subscriber.authorize(topic, source, &rows, key.is_some()))
            {
                if inbox.bytes() > capacity / 2 {
                    inbox.fail(TOO_SLOW);
                }
                inbox.push(self.delivery(topic, message, at, &shared));
            }
        }
    }

    /// Queues a rare, small message of the node itself, which needs no grant.
    pub fn broadcast(&self, message: &Message) {
        let shared = Arc::new(self.unsent.force(message.bytes()));
        for (topic, subscribers) in self.matching(message) {
            for Subscriber { inbox, .. } in subscribers.values() {
                inbox.push(self.delivery(topic, message, Timestamp::MAX, &shared));
            }
        }
    }

    fn delivery(&self, topic: &Topic, message: &Message, commit_ts: Timestamp, shared: &Arc<Charge>) -> Delivery {
        let _charges = (Arc::clone(shared), self.unsent.force(DELIVERY_BYTES));
        Delivery { topic: topic.clone(), message: message.clone(), commit_ts, _charges }
    }

    /// Disconnects the subscribers that have lost a grant.
    pub fn enforce_grants(&self) {
        for (topic, subscribers) in &self.topics {
            for subscriber in subscribers.values().filter(|subscriber| subscriber.caller.is_revocable()) {
                subscriber.authorize(topic, subscriber.keyspace, &topic.rows(), false);
            }
        }
    }

    /// An inbox appears once for each of its subscriptions.
    pub fn inboxes(&self) -> impl Iterator<Item = &Inbox> {
        self.topics.values().flat_map(Subscribers::values).map(|subscriber| &*subscriber.inbox)
    }
}
