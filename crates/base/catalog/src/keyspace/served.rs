//! Keyspaces that a protocol's port serves (`docs/internals/design/0024-served-keyspaces.md`).

use drover_types::Timestamp;

use super::{Revisions, check_name};

const MAX_PROTOCOL_BYTES: usize = 32;
const MAX_HISTORY_MS: u64 = 366 * 24 * 3_600_000;
/// Leaves half of all revisions for the future.
const MAX_IMPORTED_REVISION: i64 = 1 << 62;

/// The protocol that defines a keyspace's rows, and its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// The protocol's name, such as `etcd`.
    pub protocol: String,
    /// Whether the protocol's ports write the keyspace. Otherwise native clients do.
    pub attached: bool,
    /// Rises whenever `attached` changes.
    pub epoch: u64,
    /// Whether an import or a restore has begun and not finished.
    pub importing: bool,
    /// `None` if the protocol has no revisions. Constant within an epoch.
    pub revisions: Option<Revisions>,
    /// How long uncompacted versions are kept from garbage collection in the whole cluster. Zero keeps none.
    pub history_ms: u64,
    /// Whether the groups keep this keyspace's uncompacted versions, for a day unless `history_ms` is set.
    pub has_own_history: bool,
}

impl Served {
    /// Creates the parameters of a keyspace that holds no history.
    pub fn new(protocol: String, attached: bool, revisions: Option<Revisions>) -> Self {
        Self { protocol, attached, epoch: 0, importing: false, revisions, history_ms: 0, has_own_history: false }
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        if self.revisions.is_some_and(|revisions| !revisions.is_valid()) {
            return Err("the revisions of a served keyspace are out of range".to_owned());
        }
        check_protocol(&self.protocol)
    }
}

/// Changes a served keyspace.
///
/// The commands on quotas apply to any named keyspace. They are here because the log encodes them with the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServedCommand {
    /// Creates a keyspace. `clock` is the oracle's step and a timestamp issued under it, if the protocol has revisions.
    ///
    /// A listener creates it attached, and leaves an existing keyspace of its protocol as it is. With `importing`, it is
    /// created detached, and an existing one must be detached.
    Create { name: String, protocol: String, clock: Option<(u64, Timestamp)>, importing: bool, history_ms: u64 },
    /// Gives the keyspace to its protocol. With `restart`, the revisions start at that fresh timestamp, above that
    /// revision and above all earlier ones. Only `restart` or `force` ends an import.
    Attach { name: String, restart: Option<(i64, Timestamp)>, force: bool },
    /// Gives the keyspace to native clients.
    Detach { name: String },
    /// Sets [`Served::history_ms`]. Zero also clears [`Served::has_own_history`].
    SetHistory { name: String, history_ms: u64 },
    /// Records that the protocol reads no snapshot below `before`.
    Compacted { id: u32, before: Timestamp },
    /// Sets or removes a quota.
    SetQuota { name: String, bytes: Option<u64> },
    /// Compares a count of the keyspace's live data with its quota.
    Measured { id: u32, used_bytes: u64 },
}

impl ServedCommand {
    /// Whether a node sends the command. It is idempotent, so its reply is not recorded.
    pub(super) fn is_internal(&self) -> bool {
        matches!(self, Self::Create { importing: false, .. } | Self::Compacted { .. } | Self::Measured { .. })
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match self {
            Self::Create { history_ms, .. } | Self::SetHistory { history_ms, .. } if *history_ms > MAX_HISTORY_MS => {
                Err(format!("the history is {history_ms} ms; at most 366 days are allowed"))
            }
            Self::Create { clock: Some((0, _)), .. } => Err("the timestamp step must not be zero".to_owned()),
            Self::Create { name, protocol, .. } => check_name(name).and(check_protocol(protocol)),
            Self::Attach { restart: Some((last, _)), .. } if !(0..=MAX_IMPORTED_REVISION).contains(last) => {
                Err(format!("the revision is {last}; 0 to {MAX_IMPORTED_REVISION} are allowed"))
            }
            Self::Attach { name, .. } | Self::Detach { name } | Self::SetHistory { name, .. } => check_name(name),
            Self::SetQuota { bytes: Some(0), .. } => Err("a quota must be at least 1 byte".to_owned()),
            Self::SetQuota { name, .. } => check_name(name),
            Self::Compacted { .. } | Self::Measured { .. } => Ok(()),
        }
    }
}

fn check_protocol(protocol: &str) -> Result<(), String> {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9');
    match (1..=MAX_PROTOCOL_BYTES).contains(&protocol.len()) && protocol.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(format!("the protocol's name must have 1 to {MAX_PROTOCOL_BYTES} of a-z and 0-9")),
    }
}
