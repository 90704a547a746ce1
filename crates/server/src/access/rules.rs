//! Who may call which method. A method that is not listed is refused.

use Rule::{AnyOf, Keys, Public, User};
use drover_front::Privilege::{self, Admin, Backup, Monitor, Node, Operate};

/// What a caller needs before the node reads its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Nothing.
    Public,
    /// Valid credentials. The service leaves out what the caller may not see.
    User,
    /// Valid credentials. The session then checks the request's keys.
    Keys,
    /// One of these privileges.
    AnyOf(&'static [Privilege]),
}

const MONITOR: Rule = AnyOf(&[Monitor]);
const OPERATOR: Rule = AnyOf(&[Operate]);
const BACKUP: Rule = AnyOf(&[Backup]);
const ADMIN: Rule = AnyOf(&[Admin]);
const NODE: Rule = AnyOf(&[Node]);

pub const RULES: &[(&str, Rule)] = &[
    ("/grpc.health.v1.Health/Check", Public),
    ("/grpc.health.v1.Health/Watch", Public),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", User),
    ("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", User),
    // Keys and values.
    ("/drover.v1.Kv/Get", Keys),
    ("/drover.v1.Kv/BatchGet", Keys),
    ("/drover.v1.Kv/Put", Keys),
    ("/drover.v1.Kv/Delete", Keys),
    ("/drover.v1.Kv/CompareAndSet", Keys),
    ("/drover.v1.Kv/Increment", Keys),
    ("/drover.v1.Kv/Append", Keys),
    ("/drover.v1.Kv/Swap", Keys),
    ("/drover.v1.Kv/Scan", Keys),
    ("/drover.v1.Kv/DeleteRange", Keys),
    ("/drover.v1.Kv/LatestCommitTs", Keys),
    ("/drover.v1.Kv/Settle", Keys),
    ("/drover.v1.Kv/Session", Keys),
    ("/drover.v1.History/Changes", Keys),
    ("/drover.v1.Ingestion/Ingest", Keys),
    ("/drover.v1.Objects/ListObjects", Keys),
    ("/drover.v1.Objects/ReadObject", Keys),
    ("/drover.v1.Objects/ObjectHistory", Keys),
    ("/drover.v1.Objects/RevertObjects", Keys),
    ("/drover.v1.Watch/Watch", Keys),
    ("/drover.v1.Watch/WatchOne", Keys),
    // Feeds. A token is the right to acknowledge. Dropping another user's feed needs role operator.
    ("/drover.v1.Feeds/Read", Keys),
    ("/drover.v1.Feeds/Ack", User),
    ("/drover.v1.Feeds/List", User),
    ("/drover.v1.Feeds/Drop", User),
    ("/drover.v1.Feeds/Inherit", BACKUP),
    // Transactions. Only the last two methods reach those of other users.
    ("/drover.v1.Txn/Begin", User),
    ("/drover.v1.Txn/Commit", Keys),
    ("/drover.v1.Txn/Abort", Keys),
    ("/drover.v1.Txn/Heartbeat", Keys),
    ("/drover.v1.Txn/Status", Keys),
    ("/drover.v1.Reservations/Reserve", Keys),
    ("/drover.v1.Transactions/Run", Keys),
    ("/drover.v1.Transactions/Settle", Keys),
    ("/drover.v1.Txn/ListPrepared", MONITOR),
    ("/drover.v1.Txn/Resolve", OPERATOR),
    // What a client needs to reach the leader of a key.
    ("/drover.v1.Cluster/GetNodeStatus", User),
    ("/drover.v1.Cluster/WatchTopology", User),
    ("/drover.v1.Distribution/ListRoutes", User),
    ("/drover.v1.Distribution/WatchRoutes", User),
    ("/drover.v1.Distribution/GetIntersectingRoutes", User),
    // Observing the cluster.
    ("/drover.v1.Activity/ListSlow", MONITOR),
    ("/drover.v1.Activity/ListClients", MONITOR),
    ("/drover.v1.Balance/GetPolicy", AnyOf(&[Monitor, Backup])),
    ("/drover.v1.Balance/GetPlan", MONITOR),
    ("/drover.v1.Balance/Explain", MONITOR),
    ("/drover.v1.Cluster/GetStatus", MONITOR),
    ("/drover.v1.Cluster/ListNodes", MONITOR),
    ("/drover.v1.Cluster/ListGroups", MONITOR),
    ("/drover.v1.Cluster/ListAuditEvents", MONITOR),
    ("/drover.v1.Compat/GetCompat", AnyOf(&[Monitor, Backup])),
    ("/drover.v1.Diagnostics/Collect", MONITOR),
    ("/drover.v1.Distribution/GetRouteOwnership", MONITOR),
    ("/drover.v1.Distribution/GetSplitJob", MONITOR),
    ("/drover.v1.Distribution/ListSplitJobs", MONITOR),
    ("/drover.v1.Distribution/WatchSplitJob", MONITOR),
    ("/drover.v1.Init/GetStartState", MONITOR),
    ("/drover.v1.Merge/PlanMerge", MONITOR),
    // Changing the cluster.
    ("/drover.v1.Balance/SetPolicy", OPERATOR),
    ("/drover.v1.Balance/CreateGroup", OPERATOR),
    ("/drover.v1.Balance/RemoveGroup", OPERATOR),
    ("/drover.v1.Balance/PinGroup", OPERATOR),
    ("/drover.v1.Balance/DecommissionNode", OPERATOR),
    ("/drover.v1.Cluster/TransferLeader", OPERATOR),
    ("/drover.v1.Cluster/CompareDigests", OPERATOR),
    ("/drover.v1.Cluster/DrainNode", OPERATOR),
    ("/drover.v1.Cluster/RemoveNode", OPERATOR),
    ("/drover.v1.Cluster/AddReplica", OPERATOR),
    ("/drover.v1.Cluster/RemoveReplicas", OPERATOR),
    ("/drover.v1.Compat/Freeze", OPERATOR),
    ("/drover.v1.Compat/Unfreeze", OPERATOR),
    ("/drover.v1.Distribution/SplitRange", OPERATOR),
    ("/drover.v1.Distribution/StartSplitMigration", OPERATOR),
    ("/drover.v1.Distribution/AbandonSplitJob", OPERATOR),
    ("/drover.v1.Distribution/RetrySplitJob", OPERATOR),
    ("/drover.v1.Distribution/PauseSplitJob", OPERATOR),
    ("/drover.v1.Distribution/ResumeSplitJob", OPERATOR),
    ("/drover.v1.Distribution/AdjustSplitJob", OPERATOR),
    ("/drover.v1.Init/InitCluster", OPERATOR),
    ("/drover.v1.Merge/AdvanceMerge", OPERATOR),
    // Holds. An operator can release one that is filling the disks.
    ("/drover.v1.History/SetHold", BACKUP),
    ("/drover.v1.History/RenewHold", BACKUP),
    ("/drover.v1.History/ListHolds", AnyOf(&[Monitor, Backup])),
    ("/drover.v1.History/ReleaseHold", AnyOf(&[Operate, Backup])),
    // A client reads the history to follow a promotion. A restore records it.
    ("/drover.v1.History/GetHistory", User),
    ("/drover.v1.History/RecordDescent", BACKUP),
    ("/drover.v1.History/GetBackupSecret", BACKUP),
    // The last backups. Only an operator can end the alert for one.
    ("/drover.v1.History/RecordBackup", BACKUP),
    ("/drover.v1.History/ListLastBackups", AnyOf(&[Monitor, Backup])),
    ("/drover.v1.History/RetireRepository", OPERATOR),
    // Keyspaces. An operator may not delete values or change who reaches them.
    ("/drover.v1.Keyspaces/Get", User),
    ("/drover.v1.Keyspaces/Status", AnyOf(&[Monitor, Backup])),
    ("/drover.v1.Keyspaces/Create", OPERATOR),
    ("/drover.v1.Keyspaces/Adopt", OPERATOR),
    ("/drover.v1.Keyspaces/SetPolicy", OPERATOR),
    ("/drover.v1.Keyspaces/SetQuota", OPERATOR),
    ("/drover.v1.Keyspaces/SetLegacy", ADMIN),
    ("/drover.v1.Keyspaces/Drop", ADMIN),
    ("/drover.v1.Keyspaces/CreateServed", ADMIN),
    ("/drover.v1.Keyspaces/Attach", ADMIN),
    ("/drover.v1.Keyspaces/Detach", ADMIN),
    ("/drover.v1.Keyspaces/SetHistory", ADMIN),
    ("/drover.v1.Keyspaces/ChangeStandby", ADMIN),
    ("/drover.v1.Keyspaces/SetWrites", ADMIN),
    // Users, roles and tokens.
    ("/drover.v1.Auth/WhoAmI", User),
    ("/drover.v1.Auth/ListAccess", AnyOf(&[Admin, Backup])),
    ("/drover.v1.Auth/ChangeUser", ADMIN),
    ("/drover.v1.Auth/ChangeRole", ADMIN),
    ("/drover.v1.Auth/CreateToken", ADMIN),
    ("/drover.v1.Auth/ListTokens", ADMIN),
    ("/drover.v1.Auth/RevokeToken", ADMIN),
    ("/drover.v1.Auth/CreateAccessKey", ADMIN),
    ("/drover.v1.Auth/ListAccessKeys", ADMIN),
    ("/drover.v1.Auth/ExtendToken", ADMIN),
    // No port accepts a token's hash in place of the token.
    ("/drover.v1.Auth/ExportTokens", AnyOf(&[Admin, Backup])),
    ("/drover.v1.Auth/ImportTokens", ADMIN),
    // Peers.
    ("/drover.v1.Cluster/RegisterNode", NODE),
    ("/drover.v1.Internal/Handshake", NODE),
    ("/drover.v1.Internal/Leave", NODE),
    ("/drover.v1.Internal/Link", NODE),
    ("/drover.v1.Internal/OfferSnapshot", NODE),
    ("/drover.v1.Internal/SendSnapshot", NODE),
    ("/drover.v1.Internal/InstallSnapshot", NODE),
    ("/drover.v1.Internal/ExportRangeVersions", NODE),
    ("/drover.v1.Internal/ImportRangeVersions", NODE),
    ("/drover.v1.Internal/WriteTable", NODE),
    ("/drover.v1.Internal/ReadTable", NODE),
    ("/drover.v1.Internal/AskPort", NODE),
    ("/drover.v1.Internal/Identify", NODE),
];
