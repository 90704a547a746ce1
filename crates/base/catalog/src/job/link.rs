//! Decides whether a move can link the source's files into the target, instead of copying rows.

use drover_types::GroupId;

use super::SplitJob;
use crate::{Catalog, GroupDescriptor, features};

impl Catalog {
    /// Returns the replicas of `target`, if each of them can link a range of `source`. Ignores the groups' jobs.
    ///
    /// # Errors
    /// Why the range must be copied.
    pub fn replicas_to_link(&self, source: GroupId, target: GroupId) -> Result<&GroupDescriptor, &'static str> {
        if !self.at_least(features::LINKED_MOVES) {
            return Err("the cluster version is below 0.9");
        }
        if target == GroupId::DEFAULT || self.routes().is_none_or(|routes| routes.of_group(target).next().is_some()) {
            return Err("the target is not empty");
        }
        let (source, target) = self.group(source).zip(self.group(target)).ok_or("a group was removed")?;
        let nodes = target.active();
        if nodes.len() < target.replicas.len() {
            return Err("the target's replicas are changing");
        }
        if !nodes.is_subset(&source.active()) {
            return Err("the target has a replica on a node without one of the source");
        }
        Ok(target)
    }
}

impl SplitJob {
    /// Like [`Catalog::replicas_to_link`], for this job.
    ///
    /// # Errors
    /// Why the range must be copied.
    pub fn replicas_to_link<'a>(&self, catalog: &'a Catalog) -> Result<&'a GroupDescriptor, &'static str> {
        // A link may be what went wrong. A replica also tells unused files by the job's first import.
        if self.starts > 1 {
            return Err("the job has started again");
        }
        let mut others = catalog.jobs().filter(|other| other.id != self.id && !other.phase.has_ended());
        if others.any(|other| other.groups().contains(&self.target)) {
            return Err("the target has another job");
        }
        catalog.replicas_to_link(self.source, self.target)
    }
}
