//! Grants, and the two forms of a grant within a keyspace's prefix.

use std::fmt;

use bytes::Bytes;
use drover_types::escape;

use crate::keyspace::{Keyspace, Keyspaces};

/// The name in a grant on every present and future keyspace, including `default`.
pub const ALL_KEYSPACES: &str = "*";

/// A right that a custom role gives.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grant {
    /// Read the keys of `default` with this prefix.
    Read(Bytes),
    /// Write the keys of `default` with this prefix.
    Write(Bytes),
    /// Use holds, and read the settings that a backup contains.
    Backup,
    /// Read the keys with this prefix in the keyspace of this name. Dropping the keyspace deletes the grant.
    ReadIn(String, Bytes),
    /// Write the keys with this prefix in the keyspace of this name.
    WriteIn(String, Bytes),
}

impl Grant {
    /// The keyspace that it names, unless that is `default` or [`ALL_KEYSPACES`].
    pub fn keyspace(&self) -> Option<&str> {
        match self {
            Grant::ReadIn(name, _) | Grant::WriteIn(name, _) => (name != ALL_KEYSPACES).then_some(name),
            Grant::Read(_) | Grant::Write(_) | Grant::Backup => None,
        }
    }

    /// The prefix, if the grant concerns keys.
    pub fn prefix(&self) -> Option<&Bytes> {
        match self {
            Grant::Read(prefix) | Grant::Write(prefix) | Grant::ReadIn(_, prefix) | Grant::WriteIn(_, prefix) => {
                Some(prefix)
            }
            Grant::Backup => None,
        }
    }

    /// The keyspace of a *fallback grant*: one on `default` that lies within that keyspace's prefix.
    pub fn fallback_of<'a>(&self, keyspaces: &'a Keyspaces) -> Option<&'a Keyspace> {
        let (Grant::Read(prefix) | Grant::Write(prefix)) = self else { return None };
        keyspaces.of_legacy_key(&[&prefix[..], &[0]].concat())
    }

    /// Converts a fallback grant into the grant on its keyspace. Other grants stay as they are.
    pub fn converted(&self, keyspaces: &Keyspaces) -> Grant {
        match (self, self.fallback_of(keyspaces)) {
            (Grant::Read(keys), Some(Keyspace { name, prefix: Some(prefix), .. })) => {
                Grant::ReadIn(name.clone(), keys.slice(prefix.len()..))
            }
            (Grant::Write(keys), Some(Keyspace { name, prefix: Some(prefix), .. })) => {
                Grant::WriteIn(name.clone(), keys.slice(prefix.len()..))
            }
            _ => self.clone(),
        }
    }
}

/// The text is part of audit events and fingerprints, so it must not change.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Grant::Read(prefix) => write!(f, "read \"{}\"", escape(prefix)),
            Grant::Write(prefix) => write!(f, "write \"{}\"", escape(prefix)),
            Grant::Backup => f.write_str("backup"),
            Grant::ReadIn(keyspace, prefix) => write!(f, "read \"{}\" in {keyspace}", escape(prefix)),
            Grant::WriteIn(keyspace, prefix) => write!(f, "write \"{}\" in {keyspace}", escape(prefix)),
        }
    }
}
