//! The operations on items.
//!
//! # Model
//!
//! An operation parses its expressions, looks up its tables, checks its keys against them, and then runs one command.
//! DynamoDB reports errors in that order too.
//!
//! | operations | file | built from |
//! |---|---|---|
//! | `GetItem`, `PutItem`, `UpdateItem`, `DeleteItem` | `single.rs` | one `Lookup` or `Change` |
//! | `BatchGetItem`, `BatchWriteItem` | `batch.rs` | several |
//! | `TransactGetItems`, `TransactWriteItems` | `transact.rs` | several, and a `Token` |
//! | `Query`, `Scan` | `query.rs` | an interval of rows, a `Selection` and a `PageRead` |
//!
//! # Invariants
//!
//! - A failure that depends on stored data, such as a false condition, is returned as the command's output instead of
//!   its error. The adapter batches commands into one transaction and withholds outputs until that commits, so the
//!   client never learns of another command's uncommitted write.
//! - A decoded item can be a hundred times the size of its row. Stored items are therefore decoded one at a time, and
//!   only their JSON text is kept and charged to the memory budget. The same goes for the items and values of a large
//!   request: see `bulky.rs`.

mod batch;
mod bulky;
mod capacity;
mod change;
mod cursor;
mod expressions;
mod key;
mod lookup;
mod page;
mod parts;
mod query;
mod request;
mod response;
mod selection;
mod single;
#[cfg(test)]
mod tests;
mod token;
mod transact;

pub(crate) use batch::{batch_get_item, batch_write_item};
pub(crate) use bulky::BULKY;
pub(crate) use change::Kind;
pub(crate) use query::{Search, read_page};
pub(crate) use request::integer;
pub(crate) use single::{get_item, write_item};
pub(crate) use transact::{transact_get_items, transact_write_items};
