//! Commands on keyspaces, and the checks that need no state.

use bytes::Bytes;
use drover_types::{CatalogVersion, Marker, Step, Timestamp};

use super::{CopyCursor, Expected, ServedCommand};

/// Maximum length of [`super::Tries::last_error`].
pub const MAX_ERROR_BYTES: usize = 512;
const MAX_NAME_BYTES: usize = 63;
const MAX_PREFIX_BYTES: usize = 256;
const MAX_PAUSE_MS: u64 = 60_000;

/// Changes the registry. Operators send the first five commands and most `Served` ones, and nodes the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyspaceCommand {
    /// Creates a keyspace, unless it exists with this prefix. `adopt` overrides the policy.
    Create { name: String, prefix: Option<Bytes>, adopt: Option<bool> },
    /// Starts an adoption, or changes the limits of a running one. A rate of zero is unlimited.
    Adopt { name: String, max_pause_ms: Option<u64>, max_bytes_per_second: Option<u64> },
    /// Refuses or forwards requests for an adopted prefix.
    SetLegacy { name: String, refuse: bool },
    /// Removes an alias, or starts to remove a keyspace with its rows.
    Drop { name: String },
    /// Sets whether new keyspaces adopt their prefix by default.
    SetPolicy { adopt: bool },
    /// Sets the first marker, or replaces one that could not be reserved.
    DrawMarker { marker: Bytes },
    /// Records that the marker has no keys, and that its owners refuse maps without it.
    MarkerReserved { marker: Bytes },
    /// Sets [`super::Registry::timestamp_step`], unless it is set.
    SetTimestampStep(Step),
    /// Applies an event to a keyspace, unless it has changed since `version`.
    Advance { id: u32, version: CatalogVersion, event: KeyspaceEvent },
    /// Records the start of an attempt, or its `error`. Without an `id`, the attempt is at the bootstrap copy.
    Tried { id: Option<u32>, error: Option<String> },
    /// Runs the bootstrap copy, if it is due.
    CompleteBootstrap,
    /// Changes a served keyspace.
    Served(ServedCommand),
    /// Runs an adoption, a drop, a detach or a `SetLegacy`, unless its keyspace differs from `expected`.
    If { expected: Expected, command: Box<KeyspaceCommand> },
}

/// The result of a [`super::DriverStep`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyspaceEvent {
    /// One side has no history below this timestamp, which is above [`super::Keyspace::history_start`].
    HistoryStarts(Timestamp),
    /// Requests for the prefix must wait.
    Pause,
    /// The pause has failed, and the prefix serves requests again.
    Resume,
    /// The prefix has not changed since before `at`, and cannot change in this pause.
    Switch { at: Timestamp, is_empty: bool },
    /// The value for [`super::Keyspace::records_until`] is known.
    RecordsBounded(Timestamp),
    /// `rows` more versions are copied. `None` is the start for `from`, and the end for `to`.
    Copied { from: Option<CopyCursor>, to: Option<CopyCursor>, rows: u64 },
    /// A long comparison is making progress.
    Verifying,
    /// The checksums of both sides are equal.
    Verified,
    /// The fallback has no versions, and both sides refuse maps from before completion.
    Purged,
    /// Both sides have refused maps from before the last [`KeyspaceCommand::SetLegacy`], attach or detach since
    /// this timestamp.
    LegacyEnforced(Timestamp),
    /// The primary has no versions, and both sides refuse maps from before the drop. Holds the value for
    /// [`super::FreedPrefix::records_until`].
    Removed(Timestamp),
}

impl KeyspaceCommand {
    /// Adds a precondition, unless `expected` is empty.
    #[must_use]
    pub fn expecting(self, expected: Expected) -> Self {
        if expected == Expected::default() { self } else { Self::If { expected, command: Box::new(self) } }
    }

    /// The keyspace of a command that can have a precondition.
    pub(crate) fn conditional_name(&self) -> Option<&str> {
        match self {
            Self::Adopt { name, .. }
            | Self::SetLegacy { name, .. }
            | Self::Drop { name }
            | Self::Served(ServedCommand::Detach { name }) => Some(name),
            _ => None,
        }
    }

    /// Whether the driver sends the command. It observes the catalog instead of relying on replies.
    pub(crate) fn is_internal(&self) -> bool {
        if let Self::Served(command) = self {
            return command.is_internal();
        }
        !matches!(
            self,
            Self::Create { .. }
                | Self::Adopt { .. }
                | Self::SetLegacy { .. }
                | Self::Drop { .. }
                | Self::SetPolicy { .. }
                | Self::If { .. }
        )
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Self::Create { prefix: None, adopt: Some(_), .. } => Err("the adopt option needs a prefix".to_owned()),
            Self::Create { name, prefix, .. } => check_name(name).and(prefix.as_deref().map_or(Ok(()), check_prefix)),
            Self::Adopt { max_pause_ms: Some(ms), .. } if !(1..=MAX_PAUSE_MS).contains(ms) => {
                Err(format!("the maximum pause must be from 1 to {MAX_PAUSE_MS} ms"))
            }
            Self::Adopt { name, .. } | Self::SetLegacy { name, .. } | Self::Drop { name } => check_name(name),
            Self::DrawMarker { marker } | Self::MarkerReserved { marker } => {
                Marker::from_bytes(marker).map(drop).ok_or_else(|| "the marker is invalid".to_owned())
            }
            Self::SetTimestampStep(_) => Ok(()),
            Self::Tried { error: Some(error), .. } if error.len() > MAX_ERROR_BYTES => {
                Err(format!("the error has {} bytes; at most {MAX_ERROR_BYTES} are allowed", error.len()))
            }
            Self::Served(command) => command.check(),
            Self::If { command, .. } if command.conditional_name().is_none() => {
                Err("this command cannot expect a state".to_owned())
            }
            Self::If { expected, command } => expected.check().and(command.check()),
            Self::SetPolicy { .. } | Self::Advance { .. } | Self::Tried { .. } | Self::CompleteBootstrap => Ok(()),
        }
    }
}

/// Checks the name of a keyspace other than `default`.
///
/// # Errors
/// The rule that the name breaks.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        Err(format!("the keyspace name has {} bytes; 1 to {MAX_NAME_BYTES} are allowed", name.len()))
    } else if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(is_allowed) {
        Err(format!("the keyspace name {name:?} must start with a letter and contain only a-z, 0-9, - and _"))
    } else if name == super::DEFAULT {
        Err("the keyspace \"default\" always exists and cannot be changed".to_owned())
    } else {
        Ok(())
    }
}

pub(super) fn check_prefix(prefix: &[u8]) -> Result<(), String> {
    if prefix.is_empty() || prefix.len() > MAX_PREFIX_BYTES {
        Err(format!("the prefix has {} bytes; 1 to {MAX_PREFIX_BYTES} are allowed", prefix.len()))
    } else if prefix[0] == u8::MAX {
        Err("the prefix must not start with the byte 0xff, under which keyspaces are stored".to_owned())
    } else {
        Ok(())
    }
}
