//! One connection's subscriptions, and the commands that change them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drover_types::Timestamp;

use super::inbox::Inbox;
use super::mirrors::announce;
use super::registry::Subscriber;
use super::topic::{Mode, Topic};
use crate::databases::NEW_KEYSPACE;
use crate::error::denied;
use crate::{Args, Client, Error, Node, Reply, Result};

/// Limits on the sum of [`Topic::weight`].
const CONNECTION_WEIGHT: usize = 64 << 20;
const NODE_WEIGHT: usize = 4 * CONNECTION_WEIGHT;
/// Messages are sent together up to this size.
const BATCH_BYTES: usize = 16 << 10;

/// Dropping it ends the subscriptions.
#[derive(Default)]
pub(crate) struct Subscriptions {
    /// The node and the connection's inbox, from its first subscription on.
    link: Option<(Arc<Node>, Arc<Inbox>)>,
    /// The subscribed topics, each with the timestamp after which its messages are delivered.
    topics: BTreeMap<Topic, Timestamp>,
    /// By mode.
    counts: [usize; 3],
    weight: usize,
}

impl Subscriptions {
    pub fn count(&self) -> usize {
        self.topics.len()
    }

    /// The numbers of channels, shard channels and patterns.
    pub fn counts(&self) -> [usize; 3] {
        self.counts
    }

    /// The number in a confirmation, where shard channels count separately.
    fn confirmed(&self, mode: Mode) -> usize {
        let [channels, shard_channels, patterns] = self.counts;
        if mode == Mode::Shard { shard_channels } else { channels + patterns }
    }

    /// Waits for one or more messages. It is cancel-safe, and an error must close the connection.
    pub async fn next(&self) -> Result<Reply> {
        let Some((_, inbox)) = &self.link else { return std::future::pending().await };
        loop {
            match self.take(BATCH_BYTES)? {
                messages if messages.is_empty() => inbox.changed.notified().await,
                messages => return Ok(Reply::Many(messages)),
            }
        }
    }

    /// Takes the messages that have arrived, until they exceed `max_bytes`.
    fn take(&self, max_bytes: usize) -> Result<Vec<Reply>> {
        let Some((_, inbox)) = &self.link else { return Ok(Vec::new()) };
        let mut messages = Vec::new();
        let mut bytes = 0;
        for _ in 0..=inbox.count() {
            let Some(delivery) = inbox.pop()? else { break };
            if self.topics.get(&delivery.topic).is_some_and(|since| delivery.commit_ts > *since) {
                let message = Reply::from(delivery);
                bytes += message.memory_bytes();
                messages.push(message);
            }
            if bytes > max_bytes {
                break;
            }
        }
        Ok(messages)
    }

    /// Registers topics. They deliver nothing until the caller sets their start timestamps.
    fn register(&mut self, node: &Node, topics: &BTreeSet<Topic>, subscriber: &Subscriber) -> Result<()> {
        let weight = topics.iter().map(Topic::weight).sum::<usize>();
        let mut registry = node.pubsub.registry.write();
        if self.weight + weight > CONNECTION_WEIGHT || registry.weight + weight > NODE_WEIGHT {
            return Err(too_many());
        }
        self.weight += weight;
        for topic in topics {
            self.topics.insert(topic.clone(), Timestamp::MAX);
            self.counts[topic.mode as usize] += 1;
            registry.add(topic.clone(), subscriber.clone());
        }
        Ok(())
    }

    fn remove(&mut self, topic: &Topic) {
        if let (Some(_), Some((node, inbox))) = (self.topics.remove(topic), &self.link) {
            self.counts[topic.mode as usize] -= 1;
            self.weight -= topic.weight();
            node.pubsub.registry.write().remove(topic, inbox.id);
        }
    }

    /// Returns all messages that were published before the call.
    async fn flush(&self, leaving: &[Topic]) -> Result<Vec<Reply>> {
        let Some((node, inbox)) = &self.link else { return Ok(Vec::new()) };
        leaving.iter().for_each(|topic| node.pubsub.registry.write().mark_leaving(topic, inbox.id));
        let flush = async { node.pubsub.requests.checkpoint().await?.flush().await };
        if tokio::join!(flush, announce(node)).0.is_err() {
            // Disconnect instead of returning an error, because clients do not expect `UNSUBSCRIBE` to fail.
            inbox.fail("its last messages were unavailable when it unsubscribed");
        }
        self.take(usize::MAX)
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        if let Some((node, inbox)) = &self.link {
            let mut registry = node.pubsub.registry.write();
            self.topics.keys().for_each(|topic| registry.remove(topic, inbox.id));
        }
    }
}

pub(crate) async fn subscribe(client: &mut Client, names: Args<'_>, mode: Mode) -> Result<Reply> {
    let verb = ["subscribe", "ssubscribe", "psubscribe"][mode as usize];
    let node = Arc::clone(&client.node);
    let session = client.session()?.clone();
    let mut added = BTreeSet::new();
    let mut replies = Vec::new();
    let mut weight = 0;
    for name in names.rest() {
        let topic = Topic::new(mode, name)?;
        weight += topic.weight();
        if weight > CONNECTION_WEIGHT {
            return Err(too_many());
        }
        added.extend(Some(topic).filter(|topic| !client.subscriptions.topics.contains_key(topic)));
        replies.push(confirmation(verb, Some(name.clone()), client.subscriptions.confirmed(mode) + added.len()));
    }
    let keyspace = node.databases.existing(client.db).await?.map_or(NEW_KEYSPACE, |store| store.attachment().id());
    for topic in added.iter().filter(|topic| !topic.is_public()) {
        let checked = session.authorize_ranges(keyspace, &[topic.rows()], &[], None).await;
        checked.map_err(denied("read", "the channel", &topic.name))?;
    }

    let id = client.entry.id;
    let killed = client.killed.clone();
    let this = &mut client.subscriptions;
    let inbox = Arc::clone(&this.link.get_or_insert_with(|| (Arc::clone(&node), Inbox::new(id, killed))).1);
    let subscriber = Subscriber { inbox, caller: session.caller().clone(), keyspace, is_leaving: false };
    // Register before taking the timestamp, so that every message that commits after it finds the subscription.
    this.register(&node, &added, &subscriber)?;
    let (checkpoint, ()) = tokio::join!(node.pubsub.requests.checkpoint(), announce(&node));
    let since = checkpoint.inspect_err(|_| added.iter().for_each(|topic| this.remove(topic)))?.at;
    this.topics.extend(added.into_iter().map(|topic| (topic, since)));
    Ok(Reply::Many(replies))
}

pub(crate) async fn unsubscribe(client: &mut Client, names: Args<'_>, mode: Mode) -> Result<Reply> {
    let this = &mut client.subscriptions;
    let verb = ["unsubscribe", "sunsubscribe", "punsubscribe"][mode as usize];
    let topics: Vec<_> = match names.rest() {
        [] => this.topics.keys().filter(|topic| topic.mode == mode).cloned().collect(),
        names => names.iter().map(|name| Topic { mode, name: name.clone() }).collect(),
    };
    if topics.is_empty() {
        return Ok(Reply::Many(vec![confirmation(verb, None, this.confirmed(mode))]));
    }
    let ends_any = topics.iter().any(|topic| this.topics.contains_key(topic));
    let mut replies = if ends_any { this.flush(&topics).await? } else { Vec::new() };
    for topic in topics {
        this.remove(&topic);
        replies.push(confirmation(verb, Some(topic.name), this.confirmed(mode)));
    }
    Ok(Reply::Many(replies))
}

fn confirmation(verb: &'static str, name: Option<Bytes>, count: usize) -> Reply {
    Reply::Push(vec![Reply::bulk(verb), name.into(), count.into()])
}

fn too_many() -> Error {
    Error::fatal("this connection or node has too many subscriptions; nothing was changed; unsubscribe from some")
}
