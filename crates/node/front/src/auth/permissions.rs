//! What a principal's roles add up to.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use drover_catalog::Route;
use drover_catalog::access::{ADMIN, Access, BUILT_IN_ROLES, Grant, MONITOR, OPERATOR};
use drover_catalog::keyspace::Keyspaces;

use super::Privilege::{self, Admin, Backup, Monitor, Node, Operate, Script};
use super::key_set::KeySet;
use super::rights::Rights;

/// The role whose users may run scripts. An administrator creates it, so to the catalog it is a custom role.
const SCRIPTS: &str = "redis-scripts";

/// The permissions of a node, and of a caller without credentials on a node that does not enforce.
pub(super) static UNLIMITED: LazyLock<Arc<Permissions>> =
    LazyLock::new(|| Permissions::on_all_keys(vec![Monitor, Operate, Backup, Admin, Script, Node]));
/// The permissions of `root` and of role `admin`.
pub(super) static ADMINISTRATOR: LazyLock<Arc<Permissions>> =
    LazyLock::new(|| Permissions::on_all_keys(vec![Monitor, Operate, Backup, Admin, Script]));

/// A principal's privileges and keys.
#[derive(Debug)]
pub struct Permissions {
    privileges: Vec<Privilege>,
    /// The keys that the principal may read, write and see.
    pub keys: Rights,
}

impl Permissions {
    pub(super) fn of_user(access: &Access, keyspaces: &Keyspaces, user: &str) -> Arc<Self> {
        let mut privileges = Vec::new();
        for role in access.users.get(user).into_iter().flatten() {
            match role.as_str() {
                ADMIN => return Arc::clone(&ADMINISTRATOR),
                OPERATOR => privileges.extend([Monitor, Operate]),
                MONITOR => privileges.push(Monitor),
                SCRIPTS => privileges.push(Script),
                _ => {}
            }
        }
        privileges.extend(access.grants_of(user).any(|grant| *grant == Grant::Backup).then_some(Backup));
        let mut this = Self { privileges, keys: Rights::new(access.grants_of(user), keyspaces) };
        if this.sees_all_routes() {
            this.keys.visible = KeySet::of_prefixes([&Bytes::new()]);
        }
        Arc::new(this)
    }

    /// Whether a role gives rights by its name, whatever its grants.
    pub fn is_privileged_role(role: &str) -> bool {
        BUILT_IN_ROLES.contains(&role) || role == SCRIPTS
    }

    fn on_all_keys(privileges: Vec<Privilege>) -> Arc<Self> {
        Arc::new(Self { privileges, keys: Rights::unlimited() })
    }

    pub(super) fn has(&self, privilege: Privilege) -> bool {
        self.privileges.contains(&privilege)
    }

    /// Whether the principal may see the state of nodes and replicas.
    pub fn is_monitor(&self) -> bool {
        self.has(Monitor)
    }

    /// Whether the principal may list the feeds of all users. A backup records their names.
    pub fn sees_all_feeds(&self) -> bool {
        self.has(Monitor) || self.has(Backup)
    }

    /// Whether the principal may see the name of any key.
    pub fn sees_all_keys(&self) -> bool {
        self.keys.reads_everything
    }

    /// Whether the principal may see every route and its size, though perhaps not its bounds.
    pub fn sees_all_routes(&self) -> bool {
        self.is_monitor() || self.keys.reads_everything
    }

    /// The parts of a route that the principal may see.
    pub fn visible_parts(&self, route: &Route) -> impl Iterator<Item = Route> {
        self.keys.visible.clip(&route.interval).map(|interval| Route { interval, ..route.clone() })
    }
}
