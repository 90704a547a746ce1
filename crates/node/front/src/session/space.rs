//! Admits the writes of a bound session by the disks of the groups that store them.
//!
//! The clients of other protocols do not try another node when one is full, so the disk of the receiving node counts
//! only as that of any other replica. A group refuses a write if its leader lacks space, or if no majority has any:
//! those followers would soon refuse all entries, including the ones that free space.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_datadir::disk::{DiskState, DiskUse};
use drover_types::{Error, GroupId, KeyspaceId, NodeId, Reason};

use super::Session;
use crate::Front;
use crate::describe::Keys;

impl Session {
    /// A session whose writes all count as [`DiskUse::Temporary`] on a full disk, as a pop does. A session that is not
    /// bound gains nothing.
    #[must_use]
    pub fn taking(&self) -> Session {
        Session { disk_use: Some(DiskUse::Temporary), ..self.clone() }
    }

    /// Like [`Session::taking`], for [`DiskUse::Freeing`].
    #[must_use]
    pub fn freeing(&self) -> Session {
        Session { disk_use: Some(DiskUse::Freeing), ..self.clone() }
    }

    /// Like [`Session::taking`], for [`DiskUse::Finishing`].
    #[must_use]
    pub fn finishing(&self) -> Session {
        Session { disk_use: Some(DiskUse::Finishing), ..self.clone() }
    }

    /// Checks that the groups of `keys` have space for this session's puts, even after `bytes` more. Iterates only while
    /// some disk is full. New data also needs a keyspace that is within its quota.
    ///
    /// # Errors
    /// A definite `DISK_FULL`.
    pub fn check_space<'a>(
        &self,
        keyspace: KeyspaceId,
        keys: impl Iterator<Item = &'a Bytes>,
        bytes: u64,
    ) -> Result<(), Error> {
        self.check_groups(keyspace, keys, self.disk_use.unwrap_or(DiskUse::Permanent), bytes)
    }

    fn check_groups<'a>(
        &self,
        keyspace: KeyspaceId,
        keys: impl Iterator<Item = &'a Bytes>,
        disk_use: DiskUse,
        bytes: u64,
    ) -> Result<(), Error> {
        let front = self.front()?;
        front.check_own_disk_until_peers_are_known(disk_use)?;
        let mut keys = keys.peekable();
        if disk_use == DiskUse::Permanent && keys.peek().is_some() {
            self.check_quota(keyspace)?;
        }
        let groups = keys.filter_map(|key| front.coordinator().group_in(keyspace, key));
        refusing_nodes(front, groups, disk_use, bytes).first().map_or(Ok(()), |node| Err(no_space(*node, disk_use)))
    }

    /// The nodes whose full disks make some group of a named keyspace refuse new data.
    pub fn full_nodes(&self, keyspace: KeyspaceId) -> BTreeSet<NodeId> {
        let Ok(front) = self.front() else { return BTreeSet::new() };
        let routes = front.coordinator().routes().current();
        let Some(keys) = routes.keyspaces().primary(keyspace.0) else { return BTreeSet::new() };
        refusing_nodes(front, routes.intersecting(&keys).map(|route| route.group), DiskUse::Permanent, 0)
    }

    /// Checks the groups that a request writes, and returns the use for which this node's own disk must have space.
    pub(super) fn admit_to_groups(
        &self,
        keyspace: KeyspaceId,
        keys: Keys<'_>,
        own: DiskUse,
        is_renewal: bool,
    ) -> Result<DiskUse, Error> {
        if own == DiskUse::Permanent && self.caller.binding().is_none() && !is_renewal {
            self.check_native_quota(keyspace, keys)?;
        }
        if own == DiskUse::Negligible || self.caller.binding().is_none() {
            return Ok(own);
        }
        let disk_use = self.disk_use.unwrap_or(own);
        match keys {
            Keys::Write(key) | Keys::ReadWrite(key) => {
                self.check_groups(keyspace, [Bytes::copy_from_slice(key)].iter(), disk_use, 0)?;
            }
            Keys::Commit(mutations, _) => {
                self.check_groups(keyspace, mutations.iter().map(|mutation| &mutation.key), disk_use, 0)?;
            }
            // A range may continue in another group, which this node may lead.
            Keys::WriteRange(range) | Keys::ReadWriteRange(range) => {
                return self.check_groups(keyspace, [range.start()].into_iter(), disk_use, 0).map(|()| disk_use);
            }
            Keys::Read(_) | Keys::ReadRange(_) | Keys::WriteAtCursor(_) => return Ok(disk_use),
        }
        Ok(DiskUse::Negligible)
    }
}

fn refusing_nodes(
    front: &Front,
    groups: impl Iterator<Item = GroupId>,
    disk_use: DiskUse,
    bytes: u64,
) -> BTreeSet<NodeId> {
    let Some(mut disks) = front.disks_if_any_is_full() else { return BTreeSet::new() };
    for disk in disks.values_mut().filter(|_| bytes > 0) {
        *disk = DiskState::after(Some(*disk), disk.free_bytes.saturating_sub(bytes), disk.reserve_bytes);
    }
    let dispatcher = front.coordinator().dispatcher();
    let of_group =
        |group| blocking(&disks, &dispatcher.directory().members(group), dispatcher.believed_leader(group), disk_use);
    BTreeSet::from_iter(groups).into_iter().flat_map(of_group).collect()
}

/// The members that lack space, if they keep their group from writing. `disks` omits the nodes that are down.
fn blocking(
    disks: &BTreeMap<NodeId, DiskState>,
    members: &[NodeId],
    leader: Option<NodeId>,
    disk_use: DiskUse,
) -> Vec<NodeId> {
    let up = members.iter().filter(|node| disks.contains_key(node));
    let (full, others): (Vec<NodeId>, Vec<NodeId>) = up.partition(|node| disks[node].is_too_full_for(disk_use));
    let is_blocked = others.len() <= members.len() / 2 || leader.is_some_and(|leader| full.contains(&leader));
    if is_blocked { full } else { Vec::new() }
}

fn no_space(node: NodeId, disk_use: DiskUse) -> Error {
    let advice = match disk_use {
        DiskUse::Permanent => "consume or delete data, or add space",
        _ => "retry when deleted data has been collected (storage.gc_retention_ms), or add space",
    };
    Error::definite(Reason::DiskFull, format!("the disk of node {node} is full; nothing was changed; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_needs_space_on_its_leader_and_on_a_majority() {
        // The free bytes of nodes 1 to 3 with a reserve of 100, where 0 is down. Node 1 leads.
        let table: [([u64; 3], DiskUse, &[u64]); 8] = [
            ([200, 200, 90], DiskUse::Permanent, &[]),
            ([90, 200, 200], DiskUse::Permanent, &[1]),
            ([200, 90, 90], DiskUse::Permanent, &[2, 3]),
            ([200, 90, 0], DiskUse::Permanent, &[2]),
            ([200, 0, 0], DiskUse::Permanent, &[]),
            ([90, 90, 70], DiskUse::Temporary, &[]),
            ([90, 70, 70], DiskUse::Temporary, &[2, 3]),
            ([70, 70, 70], DiskUse::Finishing, &[]),
        ];
        let members = [1, 2, 3].map(NodeId);
        for (free, disk_use, expected) in table {
            let up = members.into_iter().zip(free).filter(|(_, free)| *free > 0);
            let disks = up.map(|(node, free)| (node, DiskState::after(None, free, 100))).collect();
            let found = blocking(&disks, &members, Some(NodeId(1)), disk_use);
            assert_eq!(Vec::from_iter(found.iter().map(|node| node.0)), expected, "{free:?} {disk_use:?}");
        }
    }
}
