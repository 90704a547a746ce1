//! The Redis front, and what its tests share.

mod bad_input;
pub mod batches;
mod bitmaps;
mod blocking;
mod cluster_wide;
mod collections;
mod connection;
mod databases;
mod deliveries;
mod differential;
mod expiry;
mod export;
mod flush;
pub mod forwarding;
mod groups;
mod hyperloglog;
mod idle;
mod import;
mod large;
mod names;
mod notifications;
mod outage;
mod overwrites;
mod programs;
mod pubsub;
mod ranks;
mod redeliver;
mod revert;
mod scripts;
pub mod sentinel;
mod sizes;
mod sort;
mod tracking;
mod transactions;

use std::error::Error;

use bytes::Bytes;
use drover_resp::{Client, Reply};
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_tls::{Dialer, HandshakeError};

use crate::port::{Protocol, Serving};

/// A cluster that serves the keyspace `redis`.
pub type Redis = Serving<Resp>;

pub struct Resp;

impl Protocol for Resp {
    const KEYSPACE: &str = "redis";

    fn enable(builder: ClusterBuilder) -> ClusterBuilder {
        builder.redis()
    }

    fn address(node: &Node) -> Option<String> {
        node.serves_redis().then(|| node.redis_address())
    }

    async fn probe(dialer: &Dialer, address: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
        match try_dial(dialer, address).await?.call(["EXISTS", "a"]).await? {
            Reply::Integer(_) => Ok(()),
            reply => Err(show(&reply).into()),
        }
    }
}

impl Redis {
    /// A new connection to one node. It is `root` if the cluster has TLS.
    pub async fn client(&self, node: u64) -> Client {
        dial(&self.cluster.dialer(), &self.address(node)).await
    }
}

pub async fn try_dial(dialer: &Dialer, address: &str) -> Result<Client, HandshakeError> {
    dialer.open(address, drover_tls::Protocol::Resp).await.map(Client::new)
}

pub async fn dial(dialer: &Dialer, address: &str) -> Client {
    try_dial(dialer, address).await.unwrap()
}

/// Sends the words of `line` as one command.
pub async fn call(client: &mut Client, line: &str) -> Reply {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    match tokio::time::timeout(3 * TIMEOUT, client.call(words)).await {
        Ok(Ok(reply)) => reply,
        failure => panic!("{line:.200}: {failure:?}"),
    }
}

/// Like [`call`], with the reply as [`show`] prints it.
pub async fn text(client: &mut Client, line: &str) -> String {
    show(&call(client, line).await)
}

/// Sends commands in one write. Semicolons separate them, and their replies.
pub async fn pipeline(client: &mut Client, commands: &str) -> String {
    let replies = client.pipeline(commands.split(';').map(str::split_whitespace)).await.unwrap();
    replies.iter().map(show).collect::<Vec<_>>().join("; ")
}

/// A reply without its types: `OK`, `3`, `nil`, `[a, b]`, `{a: 1}` or `ERR ...`.
pub fn show(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::Bulk(text) | Reply::Verbatim(text) => {
            String::from_utf8_lossy(text).into_owned()
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", "))
        }
        Reply::Map(pairs) => {
            let pairs: Vec<_> = pairs.iter().map(|(key, value)| format!("{}: {}", show(key), show(value))).collect();
            format!("{{{}}}", pairs.join(", "))
        }
        other => format!("{other:?}"),
    }
}

/// The stored key of a Redis key's metadata row. The keys of its elements start with it.
pub fn head_key(name: impl AsRef<[u8]>) -> Bytes {
    let mut key = Vec::new();
    drover_types::memcomparable::encode_into(name.as_ref(), &mut key);
    key.into()
}
