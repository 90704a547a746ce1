//! DynamoDB's API on a served keyspace (`docs/internals/design/0030-dynamodb.md`).
//!
//! # Model
//!
//! `service` lists the operations. Those in `items` get a lease on each table's definition from the `database`, and run
//! as jobs of the adapter. Those in `tables` change definitions through `schema`, which waits for the leases to end.
//!
//! # Rows
//!
//! `T` is the memcomparable name of a table. `G` is its *generation*: 8 random bytes that separate it from earlier
//! tables of that name. The 4 bytes after `G` select a *section*: the items, one index, or the client tokens. `H` is
//! the first 16 bytes of SHA-256. `P` is 4 bytes of a salted MD5, which order the partitions, and then `H`.
//!
//! | Key | Value |
//! |---|---|
//! | `T` | The definition |
//! | `T G 00000000 P(partition key) sort key` | The item |
//! | `T G index P(index partition key) index sort key H(item key)` | The projection, with all keys |
//! | `T G ffffffff H(user) token` | The record of a transaction's client token |
//! | `00 00 't' name` | The progress of an unfinished schema change |
//!
//! # Invariants
//!
//! - An operation takes effect under the schema that is current at its timestamp.
//! - An item and its index rows change in one transaction, and expire at the same timestamp.
//! - A generation or a section that a definition has dropped is never used again.
//! - A caller without a grant on a table does not learn whether it exists.

mod database;
mod errors;
mod items;
mod lease;
mod names;
mod rows;
mod schema;
mod service;
mod table;
mod tables;
mod view;
mod write;

pub use service::api;
pub use view::view;
