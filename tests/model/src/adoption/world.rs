//! The state of the cluster, and the actions of its environment.

use super::driver::Driver;
use super::range::{Lock, Move, Range, Rows, visible};
use super::{AdoptionModel, Budget, Safeguard};

pub(super) const FALLBACK: usize = 0;
pub(super) const PRIMARY: usize = 1;
const MAX_STEPS: usize = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum State {
    Switching,
    Paused,
    Copying,
    Complete,
}

/// One transition. `map` is the version that routes a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Write { map: usize, deletes: bool },
    Prepare { map: usize },
    BackfillForCompare { map: usize },
    Retry { map: usize, settles: bool },
    AdvanceLock { side: usize },
    AdvanceMove { side: usize },
    AbandonMove { side: usize },
    Collect,
    Drive,
    Overrun,
    Crash,
    Depose,
    DriveDeposed,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    pub(super) left: Budget,
    /// The keyspace's state in each version of the map.
    pub(super) maps: Vec<State>,
    /// The version of the keyspace's last change.
    pub(super) changed_in: usize,
    pub(super) holds_gc: bool,
    pub(super) switch_ts: u8,
    /// The copy's cursor.
    pub(super) copied: Rows,
    pub(super) sides: [Range; 2],
    pub(super) driver: Option<Driver>,
    pub(super) deposed: Option<Driver>,
    /// Each timestamp from 1 to this one has an acknowledged write.
    pub(super) now: u8,
    pub(super) tombstones: Rows,
    /// Whether the retried operation is a transaction that began before the switch.
    pub(super) retries_commit: bool,
    pub(super) applied: u8,
    pub(super) reported_unapplied: bool,
}

/// Aborts a transition unless it is enabled.
pub(super) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

pub(super) fn spend(budget: &mut u8) -> Option<()> {
    budget.checked_sub(1).map(|left| *budget = left)
}

impl World {
    pub(super) fn initial(left: Budget) -> Vec<Self> {
        let world = Self { left, maps: vec![State::Switching], holds_gc: true, ..Self::default() };
        let committing = left.retries.then(|| Self { retries_commit: true, ..world.clone() });
        committing.into_iter().chain([world]).collect()
    }

    pub(super) fn actions(&self, actions: &mut Vec<Action>) {
        for map in 0..self.maps.len() {
            actions.extend([false, true].map(|deletes| Action::Write { map, deletes }));
            actions.extend([false, true].map(|settles| Action::Retry { map, settles }));
            actions.extend([Action::Prepare { map }, Action::BackfillForCompare { map }]);
        }
        for side in [FALLBACK, PRIMARY] {
            actions.extend([Action::AdvanceLock { side }, Action::AdvanceMove { side }, Action::AbandonMove { side }]);
        }
        actions.extend([Action::Collect, Action::Drive, Action::Overrun]);
        actions.extend([Action::Crash, Action::Depose, Action::DriveDeposed]);
    }

    pub(super) fn after(&self, model: &AdoptionModel, action: Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Write { map, deletes } => spend(&mut next.left.writes).and_then(|()| next.write(map, deletes))?,
            Action::Prepare { map } => next.prepare(map)?,
            Action::BackfillForCompare { map } => next.backfill_for_compare(model, map)?,
            Action::Retry { map, settles } => next.retry(model, map, settles)?,
            Action::AdvanceLock { side } => next.advance_lock(side)?,
            Action::AdvanceMove { side } => next.advance_move(side)?,
            Action::AbandonMove { side } => {
                require(self.sides[side].is_served() && next.sides[side].moving.take().is_some())?
            }
            Action::Collect => next.collect(model)?,
            Action::Drive => next.driver = next.drive(model, self.driver.or_else(|| self.observe())?),
            Action::Overrun => {
                require(self.state() == State::Paused)?;
                spend(&mut next.left.overruns)?;
                next.enter(State::Switching);
            }
            Action::Crash => next.driver = None,
            Action::Depose => {
                spend(&mut next.left.deposals)?;
                next.deposed = Some(next.driver.take()?);
            }
            Action::DriveDeposed => next.deposed = next.drive(model, self.deposed?),
        }
        Some(next)
    }

    pub(super) fn state(&self) -> State {
        self.maps[self.changed_in]
    }

    pub(super) fn enter(&mut self, state: State) {
        if state == State::Copying {
            self.switch_ts = self.now;
        }
        self.changed_in = self.maps.len();
        self.maps.push(state);
    }

    fn advance_lock(&mut self, side: usize) -> Option<()> {
        let range = &mut self.sides[side];
        match range.lock.take()? {
            Lock(None) => {
                self.now += 1;
                range.lock = Some(Lock(Some(self.now)));
            }
            Lock(Some(commit_ts)) => range.put(commit_ts),
        }
        Some(())
    }

    fn advance_move(&mut self, side: usize) -> Option<()> {
        let state = self.state();
        let range = &mut self.sides[side];
        range.moving = match range.moving {
            None => spend(&mut self.left.moves).map(|()| Some(Move::Tracking(range.rows)))?,
            Some(Move::Tracking(copy)) => range.lock.is_none().then_some(Some(Move::Sealed(copy)))?,
            Some(Move::Sealed(copy)) => {
                self.maps.push(state);
                Some(Move::HandedOver(copy, self.maps.len() - 1))
            }
            Some(Move::HandedOver(copy, version)) => {
                range.rows = copy;
                range.acquired_version = version;
                None
            }
        };
        Some(())
    }

    /// Collects all garbage of the primary.
    fn collect(&mut self, model: &AdoptionModel) -> Option<()> {
        let range = &mut self.sides[PRIMARY];
        require(!(self.holds_gc && model.has(Safeguard::Hold)) && range.moving.is_none() && range.lock.is_none())?;
        range.rows = (1 << visible(range.rows, self.now)?) & !self.tombstones;
        range.safe_point = self.now;
        Some(())
    }

    pub(super) fn ends(&self, model: &AdoptionModel) -> bool {
        let mut world = Self { left: Budget::default(), ..self.clone() };
        (0..MAX_STEPS).any(|_| {
            for side in [FALLBACK, PRIMARY] {
                world.advance_lock(side).or_else(|| world.advance_move(side));
            }
            world.driver = world.driver.or_else(|| world.observe()).and_then(|driver| world.drive(model, driver));
            !world.holds_gc
        })
    }
}
