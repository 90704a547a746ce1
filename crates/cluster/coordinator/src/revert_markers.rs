//! Decides which revert markers a page of changes lists (`docs/internals/design/0029-revert.md`).

use drover_types::revert_marker::{Form, RevertMarker};
use drover_types::{Change, ChangesPage, ChangesQuery};

/// Removes the hidden markers, unless the query is a revert's.
pub(crate) fn filter(query: &ChangesQuery, mut page: ChangesPage) -> ChangesPage {
    if !query.with_revert_markers {
        page.changes.retain(|change| !is_hidden_marker(change));
    }
    page
}

fn is_hidden_marker(change: &Change) -> bool {
    change.value.is_none() && RevertMarker::parse(&change.key).is_some_and(|marker| marker.form == Form::Hidden)
}
