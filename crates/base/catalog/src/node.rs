//! The commands, refusals and rows that the node logs and stores. These are the types that grow.
//!
//! The enums of release 0.5 are exhaustive, so they get no new variant. Each is the `Base` variant of an enum here, and
//! a later kind goes beside it. These enums are internal, and exhaustive on purpose: a new variant fails to compile
//! wherever it needs an encoding or a decision. `CONTRIBUTING.md` has the steps.
//!
//! Replies need not grow. A command whose result fits no [`crate::CatalogReply`] stores it in a row, and replies `Done`.

use drover_types::PhysicalMs;

use crate::command::check_actor;
use crate::history::{HISTORY_ID_SINCE, HistoryCommand};
pub use crate::hold::KeyspaceHold;
use crate::standby::{STANDBY_SINCE, STOP_SINCE, StandbyCommand};
use crate::{
    CatalogChange, CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogRow, RequestId, RowKey, Version,
};

/// A command in the log of the default group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The request id, for deduplication.
    pub request_id: RequestId,
    /// The caller's name, for the audit log.
    pub actor: String,
    /// The oracle time at which the leader proposed the command. Apply uses no other time.
    pub now: PhysicalMs,
    /// The operation.
    pub kind: Operation,
}

/// The operation of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// An operation that release 0.5 has.
    Base(CatalogCommandKind),
    /// Adds an event to the audit log, and changes nothing else.
    Audit(Audit),
    /// Creates or replaces a hold of some keyspaces.
    Hold(KeyspaceHold),
    /// Changes the state of a standby.
    Standby(StandbyCommand),
    /// Changes the cluster's history.
    History(HistoryCommand),
    /// Runs `kind` only while the follower with this epoch has the standby.
    OfFollower { epoch: u64, kind: CatalogCommandKind },
    /// Replaces [`crate::Policy::leader_zones`].
    LeaderZones(Vec<String>),
    /// Stops all writes, or resumes them.
    StopWrites(bool),
}

/// The text of an audit event that a node reports. `details` must be unique, because equal text counts as a retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audit {
    pub action: String,
    pub subject: String,
    pub details: String,
}

impl Audit {
    /// The cluster version that introduced the command.
    pub const SINCE: Version = Version::new(0, 6);

    /// The actions that the catalog's own commands and a recovery record. Apply decides by this list, so a new one must
    /// differ from every action that a node has ever reported.
    #[rustfmt::skip]
    const CATALOG_ACTIONS: &[&str] = &[
        "bootstrap", "recover", "descend", "freeze", "unfreeze", "read-compat", "set-policy", "timestamp-step",
        "register-node", "drain-node", "decommission-node", "remove-node",
        "create-group", "activate-group", "retire-group", "remove-group", "pin-group", "transfer-leader",
        "add-replica", "promote-replica", "remove-replicas", "drop-replica",
        "split-range", "merge-routes", "start-job", "job", "set-hold", "release-hold", "retire-repository",
        "create-keyspace", "adopt-keyspace", "import-keyspace", "attach-keyspace", "detach-keyspace", "drop-keyspace",
        "keyspace", "keyspace-bootstrap", "keyspace-history", "keyspace-legacy", "keyspace-policy", "keyspace-quota",
        "create-user", "change-user", "delete-user", "create-role", "change-role", "delete-role",
        "create-token", "extend-token", "import-tokens", "revoke-token",
        "begin-standby", "cancel-standby", "begin-promotion", "cancel-promotion", "promote",
        "stop-writes", "resume-writes",
    ];

    /// Whether a stored event with this action was reported by a node.
    pub fn is_reported(action: &str) -> bool {
        !Self::CATALOG_ACTIONS.contains(&action)
    }
}

/// Why the catalog refused a command. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A refusal that release 0.5 has.
    #[error(transparent)]
    Base(#[from] CatalogRefusal),
}

/// A stored row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    /// A row that release 0.5 has.
    Base(CatalogRow),
}

/// The key of a [`Row`]. Keys sort as their encodings do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The key of a [`Row::Base`].
    Base(RowKey),
}

/// One row to write or to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Inserts or replaces a row.
    Put(Row),
    /// Deletes an existing row.
    Delete(Key),
}

impl Command {
    /// Runs the checks that do not depend on catalog state.
    ///
    /// # Errors
    /// If a field has an invalid size or contains invalid characters.
    pub fn check(&self) -> Result<(), CatalogRefusal> {
        check_actor(&self.actor)?;
        match &self.kind {
            Operation::Base(kind) | Operation::OfFollower { kind, .. } => kind.check(),
            Operation::Standby(command) => command.check(),
            Operation::History(command) => command.check(),
            Operation::Audit(_) | Operation::StopWrites(_) => Ok(()),
            Operation::Hold(hold) => hold.check(),
            Operation::LeaderZones(zones) => crate::policy::check_leader_zones(zones),
        }
    }
}

impl Operation {
    /// The operation, if release 0.5 has it.
    pub fn base(&self) -> Option<&CatalogCommandKind> {
        match self {
            Self::Base(kind) => Some(kind),
            Self::StopWrites(_) | Self::History(_) => None,
            Self::Audit(_) | Self::Hold(_) | Self::LeaderZones(_) | Self::Standby(_) | Self::OfFollower { .. } => None,
        }
    }

    /// The cluster version that introduced it, or `None` if it has always existed.
    pub(crate) fn required_version(&self) -> Option<Version> {
        match self {
            Self::Base(kind) => kind.required_version(),
            Self::Audit(_) => Some(Audit::SINCE),
            Self::Hold(_) => Some(KeyspaceHold::SINCE),
            Self::History(_) => Some(HISTORY_ID_SINCE),
            Self::Standby(command) => Some(command.since()),
            Self::OfFollower { .. } => Some(STANDBY_SINCE),
            Self::LeaderZones(_) => Some(crate::LEADER_ZONES_SINCE),
            Self::StopWrites(_) => Some(STOP_SINCE),
        }
    }

    /// Whether its reply is recorded for retries.
    pub(crate) fn is_recorded(&self) -> bool {
        match self {
            Self::Base(kind) | Self::OfFollower { kind, .. } => kind.is_recorded(),
            Self::Audit(_) | Self::Standby(_) => false,
            Self::History(command) => matches!(command, HistoryCommand::Descend { .. }),
            Self::LeaderZones(_) | Self::Hold(_) | Self::StopWrites(_) => true,
        }
    }
}

impl Refusal {
    /// The refusal, if release 0.5 has it.
    pub fn base(&self) -> Option<&CatalogRefusal> {
        match self {
            Self::Base(refusal) => Some(refusal),
        }
    }
}

impl Row {
    /// The row's key.
    pub fn key(&self) -> Key {
        match self {
            Self::Base(row) => Key::Base(row.key()),
        }
    }

    /// The row, if release 0.5 has its kind.
    pub fn into_base(self) -> Option<CatalogRow> {
        match self {
            Self::Base(row) => Some(row),
        }
    }
}

impl Change {
    pub(crate) fn put(row: CatalogRow) -> Self {
        Self::Put(Row::Base(row))
    }

    pub(crate) fn delete(key: RowKey) -> Self {
        Self::Delete(Key::Base(key))
    }

    pub(crate) fn into_base(self) -> Option<CatalogChange> {
        match self {
            Self::Put(row) => row.into_base().map(CatalogChange::Put),
            Self::Delete(Key::Base(key)) => Some(CatalogChange::Delete(key)),
        }
    }
}

impl From<CatalogCommandKind> for Operation {
    fn from(kind: CatalogCommandKind) -> Self {
        Self::Base(kind)
    }
}

impl From<CatalogCommand> for Command {
    fn from(CatalogCommand { request_id, actor, now, kind }: CatalogCommand) -> Self {
        Self { request_id, actor, now, kind: Operation::Base(kind) }
    }
}
