//! The running node behind the port.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_config::Config;
use drover_front::ServedKeyspace;
use drover_front::metrics::Metrics;
use drover_types::{Error, KeyspaceId, NodeId};
use futures::future::BoxFuture;

use crate::blocking::Polls;
use crate::contact::Contact;
use crate::databases::Databases;
use crate::dispatch::Space;
use crate::draws::SpareDraws;
use crate::notify::Notifications;
use crate::pubsub::{self, PubSub};
use crate::redeliver::Redelivery;
use crate::registry::Registry;
use crate::script::Scripts;
use crate::sentinel::{self, Sentinel};
use crate::server::KeyCounts;
use crate::statistics::Statistics;
use crate::tracking::{self, Tracking};

/// What the port needs from the node that hosts it.
pub trait Host: Send + Sync {
    /// How many clients the port admits.
    fn max_clients(&self) -> usize;

    /// How many followers are certain to have each acknowledged write, for `WAIT`.
    fn acknowledging_followers(&self) -> usize;

    /// The other nodes of the cluster, whether or not they run.
    fn peers(&self) -> Vec<NodeId>;

    /// Takes a question to [`Server::answer`](crate::Server::answer) on one of [`Host::peers`]. Returns `None` if that node
    /// does not serve the port.
    fn ask(&self, node: NodeId, question: Bytes, deadline: Instant) -> BoxFuture<'_, Result<Option<Bytes>, Error>>;

    /// The nodes that advertise this port for the same keyspace, with their `host:port`.
    fn advertised(&self) -> BoxFuture<'_, Result<Vec<(NodeId, String)>, Error>>;

    /// Whether this node is ready, and is not being drained.
    fn is_ready(&self) -> bool;

    /// The load per second of the busiest range of these keyspaces that this node leads. `None` if it leads none.
    fn busiest_range(&self, keyspaces: &[KeyspaceId]) -> Option<u64>;
}

/// What all connections share once the node has joined its cluster.
pub(crate) struct Node {
    pub databases: Databases,
    pub scripts: Scripts,
    /// The scripts that other nodes have sent with forwarded commands.
    pub forwarded_scripts: Scripts,
    pub contact: Contact,
    pub draws: SpareDraws,
    pub notifications: Notifications,
    pub polls: Polls,
    pub pubsub: PubSub,
    pub redelivery: Arc<Redelivery>,
    pub sentinel: Sentinel,
    pub space: Space,
    pub key_counts: KeyCounts,
    pub clients: Registry,
    pub tracking: Tracking,
    pub statistics: Statistics,
    pub config: Config,
    pub host: Box<dyn Host>,
    pub started: Instant,
}

impl Node {
    pub fn new(config: &Config, keyspace: ServedKeyspace, host: Box<dyn Host>, metrics: Arc<Metrics>) -> Self {
        Self {
            databases: Databases::new(keyspace),
            scripts: Scripts::default(),
            forwarded_scripts: Scripts::default(),
            contact: Contact::default(),
            draws: SpareDraws::default(),
            notifications: Notifications::default(),
            polls: Polls::default(),
            pubsub: PubSub::default(),
            redelivery: Redelivery::new(config, Arc::clone(&metrics)),
            sentinel: Sentinel::default(),
            space: Space::default(),
            key_counts: KeyCounts::default(),
            clients: Registry::new(config.node.id),
            tracking: Tracking::default(),
            statistics: Statistics::new(metrics),
            config: config.clone(),
            host,
            started: Instant::now(),
        }
    }

    pub fn port(&self) -> u16 {
        self.config.redis.listen.expect("the port has a listen address").port()
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(self: Arc<Self>) {
        let closing = self.clients.close_abandoned_transactions(self.config.server.slow_client_timeout);
        tokio::join!(
            closing,
            sentinel::run(&self),
            tracking::run(&self),
            self.key_counts.run(&self),
            Box::pin(self.notifications.run(&self)),
            self.contact.run(&self),
            self.databases.run(&self),
            pubsub::run(Arc::clone(&self))
        );
    }
}
