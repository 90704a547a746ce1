//! A protocol's access to the keyspace that it serves (`docs/internals/design/0024-served-keyspaces.md`).
//!
//! # Model
//!
//! The node gives a protocol a [`ServedKeyspace`], which is a name. While a keyspace of that name is attached, it yields
//! an [`Attachment`], which binds sessions. Only a bound session may write the keyspace.
//!
//! # Invariants
//!
//! - A bound session reaches no other keyspace, and stops working when its attachment ends.
//! - A bound session has its caller's rights, and also the protocol's internal rows, which start with `00 00`.
//! - A protocol is refused only by a route map that was current during the call.

mod attachment;
mod backlog;
mod binding;
mod forward;
mod large;
mod state;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub use attachment::Attachment;
pub use backlog::{BacklogReporter, Backlogs};
pub(crate) use binding::{Binding, INTERNAL_ROWS};
use drover_catalog::keyspace::{KeyspaceState, ServedCommand};
use drover_catalog::{RequestId, RouteMap};
use drover_coordinator::keyspace::Sender;
use drover_types::{Error, Reason, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
pub use large::Large;
use parking_lot::RwLock;
pub use state::PerAttachment;

use crate::{Front, Ingress};

/// The right to serve the keyspace of one name.
pub struct ServedKeyspace {
    ingress: Arc<Ingress>,
    name: String,
    protocol: &'static str,
    step: Option<u64>,
    latest: RwLock<Option<Attachment>>,
    /// Keeps a burst of first requests from proposing a creation each.
    creating: tokio::sync::Mutex<()>,
}

impl Clone for ServedKeyspace {
    fn clone(&self) -> Self {
        self.ingress.serve(&self.name, self.protocol, self.step)
    }
}

/// What a route map says of the name.
enum Found {
    Attached(Attachment),
    Free,
    /// The driver is reserving the marker, attaching the keyspace or removing it.
    Changing,
}

impl Ingress {
    /// Lets `protocol` serve the keyspace `name`. If the protocol has revisions, `step` is the timestamp step for a
    /// cluster that has none yet. Nothing is stored before the first [`ServedKeyspace::get_or_create`].
    pub fn serve(self: &Arc<Self>, name: &str, protocol: &'static str, step: Option<u64>) -> ServedKeyspace {
        let (latest, creating) = Default::default();
        ServedKeyspace { ingress: Arc::clone(self), name: name.to_owned(), protocol, step, latest, creating }
    }
}

impl ServedKeyspace {
    /// Returns the current attachment, without I/O if there is one. Creates the keyspace if the name is free.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the keyspace is detached or not this protocol's. Other
    /// errors are temporary. All are definite.
    pub async fn get_or_create(&self, timeout: Option<Duration>) -> Result<Attachment, Error> {
        match self.cached() {
            Some(attachment) => Ok(attachment),
            None => self.attach(timeout).await.map_err(unserved),
        }
    }

    /// Like [`ServedKeyspace::get_or_create`], but creates nothing. `None` means that the name was free during the call.
    ///
    /// # Errors
    /// As [`ServedKeyspace::get_or_create`].
    pub async fn get(&self, timeout: Option<Duration>) -> Result<Option<Attachment>, Error> {
        if let Some(attachment) = self.cached() {
            return Ok(Some(attachment));
        }
        let front = self.ingress.front()?;
        self.look_up(front, front.deadline(0, timeout)).await.map_err(unserved)
    }

    /// The attachment in this node's route map, which may be stale.
    pub fn known(&self) -> Option<Attachment> {
        let front = self.ingress.front.get()?;
        match self.find(front, &front.coordinator().routes().current()) {
            Ok(Found::Attached(attachment)) => Some(self.keep(attachment)),
            _ => None,
        }
    }

    /// Makes this node's route map at least as new as the catalog was at the call.
    ///
    /// # Errors
    /// If the catalog is unavailable.
    pub async fn reload(&self, timeout: Option<Duration>) -> Result<(), Error> {
        let front = self.ingress.front()?;
        front.coordinator().confirmed_routes(front.deadline(0, timeout)).boxed().await.map(drop)
    }

    /// Waits until the keyspace is [known](Self::known) to be attached.
    pub async fn attached(&self) -> Attachment {
        let mut versions = self.ingress.front.wait().await.coordinator().routes().versions();
        loop {
            if let Some(attachment) = self.known() {
                return attachment;
            }
            versions.changed().await.expect("the front keeps the route cache");
        }
    }

    /// The keyspace's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The right to serve `NAME-number`, for a protocol that has several databases.
    #[must_use]
    pub fn numbered(&self, number: u8) -> Self {
        self.ingress.serve(&format!("{}-{number}", self.name), self.protocol, self.step)
    }

    fn cached(&self) -> Option<Attachment> {
        let latest = self.latest.read().clone();
        latest.filter(|latest| !latest.has_ended())
    }

    fn attach(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<Attachment, Error>> {
        async move {
            let front = self.ingress.front()?;
            let deadline = front.deadline(0, timeout);
            loop {
                match self.look_up(front, deadline).await? {
                    Some(attachment) => return Ok(attachment),
                    None => self.create(front, deadline).await?,
                }
            }
        }
        .boxed()
    }

    fn look_up<'a>(
        &'a self,
        front: &'a Arc<Front>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<Attachment>, Error>> {
        async move {
            let coordinator = front.coordinator();
            loop {
                let routes = coordinator.confirmed_routes(deadline).await?;
                match self.find(front, &routes)? {
                    Found::Attached(attachment) => return Ok(Some(self.keep(attachment))),
                    Found::Free => return Ok(None),
                    Found::Changing if coordinator.routes().newer_than(routes.version(), deadline).await => {}
                    Found::Changing => return Err(self.not_ready()),
                }
            }
        }
        .boxed()
    }

    fn find(&self, front: &Arc<Front>, routes: &RouteMap) -> Result<Found, Error> {
        let Self { name, protocol, .. } = self;
        Sender::Native.check_standby(routes.keyspaces().standby())?;
        let Some(keyspace) = routes.keyspaces().named(name) else { return Ok(Found::Free) };
        if keyspace.state == KeyspaceState::Dropping || !routes.keyspaces().is_reserved() {
            return Ok(Found::Changing);
        }
        let served = keyspace.served.as_ref().filter(|served| served.revisions.is_some() == self.step.is_some());
        let Some(served) = served.filter(|served| served.protocol == *protocol) else {
            let message = format!(
                "keyspace {name:?} was not created for {protocol}; nothing was changed; if it is unused, drop it with \
                 `drover keyspace drop {name} --yes`, and the port creates its own; otherwise change the setting \
                 {protocol}.keyspace, which moves no data"
            );
            return Err(Error::definite(Reason::FailedPrecondition, message));
        };
        let attachment = Attachment::new(&self.ingress, front, keyspace.id, served.clone());
        match attachment.check() {
            Ok(()) => Ok(Found::Attached(attachment)),
            Err(error) if error.reason == Reason::FailedPrecondition => Err(error),
            Err(_) => Ok(Found::Changing),
        }
    }

    /// Makes concurrent callers share one attachment, and so one memory pool for background work.
    fn keep(&self, attachment: Attachment) -> Attachment {
        let mut latest = self.latest.write();
        latest.take_if(|latest| latest.has_ended());
        latest.get_or_insert(attachment).clone()
    }

    /// Each step is idempotent, so any node completes a creation that another one began.
    async fn create(&self, front: &Front, deadline: Instant) -> Result<(), Error> {
        front.check_serving()?;
        let _turn =
            tokio::time::timeout_at(deadline.into(), self.creating.lock()).await.map_err(|_| self.not_ready())?;
        if front.coordinator().routes().current().keyspaces().named(&self.name).is_some() {
            return Ok(());
        }
        let name = self.name.clone();
        let protocol = self.protocol.to_owned();
        let clock = self.step.map(|step| (step, Timestamp::ZERO));
        let command = ServedCommand::Create { name, protocol, clock, importing: false, history_ms: 0 };
        propose(front, self.protocol, command, deadline).await?;
        front.coordinator().confirmed_routes(deadline).await.map(drop)
    }

    fn not_ready(&self) -> Error {
        let message = format!(
            "keyspace {:?} is being created, attached or dropped; nothing was changed; retry, or check `drover \
             keyspace status`",
            self.name
        );
        Error::definite(Reason::Unavailable, message)
    }
}

/// Whatever keeps a port from its keyspace, its clients are not at fault.
fn unserved(error: Error) -> Error {
    crate::trace::blame_server();
    error.for_read()
}

async fn propose(front: &Front, protocol: &str, command: ServedCommand, deadline: Instant) -> Result<(), Error> {
    let actor = format!("{protocol} port");
    let kind = front.coordinator().served_command(RequestId::default(), actor.clone(), command, deadline).await?;
    front.run_catalog(RequestId::default(), actor, kind, deadline).await
}
