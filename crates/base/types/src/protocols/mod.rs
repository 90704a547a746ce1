//! What the rest of Drover must know of each protocol's rows.
//!
//! # Model
//!
//! A served keyspace names its protocol, and `table` has one [`Protocol`] for each name. Grants, splits, restores,
//! recovery, the CLI and the console ask that row, and never compare names.
//!
//! # Invariants
//!
//! - A rule has no default, so a row that forgets one does not compile.
//! - A name that this release does not know gets the most careful rules: no restore, and no service after damage.
//!
//! This crate knows no wire format, and nothing of a row's value.

mod names;
mod table;

use names::Names;
pub use table::*;

/// Starts the rows that a protocol keeps for itself. No client's name does.
const INTERNAL_PREFIX: &[u8] = b"\0\0";

/// The last row that a restore writes to a keyspace without revisions.
pub const RESTORE_MARK: &[u8] = b"\0\0r";

/// The rules of one protocol.
#[derive(Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Its name in the catalog, in the settings and in metrics.
    pub name: &'static str,
    /// How many keyspaces it serves: `NAME`, `NAME-1` and so on.
    pub databases: u8,
    /// What its users put between the parts of a name.
    pub separator: &'static str,
    names: Names,
    /// The prefixes of the internal rows that are a client's data by themselves, even in a keyspace without other rows.
    internal_data: &'static [&'static [u8]],
    restore: Restore,
    damage: Damage,
}

/// What a restore does with the rows.
#[derive(Debug, PartialEq, Eq)]
enum Restore {
    /// Copies them. Internal rows are of no use in another cluster or at another time, except under these prefixes.
    Rows {
        keep_internal: &'static [&'static [u8]],
    },
    /// Stores in each row the revision that its commit timestamp stood for.
    Revisions,
    Refused,
}

/// What a recovery does if the surviving rows may be from different times.
#[derive(Debug, PartialEq, Eq)]
enum Damage {
    /// The protocol makes its rows consistent again.
    Repaired,
    /// Clients can notice and delete a damaged object. `{keyspace}` in the warning stands for the keyspace's name.
    Warn(&'static str),
    /// Clients could not notice this consequence, so the keyspace is detached.
    Detach(&'static str),
}

impl Protocol {
    /// The rules of a keyspace that serves the protocol `name`, or of a native one.
    pub fn of(name: Option<&str>) -> &'static Self {
        name.map_or(&NATIVE, Self::named)
    }

    /// The rules of the protocol `name`.
    pub fn named(name: &str) -> &'static Self {
        ALL.iter().copied().find(|protocol| protocol.name == name).unwrap_or(&UNKNOWN)
    }

    /// Whether its keyspaces map timestamps to revisions.
    pub fn has_revisions(&self) -> bool {
        self.restore == Restore::Revisions
    }

    /// Whether this release can restore its rows.
    pub fn is_restorable(&self) -> bool {
        self.restore != Restore::Refused
    }

    /// Whether `row` holds a client's data. A keyspace without such a row is empty, for a restore or an import, whatever
    /// else the nodes keep in it.
    pub fn is_data(&self, row: &[u8]) -> bool {
        !row.starts_with(INTERNAL_PREFIX) || self.internal_data.iter().any(|prefix| row.starts_with(prefix))
    }

    /// Whether a restore copies `row` as it is.
    pub fn restores_unchanged(&self, row: &[u8]) -> bool {
        match self.restore {
            Restore::Rows { keep_internal } => {
                !row.starts_with(INTERNAL_PREFIX) || keep_internal.iter().any(|prefix| row.starts_with(prefix))
            }
            Restore::Revisions | Restore::Refused => false,
        }
    }

    /// Why a recovery must detach a damaged keyspace, if it must.
    pub fn detaches_because(&self) -> Option<&'static str> {
        match self.damage {
            Damage::Detach(consequence) => Some(consequence),
            Damage::Repaired | Damage::Warn(_) => None,
        }
    }

    /// A recovery's warning about a damaged keyspace that stays attached.
    pub fn damage_warning(&self, keyspace: &str) -> Option<String> {
        match self.damage {
            Damage::Warn(warning) => Some(warning.replace("{keyspace}", keyspace)),
            Damage::Repaired | Damage::Detach(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_protocol_is_neither_restored_nor_served_after_damage() {
        assert!(ALL.iter().all(|protocol| Protocol::named(protocol.name) == *protocol && protocol.is_restorable()));
        let unknown = Protocol::named("later");
        assert!(!unknown.is_restorable() && unknown.detaches_because().is_some());
    }
}
