//! Audit events that a node reports, for client actions that do not change the catalog.

/// The text of an audit event that a node reports. `details` must be unique, because equal text counts as a retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audit {
    pub action: String,
    pub subject: String,
    pub details: String,
}

impl Audit {
    /// The actions that the catalog's own commands and a recovery record. Apply treats every other action as reported
    /// by a node. So that old logs replay identically, never add an action that a node has ever reported.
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
        "stop-writes", "resume-writes", "create-feed", "drop-feed",
    ];

    /// Whether a stored event with this action was reported by a node.
    pub fn is_reported(action: &str) -> bool {
        !Self::CATALOG_ACTIONS.contains(&action)
    }
}
