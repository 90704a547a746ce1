//! Gates are the checks that can refuse an operation. Each is a pure function in its own file, with a table of test
//! cases.
//!
//! | gate | checks | result |
//! |---|---|---|
//! | [`owner`] | that the group owns the whole footprint and is not cutting it over | `RouteMoved`, `CutoverPending` |
//! | [`idempotency`] | whether the operation is recorded, settled or expired | the recorded outcome, `Idempotency…` |
//! | [`composed`] | the catalog version that routed the operation | `StaleRoute` |
//! | [`fence`] | whether the range is fenced for cutover | `RouteFenced` |
//! | [`floor`] | that the commit timestamp is above everything already served | `TimestampTooLow` |
//! | [`conditions`] | other transactions' locks, compare-and-set expectations | `Locked`, a failed compare |
//! | [`txn`] | a transaction's outcome, snapshot age, locks and read set | the outcome, `Txn…`, `Locked`, `Conflict` |
//! | [`blind`] | which keys a prepare locks despite newer versions, and whether it is a duplicate | no new lock |
//! | `ingestion` | that a table file's interval is not moving, and is empty since a snapshot | `RouteFenced`, `Conflict` |
//! | `primary` | whether the key that a rollback names is the transaction's primary | the real primary |
//!
//! Apply calls the gates in this order. A gate reads only its arguments.

pub mod blind;
pub mod composed;
pub mod conditions;
pub mod fence;
pub mod floor;
pub mod idempotency;
pub(crate) mod ingestion;
pub mod owner;
pub(crate) mod primary;
pub mod txn;
