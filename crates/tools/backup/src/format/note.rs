//! The entries of the catalog's second set. Release 0.3 does not read it, so a note never locks that release out.

use std::collections::BTreeSet;

use drover_client::Timestamp;
use serde::{Deserialize, Serialize};

use super::id::Id;
use super::text;
use crate::Damage;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Note {
    /// What the last check of a file found.
    #[serde(rename = "damage.1")]
    Damage(Damage),
    /// Recorded before the restore's start.
    #[serde(rename = "in_place.1")]
    InPlace { id: Id, how: InPlace },
}

/// What a restore or a revert does with a key that has another value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Existing {
    Keep,
    Overwrite,
}

/// The parameters of a restore into a range that is in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InPlace {
    pub existing: Existing,
    /// Keys that are written or deleted after this stay as they are.
    #[serde(with = "text")]
    pub began: Timestamp,
    /// The named keyspaces that the cluster had then. Their adoption and forwarding stay as they are.
    pub keyspaces: BTreeSet<String>,
}
