//! The state of one connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_front::{Connection, Session};
use drover_kit::socket::ConnectionInfo;
use drover_resp::Protocol;
use drover_types::Reason;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::blocking::Poll;
use crate::multi::Multi;
use crate::outage::Pipeline;
use crate::pubsub::Subscriptions;
use crate::redeliver::Deliveries;
use crate::registry::Entry;
use crate::{Context, Error, Node, Reply, Result, tracking};

const TOO_MANY_CLIENTS: Error = Error::fixed("ERR max number of clients reached");
/// The user of a connection without credentials, and the one that libraries send when they have only a password.
pub(crate) const DEFAULT_USER: &str = "default";

/// What the commands of a connection share.
pub(crate) struct Client {
    pub node: Arc<Node>,
    pub db: u8,
    pub protocol: Protocol,
    pub reply_mode: ReplyMode,
    pub multi: Multi,
    pub subscriptions: Subscriptions,
    pub tracking: tracking::Settings,
    pub deliveries: Arc<Deliveries>,
    /// Whether its first command after logging in was `SENTINEL`. StackExchange.Redis then checks the mode in `INFO`.
    pub is_sentinel: Option<bool>,
    /// Whether it has sent `PING`, as Celery does before it pops, and `redis-cli` does not.
    pub has_pinged: bool,
    /// Whether `QUIT` is why it is `killed`.
    pub has_quit: bool,
    /// The retry of a job that it has left waiting for space. It gets no further replies.
    pub held_command: Option<Vec<Bytes>>,
    pub pipeline: Pipeline,
    /// Its latest blocking command, if that has timed out.
    pub poll: Option<Arc<Poll>>,
    /// Closes the connection after the running command. A stopping node cancels it too.
    pub killed: CancellationToken,
    /// Cancelled with `killed`, or when the peer has closed its side.
    pub left: CancellationToken,
    /// What other connections see of this one.
    pub entry: Arc<Entry>,
    session: Option<Session>,
    pub info: Arc<ConnectionInfo>,
}

/// The setting of `CLIENT REPLY`.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// Skips the reply of `CLIENT REPLY SKIP`, and one more.
    SkipTwo,
    SkipOne,
}

impl ReplyMode {
    /// Advances the mode by one reply, and returns whether to send that reply. Confirmations of subscriptions are
    /// always sent.
    pub fn passes(&mut self, reply: &Reply) -> bool {
        let next = match *self {
            Self::SkipTwo => Self::SkipOne,
            Self::SkipOne => Self::On,
            lasting => lasting,
        };
        std::mem::replace(self, next) == Self::On || matches!(reply, Reply::Many(_))
    }
}

impl Client {
    /// Registers a connection to the address `local`. It has no session yet.
    pub fn new(
        node: Arc<Node>,
        slot: Arc<Connection>,
        info: Arc<ConnectionInfo>,
        local: SocketAddr,
        killed: CancellationToken,
    ) -> Self {
        let entry = node.clients.add(slot, info.remote, local, killed.clone());
        let left = killed.child_token();
        let (db, protocol, reply_mode, multi, subscriptions, session) = Default::default();
        node.statistics.count_connection();
        Self {
            node,
            db,
            protocol,
            reply_mode,
            multi,
            subscriptions,
            tracking: tracking::Settings::default(),
            deliveries: Arc::default(),
            is_sentinel: None,
            has_pinged: false,
            has_quit: false,
            held_command: None,
            pipeline: Pipeline::default(),
            poll: None,
            killed,
            left,
            entry,
            session,
            info,
        }
    }

    /// The session, which is not bound to a database.
    pub fn session(&self) -> Result<&Session> {
        self.session.as_ref().ok_or(Error::fixed("NOAUTH Authentication required."))
    }

    pub fn context(&self) -> Context {
        let resp3 = self.protocol == Protocol::Resp3;
        Context {
            node: Some(Arc::clone(&self.node)),
            session: self.session.clone(),
            database: Some(self.db),
            resp3,
            claim: None,
            observer: self.tracking.observer.clone(),
        }
    }

    /// Verifies a token, or else the connection's certificate. Returns `None` if it is refused.
    pub async fn authenticate(&self, token: Option<&[u8]>) -> Result<Option<Session>> {
        let credentials = match token {
            Some(token) => self.info.credentials().with_token(token),
            // Most connections have no credentials until `AUTH`. Do not record that as a denial.
            None if self.info.enforces && self.info.subject.is_none() => return Ok(None),
            None => self.info.credentials(),
        };
        match self.entry.slot.log_in(credentials).await {
            Ok(session) => Ok(Some(session)),
            Err(error) if error.is_denial() => Ok(None),
            Err(error) if error.reason == Reason::Overloaded => Err(TOO_MANY_CLIENTS),
            Err(error) => Err(error.into()),
        }
    }

    pub fn set_session(&mut self, session: Option<Session>) {
        let user = session.as_ref().and_then(|session| session.caller().name()).map(String::from);
        let previous = std::mem::replace(&mut self.entry.status.lock().user, user.clone());
        // A redirection stays within one user, and the client must notice that it has ended.
        if previous != user && (self.entry.status.lock().is_target || self.tracking.target() > Some(0)) {
            self.stop_tracking();
            self.killed.cancel();
        }
        self.session = session;
        self.update_tracker();
    }

    /// The protocol in which the connection takes invalidations. RESP2 has them only as messages for a subscriber.
    pub fn invalidation_protocol(&self) -> Option<Protocol> {
        (self.protocol == Protocol::Resp3 || self.subscriptions.count() > 0).then_some(self.protocol)
    }

    /// Copies the connection's state to the registry.
    pub fn publish(&self) {
        let mut status = self.entry.status.lock();
        status.db = self.db;
        status.protocol = self.protocol;
        status.queued = self.multi.queued();
        [status.channels, status.shard_channels, status.patterns] = self.subscriptions.counts();
        status.redirect = self.tracking.target();
        status.holding_since = self.multi.holds_memory().then(|| status.holding_since.unwrap_or_else(Instant::now));
    }

    /// Lists the client as blocked until the result is dropped.
    pub fn blocked(&self) -> BlockedGuard {
        let (unblock, unblocked) = oneshot::channel();
        self.entry.status.lock().unblock = Some(unblock);
        BlockedGuard { entry: Arc::clone(&self.entry), unblocked }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.killed.cancel();
        self.stop_tracking();
        self.node.clients.remove(self.entry.id);
    }
}

/// Marks a client as blocked in the registry until it is dropped.
pub(crate) struct BlockedGuard {
    entry: Arc<Entry>,
    unblocked: oneshot::Receiver<Option<Reply>>,
}

impl BlockedGuard {
    /// Completes once, on `CLIENT UNBLOCK`. `None` stands for the reply after a timeout.
    pub async fn unblocked(&mut self) -> Option<Reply> {
        (&mut self.unblocked).await.ok().flatten()
    }
}

impl Drop for BlockedGuard {
    fn drop(&mut self) {
        self.entry.status.lock().unblock = None;
    }
}
