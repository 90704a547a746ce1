//! The oracle's step, and the read timestamp that consumes none.

use std::time::Instant;

use drover_catalog::keyspace::KeyspaceCommand;
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_types::{Error, GroupId, Issued, Mutation, Reason, Step, Timestamp};

use crate::coordinator::Coordinator;

impl Coordinator {
    /// Sets the cluster's timestamp step, unless it has one. Returns the step in force and a fresh multiple of it.
    ///
    /// # Errors
    /// If `step` is invalid, or as [`Coordinator::change_catalog`]. A retry is safe.
    pub async fn require_step(&self, step: u64, deadline: Instant) -> Result<(u64, Timestamp), Error> {
        let step = Step::new(step).ok_or_else(|| {
            let max = Step::MAX.get();
            let message = format!("the timestamp step {step} is not a power of two up to {max}; nothing was changed");
            Error::definite(Reason::InvalidArgument, message)
        })?;
        let command = CatalogCommandKind::Keyspace(KeyspaceCommand::SetTimestampStep(step));
        // Replies to this command are not recorded, so it needs no id.
        self.change_catalog(RequestId::default(), "oracle".to_owned(), command, deadline).await?;
        self.issue(1, deadline).await.map(|issued| (issued.step.get(), issued.first))
    }

    /// Fetches the newest issued timestamp. A snapshot at it includes every write that was acknowledged before this
    /// call, and none that starts after it.
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn latest_timestamp(&self, deadline: Instant) -> Result<Timestamp, Error> {
        self.issue(0, deadline).await.map(|issued| issued.first)
    }

    /// Fetches a fresh timestamp at which `mutations`, in route keys, may commit.
    pub(crate) async fn commit_timestamp(&self, mutations: &[Mutation], deadline: Instant) -> Result<Timestamp, Error> {
        let routes = self.routes().current();
        match mutations.iter().all(|mutation| routes.keyspaces().step_of(&mutation.key) == Some(1)) {
            true => self.next_timestamp(deadline).await,
            false => self.fresh_multiple(deadline).await,
        }
    }

    /// Fetches a fresh timestamp that has a revision of its own.
    pub(crate) async fn fresh_multiple(&self, deadline: Instant) -> Result<Timestamp, Error> {
        self.issue(1, deadline).await.map(|issued| issued.first)
    }

    async fn issue(&self, count: u32, deadline: Instant) -> Result<Issued, Error> {
        let issued = self.timestamps.issue(count, deadline).await;
        let issued = issued.map_err(|error| self.dispatcher().explain(GroupId::DEFAULT, error))?;
        self.note_issued(issued.first);
        Ok(issued)
    }
}
