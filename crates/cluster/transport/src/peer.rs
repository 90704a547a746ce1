use std::sync::Arc;
use std::time::Duration;

use drover_tls::Dialer;
use drover_types::{Error, NodeId, Reason};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::CallError;
use crate::backoff::Backoff;
use crate::connection::Connection;
use crate::identities::PeerIdentities;
use crate::options::PeerOptions;
use crate::pool::PeerPool;
use crate::promises::Promises;
use crate::stats::PeerStats;
use crate::vote_polls::VotePolls;

/// The state of the connection.
#[derive(Clone)]
enum State {
    /// An attempt is in progress. Callers wait for its result.
    Connecting,
    Up(Arc<Connection>),
    /// The last attempt failed. Callers fail immediately while the reconnect task keeps trying.
    Down(Error),
}

/// A peer's fallback addresses, most recent first.
pub(crate) type FallbackAddresses = Arc<Mutex<Vec<String>>>;

/// One peer: its address, its connection, and the task that maintains the connection.
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) stats: Arc<PeerStats>,
    /// Limits the bytes of append requests in flight.
    pub(crate) append_capacity: Arc<Semaphore>,
    pub(crate) vote_polls: VotePolls,
    shared: Arc<Shared>,
    _connector: AbortOnDropHandle<()>,
}

struct Shared {
    address: watch::Sender<String>,
    fallbacks: FallbackAddresses,
    state: watch::Sender<State>,
    reconnect_now: Notify,
    stop: CancellationToken,
}

impl Shared {
    fn current(&self) -> Option<Arc<Connection>> {
        if let State::Up(connection) = &*self.state.borrow() { Some(Arc::clone(connection)) } else { None }
    }

    /// Whether `address` is the peer's primary address or one of its fallbacks.
    fn has_address(&self, address: &str) -> bool {
        *self.address.borrow() == address || self.fallbacks.lock().iter().any(|other| other == address)
    }
}

impl Peer {
    /// Starts connecting. Must be called inside a tokio runtime.
    pub(crate) fn start(
        pool: &PeerPool,
        node: NodeId,
        address: String,
        fallbacks: FallbackAddresses,
        stats: Arc<PeerStats>,
    ) -> Self {
        let me = Arc::clone(&pool.me);
        let append_capacity = Arc::new(Semaphore::new(me.tuning.append_window_bytes.clamp(1, Semaphore::MAX_PERMITS)));
        let shared = Arc::new(Shared {
            address: watch::Sender::new(address),
            fallbacks,
            state: watch::Sender::new(State::Connecting),
            reconnect_now: Notify::new(),
            stop: CancellationToken::new(),
        });
        let connector = Connector {
            node,
            me,
            dialer: pool.dialer.clone(),
            identities: Arc::clone(pool.identities()),
            promises: Arc::clone(&pool.promises),
            stats: Arc::clone(&stats),
            shared: Arc::clone(&shared),
        };
        let connector = AbortOnDropHandle::new(tokio::spawn(connector.run()));
        let polled = Arc::clone(&shared);
        let vote_polls = VotePolls::start(move || polled.current());
        Self { node, stats, append_capacity, vote_polls, shared, _connector: connector }
    }

    pub(crate) fn set_address(&self, address: String) {
        self.shared.address.send_if_modified(|current| std::mem::replace(current, address) != *current);
    }

    pub(crate) fn address(&self) -> String {
        self.shared.address.borrow().clone()
    }

    /// Cuts the reconnect backoff short, because the peer is known to be alive.
    pub(crate) fn reconnect_now(&self) {
        self.shared.reconnect_now.notify_one();
    }

    /// Closes the connection permanently.
    pub(crate) fn stop(&self) {
        self.shared.stop.cancel();
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(*self.shared.state.borrow(), State::Up(_))
    }

    /// Returns the connection without waiting for one.
    pub(crate) fn current(&self) -> Option<Arc<Connection>> {
        self.shared.current()
    }

    /// Completes when there is no connection.
    pub(crate) async fn down(&self) {
        // If the reconnect task has ended, there is no connection either.
        let _ = self.shared.state.subscribe().wait_for(|state| !matches!(state, State::Up(_))).await;
    }

    /// Completes when a connection is made after this call.
    pub(crate) fn next_connection(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut state = self.shared.state.subscribe();
        async move {
            while state.changed().await.is_ok() {
                if matches!(*state.borrow(), State::Up(_)) {
                    return;
                }
            }
            std::future::pending().await
        }
    }

    /// Returns the connection, waiting for any attempt in progress.
    ///
    /// # Errors
    /// If the last attempt failed, or the deadline passes. Nothing was sent.
    pub(crate) async fn connection(&self, deadline: Instant) -> Result<Arc<Connection>, CallError> {
        let mut state = self.shared.state.subscribe();
        loop {
            match &*state.borrow_and_update() {
                State::Up(connection) => return Ok(Arc::clone(connection)),
                State::Down(error) => return Err(self.not_sent(error.reason, &error.message)),
                State::Connecting => {}
            }
            let changed = timeout_at(deadline, state.changed()).await;
            changed
                .map_err(|_| self.not_sent(Reason::Timeout, "the deadline passed while connecting"))?
                .map_err(|_| self.not_sent(Reason::ShuttingDown, "this node is stopping"))?;
        }
    }

    fn not_sent(&self, reason: Reason, message: &str) -> CallError {
        PeerStats::inc(&self.stats.calls_not_sent);
        CallError::not_sent(self.node, reason, message)
    }
}

/// The task that connects to the peer and reconnects after a failure.
pub(crate) struct Connector {
    pub(crate) dialer: Dialer,
    pub(crate) node: NodeId,
    pub(crate) me: Arc<PeerOptions>,
    pub(crate) identities: Arc<PeerIdentities>,
    pub(crate) promises: Arc<Promises>,
    pub(crate) stats: Arc<PeerStats>,
    shared: Arc<Shared>,
}

impl Connector {
    async fn run(self) {
        tokio::select! {
            () = self.maintain() => {}
            () = self.shared.stop.cancelled() => {}
        }
        let removed = Error::definite(Reason::UnknownNode, "the peer was removed; nothing was changed");
        if let State::Up(connection) = self.shared.state.send_replace(State::Down(removed)) {
            connection.close();
        }
    }

    async fn maintain(&self) {
        let tuning = &self.me.tuning;
        let mut backoff = Backoff::new(tuning.reconnect_min_ms, tuning.reconnect_max_ms);
        let mut address = self.shared.address.subscribe();
        loop {
            let (current, connection) = tokio::select! {
                found = self.connect_primary(&mut address, &mut backoff) => found,
                found = self.connect_fallback() => found,
            };
            let since = Instant::now();
            match self.hold(Arc::new(connection), &current, &mut address).await {
                // Back off if the peer accepts connections and drops them immediately.
                Some(cause) if since.elapsed() <= Duration::from_millis(tuning.reconnect_max_ms) => {
                    let error =
                        format!("the connection to {current} was lost immediately: {cause}; nothing was changed");
                    self.shared.state.send_replace(State::Down(Error::definite(Reason::Unavailable, error)));
                    self.pause(&mut address, &mut backoff).await;
                }
                Some(_) | None => backoff.reset(),
            }
        }
    }

    /// Connects to the peer's primary address, retrying indefinitely.
    async fn connect_primary(
        &self,
        address: &mut watch::Receiver<String>,
        backoff: &mut Backoff,
    ) -> (String, Connection) {
        let mut last_warning = None;
        loop {
            let current = address.borrow_and_update().clone();
            match self.attempt(&current).await {
                Ok(connection) => return (current, connection),
                Err(error) => {
                    PeerStats::inc(&self.stats.connect_failures);
                    self.report(&current, &error, &mut last_warning);
                    self.shared.state.send_replace(State::Down(error));
                }
            }
            self.pause(address, backoff).await;
        }
    }

    /// Tries the fallback addresses while the primary address is down. Any other node at such an address refuses the
    /// handshake. Attempts on the primary address continue at the usual rate, because a node whose disk was wiped must
    /// learn of that quickly.
    async fn connect_fallback(&self) -> (String, Connection) {
        let tuning = &self.me.tuning;
        let mut backoff = Backoff::new(tuning.reconnect_min_ms, tuning.reconnect_max_ms);
        let mut state = self.shared.state.subscribe();
        loop {
            // The sender lives as long as this task.
            let _ = state.wait_for(|state| matches!(state, State::Down(_))).await;
            let current = self.shared.address.borrow().clone();
            let fallbacks = self.shared.fallbacks.lock().clone();
            for address in fallbacks.into_iter().filter(|other| *other != current) {
                match self.attempt(&address).await {
                    Ok(connection) => return (address, connection),
                    Err(error) => {
                        tracing::debug!(node = %self.node, address, error = %error.message, "fallback address failed");
                    }
                }
            }
            tokio::time::sleep(backoff.next(rand::random())).await;
        }
    }

    /// Waits until the next attempt is due.
    async fn pause(&self, address: &mut watch::Receiver<String>, backoff: &mut Backoff) {
        tokio::select! {
            () = tokio::time::sleep(backoff.next(rand::random())) => {}
            () = self.shared.reconnect_now.notified() => {
                tokio::time::sleep(Duration::from_millis(self.me.tuning.reconnect_min_ms)).await;
            }
            _ = address.changed() => {
                backoff.reset();
                self.shared.state.send_replace(State::Connecting);
            }
        }
    }

    async fn attempt(&self, address: &str) -> Result<Connection, Error> {
        let limit = Duration::from_millis(self.me.tuning.connect_timeout_ms);
        timeout(limit, Connection::open(self, address)).await.unwrap_or_else(|_| {
            Err(Error::definite(
                Reason::Unavailable,
                format!("no connection to {address} within {} ms; nothing was changed", limit.as_millis()),
            ))
        })
    }

    /// Publishes the connection until it is lost (returns the cause) or the peer's address changes (returns `None`). A
    /// connection to a fallback address survives the change, because the catalog that a node reads at startup may
    /// predate a change of all addresses.
    async fn hold(
        &self,
        connection: Arc<Connection>,
        current: &str,
        address: &mut watch::Receiver<String>,
    ) -> Option<String> {
        PeerStats::inc(&self.stats.connects);
        tracing::info!(node = %self.node, address = current, "connected to peer");
        self.shared.state.send_replace(State::Up(Arc::clone(&connection)));
        if let Some(stamps) = &self.identities.stamps {
            stamps.connected(self.node);
        }
        let moved = async {
            // The sender lives as long as this task.
            while address.changed().await.is_ok() && self.shared.has_address(current) {}
        };
        let lost = tokio::select! {
            cause = connection.lost() => Some(cause),
            () = moved => None,
        };
        self.shared.state.send_replace(State::Connecting);
        connection.close();
        PeerStats::inc(&self.stats.disconnects);
        let cause = lost.as_deref().unwrap_or("its address changed");
        tracing::info!(node = %self.node, address = current, cause, "connection to peer ended");
        lost
    }

    /// Logs a failed attempt. A permanent error is a warning the first time; repeats and transient errors are logged at
    /// debug level.
    fn report(&self, address: &str, error: &Error, last_warning: &mut Option<String>) {
        let permanent = matches!(
            error.reason,
            Reason::WrongCluster
                | Reason::WrongNode
                | Reason::FailedPrecondition
                | Reason::InvalidArgument
                | Reason::Internal
        );
        if permanent && last_warning.as_ref() != Some(&error.message) {
            tracing::warn!(node = %self.node, address, error = %error.message, "peer cannot be used");
            *last_warning = Some(error.message.clone());
        } else {
            tracing::debug!(node = %self.node, address, error = %error.message, "peer cannot be reached");
        }
    }
}
