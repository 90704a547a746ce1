//! The invalidations that a connection has yet to send.

use bytes::Bytes;
use drover_resp::Protocol;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Reply;

pub(crate) const CHANNEL: &str = "__redis__:invalidate";
/// A flush replaces the names of a client that falls this far behind.
const MAX_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct Mailbox {
    pub(super) pending: Mutex<Pending>,
    pub(super) changed: Notify,
}

#[derive(Default)]
pub(super) struct Pending {
    /// Repeats are kept, because cashews skips one invalidation for each of its own writes.
    pub names: Vec<Bytes>,
    pub flushes: bool,
    /// The id of a redirection's target that has left.
    pub broken: Option<i64>,
    bytes: usize,
}

impl Mailbox {
    /// Queues the invalidation of a key, or with `None` a flush.
    pub(super) fn push(&self, name: Option<Bytes>) {
        let mut pending = self.pending.lock();
        match name.filter(|_| !pending.flushes && pending.bytes < MAX_BYTES) {
            Some(name) => {
                pending.bytes += size_of::<Bytes>() + name.len();
                pending.names.push(name);
            }
            None => {
                pending.names = Vec::new();
                pending.flushes = true;
            }
        }
        self.changed.notify_one();
    }

    /// Waits for one or more messages. Without a protocol, the connection can take none. It is cancel-safe.
    pub async fn next(&self, protocol: Option<Protocol>) -> Reply {
        let Some(protocol) = protocol else { return std::future::pending().await };
        loop {
            let Pending { names, flushes, broken, .. } = std::mem::take(&mut *self.pending.lock());
            let keys = names.into_iter().map(|name| Reply::array([name])).chain(flushes.then_some(Reply::Null));
            let messages: Vec<_> = if protocol == Protocol::Resp3 {
                let broken = broken.map(|id| vec![Reply::bulk("tracking-redir-broken"), Reply::Integer(id)]);
                keys.map(|keys| vec![Reply::bulk("invalidate"), keys]).chain(broken).map(Reply::Push).collect()
            } else {
                keys.map(|keys| Reply::Push(vec![Reply::bulk("message"), Reply::bulk(CHANNEL), keys])).collect()
            };
            if !messages.is_empty() {
                return Reply::Many(messages);
            }
            self.changed.notified().await;
        }
    }
}
