//! The registry of keyspaces, and the progress of their adoptions (`docs/internals/design/0020-adoption.md`).
//!
//! A [`Keyspace`] says where keys are. It is part of the route map, so changing it raises the map's version. Its
//! [`KeyspaceRecord`] adds what only the driver and operators need.
//!
//! ```text
//! Alias ─▶ Switching ⇄ Paused ─▶ Copying ─▶ Complete ─▶ Dropping
//!                         └──── empty prefix ───▲
//! ```
//!
//! # Invariants
//!
//! - Names are unique, and ids are never reused, not even by [another cluster](Registry::skip_ids). No prefix overlaps
//!   another one or the marker.
//! - The switch is final, and applies only in the pause that its driver observed.
//! - The garbage collection floor stays at an adoption's `history_start` until its fallback is purged.
//! - A [`Served`] keyspace has no prefix, and keeps its protocol. Its revisions never repeat, even after a drop.

mod command;
mod expected;
mod freed;
mod map;
mod quota;
mod record;
mod revisions;
mod served;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, Step, Timestamp};

pub use self::command::{KeyspaceCommand, KeyspaceEvent, MAX_ERROR_BYTES, check_name};
pub use self::expected::Expected;
pub use self::freed::FreedPrefix;
pub use self::map::{Keyspace, KeyspaceState, Keyspaces};
pub use self::quota::Quota;
pub use self::record::{CopyCursor, DriverStep, KeyspaceRecord, Tries};
pub use self::revisions::Revisions;
pub use self::served::{Served, ServedCommand};
use crate::lineage::Lineage;
use crate::standby::{Fence, Standby};
use crate::{Catalog, CatalogRow};

/// Maximum number of named keyspaces.
pub const MAX_KEYSPACES: usize = 1_024;
/// Every cluster gave out the ids below this one in the same order, until [`crate::features::RANDOM_KEYSPACE_IDS`].
pub const FIRST_RANDOM_ID: u32 = 1 << 20;
/// How many numbers a cluster's ids can start from.
const RANDOM_STARTS: u32 = 7 << 20;
/// More keyspaces than a cluster can have created unknown to the survivors of a recovery.
const MAX_LOST_IDS: u32 = 1 << 16;
pub(crate) const DEFAULT: &str = "default";
const MAX_FREED: usize = 256;

/// The state that all keyspaces share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry {
    /// The map version in which the marker or a keyspace last changed.
    pub version: CatalogVersion,
    /// The bytes of the [`drover_types::Marker`], once it is drawn.
    pub marker: Option<Bytes>,
    /// Whether the marker's owners refuse maps without it.
    pub is_reserved: bool,
    /// The highest id that was given out.
    pub last_id: u32,
    /// Whether a new keyspace adopts its prefix by default.
    pub adopt: bool,
    /// How often forwarding was turned on or off. Each time, keys enter or leave `default` without a write.
    pub legacy_changes: u64,
    /// Whether an adoption has started since the last bootstrap copy.
    pub bootstrap_pending: bool,
    /// The attempts at the bootstrap copy.
    pub bootstrap_tries: Tries,
    /// The prefixes of dropped keyspaces, oldest first.
    pub freed: Vec<FreedPrefix>,
    /// The step of the oracle's timestamps. Once set, it never changes.
    pub timestamp_step: Option<Step>,
    /// No dropped keyspace has issued a higher revision.
    pub last_revision: i64,
    /// Set if the cluster is or was a standby.
    pub standby: Option<Standby>,
    /// The cluster's lineage.
    pub lineage: Lineage,
    /// Set while an operator has stopped writes.
    pub write_stop: Option<Fence>,
}

impl Registry {
    /// Makes the next ids differ from those of other clusters, including the one that a recovery continues. A client
    /// that keeps an id across a restore, a promotion or a recovery then gets an error, and not another keyspace.
    pub fn skip_ids(&mut self, random: [u8; 16]) {
        let below = |limit: u32| (u128::from_be_bytes(random) % u128::from(limit)) as u32;
        self.last_id = match self.last_id {
            ..FIRST_RANDOM_ID => FIRST_RANDOM_ID + below(RANDOM_STARTS),
            last => last.saturating_add(MAX_LOST_IDS + below(MAX_LOST_IDS)),
        };
    }

    pub(crate) fn free(&mut self, freed: FreedPrefix) {
        self.freed.push(freed);
        self.freed.sort();
        // The catalog cannot tell when every safe point has passed an entry, so the two oldest become one for all keys.
        if self.freed.len() > MAX_FREED {
            self.freed.remove(0);
            self.freed[0] = FreedPrefix::new(self.freed[0].oldest, Bytes::new(), None, Timestamp::ZERO);
        }
    }
}

/// The catalog's keyspace rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyspaceRows {
    /// Absent until the first [`KeyspaceCommand`].
    pub(crate) registry: Option<Arc<Registry>>,
    pub(crate) records: BTreeMap<u32, Arc<KeyspaceRecord>>,
}

impl KeyspaceRows {
    pub(crate) fn registry(&self) -> Registry {
        self.registry.as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        let records = self.records.values().cloned().map(CatalogRow::Keyspace);
        self.registry.clone().map(CatalogRow::Registry).into_iter().chain(records)
    }

    /// The part that belongs in the route map.
    pub(crate) fn published(&self) -> Arc<Keyspaces> {
        let Registry { version, marker, is_reserved, freed, lineage, .. } = self.registry();
        let all = self.records.values().map(|record| record.keyspace.clone());
        Arc::new(
            Keyspaces::new(version, marker, is_reserved, all)
                .with_freed(freed)
                .with_breaks(lineage.breaks)
                .with_standby(self.fence()),
        )
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        self.registry.as_ref()?.write_stop.or(self.standby().map(|standby| standby.fence))
    }

    /// The standby, unless it was promoted.
    pub(crate) fn standby(&self) -> Option<&Standby> {
        self.registry.as_ref()?.standby.as_ref().filter(|standby| standby.is_active())
    }

    /// The timestamps at which adoptions hold garbage collection.
    pub(crate) fn held(&self) -> impl Iterator<Item = Timestamp> {
        let holders = self.records.values().filter(|record| record.holds_gc && guards::on(Guard::AdoptionHoldsFloor));
        holders.map(|record| record.keyspace.history_start)
    }

    pub(crate) fn is_bootstrap_due(&self) -> bool {
        self.registry.as_ref().is_some_and(|registry| registry.bootstrap_pending)
            && !self.records.values().any(|record| record.keyspace.state.is_adopting())
    }

    pub(crate) fn validate(&self, map_version: CatalogVersion) -> Result<(), String> {
        let registry = self.registry();
        if registry.version > map_version {
            return Err("they are newer than the route map".to_owned());
        }
        for KeyspaceRecord { keyspace, holds_gc, .. } in self.records.values().map(Arc::as_ref) {
            let why = if !(1..=registry.last_id).contains(&keyspace.id) {
                "has an id that was never allocated"
            } else if keyspace.state.is_adopting() && !holds_gc {
                "is adopting without a hold"
            } else if *holds_gc && keyspace.prefix.is_none() {
                "is adopting without a prefix"
            } else {
                continue;
            };
            return Err(format!("keyspace {} {why}", keyspace.id));
        }
        self.published().validate()
    }
}

impl Catalog {
    /// The state that all keyspaces share. `None` until the first [`KeyspaceCommand`].
    pub fn keyspace_registry(&self) -> Option<&Arc<Registry>> {
        self.contents.as_ref()?.keyspaces.registry.as_ref()
    }

    /// The named keyspaces, in id order.
    pub fn keyspaces(&self) -> impl Iterator<Item = &Arc<KeyspaceRecord>> {
        self.contents.iter().flat_map(|contents| contents.keyspaces.records.values())
    }

    /// Looks up a keyspace.
    pub fn keyspace(&self, id: u32) -> Option<&Arc<KeyspaceRecord>> {
        self.contents.as_ref()?.keyspaces.records.get(&id)
    }

    /// Whether the bootstrap copy is pending and no adoption is running.
    pub fn is_keyspace_bootstrap_due(&self) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.keyspaces.is_bootstrap_due())
    }
}
