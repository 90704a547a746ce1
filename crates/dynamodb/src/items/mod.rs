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
//! - A failure that depends on stored data is the command's output, not its error. The data may be an uncommitted write
//!   of the same batch, so the client must not learn of it before the commit.
//! - A decoded item can be a hundred times the size of its row. Stored items are therefore decoded one at a time, and only
//!   their JSON text is kept and charged. The same goes for the items and values of a large request: see `bulky.rs`.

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
pub(crate) use query::{query, scan};
pub(crate) use single::{delete_item, get_item, put_item, update_item};
pub(crate) use transact::{transact_get_items, transact_write_items};
