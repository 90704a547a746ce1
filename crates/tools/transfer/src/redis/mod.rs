//! Copies a Redis into Drover or back, and verifies the copy once the source has no writers.
//!
//! A transfer is an ordinary client of both sides, so it verifies exactly what applications will read. `reader` turns a
//! value into commands, `pass` runs them for all keys, and `import` orders the passes. If the source keeps running,
//! `follow` orders them instead: `listener` names the keys that change, and `patch` updates the large ones in place.
//! `export` runs the same passes in the other direction, while `writes` watches Drover for clients.
//!
//! # Invariants
//!
//! - The source is only read. An import writes only to Drover, and an export only to a server that was empty.
//! - Whatever is left out is listed.
//! - No message contains a password.

mod endpoint;
mod export;
mod follow;
mod import;
mod inventory;
mod listener;
mod pass;
mod patch;
mod reader;
mod reply;
mod report;
mod server;
mod writes;

pub use endpoint::{DEFAULT_PORT, Endpoint, ServerOptions, Side};
pub use export::Export;
pub use import::{Import, ImportOptions};
pub use report::{Finding, Report};
