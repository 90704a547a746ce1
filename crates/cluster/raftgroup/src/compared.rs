//! Completes the result of a failed comparison, from which apply omits a large value.

use bytes::Bytes;
use drover_types::{Error, Outcome, Reason};

use crate::group::Group;

impl Group {
    /// Restores the value in the `outcome` of a write to `key`. `is_recorded` says whether the write has an
    /// idempotency key.
    pub(crate) fn with_compared_value(
        &self,
        mut outcome: Outcome,
        key: &Bytes,
        is_recorded: bool,
    ) -> Result<Outcome, Error> {
        if let Outcome::CompareFailed { current: Some(found) } = &mut outcome
            && found.value.is_empty()
        {
            match self.fsm.compared_value(key, found.commit_ts).map_err(|error| self.read_error(error))? {
                Some(value) => found.value = value,
                // Records hold no values, so the coordinator expects this, and looks at the key's present owner.
                None if is_recorded => {}
                None => {
                    let message =
                        "the comparison failed against a version that is gone; nothing was changed, try again";
                    return Err(Error::definite(Reason::Unavailable, message));
                }
            }
        }
        Ok(outcome)
    }
}
