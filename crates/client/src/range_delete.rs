use bytes::Bytes;
use drover_types::{Error, Interval, WriteKind};

use crate::drive::malformed;
use crate::{Class, Client, WriteAnswer, WriteOptions};

/// The progress of a range delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeProgress {
    /// Keys deleted so far.
    pub deleted: u64,
    /// Batches done so far.
    pub batches: u64,
    /// Opaque start position of the next batch, or `None` after the last batch.
    pub cursor: Option<Bytes>,
}

impl Client {
    /// Deletes every key in the interval, in batches. Each batch is atomic, but the whole delete is not: keys written
    /// to an already deleted part of the interval remain. `progress` runs after each batch. The deadline applies to
    /// each batch.
    ///
    /// # Errors
    /// The certainty refers to the failed batch. Earlier batches stay applied; `progress` has reported them and the
    /// message counts them. Call this again to delete the rest.
    pub async fn delete_range(
        &self,
        interval: Interval,
        mut progress: impl FnMut(&RangeProgress),
    ) -> Result<RangeProgress, Error> {
        let this = &self.pinned();
        let mut so_far = RangeProgress::default();
        loop {
            let kind = WriteKind::DeleteRange { interval: interval.clone(), resume: None };
            let options = WriteOptions { idempotency: None, cursor: so_far.cursor.take().unwrap_or_default() };
            match this.write(kind, options).await.map_err(|error| with_progress(error, &so_far))? {
                WriteAnswer::RangeDeleted { deleted, cursor, .. } => {
                    so_far.deleted += deleted;
                    so_far.batches += 1;
                    so_far.cursor = cursor;
                }
                _ => return Err(malformed(Class::NamedWrite, "an unexpected response to a range delete")),
            }
            progress(&so_far);
            if so_far.cursor.is_none() {
                return Ok(so_far);
            }
        }
    }
}

fn with_progress(error: Error, so_far: &RangeProgress) -> Error {
    let RangeProgress { deleted, batches, .. } = so_far;
    if *batches == 0 {
        return error;
    }
    error.reworded(|message| format!("{message}; {deleted} keys were deleted by {batches} earlier batches"))
}
