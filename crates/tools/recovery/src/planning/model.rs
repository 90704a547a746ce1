//! Plans the ranges of a recovery from group states in memory, for the model checker.

use drover_fsm::GroupState;
use drover_fsm::moving::Activation;
use drover_types::{GroupId, JobEpoch, JobId, NodeId, ReplicaId, Timestamp};

use super::evidence::Evidence;
use crate::disk::summary::of_ranges;
use crate::inspection::{CatalogSummary, Handover, Member, Rows};
use crate::{Inspection, Range, Replica};

const NODE: NodeId = NodeId(1);

/// The survivor of a data group, whose intervals were last written at `last_commit`.
pub fn data_group(group: GroupId, state: &GroupState, last_commit: Option<Timestamp>, is_intact: bool) -> Replica {
    let Ok(replica) = of_ranges(state, |shard, interval| {
        Ok::<_, !>(Rows { interval: interval.clone(), shard, last_commit, prefixes: Vec::new() })
    });
    with_voter(Replica { group, ..replica }, is_intact)
}

/// The survivor of the default group.
pub fn catalog(handovers: &[(JobId, JobEpoch, Activation)], is_intact: bool) -> Replica {
    let handovers = handovers.iter().map(|(job, epoch, terms)| Handover {
        job: *job,
        epoch: *epoch,
        version: terms.acquired_version,
        floor: terms.floor_ts,
        history_start: terms.history_start,
        record_horizon: terms.record_horizon,
    });
    let catalog = Some(CatalogSummary { handovers: handovers.collect(), ..CatalogSummary::default() });
    with_voter(Replica { group: GroupId::DEFAULT, catalog, ..Replica::default() }, is_intact)
}

fn with_voter(replica: Replica, complete: bool) -> Replica {
    let members = vec![Member { node: NODE, replica: ReplicaId::default(), address: String::new() }];
    Replica { complete, voters: vec![[NODE].into()], members, ..replica }
}

/// The ranges that a recovery from `replicas` creates.
///
/// # Panics
/// If there is no replica.
pub fn ranges(replicas: Vec<Replica>) -> Vec<Range> {
    let inspections = [Inspection { node: NODE, replicas, ..crate::fuzzing::sample() }];
    let evidence = Evidence::collect(&inspections).expect("a replica has survived");
    super::ranges::plan(&evidence, &[], Timestamp::MAX, &mut Default::default())
}
