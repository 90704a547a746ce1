//! Loads the files of a DynamoDB export or scan into a table.
//!
//! The import is an ordinary client of the AWS port, so the node maintains indexes and TTLs. `export` finds the files,
//! `reader` parses and checks them, and `writer` sends their items to the `table`. `import` orders three passes: check,
//! write and count.
//!
//! # Invariants
//!
//! - Nothing is written until every file has passed its checks.
//! - Memory does not grow with the number of items.
//! - Every write is a put of a whole item, so a request or the whole import can be repeated.

mod export;
mod import;
mod reader;
mod scan;
mod schema;
mod table;
#[cfg(test)]
mod tests;
mod writer;

pub use import::{Comparison, Import, Imported};
pub use table::Table;
