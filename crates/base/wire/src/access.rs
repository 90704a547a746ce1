//! Users, roles and grants.

use std::collections::BTreeSet;

use drover_catalog::access::{AccessCommand, Edit, Grant};

use crate::WireError;
use crate::proto::v1::grant::Kind;
use crate::proto::v1::{self, AccessEdit};

/// Encodes a grant.
pub fn encode_grant(grant: &Grant) -> v1::Grant {
    let (kind, keyspace) = match grant {
        Grant::Read(_) => (Kind::Read, String::new()),
        Grant::Write(_) => (Kind::Write, String::new()),
        Grant::Backup => (Kind::Backup, String::new()),
        Grant::ReadIn(keyspace, _) => (Kind::Read, keyspace.clone()),
        Grant::WriteIn(keyspace, _) => (Kind::Write, keyspace.clone()),
    };
    v1::Grant { kind: kind.into(), prefix: grant.prefix().cloned().unwrap_or_default(), keyspace }
}

fn decode_grant(grant: &v1::Grant) -> Result<Grant, WireError> {
    let prefix = grant.prefix.clone();
    let is_default = matches!(&*grant.keyspace, "" | "default");
    match grant.kind() {
        Kind::Read if is_default => Ok(Grant::Read(prefix)),
        Kind::Write if is_default => Ok(Grant::Write(prefix)),
        Kind::Read => Ok(Grant::ReadIn(grant.keyspace.clone(), prefix)),
        Kind::Write => Ok(Grant::WriteIn(grant.keyspace.clone(), prefix)),
        Kind::Backup if prefix.is_empty() && grant.keyspace.is_empty() => Ok(Grant::Backup),
        Kind::Backup => Err(WireError::Contradiction("the backup grant has no prefix or keyspace")),
        Kind::Unspecified => Err(WireError::Missing("grants.kind")),
    }
}

/// Decodes a change to a user. The catalog checks the names and limits.
///
/// # Errors
/// If a field is missing or contradicts another.
pub fn decode_user_change(request: &v1::ChangeUserRequest) -> Result<AccessCommand, WireError> {
    let user = request.user.as_ref().ok_or(WireError::Missing("user"))?;
    Ok(AccessCommand::User(user.name.clone(), decode_edit(request.edit(), user.roles.iter().cloned().collect())?))
}

/// Decodes a change to a role. The catalog checks the names and limits.
///
/// # Errors
/// If a field is missing or contradicts another.
pub fn decode_role_change(request: &v1::ChangeRoleRequest) -> Result<AccessCommand, WireError> {
    let role = request.role.as_ref().ok_or(WireError::Missing("role"))?;
    let grants = role.grants.iter().map(decode_grant).collect::<Result<_, _>>()?;
    Ok(AccessCommand::Role(role.name.clone(), decode_edit(request.edit(), grants)?))
}

fn decode_edit<T>(edit: AccessEdit, items: BTreeSet<T>) -> Result<Edit<T>, WireError> {
    match edit {
        AccessEdit::Create => Ok(Edit::Create(items)),
        AccessEdit::Put => Ok(Edit::Put(items)),
        AccessEdit::Add => Ok(Edit::Add(items)),
        AccessEdit::Remove => Ok(Edit::Remove(items)),
        AccessEdit::Delete if items.is_empty() => Ok(Edit::Delete),
        AccessEdit::Delete => Err(WireError::Contradiction("ACCESS_EDIT_DELETE takes only a name")),
        AccessEdit::Unspecified => Err(WireError::Missing("edit")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unclear_change_is_refused_instead_of_widened() {
        let decodes = |edit: i32, kind: i32| {
            let role = v1::RoleInfo {
                name: "r".into(),
                grants: vec![v1::Grant { kind, prefix: "p".into(), keyspace: String::new() }],
            };
            decode_role_change(&v1::ChangeRoleRequest { edit, role: Some(role), ..Default::default() }).is_ok()
        };
        let add = AccessEdit::Add.into();
        let read = Kind::Read.into();
        assert!(decodes(add, read));
        for (edit, kind) in
            [(0, read), (99, read), (AccessEdit::Delete.into(), read), (add, 99), (add, Kind::Backup.into())]
        {
            assert!(!decodes(edit, kind), "{edit} {kind}");
        }
    }
}
