//! What a coordinator does with each version of the map.

use super::range::{Lock, visible};
use super::world::{FALLBACK, PRIMARY, State, World, require, spend};
use super::{AdoptionModel, Safeguard};

impl World {
    /// The side that accepts a write routed by `map`.
    fn writable(&self, map: usize) -> Option<usize> {
        let side = match self.maps[map] {
            State::Switching => FALLBACK,
            State::Paused => return None,
            State::Copying | State::Complete => PRIMARY,
        };
        self.sides[side].admits_write(map).then_some(side)
    }

    pub(super) fn write(&mut self, map: usize, deletes: bool) -> Option<()> {
        let side = self.writable(map)?;
        self.now += 1;
        self.tombstones |= u8::from(deletes) << self.now;
        self.sides[side].put(self.now);
        Some(())
    }

    pub(super) fn prepare(&mut self, map: usize) -> Option<()> {
        self.sides[self.writable(map)?].lock = Some(Lock(None));
        spend(&mut self.left.writes)
    }

    pub(super) fn backfill_for_compare(&mut self, model: &AdoptionModel, map: usize) -> Option<()> {
        require(self.maps[map] == State::Copying)?;
        match self.live(self.sides[FALLBACK].read(map, self.now)?) {
            Some(ts) => self.backfill(model, map, ts),
            None => Some(()),
        }
    }

    pub(super) fn retry(&mut self, model: &AdoptionModel, map: usize, mut settles: bool) -> Option<()> {
        require(self.left.retries)?;
        let mut side = self.writable(map)?;
        if side == PRIMARY && self.retries_commit && model.has(Safeguard::OldCommitsPinned) {
            side = FALLBACK;
            settles = true;
        } else if side == PRIMARY && !self.retries_commit && model.has(Safeguard::RetriesLookBack) {
            require(self.sides[FALLBACK].admits(map) && !self.sides[FALLBACK].has_record)?;
        }
        require(self.sides[side].admits(map) && !self.sides[side].has_record)?;
        self.sides[side].has_record = true;
        self.reported_unapplied |= settles;
        self.applied += u8::from(!settles);
        if settles { Some(()) } else { self.write(map, false) }
    }

    fn live(&self, version: Option<u8>) -> Option<u8> {
        version.filter(|ts| *ts > 0 && self.tombstones & (1 << ts) == 0)
    }

    fn read(&self, model: &AdoptionModel, map: usize, at: u8) -> Option<Option<u8>> {
        let [fallback, primary] = self.sides.map(|range| range.read(map, at));
        match self.maps[map] {
            State::Switching => fallback,
            State::Paused => fallback.filter(|_| !model.has(Safeguard::ReadsPause)),
            State::Copying => primary?.map(Some).or(fallback),
            State::Complete => primary,
        }
    }

    /// The version that a compare-and-set finds while the keyspace is copying.
    fn compared(&self, model: &AdoptionModel, map: usize) -> Option<Option<u8>> {
        require(self.writable(map)? == PRIMARY)?;
        let mut next = self.clone();
        next.backfill_for_compare(model, map)?;
        Some(visible(next.sides[PRIMARY].rows, self.now))
    }

    pub(super) fn reads_are_right(&self, model: &AdoptionModel) -> bool {
        let is_right = |found: Option<_>, at| found.is_none_or(|found| self.live(found) == self.live(Some(at)));
        (0..self.maps.len()).all(|map| {
            // A dual read may have missed the primary right after the switch, and reach the fallback only now.
            let second_half =
                self.sides[FALLBACK].read(map, self.switch_ts).filter(|_| self.maps[map] == State::Copying);
            is_right(second_half, self.switch_ts)
                && is_right(self.compared(model, map), self.now)
                && (0..=self.now).all(|at| is_right(self.read(model, map, at), at))
        })
    }
}
