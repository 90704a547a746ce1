//! The steps of a merge that follow the move into the neighbour's shard.

use bytes::Bytes;
use drover_catalog::job::JobEvent;
use drover_types::Interval;

use crate::catalog::{GROUPS, beside, key};
use crate::scenario::Scenario;
use crate::world::{Action, World};

/// A neighbour of the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Side {
    /// The keys below the range.
    Left,
    /// The first group's keys above the range.
    Right,
}

impl Side {
    /// A key of each of the two routes, in order.
    fn keys(self) -> [Bytes; 2] {
        match self {
            Side::Left => [beside(), key()],
            Side::Right => [key(), Bytes::from_static(b"e")],
        }
    }
}

/// A step of a merge. A join needs no message: it may apply in any state, which covers delays and duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeStep {
    /// The first group joins the range with its neighbour.
    Join(Side),
    /// The catalog merges the routes, if it still has the version at which they were joined.
    MergeRoutes,
    /// The live job restarts its copy in a new shard.
    StartOver,
}

impl World {
    /// Lists the enabled merge steps.
    pub(crate) fn merge_steps(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let has_epochs_left = self.catalog.live().any(|job| job.epoch.0 < scenario.epochs);
        let steps = [
            Some(MergeStep::Join(Side::Left)),
            scenario.joins_right.then_some(MergeStep::Join(Side::Right)),
            self.joined.map(|_| MergeStep::MergeRoutes),
            has_epochs_left.then_some(MergeStep::StartOver),
        ];
        actions.extend(steps.into_iter().flatten().map(Action::Merge));
    }

    /// Applies a merge step. Returns `None` if it is refused.
    pub(crate) fn merge_step(&mut self, step: MergeStep) -> Option<()> {
        let accepted = match step {
            MergeStep::Join(side) => {
                let [left, right] = side.keys().map(Interval::point);
                self.joined = Some((self.catalog.version(), side));
                self.groups[0].update(|group| group.join(&left.hull(&right)))
            }
            MergeStep::MergeRoutes => {
                let (version, side) = self.joined.take()?;
                self.catalog.update(|catalog| catalog.merge_routes(version, side.keys()))
            }
            MergeStep::StartOver => {
                let (id, epoch) = self.catalog.live().next().map(|job| (job.id, job.epoch))?;
                self.catalog.update(|catalog| catalog.job_event(id, Some(epoch), JobEvent::StartOver))
            }
        };
        accepted.then_some(())
    }

    /// Starts the next job: a merge if the scenario has merges and the range is away, and otherwise a move.
    pub(crate) fn start_job(&mut self, scenario: &Scenario) -> bool {
        let merges = scenario.merges && self.catalog.route().group != GROUPS[0];
        self.catalog.update(|catalog| if merges { catalog.start_merge() } else { catalog.start_job() })
    }
}
