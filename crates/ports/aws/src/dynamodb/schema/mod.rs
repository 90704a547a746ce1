//! Changes the definition of a table while clients use it.
//!
//! # Model
//!
//! ```text
//! suspend leases ── wait for their end ── apply ── backfill ── suspend ── wait ── mark as complete
//! ```
//!
//! `change` takes the first three steps, and again the last three. A `backfill` follows only a new index or TTL setting.
//! A table that is suspended or needs a backfill has a `task` row, from which any node's `worker` can continue.
//!
//! # Invariants
//!
//! - A schema changes only during a suspension that has lasted longer than a lease. Ending a suspension is always safe.
//! - A change of the schema restarts the backfill, so one pass covers all that the definition needs.

mod backfill;
mod change;
mod task;
#[cfg(test)]
mod tests;
mod worker;

use std::time::Duration;

use backfill::{Progress, Step};
use change::Change;
pub(crate) use worker::{PendingTables, finish_changes};

use crate::dynamodb::database::Database;
use crate::dynamodb::table::Table;
use crate::{Call, Result};

/// How long a request works on the backfill that it has caused.
const FIRST_STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of change that an edit has made, which decides whether it must wait for leases to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Only settings that item operations ignore, such as tags, have changed. No wait is needed.
    Settings,
    Schema,
    Deletion,
}

/// Applies `edit`, which may run several times, to the current definition. Returns the edited definition.
pub(crate) async fn alter(
    db: &Database,
    call: &Call,
    name: &str,
    edit: impl Fn(&mut Table) -> Result<Effect> + Send + Sync + 'static,
) -> Result<Table> {
    let mut change = Change::new(name, edit);
    let (table, effect) = change.drive(db, &call.session).await?;
    if effect != Effect::Schema || !table.needs_backfill() {
        return Ok(table);
    }
    // The change has taken effect, so the request must succeed. The worker repeats whatever fails here.
    if let Ok(Some(complete)) = tokio::time::timeout(FIRST_STEP_TIMEOUT, fill_small_table(db, call, change)).await {
        return Ok(complete);
    }
    db.pending_tables.push(name.into());
    Ok(table)
}

/// Tries to finish the backfill in one step, while leases are still suspended. A small table thus gets an active index
/// without a second wait.
async fn fill_small_table(db: &Database, call: &Call, begun: Change) -> Option<Table> {
    let Progress::Complete(filled) = Step::first(&begun.name).commit(db).await.ok()? else { return None };
    let mut change = Change { waited: begun.waited, ..backfill::completion(*filled) };
    Some(change.drive(db, &call.session).await.ok()?.0)
}
