//! The keyspaces of a route map.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use drover_types::{CatalogVersion, Interval, KeyspaceId, Marker, Timestamp};

use super::command::{check_name, check_prefix};
use super::{FreedPrefix, Quota, Served};
use crate::lineage::Break;
use crate::standby::Fence;

/// Where the keys of a keyspace are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeyspaceState {
    /// From the prefix. No adoption was requested.
    Alias,
    /// From the prefix. An adoption waits for its pause.
    Switching,
    /// Nowhere: requests wait for a newer map.
    Paused,
    /// From the primary, then from the prefix.
    Copying,
    /// From the primary.
    Complete,
    /// Nowhere: the driver is removing the rows.
    Dropping,
}

impl KeyspaceState {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alias => "alias",
            Self::Switching | Self::Paused => "switching",
            Self::Copying => "copying",
            Self::Complete => "complete",
            Self::Dropping => "dropping",
        }
    }

    /// Whether an adoption has started and is not complete.
    pub fn is_adopting(self) -> bool {
        matches!(self, Self::Switching | Self::Paused | Self::Copying)
    }
}

/// What a coordinator knows of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyspace {
    /// The id, from 1.
    pub id: u32,
    /// The unique name.
    pub name: String,
    /// The prefix of its keys in `default`.
    pub prefix: Option<Bytes>,
    /// Where its keys are served.
    pub state: KeyspaceState,
    /// Whether requests for the prefix are refused instead of forwarded.
    pub refuse: bool,
    /// Every node has followed `refuse` and [`Served::attached`] since this timestamp. After a change, it is the maximum
    /// until the groups refuse older maps.
    pub legacy_since: Timestamp,
    /// The map version of its last change.
    pub version: CatalogVersion,
    /// The oldest snapshot that the adoption copies.
    pub history_start: Timestamp,
    /// Versions in the fallback are below this timestamp, and writes to the primary are above it.
    pub switch_ts: Option<Timestamp>,
    /// No write with a higher `not_after` was ever recorded in the fallback.
    pub records_until: Timestamp,
    /// The protocol that serves it, if any.
    pub served: Option<Served>,
    /// The limit on its live data. Changing it leaves `version` as it is, because no key moves.
    pub quota: Option<Quota>,
}

impl Keyspace {
    /// Creates a keyspace that has not switched.
    pub fn new(id: u32, name: String, prefix: Option<Bytes>, state: KeyspaceState) -> Self {
        Self {
            id,
            name,
            prefix,
            state,
            refuse: false,
            legacy_since: Timestamp::ZERO,
            version: CatalogVersion(0),
            history_start: Timestamp::ZERO,
            switch_ts: None,
            records_until: Timestamp::ZERO,
            served: None,
            quota: None,
        }
    }

    /// The route keys under the prefix.
    pub fn fallback(&self) -> Option<Interval> {
        self.prefix.as_deref().map(Interval::under)
    }

    /// Whether a node may still follow the previous value of `refuse` or [`Served::attached`].
    pub fn is_legacy_pending(&self) -> bool {
        self.legacy_since == Timestamp::MAX
    }

    pub(crate) fn without_quota(&self) -> Self {
        Self { quota: None, ..self.clone() }
    }

    fn validate(&self) -> Result<(), String> {
        check_name(&self.name)?;
        self.prefix.as_deref().map_or(Ok(()), check_prefix)?;
        let has_prefix = self.prefix.is_some();
        let has_switched = self.switch_ts.is_some();
        self.served.as_ref().map_or(Ok(()), Served::validate)?;
        if has_prefix && self.served.is_some() {
            return Err(format!("keyspace {} is served and has a prefix", self.id));
        }
        let is_consistent = match self.state {
            KeyspaceState::Alias | KeyspaceState::Switching | KeyspaceState::Paused => has_prefix && !has_switched,
            KeyspaceState::Copying => has_prefix && has_switched,
            KeyspaceState::Complete | KeyspaceState::Dropping => has_prefix == has_switched,
        };
        match is_consistent {
            true => Ok(()),
            false => Err(format!("the state of keyspace {} contradicts its prefix or its switch", self.id)),
        }
    }
}

/// The marker and the named keyspaces, at one version of the route map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keyspaces {
    version: CatalogVersion,
    marker: Option<Bytes>,
    is_reserved: bool,
    by_id: BTreeMap<u32, Keyspace>,
    by_prefix: BTreeMap<Bytes, u32>,
    freed: Vec<FreedPrefix>,
    breaks: Vec<Break>,
    standby: Option<Fence>,
}

impl Keyspaces {
    /// Collects keyspaces in any order.
    pub fn new(
        version: CatalogVersion,
        marker: Option<Bytes>,
        is_reserved: bool,
        all: impl IntoIterator<Item = Keyspace>,
    ) -> Self {
        let by_id: BTreeMap<_, _> = all.into_iter().map(|keyspace| (keyspace.id, keyspace)).collect();
        let by_prefix = by_id.values().filter_map(|keyspace| Some((keyspace.prefix.clone()?, keyspace.id))).collect();
        Self { version, marker, is_reserved, by_id, by_prefix, freed: Vec::new(), breaks: Vec::new(), standby: None }
    }

    /// Returns these keyspaces on a standby with this fence.
    #[must_use]
    pub fn with_standby(self, standby: Option<Fence>) -> Self {
        Self { standby, ..self }
    }

    /// Who alone may write, if the cluster is a standby or its writes are stopped.
    pub fn standby(&self) -> Option<Fence> {
        self.standby
    }

    /// Returns these keyspaces with the given freed prefixes.
    #[must_use]
    pub fn with_freed(self, mut freed: Vec<FreedPrefix>) -> Self {
        freed.sort();
        Self { freed, ..self }
    }

    /// The freed prefixes, oldest first.
    pub fn freed(&self) -> &[FreedPrefix] {
        &self.freed
    }

    /// Returns these keyspaces with the given breaks, which must be oldest first.
    #[must_use]
    pub fn with_breaks(self, breaks: Vec<Break>) -> Self {
        Self { breaks, ..self }
    }

    /// Where restores and promotions have brought rows from another lineage, oldest first.
    pub fn breaks(&self) -> &[Break] {
        &self.breaks
    }

    /// The map version of the last change, or zero if there never was a keyspace.
    pub fn version(&self) -> CatalogVersion {
        self.version
    }

    /// Whether nothing but quotas differs, so that both translate every key alike, and admit the same writers.
    pub fn translates_like(&self, other: &Self) -> bool {
        self.version == other.version
            || (&self.marker, self.is_reserved, &self.freed) == (&other.marker, other.is_reserved, &other.freed)
                && self.standby == other.standby
                && self.iter().map(Keyspace::without_quota).eq(other.iter().map(Keyspace::without_quota))
    }

    /// The bytes of the [`Marker`], once it is drawn.
    pub fn marker(&self) -> Option<&Bytes> {
        self.marker.as_ref()
    }

    /// Whether keys may be stored under the marker.
    pub fn is_reserved(&self) -> bool {
        self.is_reserved
    }

    /// Looks up a keyspace by id.
    pub fn get(&self, id: u32) -> Option<&Keyspace> {
        self.by_id.get(&id)
    }

    /// Looks up a keyspace by name, in linear time.
    pub fn named(&self, name: &str) -> Option<&Keyspace> {
        self.iter().find(|keyspace| keyspace.name == name)
    }

    /// All keyspaces, in id order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Keyspace> {
        self.by_id.values()
    }

    /// The keyspaces that have a prefix, in prefix order.
    pub fn prefixed(&self) -> impl DoubleEndedIterator<Item = &Keyspace> {
        self.by_prefix.values().map(|id| &self.by_id[id])
    }

    /// The keyspace whose fallback contains `key`.
    pub fn of_legacy_key(&self, key: &[u8]) -> Option<&Keyspace> {
        let (prefix, id) = self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(key))).next_back()?;
        key.starts_with(prefix).then(|| &self.by_id[id])
    }

    /// The route keys of a keyspace's primary. The start is their common prefix.
    pub fn primary(&self, id: u32) -> Option<Interval> {
        Some(Interval::prefix(Marker::from_bytes(self.marker()?)?.prefix_of(KeyspaceId(id))))
    }

    /// The number of which a commit timestamp of the route key `key` must be a multiple. It is 1 without revisions, and
    /// `None` if the key may belong to a keyspace that this map lacks. No later map gives another number.
    pub fn step_of(&self, key: &Bytes) -> Option<u64> {
        if key.first() != Some(&u8::MAX) {
            return Some(1);
        }
        let marker = Marker::from_bytes(self.marker().filter(|_| self.is_reserved)?)?;
        let served = match marker.decode(key)? {
            (KeyspaceId::DEFAULT | KeyspaceId::FEEDS, _) => None,
            (KeyspaceId(id), _) => self.get(id)?.served.as_ref(),
        };
        Some(served.and_then(|served| served.revisions).map_or(1, |revisions| revisions.step))
    }

    /// Like [`Keyspaces::step_of`], for all keys of `interval`. Also `None` if they may lie in different keyspaces.
    pub fn step_within(&self, interval: &Interval) -> Option<u64> {
        let marked = self.marker().filter(|_| self.is_reserved).cloned().unwrap_or(Bytes::from_static(&[u8::MAX]));
        if !interval.overlaps(&Interval::prefix(marked.clone())) {
            return Some(1);
        }
        let (KeyspaceId(id), _) = Marker::from_bytes(&marked)?.decode(interval.start())?;
        self.step_of(interval.start()).filter(|_| self.primary(id).is_some_and(|primary| primary.covers(interval)))
    }

    /// Checks the invariants of the type.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn validate(&self) -> Result<(), String> {
        self.iter().try_for_each(Keyspace::validate)?;
        if self.marker().map_or(self.is_reserved, |marker| Marker::from_bytes(marker).is_none()) {
            return Err("the marker is invalid".to_owned());
        }
        if self.iter().map(|keyspace| &keyspace.name).collect::<BTreeSet<_>>().len() != self.by_id.len() {
            return Err("a name is used twice".to_owned());
        }
        let mut prefixes: Vec<_> = self.iter().filter_map(|keyspace| keyspace.prefix.as_ref()).collect();
        prefixes.sort();
        match prefixes.windows(2).any(|pair| pair[1].starts_with(pair[0])) {
            true => Err("two prefixes overlap".to_owned()),
            false => Ok(()),
        }
    }
}
