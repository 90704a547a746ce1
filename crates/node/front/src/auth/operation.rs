//! Rights that do not depend on keys.

use super::Permissions;

/// A right that does not depend on keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Privilege {
    /// Observe the cluster, without its keys.
    Monitor,
    /// Change the cluster.
    Operate,
    /// Use holds, and read the settings that a backup contains.
    Backup,
    /// Manage users, roles and tokens.
    Admin,
    /// Act as a member of the cluster.
    Node,
    /// Load and run Lua scripts on the Redis port.
    Script,
}

/// A named operation, and the privileges that allow it.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    name: &'static str,
    any_of: Option<&'static [Privilege]>,
}

impl Operation {
    /// Needs only valid credentials.
    pub const AUTHENTICATED: Self = Self { name: "", any_of: None };

    /// Needs one of the privileges. A denial repeats the name.
    pub const fn new(name: &'static str, any_of: &'static [Privilege]) -> Self {
        Self { name, any_of: Some(any_of) }
    }

    pub(crate) fn needs_privilege(self) -> bool {
        self.any_of.is_some()
    }

    /// Whether only administrators or nodes, who decide who has access, may run it.
    pub(super) fn controls_access(self) -> bool {
        self.any_of.is_some_and(|any_of| any_of.iter().all(|one| matches!(one, Privilege::Admin | Privilege::Node)))
    }

    /// The error completes "the user may not".
    pub(super) fn check(self, permissions: &Permissions) -> Result<(), String> {
        let lacking = self.any_of.filter(|any_of| !any_of.iter().any(|privilege| permissions.has(*privilege)));
        let Some(lacking) = lacking else { return Ok(()) };
        let sources = lacking.iter().map(|privilege| match privilege {
            Privilege::Monitor => "role monitor",
            Privilege::Operate => "role operator",
            Privilege::Backup => "the backup grant",
            Privilege::Admin => "role admin",
            Privilege::Node => "a node certificate",
            Privilege::Script => "role redis-scripts",
        });
        Err(format!("call {}, which needs {}", self.name, sources.collect::<Vec<_>>().join(" or ")))
    }
}
