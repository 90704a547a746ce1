//! Holds, which keep old versions from garbage collection.
//!
//! The *floor* separates what groups may collect from what can be held. No group raises a safe point above it, and it
//! never falls. A hold of all keyspaces stops it. One that names keyspaces lets it pass, and the groups keep the history
//! of those below their safe points (`docs/internals/design/0032-kept-history.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_types::{PhysicalMs, Timestamp};

use crate::access::check_name;
use crate::feed::{Feed, FeedCommand, FeedName};
use crate::{Catalog, CatalogRefusal, CatalogRow, LastBackup, keyspace};

/// Maximum number of unexpired holds.
pub const MAX_HOLDS: usize = 1_024;
/// Enough for all databases of two Redis ports.
const MAX_KEYSPACES: usize = 32;
const MAX_NAME_BYTES: usize = 128;
const LEASES_MS: std::ops::RangeInclusive<u64> = 1_000..=366 * 24 * 3_600_000;

/// Keeps all snapshots from a timestamp on readable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    /// The unique name.
    pub name: String,
    /// The oldest snapshot that it keeps.
    pub at: Timestamp,
    /// The catalog time at which its lease ends.
    pub expires_at: PhysicalMs,
    /// The actor who set it.
    pub actor: String,
    /// The names of the keyspaces that it covers. Empty if it covers all.
    pub keyspaces: Vec<String>,
}

impl Hold {
    /// Creates a hold of all keyspaces.
    pub fn new(name: String, at: Timestamp, expires_at: PhysicalMs, actor: String) -> Self {
        Self { name, at, expires_at, actor, keyspaces: Vec::new() }
    }

    /// The oldest snapshot of `keyspace` that `floor` and the live `holds` keep.
    pub fn oldest<'a>(floor: Timestamp, holds: impl IntoIterator<Item = &'a Arc<Self>>, keyspace: &str) -> Timestamp {
        let own = holds.into_iter().filter(|hold| hold.keyspaces.iter().any(|name| name == keyspace));
        own.map(|hold| hold.at).fold(floor, Timestamp::min)
    }

    /// Checks the [condition of a command](crate::CatalogCommand::hold).
    ///
    /// # Errors
    /// Unless one of `holds` has the timestamp `at`, and is live at `now`.
    pub fn require<'a>(
        holds: impl IntoIterator<Item = &'a Arc<Self>>,
        at: Timestamp,
        now: PhysicalMs,
    ) -> Result<(), CatalogRefusal> {
        let is_held = holds.into_iter().any(|hold| hold.at == at && hold.is_live(now));
        if is_held || !guards::on(Guard::RestoreCommandsFenced) {
            Ok(())
        } else {
            Err(CatalogRefusal::HoldEnded { at })
        }
    }

    /// Whether the lease is still running at `now`.
    pub fn is_live(&self, now: PhysicalMs) -> bool {
        now < self.expires_at
    }
}

/// Changes a hold, a feed, the floor or the record of a backup. The sender must have seen the cluster version that the command
/// requires, and every timestamp must have been issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldCommand {
    /// Creates or replaces a hold of `keyspaces`, or of all if it names none. With `or_later`, it starts at the floor if
    /// that has passed `at`.
    Set { name: String, at: Timestamp, or_later: bool, lease_ms: u64, keyspaces: Vec<String> },
    /// Extends the lease of a live hold. With `raise_to`, raises its timestamp and replaces the lease.
    Renew { name: String, raise_to: Option<Timestamp>, lease_ms: u64 },
    /// Ends a hold.
    Release { name: String },
    /// Raises the floor towards `to`, as far as the holds allow.
    AdvanceFloor { to: Timestamp },
    /// Records a backup, unless its repository has a newer one.
    RecordBackup(LastBackup),
    /// Deletes the record of the repository with this label.
    RetireRepository(String),
    /// Changes the feeds.
    Feed(FeedCommand),
}

impl HoldCommand {
    /// The keyspaces that the command names.
    pub fn keyspaces(&self) -> &[String] {
        match self {
            Self::Set { keyspaces, .. } => keyspaces,
            _ => &[],
        }
    }

    pub(crate) fn check(&self) -> Result<(), CatalogRefusal> {
        let bad = |why| CatalogRefusal::BadCommand { why };
        if self.keyspaces().len() > MAX_KEYSPACES {
            return Err(bad(format!("a hold can name at most {MAX_KEYSPACES} keyspaces")));
        }
        let mut named = self.keyspaces().iter().filter(|name| *name != keyspace::DEFAULT);
        named.try_for_each(|name| keyspace::check_name(name)).map_err(bad)?;
        let (name, lease_ms) = match self {
            Self::Set { name, lease_ms, .. } | Self::Renew { name, lease_ms, .. } => (name, Some(lease_ms)),
            Self::Release { name } => (name, None),
            Self::AdvanceFloor { .. } => return Ok(()),
            Self::RecordBackup(last) => {
                return LastBackup::check_label(&last.repository).and(check_name("backup", &last.id)).map_err(bad);
            }
            Self::RetireRepository(label) => return LastBackup::check_label(label).map_err(bad),
            Self::Feed(command) => return command.check().map_err(bad),
        };
        let why = if name.is_empty() || name.len() > MAX_NAME_BYTES {
            format!("the hold's name has {} bytes; 1 to {MAX_NAME_BYTES} are allowed", name.len())
        } else if name.contains(|c: char| c == ' ' || c.is_control()) {
            "the hold's name must not contain spaces or control characters".to_owned()
        } else if let Some(lease_ms) = lease_ms.filter(|lease_ms| !LEASES_MS.contains(lease_ms)) {
            format!("the lease is {lease_ms} ms; 1 second to 366 days are allowed")
        } else {
            return Ok(());
        };
        Err(bad(why))
    }
}

/// The holds, the floor, the last backups and the feeds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holds {
    /// Includes those that expired after the last [`HoldCommand`].
    pub(crate) by_name: BTreeMap<String, Arc<Hold>>,
    /// Absent until the first [`HoldCommand`].
    pub(crate) floor: Option<Timestamp>,
    /// By the label of the repository.
    pub(crate) backups: BTreeMap<String, LastBackup>,
    pub(crate) feeds: BTreeMap<FeedName, Arc<Feed>>,
}

impl Holds {
    pub(crate) fn live(&self, now: PhysicalMs) -> impl Iterator<Item = &Arc<Hold>> {
        self.by_name.values().filter(move |hold| hold.is_live(now))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        let backups = self.backups.values().cloned().map(CatalogRow::LastBackup);
        let holds = self.by_name.values().cloned().map(CatalogRow::Hold).chain(self.floor.map(CatalogRow::GcFloor));
        holds.chain(backups).chain(self.feeds.values().cloned().map(CatalogRow::Feed))
    }
}

impl Catalog {
    /// The holds that have not expired by the catalog's clock, ordered by name.
    pub fn holds(&self) -> impl Iterator<Item = &Arc<Hold>> {
        self.contents.iter().flat_map(|contents| contents.holds.live(contents.meta.clock))
    }

    /// The timestamp up to which groups may collect garbage. `None` until the first [`HoldCommand`].
    pub fn gc_floor(&self) -> Option<Timestamp> {
        self.contents.as_ref()?.holds.floor
    }
}
