//! Bounds the cleanup that continues after commits have responded. Does no I/O.
//!
//! Cleanup holds no request permit, so without a limit clients could start it faster than it finishes. The backlog is
//! counted per set of written groups: an unavailable group must not stop commits that do not need it.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_types::{Error, GroupId, Reason};
use parking_lot::Mutex;

/// The node's whole backlog may be this many times that of one set of groups.
const SETS: usize = 4;

/// The memory held by a node's background cleanup.
pub(crate) struct Backlog {
    limit_bytes: usize,
    bytes: Mutex<BTreeMap<Vec<GroupId>, usize>>,
}

/// One task's share of the backlog, returned on drop.
pub(crate) struct Charge {
    backlog: Arc<Backlog>,
    groups: Vec<GroupId>,
    bytes: usize,
}

impl Backlog {
    pub(crate) fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self { limit_bytes, bytes: Mutex::default() })
    }

    /// Refuses a new commit that writes to `groups` while their cleanup is behind.
    pub(crate) fn admit(&self, groups: &[GroupId]) -> Result<(), Error> {
        if self.bytes.lock().get(groups).is_none_or(|bytes| *bytes < self.limit_bytes) {
            return Ok(());
        }
        let message = "this node is still finishing too many earlier transactions; nothing happened, try again later";
        Err(Error::definite(Reason::Overloaded, message).retry_after_ms(50))
    }

    /// Adds a task that holds `bytes` (not zero), unless the node's backlog is full.
    pub(crate) fn charge(self: &Arc<Self>, groups: Vec<GroupId>, bytes: usize) -> Option<Charge> {
        let mut all = self.bytes.lock();
        if all.values().sum::<usize>() >= self.limit_bytes.saturating_mul(SETS) {
            return None;
        }
        *all.entry(groups.clone()).or_default() += bytes;
        Some(Charge { backlog: Arc::clone(self), groups, bytes })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut all = self.backlog.bytes.lock();
        let bytes = all.get_mut(&self.groups).expect("a charge keeps its entry above zero");
        *bytes -= self.bytes;
        if *bytes == 0 {
            all.remove(&self.groups);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_is_bounded_and_sheds_only_commits_of_the_same_groups() {
        let backlog = Backlog::new(10);
        let slow = vec![GroupId(2), GroupId(3)];
        let charges: Vec<_> = (0..100).filter_map(|_| backlog.charge(slow.clone(), 10)).collect();
        assert_eq!(charges.len(), SETS);
        assert_eq!(backlog.admit(&slow).unwrap_err().reason, Reason::Overloaded);
        assert_eq!(backlog.admit(&[GroupId(2)]), Ok(()));
        drop(charges);
        assert!(backlog.bytes.lock().is_empty());
    }
}
