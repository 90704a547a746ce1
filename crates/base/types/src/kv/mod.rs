pub mod atomic;
mod changes;
mod detail;
mod error;
pub mod ingestion;
mod keyspace;
mod limits;
mod outcome;
mod read;
mod reason;
mod reservation;
pub mod revert_marker;
mod txn;
pub mod value_prefix;
pub mod watch;
mod write;

pub use changes::{Change, ChangesCursor, ChangesPage, ChangesQuery};
pub use detail::{Detail, LostMajority};
pub use error::Error;
pub use keyspace::{KeyspaceStep, Summary};
pub use limits::Limits;
pub use outcome::{OpResult, Outcome, Refusal, RouteHint};
pub use read::{Entry, ReadOp, ReadReply, RefreshRequest, ScanCursor, ScanLimits, ScanPage, ScanRequest, Versioned};
pub use reason::{Certainty, Reason};
pub use reservation::Reservation;
pub use txn::{
    Attempt, KeyRole, LockInfo, Mutation, ReadSet, RollbackCause, TxnCommit, TxnDecide, TxnFinish, TxnHeartbeat, TxnId,
    TxnPrepare, TxnRef, TxnResolve, TxnRollback, TxnStatus, TxnUpdate, TxnWrite, Verdict,
};
pub use write::{Expectation, Idempotency, Update, WriteKind, WriteOp};
