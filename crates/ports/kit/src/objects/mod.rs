//! The data of a served keyspace as a protocol's clients see it, instead of as rows
//! (`docs/internals/design/0034-objects.md`).
//!
//! # Model
//!
//! Each protocol has one [`View`], which lists, reads and reverts its *objects*: keys, tables or queues. The console, the
//! CLI, `drover history` and `drover revert` know only that trait.
//!
//! # Invariants
//!
//! - A view has no state, and also works on a node that has not opened the protocol's port. A call does a bounded
//!   amount of work, and returns a cursor.
//! - A cursor is untrusted input. It can neither widen a range nor cause a write that the caller's grants do not allow.
//! - Showing or copying data needs the read grant. A write grant is not enough.
//! - A revert writes by the protocol's own rules, and checks [`Revert::decide`] in the transaction that writes.

mod revert;
pub mod scan;
mod step;

use bytes::Bytes;
use drover_front::{Attachment, Session};
use drover_types::{Error, Interval, Reason, Timestamp};
pub use drover_wire::proto::v1::{Object, ObjectAttribute, ObjectEntry, RevertOutcome, RevertedObject};
use futures::future::BoxFuture;
pub use revert::{Difference, Revert};
pub use step::{Pairs, report};

use crate::adapter::{Txn, starting_at};

/// A page ends once its entries have this size.
pub const PAGE_BYTES: usize = 1 << 20;

/// The result of a view's call.
pub type Result<T> = std::result::Result<T, Error>;

/// Some results, perhaps none, and the cursor of the next call if there is one. A cursor is never empty.
pub type Page<T> = (Vec<T>, Option<Bytes>);

/// An object, and a page of its entries.
pub type Content = (Object, Page<ObjectEntry>);

/// A served keyspace at one timestamp, as one caller may see it.
#[derive(Clone)]
pub struct Snapshot {
    /// The keyspace.
    pub attachment: Attachment,
    /// The caller's session, not yet bound to the keyspace.
    pub session: Session,
    /// The timestamp to read at. The oracle must already have issued it.
    pub at: Timestamp,
}

impl Snapshot {
    /// Describes a snapshot, without reading it.
    pub fn new(attachment: Attachment, session: Session, at: Timestamp) -> Self {
        Self { attachment, session, at }
    }

    /// Opens a transaction that reads the snapshot.
    pub fn txn(&self) -> Txn {
        Txn::past(&self.attachment, &self.session, self.at)
    }
}

/// One protocol's objects.
pub trait View: Send + Sync {
    /// Lists up to `limit` objects whose first row lies in `rows`. The caller may read that range, and it has no internal
    /// row. The cursor is the row at which the rest of the range starts.
    fn list<'a>(&'a self, snapshot: &'a Snapshot, rows: Interval, limit: usize) -> BoxFuture<'a, Result<Page<Object>>>;

    /// Reads an object and up to `limit` of its entries, or only `item`. Returns `None` if that does not exist.
    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        item: Option<Bytes>,
        cursor: Option<Bytes>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Option<Content>>>;

    /// The row whose versions are the history of an object or an item.
    fn history_row<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        item: Option<Bytes>,
    ) -> BoxFuture<'a, Result<Bytes>>;

    /// Takes one step of a revert, which is safe to repeat and to run twice at once.
    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> BoxFuture<'a, Result<Page<RevertedObject>>>;

    /// Whether objects consist of individually addressable items, as a table does. If not, `item` is `None` in every
    /// call.
    fn has_items(&self) -> bool {
        false
    }
}

/// A property of an object or an entry. `name` is in snake case.
pub fn attribute(name: &str, value: impl std::fmt::Display) -> ObjectAttribute {
    ObjectAttribute { name: name.to_owned(), value: value.to_string() }
}

/// The part of `rows` that is left at `cursor`, a key in it.
pub fn resume(rows: &Interval, cursor: Option<Bytes>) -> Result<Interval> {
    let Some(start) = cursor else { return Ok(rows.clone()) };
    starting_at(rows, start.clone()).filter(|_| rows.contains(&start)).ok_or_else(bad_cursor)
}

/// The error for a cursor that no call has returned.
pub fn bad_cursor() -> Error {
    let message = "the cursor does not belong to this request; nothing was changed; start again without one";
    Error::definite(Reason::InvalidArgument, message)
}
