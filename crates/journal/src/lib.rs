//! Replicated collections on an object store, with no server and no leader.
//!
//! ```
//! use drover_journal::{Int, Journal, Options, Set, Store};
//!
//! const VISITS: Int = Int::new("visits");
//! const GUESTS: Set<String> = Set::new("guests");
//!
//! # #[tokio::main] async fn main() -> drover_journal::Result<()> {
//! let journal = Journal::open(Store::memory(), "lobby", Options::default()).await?;
//! journal.apply([VISITS.add(1), GUESTS.add("ada")]).await?;
//!
//! let now = journal.snapshot();
//! assert_eq!(VISITS.get(&now), 1);
//! assert_eq!(GUESTS.members(&now)?, ["ada"]);
//! journal.close().await;
//! # Ok(()) }
//! ```
//!
//! # Model
//!
//! A namespace is a *rollup*, which holds a state, and immutable *segments*, which hold the ops since. Every process
//! writes its own numbered segments. A periodic *tick* replays everyone's segments onto the rollup in one canonical
//! order, and queries read the result from memory. Any process may *compact*: it folds old segments into the rollup
//! with a conditional PUT and deletes them.
//!
//! # Invariants
//!
//! - An acknowledged op counts exactly once. Only the rollup's sequence number per writer decides whether it covers a
//!   segment; clocks affect order and never coverage.
//! - A writer's ops keep their order. The order between writers converges, but is not real-time order.
//! - The rollup exists before the first segment, and a segment before its successor. A lasting gap is therefore damage.
//! - `state`, `replay`, `compaction`, `view` and `format` are pure. `writer`, `sync` and `maintenance` drive them over
//!   `store`. The crate knows nothing of the rest of Drover.

#![warn(missing_docs)]

mod collections;
mod compaction;
mod error;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod journal;
pub mod limits;
mod maintenance;
mod op;
mod options;
mod replay;
mod retry;
mod state;
mod store;
mod sync;
mod view;
mod writer;

pub use collections::{Int, IntMap, List, Map, Scalar, Set};
pub use error::{Error, Result};
pub use journal::Journal;
pub use object_store;
pub use op::Op;
pub use options::Options;
pub use store::Store;
pub use view::Snapshot;
