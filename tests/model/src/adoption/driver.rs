//! The driver. Each transition is one request, so anything can happen between two of them.

use super::range::{Rows, visible};
use super::world::{FALLBACK, PRIMARY, State, World, require};
use super::{AdoptionModel, Safeguard};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Request {
    Record(State),
    RefuseOldMaps,
    Drain { was_empty: bool },
    LookForRows { was_empty: bool },
    Export { cursor: Rows },
    Backfill { cursor: Rows, ts: u8 },
    SaveCursor { cursor: Rows, ts: u8 },
    RefuseDualReads,
    RefuseBackfills,
    Purge,
    ReleaseHold,
}

/// A driver within a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Driver {
    /// The version of the map that it observed.
    map: usize,
    next: Request,
}

impl World {
    pub(super) fn observe(&self) -> Option<Driver> {
        let next = match self.state() {
            State::Switching => Request::Record(State::Paused),
            State::Paused => Request::RefuseOldMaps,
            State::Copying => Request::Export { cursor: self.copied },
            State::Complete => Request::RefuseDualReads,
        };
        self.holds_gc.then_some(Driver { map: self.maps.len() - 1, next })
    }

    /// Delivers one request. Returns `None` if it was refused or ended the step.
    pub(super) fn drive(&mut self, model: &AdoptionModel, Driver { map, next }: Driver) -> Option<Driver> {
        let fallback = self.sides[FALLBACK];
        let next = match next {
            Request::Record(state) => {
                let is_current = map >= self.changed_in || !model.has(Safeguard::EventsAreCurrent);
                require(is_current && self.state() == self.maps[map])?;
                self.enter(state);
                return None;
            }
            Request::RefuseOldMaps => {
                self.require_version(model, FALLBACK, map, Safeguard::PauseRefusesOldMaps)?;
                Request::Drain { was_empty: fallback.rows == 0 && !model.has(Safeguard::EmptyAfterDrain) }
            }
            Request::Drain { was_empty } => {
                require(fallback.admits(map) && (fallback.lock.is_none() || !model.has(Safeguard::LocksDrain)))?;
                Request::LookForRows { was_empty }
            }
            Request::LookForRows { was_empty } => {
                require(fallback.admits(map))?;
                Request::Record(if was_empty || fallback.rows == 0 { State::Complete } else { State::Copying })
            }
            Request::Export { cursor } => {
                require(fallback.admits(map))?;
                let rest = fallback.rows & !cursor;
                let row = match model.has(Safeguard::NewestFirst) {
                    true => visible(rest, self.now),
                    false => (0..=self.now).find_map(|at| visible(rest, at)),
                };
                row.map_or(Request::Record(State::Complete), |ts| Request::Backfill { cursor, ts })
            }
            Request::Backfill { cursor, ts } => {
                self.backfill(model, map, ts)?;
                Request::SaveCursor { cursor, ts }
            }
            Request::SaveCursor { cursor, ts } => {
                require(self.copied == cursor)?;
                self.copied |= 1 << ts;
                return None;
            }
            Request::RefuseDualReads => {
                self.require_version(model, FALLBACK, map, Safeguard::LateDualReadRefused)?;
                Request::RefuseBackfills
            }
            Request::RefuseBackfills => {
                self.require_version(model, PRIMARY, map, Safeguard::LateBackfillRefused)?;
                Request::Purge
            }
            Request::Purge => {
                require(fallback.admits(map) && fallback.moving.is_none())?;
                self.sides[FALLBACK].rows = 0;
                self.sides[FALLBACK].has_record &= model.has(Safeguard::RecordsOutlivePurge);
                Request::ReleaseHold
            }
            Request::ReleaseHold => {
                self.holds_gc = false;
                return None;
            }
        };
        Some(Driver { map, next })
    }

    fn require_version(&mut self, model: &AdoptionModel, side: usize, map: usize, purpose: Safeguard) -> Option<()> {
        let range = &mut self.sides[side];
        require(range.is_served() || !model.has(Safeguard::VersionNeedsOwner))?;
        if model.has(purpose) {
            range.acquired_version = range.acquired_version.max(map);
        }
        Some(())
    }

    pub(super) fn backfill(&mut self, model: &AdoptionModel, map: usize, ts: u8) -> Option<()> {
        let range = &mut self.sides[PRIMARY];
        require(range.admits(map) && !(range.is_sealed() && model.has(Safeguard::BackfillFenced)))?;
        match model.has(Safeguard::BackfillTracked) {
            true => range.put(ts),
            false => range.rows |= 1 << ts,
        }
        Some(())
    }
}
