//! Decides which revert markers a page of changes lists (`docs/internals/design/0029-revert.md`).

use std::time::Instant;

use drover_catalog::Version;
use drover_types::revert_marker::{Form, RevertMarker};
use drover_types::{Change, ChangesPage, ChangesQuery, Error, Interval, Reason};

use crate::coordinator::Coordinator;

/// An older node would show a hidden marker even to watches.
const HIDDEN_SINCE: Version = Version::new(0, 6);

impl Coordinator {
    /// Removes the hidden markers, unless the query is a revert's. That learns which form it may write.
    pub(crate) async fn filter_revert_markers(
        &self,
        query: &ChangesQuery,
        mut page: ChangesPage,
        deadline: Instant,
    ) -> Result<ChangesPage, Error> {
        if query.with_revert_markers && *self.cluster_version.lock() >= Some(HIDDEN_SINCE) {
            page.hides_revert_markers = true;
        } else if query.with_revert_markers {
            let version = self.read_meta(deadline).await?.and_then(|meta| meta.cluster_version);
            page.hides_revert_markers = version >= Some(HIDDEN_SINCE);
        } else {
            refuse_old_revert(&query.interval, &page.changes)?;
            page.changes.retain(|change| hidden_marker(change).is_none());
        }
        Ok(page)
    }
}

fn hidden_marker(change: &Change) -> Option<RevertMarker<'_>> {
    RevertMarker::parse(&change.key).filter(|marker| marker.form == Form::Hidden && change.value.is_none())
}

/// Stops release 0.5 from continuing a job that has hidden markers: it would take the job's writes for a client's.
/// Its search for markers is recognizable, because the range ends with the last marker that it expects.
fn refuse_old_revert(range: &Interval, changes: &[Change]) -> Result<(), Error> {
    let expected = range.end().as_key().and_then(|end| RevertMarker::parse(end.strip_suffix(&[0])?));
    let Some(expected) = expected.filter(|marker| marker.form == Form::Listed) else { return Ok(()) };
    if changes.iter().filter_map(hidden_marker).any(|marker| marker.hash == expected.hash) {
        let message = "a newer release ran this revert; resume or undo it with drover 0.6 or later";
        return Err(Error::definite(Reason::FailedPrecondition, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use drover_types::Timestamp;

    use super::*;

    #[test]
    fn only_an_old_search_for_the_markers_of_the_same_job_is_refused() {
        let found = |form| [Change::new(RevertMarker::key(b"a", form, 7), Timestamp::MAX, None, None)];
        let search = |job| Interval::point("a").hull(&Interval::point(RevertMarker::key(b"b", Form::Listed, job)));
        for (range, form, is_refused) in [
            (search(7), Form::Hidden, true),
            (search(7), Form::Listed, false),
            (search(8), Form::Hidden, false),
            (Interval::prefix("a"), Form::Hidden, false),
        ] {
            assert_eq!(refuse_old_revert(&range, &found(form)).is_err(), is_refused, "{range:?} {form:?}");
        }
    }
}
