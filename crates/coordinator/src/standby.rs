//! The snapshot that a standby's clients read. Its newest rows may be only a part of a backup.

use std::time::Instant;

use drover_catalog::CatalogRow;
use drover_hlc::Timestamp;
use drover_kv::Reason;
use drover_kv::node::Error;
use drover_wire::CatalogPart;
use drover_wire::node::Request;

use crate::coordinator::Coordinator;

impl Coordinator {
    /// Whether the cached route map is that of a standby.
    pub(crate) fn is_standby(&self) -> bool {
        self.routes().peek().keyspaces().standby().is_some_and(|fence| !fence.is_stop)
    }

    /// The snapshot of the last backup that was applied whole, or `None` if the newest rows may be read. A standby asks
    /// the catalog each time, so that no client goes back to an earlier backup.
    ///
    /// # Errors
    /// If a standby has no such snapshot, or the catalog cannot be read; definite.
    pub async fn standby_snapshot(&self, deadline: Instant) -> Result<Option<Timestamp>, Error> {
        if !self.is_standby() {
            return Ok(None);
        }
        let rows = Box::pin(self.catalog_rows(CatalogPart::Keyspaces, 1, deadline)).await?;
        let Some(CatalogRow::Registry(registry)) = rows.first() else { return Ok(None) };
        let Some(standby) = registry.standby.as_ref().filter(|standby| standby.is_active()) else {
            // Only the map of the promotion ends the watches, which would otherwise deliver a round that it has undone.
            return Box::pin(self.confirmed_routes(deadline)).await.map(|_| None);
        };
        let (reason, why) = match (standby.progress.consistent_at, &standby.progress.backup) {
            (Some(at), _) => return Ok(Some(at)),
            (None, Some(_)) => (Reason::Unavailable, "is between two backups"),
            (None, None) => (Reason::FailedPrecondition, "has not yet applied a whole backup"),
        };
        let message =
            format!("this standby {why}; nothing was read; wait until `drover standby status` shows `consistent at`");
        Err(Error::definite(reason, message))
    }

    /// The timestamp at which a client reads the present: a new one, or [`Coordinator::standby_snapshot`].
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn present(&self, deadline: Instant) -> Result<Timestamp, Error> {
        match self.standby_snapshot(deadline).await? {
            Some(at) => Ok(at),
            None => self.next_timestamp(deadline).await,
        }
    }

    /// Gives a read without a timestamp the standby's snapshot.
    pub(crate) async fn pin_read(&self, request: &mut Request, deadline: Instant) -> Result<(), Error> {
        let read_ts = match request {
            Request::Get { options, .. } | Request::BatchGet { options, .. } => &mut options.read_ts,
            Request::Scan(scan) if scan.cursor.is_none() => &mut scan.options.read_ts,
            _ => return Ok(()),
        };
        if read_ts.is_none() {
            *read_ts = self.standby_snapshot(deadline).await?;
        }
        Ok(())
    }
}
