//! Publish and subscribe.
//!
//! # Model
//!
//! `PUBLISH` writes a `message` row in its transaction. While a node has subscribers, its `relay` keeps a `watcher` on each
//! database, which watches those rows. The `registry` puts each message in the `inbox` of every matching connection, and
//! the connection takes it through its `subscriptions`.
//!
//! The registry also keeps `counts` of its subscriptions in a `ledger`, of which the other nodes have `mirrors`.
//!
//! # Invariants
//!
//! - A subscriber gets each message that was published between its `SUBSCRIBE` and its `UNSUBSCRIBE` once, or is
//!   disconnected. Both commands take a timestamp, which is compared with the messages' commit timestamps.
//! - The messages of one database arrive in commit order.
//! - A subscription needs a read grant in the connection's database for as long as it lasts. A message from another
//!   database arrives only with a read grant there too. Sentinel mode's announcements need none.
//! - A keyspace notification needs only a read grant on its key.
//! - A watcher never waits for a subscriber.
//! - Counts are used only in replies. A stale count cannot lose a message.

mod commands;
mod counts;
mod inbox;
mod ledger;
mod message;
mod mirrors;
mod registry;
mod relay;
mod subscriptions;
mod topic;
mod watcher;

use std::sync::Arc;

pub(crate) use commands::{publish, pubsub};
pub(crate) use message::write_event;
pub(crate) use mirrors::changes;
use parking_lot::RwLock;
use registry::Registry;
pub(crate) use subscriptions::{Subscriptions, subscribe, unsubscribe};
pub(crate) use topic::Mode;

use crate::Node;

/// A node's subscribers.
#[derive(Default)]
pub(crate) struct PubSub {
    registry: RwLock<Registry>,
    requests: relay::Requests,
    mirrors: mirrors::Mirrors,
}

/// Tells this node's subscribers that Sentinel mode names another node.
pub(crate) fn announce_switch(node: &Node, text: String) {
    let mode = Mode::Channel;
    let channel = topic::SWITCH_CHANNEL.into();
    node.pubsub.registry.read().broadcast(&message::Message { mode, channel, payload: text.into() });
}

/// Never returns. Dropping the future stops the watchers and the polls.
pub(crate) async fn run(node: Arc<Node>) {
    tokio::join!(relay::run(Arc::clone(&node)), mirrors::run(&node));
}
