//! What a principal's roles add up to.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use drover_catalog::Route;
use drover_catalog::access::{ADMIN, Access, Grant, MONITOR, OPERATOR};

use super::key_set::KeySet;
use super::rules::Privilege::{self, Admin, Backup, Monitor, Node, Operate};

/// The permissions of a node, and of every caller of a node that does not enforce.
pub(super) static UNLIMITED: LazyLock<Arc<Permissions>> =
    LazyLock::new(|| Permissions::on_all_keys(vec![Monitor, Operate, Backup, Admin, Node]));
/// The permissions of `root` and of role `admin`.
pub(super) static ADMINISTRATOR: LazyLock<Arc<Permissions>> =
    LazyLock::new(|| Permissions::on_all_keys(vec![Monitor, Operate, Backup, Admin]));

/// A principal's privileges and keys.
#[derive(Debug)]
pub struct Permissions {
    privileges: Vec<Privilege>,
    pub read: KeySet,
    pub write: KeySet,
    /// The keys that listings and errors may name.
    visible: KeySet,
}

impl Permissions {
    pub(super) fn of_user(access: &Access, user: &str) -> Arc<Self> {
        let (mut privileges, mut read, mut write) = (Vec::new(), Vec::new(), Vec::new());
        for role in access.users.get(user).into_iter().flatten() {
            match role.as_str() {
                ADMIN => return Arc::clone(&ADMINISTRATOR),
                OPERATOR => privileges.extend([Monitor, Operate]),
                MONITOR => privileges.push(Monitor),
                _ => {}
            }
        }
        for grant in access.grants_of(user) {
            match grant {
                Grant::Read(prefix) => read.push(prefix.clone()),
                Grant::Write(prefix) => write.push(prefix.clone()),
                Grant::Backup => privileges.push(Backup),
            }
        }
        Self::new(privileges, &read, &write)
    }

    fn on_all_keys(privileges: Vec<Privilege>) -> Arc<Self> {
        Self::new(privileges, &[Bytes::new()], &[Bytes::new()])
    }

    fn new(privileges: Vec<Privilege>, read: &[Bytes], write: &[Bytes]) -> Arc<Self> {
        let everything = privileges.contains(&Monitor).then(Bytes::new);
        let visible = KeySet::of_prefixes(read.iter().chain(write).chain(&everything));
        Arc::new(Self { privileges, read: KeySet::of_prefixes(read), write: KeySet::of_prefixes(write), visible })
    }

    pub(super) fn has(&self, privilege: Privilege) -> bool {
        self.privileges.contains(&privilege)
    }

    /// Whether the principal may see the state of nodes and replicas.
    pub fn is_monitor(&self) -> bool {
        self.has(Monitor)
    }

    /// Whether the principal may see the name of any key, and the size of any range.
    pub fn sees_all_keys(&self) -> bool {
        self.is_monitor() || self.read.is_everything()
    }

    /// The parts of a route that the principal may see.
    pub fn visible_parts(&self, route: &Route) -> impl Iterator<Item = Route> {
        self.visible.clip(&route.interval).map(|interval| Route { interval, ..route.clone() })
    }
}
