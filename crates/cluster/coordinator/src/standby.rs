//! Chooses the snapshot that a standby's clients read. They must not read the newest rows, which may come from a partly
//! applied backup. A cluster whose writes are stopped gives its clients no snapshot: its successor may have newer rows,
//! and could not tell a timestamp from after its promotion from one of its own.

use std::time::Instant;

use drover_catalog::CatalogRow;
use drover_catalog::keyspace::Keyspaces;
use drover_types::{Error, Reason, Timestamp};
use drover_wire::{CatalogPart, Request};

use crate::coordinator::Coordinator;

impl Coordinator {
    /// Whether the cached route map is that of a standby, or of a cluster whose writes are stopped.
    pub(crate) fn is_fenced(&self) -> bool {
        self.routes().peek().keyspaces().standby().is_some()
    }

    /// Whether the cached route map is that of a standby.
    pub(crate) fn is_standby(&self) -> bool {
        self.routes().peek().keyspaces().standby().is_some_and(|fence| !fence.is_stop)
    }

    /// The snapshot of the last backup that was applied whole, or `None` if the newest rows may be read. A standby asks
    /// the catalog each time, so that no client goes back to an earlier backup.
    ///
    /// # Errors
    /// If a standby has no such snapshot, writes are stopped, or the catalog cannot be read; definite.
    pub async fn standby_snapshot(&self, deadline: Instant) -> Result<Option<Timestamp>, Error> {
        // A node that has just started cannot tell whether it belongs to a standby.
        if !self.routes().is_known() {
            Box::pin(self.confirmed_routes(deadline)).await?;
        }
        if !self.is_fenced() {
            return Ok(None);
        }
        let rows = Box::pin(self.catalog_rows(CatalogPart::Keyspaces, 1, deadline)).await?;
        let Some(CatalogRow::Registry(registry)) = rows.first() else { return Ok(None) };
        if registry.write_stop.is_some() {
            let message = "this cluster's writes are stopped, and another may have newer data; nothing was read; use the \
                           cluster that replaces it, or run `drover standby resume-writes`";
            return Err(Error::definite(Reason::FailedPrecondition, message));
        }
        let Some(standby) = registry.standby.as_ref().filter(|standby| standby.is_active()) else {
            // The fence is gone, so refresh the route map first. After a promotion, only the new map ends the watches,
            // which would otherwise deliver writes that the promotion has rolled back.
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

    /// The timestamp for a read of the latest data: a new timestamp, or on a standby [`Coordinator::standby_snapshot`].
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn present(&self, deadline: Instant) -> Result<Timestamp, Error> {
        loop {
            if let Some(at) = self.standby_snapshot(deadline).await? {
                return Ok(at);
            }
            // Get the timestamp first, because the oracle's response may be what tells this node of a fence.
            let at = self.next_timestamp(deadline).await?;
            if !self.is_fenced() {
                return Ok(at);
            }
        }
    }

    /// Lets a watch whose map has a fence read up to `through` only if that is within a whole backup. The node may
    /// have chosen it, from a timestamp or a leader's hint, before it knew of the fence.
    pub(crate) async fn check_whole(&self, through: Timestamp, deadline: Instant) -> Result<(), Error> {
        if self.standby_snapshot(deadline).await? >= Some(through) {
            return Ok(());
        }
        Err(Error::definite(Reason::Unavailable, "this standby is applying a backup; nothing was read; retry"))
    }
}

/// Returns the `read_ts` field of a read if the client left it unset for the node to choose.
pub(crate) fn unset_read_ts(request: &mut Request) -> Option<&mut Option<Timestamp>> {
    let read_ts = match request {
        Request::Get { options, .. } | Request::BatchGet { options, .. } => &mut options.read_ts,
        Request::Scan(scan) if scan.cursor.is_none() => &mut scan.options.read_ts,
        _ => return None,
    };
    read_ts.is_none().then_some(read_ts)
}

/// Refuses to return a key's newest commit timestamp if it is above `whole`, the standby's snapshot. The group reports
/// only the newest commit, so the one visible at the snapshot is unknown.
pub(crate) fn check_latest(latest: Option<Timestamp>, whole: Option<Timestamp>) -> Result<Option<Timestamp>, Error> {
    if whole.is_none() || latest <= whole {
        return Ok(latest);
    }
    let message = "this standby is applying a backup that changes the key; nothing was read; retry";
    Err(Error::definite(Reason::Unavailable, message))
}

/// Makes the client retry a read of the latest data if the current map, `now`, shows that the node chose an invalid
/// snapshot. That happens if the node learned of a fence only during the read, or if a restore or a promotion took
/// effect meanwhile.
pub(crate) fn check_present<T>(was_fenced: bool, now: &Keyspaces, answer: Result<T, Error>) -> Result<T, Error> {
    let is_overtaken = match &answer {
        Ok(_) => !was_fenced && now.standby().is_some(),
        Err(error) => error.reason == Reason::SnapshotTooOld && !now.breaks().is_empty(),
    };
    if !is_overtaken {
        return answer;
    }
    let message = "a restore, a promotion or a fence on writes has overtaken the read; nothing was changed; retry";
    Err(Error::definite(Reason::RouteFenced, message))
}

#[cfg(test)]
mod tests {
    use drover_catalog::lineage::Break;
    use drover_catalog::standby::Fence;
    use drover_types::CatalogVersion;

    use super::*;

    #[test]
    fn a_standby_tells_no_commit_timestamp_of_a_backup_that_is_not_whole() {
        let at = |raw| Some(Timestamp::from_raw(raw));
        for (latest, whole) in [(at(6), None), (None, at(5)), (at(4), at(5)), (at(5), at(5))] {
            assert_eq!(check_latest(latest, whole).unwrap(), latest);
        }
        assert_eq!(check_latest(at(6), at(5)).unwrap_err().reason, Reason::Unavailable);
    }

    #[test]
    fn a_read_of_the_present_is_repeated_if_a_standby_or_a_break_has_overtaken_it() {
        let fenced = |is_stop| Keyspaces::default().with_standby(Some(Fence { is_stop, ..Fence::default() }));
        let one = Break::of_all_keys(CatalogVersion(1), Timestamp::from_raw(9));
        let promoted = Keyspaces::default().with_breaks(vec![one]);
        let old = Some(Reason::SnapshotTooOld);
        let repeat = Some(Reason::RouteFenced);
        for (was_fenced, now, failure, expected) in [
            (false, fenced(false), None, repeat),
            (true, fenced(false), None, None),
            (false, fenced(true), None, repeat),
            (true, promoted.clone(), None, None),
            (true, promoted.clone(), old, repeat),
            (false, promoted, old, repeat),
            (false, Keyspaces::default(), old, old),
        ] {
            let answer = failure.map_or(Ok(()), |reason| Err(Error::definite(reason, "refused")));
            let found = check_present(was_fenced, &now, answer).err().map(|error| error.reason);
            assert_eq!(found, expected, "{was_fenced} {now:?}");
        }
    }
}
