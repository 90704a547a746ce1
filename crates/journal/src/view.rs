//! What this process sees: the state of the last tick, plus its own writes since.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use crate::format::{Progress, Segment};
use crate::state::{Content, State};

/// An immutable view of all collections. It holds every batch whole or not at all, and is cheap to take and to clone.
///
/// While a snapshot is held, the next write to a collection copies that collection.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub(crate) state: Arc<State>,
    pub(crate) synced_at: Option<Instant>,
    pub(crate) exists: bool,
}

impl Snapshot {
    /// When the last successful tick began. The snapshot holds every write that anyone had acknowledged by then.
    ///
    /// It is `None` only between [`Journal::start`](crate::Journal::start) and the first tick, when every collection
    /// reads as empty.
    pub fn synced_at(&self) -> Option<Instant> {
        self.synced_at
    }

    /// Whether a tick found a rollup or a legacy object. A reader can use this to detect a mistyped location.
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// The content of a collection, which is empty if it is absent or has another type.
    pub(crate) fn content<C: Content + Default>(&self, name: &str) -> Cow<'_, C> {
        self.state.get(name).unwrap_or_default()
    }
}

#[derive(Default)]
pub(crate) struct View {
    snapshot: Snapshot,
    /// The segments that the last tick covered.
    reach: Progress,
    /// Own acknowledged segments beyond `reach`, oldest first.
    own: Vec<Arc<Segment>>,
}

impl View {
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot.clone()
    }

    pub fn own(&self) -> &[Arc<Segment>] {
        &self.own
    }

    /// The segments in the snapshot, all of which a later tick must find.
    pub fn progress(&self) -> Progress {
        let mut progress = self.reach.clone();
        self.own.iter().for_each(|segment| progress.include(segment.name));
        progress
    }

    pub fn acknowledge(&mut self, segment: Segment) {
        // A tick can list a segment before its PUT returns.
        if !self.reach.covers(segment.name) {
            Arc::make_mut(&mut self.snapshot.state).apply(&segment.ops);
            self.own.push(Arc::new(segment));
        }
    }

    /// Installs the result of a tick, and adds the own segments that it lacks.
    pub fn swap(&mut self, mut snapshot: Snapshot, reach: Progress) {
        self.own.retain(|segment| !reach.covers(segment.name));
        for segment in &self.own {
            Arc::make_mut(&mut snapshot.state).apply(&segment.ops);
        }
        self.snapshot = snapshot;
        self.reach = reach;
    }
}
