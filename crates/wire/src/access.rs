//! Users, roles and grants.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_catalog::access::{AccessCommand, Edit, Grant};

use crate::WireError;
use crate::proto::v1::{self, AccessEdit, grant::Kind};

/// Encodes a grant.
pub fn encode_grant(grant: &Grant) -> v1::Grant {
    let (kind, prefix) = match grant {
        Grant::Read(prefix) => (Kind::Read, prefix.clone()),
        Grant::Write(prefix) => (Kind::Write, prefix.clone()),
        Grant::Backup => (Kind::Backup, Bytes::new()),
    };
    v1::Grant { kind: kind.into(), prefix }
}

fn decode_grant(grant: &v1::Grant) -> Result<Grant, WireError> {
    match grant.kind() {
        Kind::Read => Ok(Grant::Read(grant.prefix.clone())),
        Kind::Write => Ok(Grant::Write(grant.prefix.clone())),
        Kind::Backup if grant.prefix.is_empty() => Ok(Grant::Backup),
        Kind::Backup => Err(WireError::Contradiction("the backup grant has no prefix")),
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
            let role = v1::RoleInfo { name: "r".into(), grants: vec![v1::Grant { kind, prefix: "p".into() }] };
            decode_role_change(&v1::ChangeRoleRequest { edit, role: Some(role), ..Default::default() }).is_ok()
        };
        let (add, read) = (AccessEdit::Add.into(), Kind::Read.into());
        assert!(decodes(add, read));
        for (edit, kind) in
            [(0, read), (99, read), (AccessEdit::Delete.into(), read), (add, 99), (add, Kind::Backup.into())]
        {
            assert!(!decodes(edit, kind), "{edit} {kind}");
        }
    }
}
