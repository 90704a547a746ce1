//! The cluster versions up to [`BASELINE`](crate::features::BASELINE), which matter only to old logs and old disks.
//!
//! Apply refused a command, or behaved differently, until the cluster had reached the version that introduced it. An old
//! entry must still have the effect that it had then, so nothing here may change. New features go in [`crate::features`].

use crate::access::{AccessCommand, NEVER_UNIX_MS};
use crate::keyspace::{KeyspaceCommand, ServedCommand};
use crate::standby::{Progress, StandbyStep};
use crate::{CatalogCommandKind as Kind, HoldCommand, PlacementCommand, Version};

/// Jobs.
pub(crate) const MOVES: Version = Version::new(0, 2);
/// Holds, keyspaces, users, merges, the balance policy, and groups that come and go.
pub const KEYSPACES: Version = Version::new(0, 3);
/// Served keyspaces and the timestamp step. Also, a term may lower its own timestamp ceiling.
pub const SERVED: Version = Version::new(0, 4);
/// Quotas, lasting tokens and the records of last backups. Also, a new keyspace with revisions keeps its own history.
pub(crate) const QUOTAS: Version = Version::new(0, 5);
/// The audit events that nodes report.
pub(crate) const REPORTED_EVENTS: Version = Version::new(0, 6);
/// Standbys, holds that name keyspaces, and `leader_zones`.
pub const STANDBYS: Version = Version::new(0, 7);
/// History ids, feeds, stopping writes, the scopes of backups, a follower's reports, and a derived `group_bytes`. Also, a
/// promotion adds a break.
pub const LINEAGES: Version = Version::new(0, 8);

/// The version that introduced a command of release 0.8 or earlier. `None` for those that have always existed.
pub(crate) fn required_version(kind: &Kind) -> Option<Version> {
    Some(match kind {
        Kind::Lineage(_) | Kind::StopWrites(_) | Kind::Hold(HoldCommand::Feed(_)) => LINEAGES,
        Kind::Hold(HoldCommand::RecordBackup(last)) if last.scope.is_some() => LINEAGES,
        Kind::Placement(PlacementCommand::SetPolicy { setting, value }) if setting.is_derived_by(*value) => LINEAGES,
        Kind::Standby(command) => match command.step {
            StandbyStep::Report(_) | StandbyStep::Record(Progress { period_ms: 1.., .. }) => LINEAGES,
            _ => STANDBYS,
        },
        Kind::StartJob(_) => MOVES,
        Kind::Access(AccessCommand::CreateToken(token)) if token.expires.unix_ms() == NEVER_UNIX_MS => QUOTAS,
        Kind::Access(AccessCommand::ExtendToken { .. } | AccessCommand::ImportTokens(_))
        | Kind::Hold(HoldCommand::RecordBackup(_) | HoldCommand::RetireRepository(_))
        | Kind::Keyspace(KeyspaceCommand::Served(ServedCommand::SetQuota { .. } | ServedCommand::Measured { .. })) => {
            QUOTAS
        }
        Kind::Hold(command) if !command.keyspaces().is_empty() => STANDBYS,
        Kind::LeaderZones(_) => STANDBYS,
        Kind::Audit(_) => REPORTED_EVENTS,
        Kind::Keyspace(KeyspaceCommand::SetTimestampStep(_) | KeyspaceCommand::Served(_)) => SERVED,
        Kind::Access(_)
        | Kind::Hold(_)
        | Kind::Keyspace(_)
        | Kind::StartMerge { .. }
        | Kind::MergeRoutes { .. }
        | Kind::Found { .. }
        | Kind::Placement(_)
        | Kind::Planned(_) => KEYSPACES,
        // This includes a job's events: starting the job required the version, and that never falls.
        _ => return None,
    })
}
