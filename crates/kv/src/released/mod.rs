//! Types and names of earlier releases, kept so that programs written against them still work. A node uses those in
//! [`crate::node`], and `drover-wire` converts between the two.

mod error;
mod methods;
pub(crate) mod read;
mod txn;
mod write;

pub use read::{ReadOp, ReadReply, ScanRequest};
pub use txn::{Mutation, TxnCommit, TxnPrepare, TxnResolve, TxnRollback, TxnWrite};
pub use write::{OpResult, Outcome, WriteKind, WriteOp};

use crate::{Error, Limits};

#[doc(hidden)]
pub use read::ReadReply as ReadAnswer;

impl Error {
    #[doc(hidden)]
    #[must_use]
    pub fn of_a_read(self) -> Self {
        self.for_read()
    }
}

impl Limits {
    #[doc(hidden)]
    pub fn check_answer(&self, bytes: usize) -> Result<(), Error> {
        self.check_response(bytes)
    }
}
