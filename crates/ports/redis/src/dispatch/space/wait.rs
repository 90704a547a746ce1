//! Makes a unit wait for space where a refusal would do harm: Celery exits if its blocking pop is refused, BullMQ
//! records a job as failed if its completion is, and Sidekiq, Celery and Dramatiq drop a job if its retry is.

use drover_types::{Error, KeyspaceId, Reason};

use super::allowance::{Growth, Pool};
use super::shared;
use crate::{Client, Reply, Result};

/// What a connection waits for. Its units fail with [`Wait::error`] for the rest of the step, which keeps their order.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(super) keyspace: KeyspaceId,
    pub(super) bytes: usize,
    /// Whether a disk is too full for any pop. A pop without a timeout then fails, because it could hang unnoticed.
    pub is_for_disk: bool,
    /// Whether the unit returns a job of which the database may have no copy.
    pub is_retry: bool,
}

impl Wait {
    /// A client sees it only for a unit that cannot wait, such as a pop in a transaction.
    pub(super) fn error() -> Error {
        let message = "the database is full; nothing was changed; delete data, add space or raise its quota";
        Error::definite(Reason::DiskFull, message)
    }

    /// The temporary error of a blocking pop whose timeout has ended the wait, and of a Celery worker that connects.
    pub fn timed_out() -> Error {
        Error::definite(Reason::Timeout, Self::error().message)
    }

    pub fn has_stopped(result: &Result<Reply>) -> bool {
        matches!(result, Err(crate::Error::Cluster(error)) if *error == Self::error())
    }

    /// Whether to run the unit again. Trying earlier is not harmless: once its lock has expired, BullMQ would give up
    /// the job, and take another that it cannot complete.
    pub fn is_over(self, client: &Client) -> bool {
        let Self { keyspace, bytes, is_retry, .. } = self;
        let node = &client.node;
        let Some(session) = client.session().ok().filter(|one| shared::is_full(one, keyspace)) else { return true };
        let pool = if is_retry { Pool::Returns } else { Pool::Excess };
        (shared::observe(node, session, keyspace) < Growth::Runaway || is_retry)
            && (bytes == 0 || node.space.allowance(keyspace, |allowance| allowance.fits(pool, bytes)))
    }
}
