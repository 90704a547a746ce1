//! Old versions: pages of changes, and access to the catalog's holds.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::{CatalogRow, Hold};
use drover_types::{ChangesCursor, ChangesPage, ChangesQuery, Error, Interval, KeyspaceId, Reason, Timestamp};
use drover_wire::CatalogPart;

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, Scope, Span, merge, to_user_keys, within_one_route};
use crate::op::{self, mismatch};
use crate::revert_markers;
use crate::routing::{Backoff, Reader};
use crate::scan::within;

impl Coordinator {
    /// Returns the garbage collection floor, or zero if there is none yet, and the first `limit` holds. Those of all
    /// keyspaces come first, and then older ones.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn read_holds(&self, limit: u32, deadline: Instant) -> Result<(Timestamp, Vec<Arc<Hold>>), Error> {
        let mut floor = Timestamp::ZERO;
        let mut holds = Vec::new();
        for row in self.catalog_rows(CatalogPart::Holds, limit.saturating_add(1), deadline).await? {
            match row {
                CatalogRow::GcFloor(at) => floor = at,
                CatalogRow::Hold(hold) => holds.push(hold),
                CatalogRow::Feed(_) => break,
                other => return Err(mismatch(&other, true)),
            }
        }
        Ok((floor, holds))
    }

    /// The oldest snapshot of a keyspace that the floor or a hold keeps.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn oldest_held(&self, keyspace: &str, deadline: Instant) -> Result<Timestamp, Error> {
        let (floor, holds) = self.read_holds(u32::MAX, deadline).await?;
        Ok(Hold::oldest(floor, &holds, keyspace))
    }

    /// Reads one page of changes. A page ends with its route, so no rows wait in memory for another group.
    pub(crate) async fn changes(
        &self,
        keyspace: KeyspaceId,
        query: ChangesQuery,
        deadline: Instant,
    ) -> Result<ChangesPage, Error> {
        self.limits().check_interval(&query.interval)?;
        let rest = Interval::new(query.next_key().clone(), query.interval.end().clone());
        let rest = rest.ok().filter(|rest| query.interval.covers(rest)).ok_or_else(|| {
            Error::definite(Reason::CursorInvalid, "the cursor points outside of the range; nothing happened")
        })?;
        self.check_position(keyspace, rest.start())?;
        self.admit(Some(query.through), deadline).await?;
        let rows = within(query.limits.rows, self.options().scan_rows);
        let bytes = within(query.limits.bytes, self.page_row_bytes().max(1));
        let query = query.page(rows, bytes);
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        let mut is_confirmed = false;
        loop {
            let routes =
                self.routes_for_range(Scope::Keyspace(keyspace), &query.interval, &mut is_confirmed, deadline).await?;
            match self.reader(&routes, &mut attempts, deadline).changes(keyspace, &query, &rest).await {
                Ok(page) => return Ok(revert_markers::filter(&query, page)),
                Err(error) => self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?,
            }
        }
    }
}

impl Reader<'_> {
    /// Reads the changes at the start of `rest`.
    async fn changes(
        &mut self,
        keyspace: KeyspaceId,
        query: &ChangesQuery,
        rest: &Interval,
    ) -> Result<ChangesPage, CallError> {
        let layout = Layout::new(self.routes, keyspace)?;
        layout.check_range(&query.interval, rest, query.after)?;
        let mut page = ChangesPage::default();
        let Some(mut span) = layout.first_span(rest, false) else { return Ok(page) };
        if !span.location.is_refused() {
            for mapping in span.location.fallback().iter().chain([&span.location.mapping]) {
                span.keys = within_one_route(self.routes, mapping, &span.keys, false);
            }
            page = self.span_changes(&span, query).await?;
        }
        let next = span.keys.end().as_key().filter(|end| rest.contains(end));
        page.cursor = page.cursor.or_else(|| Some(ChangesCursor::new(next?.clone(), Timestamp::MAX)));
        Ok(page)
    }

    /// Reads the changes of a span that lies in one route on each side.
    async fn span_changes(&mut self, span: &Span<'_>, query: &ChangesQuery) -> Result<ChangesPage, CallError> {
        let resume = query.cursor.as_ref().filter(|cursor| cursor.key == span.keys.start());
        let mut pages = Vec::new();
        for window in span.windows(query.after, query.through)? {
            let start = window.stored.start().clone();
            let mut part = ChangesQuery::new(window.stored, window.after, window.through);
            part.limits = query.limits;
            part.cursor = resume.map(|cursor| ChangesCursor::new(start.clone(), cursor.commit_ts));
            let mut page = self.read(&start, op::read::changes(part)).await?;
            let keys = page.changes.iter_mut().map(|change| &mut change.key);
            to_user_keys(&window.mapping, keys.chain(page.cursor.as_mut().map(|cursor| &mut cursor.key)))?;
            pages.push(page);
        }
        Ok(merge::changes(pages, query.limits))
    }
}
