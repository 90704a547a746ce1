//! Old versions: pages of changes, and access to the catalog's holds.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use drover_catalog::{CatalogRefusal, CatalogRow, HISTORY_SINCE, Hold, Route};
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{ChangesCursor, ChangesPage, ChangesQuery, Error, ReadOp, ReadReply, Reason};
use drover_wire::{CatalogPart, GroupOp, GroupReply, catalog_refusal_to_error};
use parking_lot::Mutex;

use crate::coordinator::{Coordinator, unexpected_response};
use crate::retry::Repeat;
use crate::scan::within;

impl Coordinator {
    /// Checks that the cluster version allows holds, changes and absolute expiry.
    ///
    /// # Errors
    /// If it does not, or the catalog cannot be read; definite.
    pub async fn check_history(&self, deadline: Instant) -> Result<(), Error> {
        self.history_refusal(deadline).await?.map_or(Ok(()), |refusal| Err(catalog_refusal_to_error(&refusal)))
    }

    /// Like [`Coordinator::check_history`], but separates the refusal from a failure. A refusal is never cached: it was
    /// true at some time during the call.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn history_refusal(&self, deadline: Instant) -> Result<Option<CatalogRefusal>, Error> {
        if self.has_history.load(Ordering::Relaxed) {
            return Ok(None);
        }
        Ok(match self.read_catalog(CatalogPart::Meta, 1, deadline).await?.first() {
            Some(CatalogRow::Meta(meta)) if meta.cluster_version >= Some(HISTORY_SINCE) => {
                self.has_history.store(true, Ordering::Relaxed);
                None
            }
            Some(CatalogRow::Meta(meta)) => {
                Some(CatalogRefusal::ClusterVersionTooLow { required: HISTORY_SINCE, have: meta.cluster_version })
            }
            _ => Some(CatalogRefusal::NotBootstrapped),
        })
    }

    /// Returns the garbage collection floor, or zero if there is none yet, and the `limit` oldest holds.
    ///
    /// # Errors
    /// As for [`Coordinator::check_history`].
    pub async fn holds(&self, limit: u32, deadline: Instant) -> Result<(Timestamp, Vec<Arc<Hold>>), Error> {
        self.check_history(deadline).await?;
        let (mut floor, mut holds) = (Timestamp::ZERO, Vec::new());
        for row in self.read_catalog(CatalogPart::Holds, limit.saturating_add(1), deadline).await? {
            match row {
                CatalogRow::GcFloor(at) => floor = at,
                CatalogRow::Hold(hold) => holds.push(hold),
                other => return Err(unexpected_response(&other).for_read()),
            }
        }
        Ok((floor, holds))
    }

    /// Reads one page of changes. A page ends with its route, so no rows wait in memory for another group.
    pub(crate) async fn changes(&self, query: ChangesQuery, deadline: Instant) -> Result<ChangesPage, Error> {
        self.limits().check_interval(&query.interval)?;
        let rest = Interval::new(query.next_key().clone(), query.interval.end().clone());
        let rest = rest.ok().filter(|rest| query.interval.covers(rest)).ok_or_else(|| {
            Error::definite(Reason::CursorInvalid, "the cursor points outside of the range; nothing happened")
        })?;
        self.limits().check_interval(&rest)?;
        self.check_history(deadline).await?;
        self.admit(Some(query.through), deadline).await?;
        let rows = within(query.limits.rows, self.options().scan_rows);
        let bytes = within(query.limits.bytes, self.page_row_bytes().max(1));
        // The start of the next route, according to the map of the last attempt.
        let next_route = Mutex::new(None);
        let operation = |version, route: &Route| {
            let mut part = query.clone().page(rows, bytes);
            part.interval = route.interval.intersection(&rest).expect("the route contains the first key");
            *next_route.lock() = route.interval.end().as_key().filter(|end| rest.contains(end)).cloned();
            GroupOp::Read { op: ReadOp::Changes(part), observed_version: Some(version) }
        };
        match self.routed(rest.start(), Repeat::Read, deadline, operation).await? {
            GroupReply::Read(ReadReply::Changes(mut page)) => {
                page.cursor =
                    page.cursor.or(next_route.into_inner().map(|key| ChangesCursor::new(key, Timestamp::MAX)));
                Ok(page)
            }
            other => Err(unexpected_response(&other)),
        }
    }
}
