//! The two steps from an accepted socket to a session.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use drover_types::Error;

use crate::access_key::Claim;
use crate::activity::Client;
use crate::slots::{Slot, Slots};
use crate::{Authority, Caller, Credentials, Ingress, Memory, Operation, Session, trace};

/// All that a protocol gets from its node.
pub struct Port {
    ingress: Arc<Ingress>,
    name: &'static str,
    slots: Arc<Slots>,
}

impl Port {
    pub(crate) fn new(ingress: Arc<Ingress>, name: &'static str, slots: Arc<Slots>) -> Self {
        Self { ingress, name, slots }
    }

    /// Admits an accepted socket. `None` means that the port is full, and the socket must be closed.
    pub async fn connect(&self) -> Option<Connection> {
        let slot = self.slots.admit().await?;
        let client = Client::new(&self.ingress.activity, self.name);
        Some(Connection { slot, memory: Memory::new(Arc::clone(&self.ingress), Some(client)) })
    }
}

/// One socket's slot on its port and its share of the memory budget. Drop it with the socket.
pub struct Connection {
    slot: Slot,
    memory: Memory,
}

impl Connection {
    /// Verifies the credentials, and counts the connection as a client's. A protocol that sends credentials with each
    /// request calls this for each.
    ///
    /// # Errors
    /// As [`crate::Authority::authenticate`], or `OVERLOADED` if the port has too many clients.
    pub async fn log_in(&self, credentials: Credentials<'_>) -> Result<Session, Error> {
        self.log_in_for(credentials, None).await
    }

    /// Like [`Connection::log_in`], but a caller that may not run `operation` gets no session and no slot.
    ///
    /// # Errors
    /// Also as [`crate::Caller::authorize_operation`].
    pub async fn log_in_for(
        &self,
        credentials: Credentials<'_>,
        operation: Option<Operation>,
    ) -> Result<Session, Error> {
        self.client().address.get_or_init(|| credentials.remote);
        let caller = self.authority().identify(credentials).await.inspect_err(|error| self.note(credentials, error))?;
        self.admit(caller, operation).await
    }

    /// Starts to authenticate by the access key `id`. `credentials` describe only the connection.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` unless this node can verify that key, or `UNAVAILABLE` without a current policy.
    pub async fn claim(&self, credentials: Credentials<'_>, id: &str) -> Result<Claim<'_>, Error> {
        self.client().address.get_or_init(|| credentials.remote);
        Claim::new(self, credentials, id).await.inspect_err(|error| self.note(credentials, error))
    }

    /// Cluster time, by which a credential expires on all nodes alike, whatever their clocks show.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the node has not reached the catalog since it started.
    pub async fn cluster_time(&self) -> Result<SystemTime, Error> {
        Ok(SystemTime::UNIX_EPOCH + Duration::from_millis(self.authority().cluster_time().await?.unix_ms()))
    }

    /// Audits a login that the protocol itself refuses. Neither `user` nor `why` may quote the request, where any field
    /// can hold a misplaced secret.
    pub fn record_failed_login(&self, remote: Option<SocketAddr>, user: Option<&str>, why: &str) {
        self.memory.ingress().events().failed_login(self.client().port, remote, user.unwrap_or_default(), why);
    }

    /// Audits `error` if it refuses the credentials.
    fn note(&self, credentials: Credentials<'_>, error: &Error) {
        if error.is_unauthenticated() {
            self.record_failed_login(credentials.remote, credentials.claimed_name().as_deref(), &error.message);
        }
    }

    pub(crate) fn authority(&self) -> &Arc<Authority> {
        self.memory.ingress().authority()
    }

    pub(crate) async fn admit(&self, caller: Caller, operation: Option<Operation>) -> Result<Session, Error> {
        trace::identify_as(&self.memory, caller.name());
        if let Some(operation) = operation {
            caller.authorize_operation(operation).await?;
        }
        self.slot.keep_as_client().inspect_err(|_| trace::blame_server())?;
        Ok(Session::new(caller, self.memory.clone()))
    }

    /// Admits a request for metrics or status by a caller that may run `operation`. The last known policy counts however
    /// old it is, because both must work while the catalog is unavailable. There is therefore no session.
    ///
    /// # Errors
    /// As [`Connection::log_in_for`].
    pub async fn authorize_scrape(&self, credentials: Credentials<'_>, operation: Operation) -> Result<(), Error> {
        self.client().address.get_or_init(|| credentials.remote);
        self.authority().require_last_known(credentials, operation).await.inspect_err(|e| self.note(credentials, e))?;
        trace::identify_as(&self.memory, credentials.claimed_name().as_deref());
        self.slot.keep_as_client()
    }

    /// Exempts the connection of another node from the client limit, and from being replaced.
    pub fn keep_as_peer(&self) {
        self.client().is_peer.store(true, Ordering::Relaxed);
        self.slot.keep_as_peer();
    }

    /// Names the client in the slow log. Only the first call evaluates `agent`.
    pub fn name_client<'a>(&self, agent: impl FnOnce() -> Option<&'a [u8]>) {
        self.client().name_once(agent);
    }

    fn client(&self) -> &Client {
        self.memory.client().expect("a port gives each connection one")
    }

    /// Completes when the socket must close to make way for another.
    pub async fn replaced(&self) {
        self.slot.replaced().await;
    }

    /// Counts that the node closes the socket for `cause`, which is a metric label.
    pub fn record_close(&self, cause: &'static str) {
        self.slot.record_close(cause);
    }

    /// The memory for the connection's messages.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }
}
