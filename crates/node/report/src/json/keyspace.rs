//! Keyspaces and their adoptions.

use drover_types::Timestamp;
use drover_types::protocols::Protocol;
use drover_wire::proto::v1::{self, Quota};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Key, present, variant};

#[derive(Debug, Serialize, ToSchema)]
pub struct Keyspaces {
    /// Whether a new keyspace adopts its prefix by default.
    adopt: bool,
    /// In order of creation, starting with `default`.
    keyspaces: Vec<Keyspace>,
    bootstrap: Bootstrap,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Keyspace {
    keyspace_id: u32,
    name: String,
    /// `alias`, `switching`, `copying`, `complete` or `dropping`.
    state: String,
    /// The prefix of `default` that it was created from.
    prefix: Option<Key>,
    legacy: Option<Legacy>,
    served: Option<Served>,
    quota: Option<Quota>,
    /// The start of its route keys, once it has switched.
    route_prefix: Option<Key>,
    /// The estimated size of what has been flushed to disk. Only GET reports it.
    approximate_bytes: Option<u64>,
    /// The estimated uncompressed size, including unflushed writes.
    row_bytes: Option<u64>,
    /// The timestamp from which writes go to the keyspace.
    switch_ts: Option<String>,
    /// The key that the copy has reached.
    cursor: Option<Key>,
    /// The versions copied so far.
    rows: u64,
    /// Whether its adoption holds back garbage collection.
    holds_gc: bool,
    /// Whether its adoption or drop has stopped making progress.
    stalled: bool,
    tries: Tries,
}

impl From<v1::KeyspacesStatus> for Keyspaces {
    fn from(status: v1::KeyspacesStatus) -> Self {
        let bootstrap = status.bootstrap.unwrap_or_default().into();
        Self { adopt: status.adopt, keyspaces: status.keyspaces.into_iter().map(Keyspace::from).collect(), bootstrap }
    }
}

impl From<v1::Keyspace> for Keyspace {
    fn from(keyspace: v1::Keyspace) -> Self {
        Self {
            keyspace_id: keyspace.id,
            state: variant(keyspace.state().as_str_name()),
            legacy: Legacy::of(&keyspace),
            served: keyspace.served.as_ref().map(Served::from),
            quota: keyspace.quota,
            name: keyspace.name,
            prefix: present(Key(keyspace.prefix)),
            route_prefix: present(Key(keyspace.route_prefix)),
            approximate_bytes: keyspace.approximate_bytes,
            row_bytes: keyspace.row_bytes,
            switch_ts: present(keyspace.switch_ts).map(|raw| Timestamp::from_raw(raw).to_string()),
            cursor: present(Key(keyspace.cursor)),
            rows: keyspace.rows,
            holds_gc: keyspace.holds_gc,
            stalled: keyspace.stalled,
            tries: keyspace.tries.unwrap_or_default().into(),
        }
    }
}

/// What happens to requests for the prefix in `default`.
#[derive(Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Legacy {
    Forward,
    Refuse,
}

impl Legacy {
    /// `None` for a keyspace that was not created from a prefix.
    pub fn of(keyspace: &v1::Keyspace) -> Option<Self> {
        (!keyspace.prefix.is_empty()).then_some(if keyspace.refuse { Self::Refuse } else { Self::Forward })
    }

    /// The serialized name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Forward => "forward",
            Self::Refuse => "refuse",
        }
    }
}

/// The protocol whose ports serve a keyspace.
#[derive(Debug, Serialize, ToSchema)]
struct Served {
    protocol: String,
    /// Whether each row's key starts with the memcomparable encoding of a name.
    encodes_names: bool,
    state: ServedState,
    /// How long uncompacted versions are kept from garbage collection. Zero keeps none.
    history_ms: u64,
    /// Whether uncompacted versions are kept for up to a day if `history_ms` is zero, while there is space.
    has_own_history: bool,
    revisions: Option<Revisions>,
}

impl From<&v1::Served> for Served {
    fn from(served: &v1::Served) -> Self {
        let revisions = served.revisions.map(|v1::Revisions { base, origin, step, floor }| Revisions {
            base: base.to_string(),
            origin: origin.to_string(),
            step,
            floor: floor.to_string(),
        });
        Self {
            protocol: served.protocol.clone(),
            encodes_names: Protocol::named(&served.protocol).encodes_names(),
            state: served.into(),
            history_ms: served.history_ms,
            has_own_history: served.has_own_history,
            revisions,
        }
    }
}

/// The protocol's ports serve a keyspace only while it is `attached`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServedState {
    Attached,
    Detaching,
    Detached,
    Importing,
    Attaching,
}

impl ServedState {
    /// The serialized name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Attached => "attached",
            Self::Detaching => "detaching",
            Self::Detached => "detached",
            Self::Importing => "importing",
            Self::Attaching => "attaching",
        }
    }
}

impl From<&v1::Served> for ServedState {
    fn from(served: &v1::Served) -> Self {
        match (served.attached, served.pending) {
            (true, true) => Self::Attaching,
            (true, false) => Self::Attached,
            (false, true) => Self::Detaching,
            (false, false) if served.importing => Self::Importing,
            (false, false) => Self::Detached,
        }
    }
}

/// The revision of a commit timestamp is `base + (timestamp - origin) / step`.
#[derive(Debug, Serialize, ToSchema)]
struct Revisions {
    base: String,
    /// A timestamp as a 64-bit integer.
    origin: String,
    step: u64,
    /// Lower revisions are compacted.
    floor: String,
}

/// The conversion of grants on adopted prefixes into grants on their keyspaces.
#[derive(Debug, Serialize, ToSchema)]
pub struct Bootstrap {
    /// `pending` or `complete`.
    state: String,
    tries: Tries,
}

impl From<v1::KeyspaceBootstrap> for Bootstrap {
    fn from(bootstrap: v1::KeyspaceBootstrap) -> Self {
        Self { state: variant(bootstrap.state().as_str_name()), tries: bootstrap.tries.unwrap_or_default().into() }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Tries {
    attempts: u64,
    last_attempt_unix_ms: Option<u64>,
    last_error: Option<String>,
}

impl From<v1::Tries> for Tries {
    fn from(tries: v1::Tries) -> Self {
        let v1::Tries { attempts, last_attempt_unix_ms, last_error } = tries;
        Self { attempts, last_attempt_unix_ms: present(last_attempt_unix_ms), last_error: present(last_error) }
    }
}
