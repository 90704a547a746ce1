//! Drover's users and roles as etcd's clients see them. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_catalog::access::AccessCommand::{self, Role, User};
use drover_catalog::access::{ADMIN, ALL_KEYSPACES, Access, BUILT_IN_ROLES, Edit, Grant, ROOT};
use drover_front::Permissions;
use drover_types::Interval;
use tonic::Code;

use crate::pb::permission::Type;
use crate::{Error, Result, pb};

/// etcd's `\0`: as a `key` it is the lowest key, and as a `range_end` it means no upper bound.
const UNBOUNDED: Bytes = Bytes::from_static(b"\0");

/// The catalog commands that carry out a call, in order.
pub(super) type Plan = Result<Vec<AccessCommand>>;

pub(super) struct Directory {
    /// Includes the built-in user and roles.
    access: Access,
    keyspace: String,
}

impl Directory {
    pub fn new(mut access: Access, keyspace: String) -> Self {
        access.users.insert(ROOT.to_owned(), [ADMIN.to_owned()].into());
        access.roles.extend(BUILT_IN_ROLES.map(|role| (role.to_owned(), BTreeSet::new())));
        access.roles.insert(ADMIN.to_owned(), grants(ALL_KEYSPACES, &Bytes::new(), Type::Readwrite));
        Self { access, keyspace }
    }

    pub fn user_list(&self, _: &pb::AuthUserListRequest) -> Result<Vec<String>> {
        Ok(self.access.users.keys().cloned().collect())
    }

    pub fn user_get(&self, request: &pb::AuthUserGetRequest) -> Result<Vec<String>> {
        Ok(self.user(&request.name)?.iter().cloned().collect())
    }

    pub fn user_add(&self, request: &pb::AuthUserAddRequest) -> Plan {
        // Kamaji sends a password along with `no_password`, and etcd ignores it too.
        let has_password = !(request.options.is_some_and(|options| options.no_password)
            || request.password.is_empty() && request.hashed_password.is_empty());
        match &request.name {
            name if name.is_empty() => Err(Error::NO_USER),
            name if self.user(name).is_ok() => Err(Error::USER_EXISTS),
            _ if has_password => Err(refusal(
                "Drover stores no passwords",
                "add the user with --no-password, and use `drover cert client`, or `drover token create` for a password",
            )),
            name => Ok(vec![User(name.clone(), Edit::Create(BTreeSet::new()))]),
        }
    }

    pub fn user_delete(&self, request: &pb::AuthUserDeleteRequest) -> Plan {
        self.user(&request.name).map(|_| vec![User(request.name.clone(), Edit::Delete)])
    }

    pub fn user_grant(&self, pb::AuthUserGrantRoleRequest { user, role }: &pb::AuthUserGrantRoleRequest) -> Plan {
        self.user(user)?;
        self.confined_role(role).map(|_| vec![User(user.clone(), Edit::Add([role.clone()].into()))])
    }

    pub fn user_revoke(&self, pb::AuthUserRevokeRoleRequest { name, role }: &pb::AuthUserRevokeRoleRequest) -> Plan {
        match self.user(name)?.contains(role) {
            true => Ok(vec![User(name.clone(), Edit::Remove([role.clone()].into()))]),
            false => Err(Error::ROLE_NOT_GRANTED),
        }
    }

    pub fn role_list(&self, _: &pb::AuthRoleListRequest) -> Result<Vec<String>> {
        Ok(self.access.roles.keys().cloned().collect())
    }

    /// Lists the grants that apply in the port's keyspace.
    pub fn role_get(&self, request: &pb::AuthRoleGetRequest) -> Result<Vec<pb::Permission>> {
        let mut prefixes = BTreeMap::new();
        for grant in self.role(&request.role)? {
            let (keyspace, prefix, kind) = match grant {
                Grant::ReadIn(keyspace, prefix) => (keyspace, prefix, Type::Read),
                Grant::WriteIn(keyspace, prefix) => (keyspace, prefix, Type::Write),
                Grant::Read(_) | Grant::Write(_) | Grant::Backup => continue,
            };
            if *keyspace == self.keyspace || keyspace == ALL_KEYSPACES {
                let known = prefixes.entry(prefix).or_insert(kind);
                *known = if *known == kind { kind } else { Type::Readwrite };
            }
        }
        let permission = |(prefix, kind): (&Bytes, Type)| {
            let key = if prefix.is_empty() { UNBOUNDED } else { prefix.clone() };
            pb::Permission { perm_type: kind.into(), key, range_end: prefix_end(prefix) }
        };
        Ok(prefixes.into_iter().map(permission).collect())
    }

    pub fn role_add(&self, request: &pb::AuthRoleAddRequest) -> Plan {
        match &request.name {
            name if name.is_empty() => Err(Error::NO_ROLE),
            name if self.role(name).is_ok() => Err(Error::ROLE_EXISTS),
            name => self.check_confined(name).map(|()| vec![Role(name.clone(), Edit::Create(BTreeSet::new()))]),
        }
    }

    /// Revokes the role from its users and then deletes it. etcd does both at once, but the catalog deletes only an
    /// unused role.
    pub fn role_delete(&self, pb::AuthRoleDeleteRequest { role }: &pb::AuthRoleDeleteRequest) -> Plan {
        self.confined_role(role)?;
        let users = self.access.users.iter().filter(|(_, roles)| roles.contains(role));
        let revocations = users.map(|(user, _)| User(user.clone(), Edit::Remove([role.clone()].into())));
        Ok(revocations.chain([Role(role.clone(), Edit::Delete)]).collect())
    }

    /// As in etcd, the permission replaces one on the same range.
    pub fn role_grant(&self, request: &pb::AuthRoleGrantPermissionRequest) -> Plan {
        let permission = request.perm.as_ref().ok_or(Error::NO_PERMISSION)?;
        let kind = Type::try_from(permission.perm_type).map_err(|_| Error::NO_PERMISSION)?;
        let prefix = prefix_of(&permission.key, &permission.range_end).ok_or_else(|| {
            refusal(
                "Drover grants prefixes, not single keys or other ranges",
                "grant a prefix, with etcdctl's --prefix",
            )
        })?;
        let wanted = grants(&self.keyspace, &prefix, kind);
        let surplus = &self.granted(&request.name, &prefix)? - &wanted;
        let edits = (!surplus.is_empty()).then_some(Edit::Remove(surplus)).into_iter().chain([Edit::Add(wanted)]);
        Ok(edits.map(|edit| Role(request.name.clone(), edit)).collect())
    }

    pub fn role_revoke(&self, request: &pb::AuthRoleRevokePermissionRequest) -> Plan {
        self.role(&request.role)?;
        let prefix = prefix_of(&request.key, &request.range_end).ok_or(Error::PERMISSION_NOT_GRANTED)?;
        match self.granted(&request.role, &prefix)? {
            granted if granted.is_empty() => Err(Error::PERMISSION_NOT_GRANTED),
            granted => Ok(vec![Role(request.role.clone(), Edit::Remove(granted))]),
        }
    }

    fn user(&self, name: &str) -> Result<&BTreeSet<String>> {
        self.access.users.get(name).ok_or(Error::USER_NOT_FOUND)
    }

    fn role(&self, name: &str) -> Result<&BTreeSet<Grant>> {
        self.access.roles.get(name).ok_or(Error::ROLE_NOT_FOUND)
    }

    /// A role's grants on exactly this prefix.
    fn granted(&self, role: &str, prefix: &Bytes) -> Result<BTreeSet<Grant>> {
        Ok(self.confined_role(role)? & &grants(&self.keyspace, prefix, Type::Readwrite))
    }

    fn confined_role(&self, name: &str) -> Result<&BTreeSet<Grant>> {
        self.check_confined(name).and(self.role(name))
    }

    /// Refuses a role that reaches beyond the port's keyspace, since an etcd client cannot see what it would change.
    fn check_confined(&self, role: &str) -> Result<()> {
        let is_outside = |grant: &Grant| grant.keyspace() != Some(&self.keyspace);
        if role == ROOT {
            Err(refusal("etcd's role root is Drover's role admin", "run `drover user grant USER admin`"))
        } else if Permissions::is_privileged_role(role) || self.role(role).into_iter().flatten().any(is_outside) {
            let why = format!("role {role} has rights outside the keyspace {}", self.keyspace);
            Err(refusal(&why, "use `drover role` and `drover user`"))
        } else {
            Ok(())
        }
    }
}

fn grants(keyspace: &str, prefix: &Bytes, kind: Type) -> BTreeSet<Grant> {
    let read = (kind != Type::Write).then(|| Grant::ReadIn(keyspace.to_owned(), prefix.clone()));
    let write = (kind != Type::Read).then(|| Grant::WriteIn(keyspace.to_owned(), prefix.clone()));
    read.into_iter().chain(write).collect()
}

fn prefix_end(prefix: &Bytes) -> Bytes {
    Interval::prefix(prefix.clone()).end().as_key().cloned().unwrap_or(UNBOUNDED)
}

/// The prefix whose keys are exactly those of the range.
fn prefix_of(key: &Bytes, range_end: &Bytes) -> Option<Bytes> {
    let prefix = if key[..] == [0] && range_end[..] == [0] { Bytes::new() } else { key.clone() };
    (prefix_end(&prefix) == range_end).then_some(prefix)
}

fn refusal(why: &str, instead: &str) -> Error {
    Error::new(Code::InvalidArgument, format!("etcdserver: {why}; nothing was changed; {instead}"))
}
