//! Names from earlier releases, kept so that programs written against them still compile.

use crate::{Error, Limits};

#[doc(hidden)]
pub use crate::ReadReply as ReadAnswer;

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
