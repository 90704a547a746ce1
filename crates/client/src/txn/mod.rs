//! Transactions. A transaction reads from one snapshot, buffers its writes, and sends them all in the commit request.
//!
//! ```text
//! Client::transaction (run) ── Transaction ── commit
//!                                 │    └ merge    snapshot rows overlaid with buffered writes
//!                                 └ buffer        the read set and the buffered writes
//! ```

mod buffer;
mod commit;
mod conflicts;
mod merge;
mod options;
mod run;
mod snapshot;
mod status;
mod transaction;

pub(crate) use commit::is_conflict;
pub use options::TransactionOptions;
pub use snapshot::Snapshot;
pub use status::{PreparedPage, PreparedTransaction, TransactionStatus};
pub use transaction::{Transaction, TransactionContents};
