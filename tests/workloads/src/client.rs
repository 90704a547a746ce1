//! The interface between the workloads and a wire protocol.

use async_trait::async_trait;
use bytes::Bytes;
use drover_checkers::register::{Action, Reply};
use drover_types::Error;

/// A connection that runs the register, list and bank workloads.
///
/// Each method is one atomic operation, so a protocol needs no interactive transactions and may use its own data types.
/// An error must be definite only if the operation never takes effect. Timestamps are raw cluster timestamps. A protocol
/// that reports none returns `None`, and the checkers then use only values and real time.
#[async_trait]
pub trait WorkloadClient: Send + Sync + 'static {
    /// Reads or writes one key. Actions expect only versions that this client has returned.
    async fn register(&self, key: String, action: Action) -> Result<Reply, Error>;

    /// Runs steps on their keys in order, and stores what each read returns. Returns the commit timestamp.
    async fn transact(&self, steps: &mut [(String, Step)]) -> Result<Option<u64>, Error>;

    /// Creates accounts, waiting for a new cluster to serve. Balances read as decimal numbers.
    async fn open_accounts(&self, keys: &[String], balance: i64) -> Result<(), Error>;

    /// Moves `amount` between two accounts, which may be the same.
    async fn transfer(&self, from: &str, to: &str, amount: u64, on_conflict: OnConflict) -> Result<Transfer, Error>;

    /// Reads those of `keys` that exist.
    async fn read_keys(&self, keys: Vec<Bytes>) -> Result<Snapshot, Error>;

    /// Reads the keys that start with `prefix`, in ascending or descending order.
    async fn read_prefix(&self, prefix: Bytes, reverse: bool) -> Result<Snapshot, Error>;
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Reads a register.
    Read(Option<u64>),
    /// Writes a register.
    Write(u64),
    /// Reads a list. A missing list is empty.
    ReadList(Vec<u64>),
    /// Appends to a list.
    Append(u64),
}

/// What a transfer does when it conflicts with another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnConflict {
    /// Return the error.
    Fail,
    /// Run again until the deadline. The result may omit the commit timestamp.
    Retry,
}

/// The result of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    /// It committed at this timestamp.
    Committed(Option<u64>),
    /// It would have overdrawn the account, and wrote nothing.
    InsufficientFunds,
}

/// The result of an atomic read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The read timestamp.
    pub read_ts: Option<u64>,
    /// The keys and their values.
    pub rows: Vec<(Bytes, Bytes)>,
}
