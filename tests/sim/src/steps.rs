//! Detects the steps of a move from changes in replica state.

use std::fmt;

use drover_fsm::GroupState;
use drover_fsm::moving::Fence;
use drover_types::GroupId;

/// A step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The source rejects new writes.
    WritesFenced,
    /// The range no longer changes on the source.
    Sealed,
    /// The source rejects reads.
    ReadsFenced,
    /// The target serves the range.
    Activated,
    /// The source has released the range.
    Released,
}

impl Step {
    /// All steps, in order.
    pub const ALL: [Step; 5] = [Step::WritesFenced, Step::Sealed, Step::ReadsFenced, Step::Activated, Step::Released];
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Step::WritesFenced => "writes are fenced",
            Step::Sealed => "the range is sealed",
            Step::ReadsFenced => "reads are fenced",
            Step::Activated => "the target is activated",
            Step::Released => "the source has released the range",
        })
    }
}

/// A step that a replica has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedStep {
    /// The step.
    pub step: Step,
    /// The move's source group.
    pub source: GroupId,
    /// The move's target group.
    pub target: GroupId,
}

/// Returns the steps that a replica of `group` applied between two observed states.
pub fn taken(group: GroupId, before: &GroupState, after: &GroupState) -> Vec<AppliedStep> {
    let mut taken = Vec::new();
    for job in &after.moves.sources {
        let fence = before.moves.source(job.job).map_or(Fence::Open, |before| before.fence);
        let steps =
            [(Fence::Written, Step::WritesFenced), (Fence::Sealed, Step::Sealed), (Fence::Read, Step::ReadsFenced)];
        let reached = steps.into_iter().filter(|(at, _)| fence < *at && *at <= job.fence);
        taken.extend(reached.map(|(_, step)| AppliedStep { step, source: group, target: job.target }));
    }
    for job in &before.moves.sources {
        let over = after.moves.source(job.job).is_none();
        if over && after.moves.last_release(&job.interval).is_some_and(|gone| gone.group == job.target) {
            taken.push(AppliedStep { step: Step::Released, source: group, target: job.target });
        }
    }
    for job in &before.moves.imports {
        let over = after.moves.import(job.job).is_none();
        if over && after.owned.iter().any(|owned| owned.shard == job.shard) {
            taken.push(AppliedStep { step: Step::Activated, source: job.source, target: group });
        }
    }
    taken
}
