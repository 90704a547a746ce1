//! etcd's user and role management, mapped to Drover's users and roles. Every call requires the role `admin`.
//!
//! Each call reads all users and roles. The pure `directory` then answers it, or plans its catalog commands.
//!
//! # Invariants
//!
//! - No call grants a right outside the port's keyspace, or changes a role that has one.
//! - A call that takes several commands removes rights before it adds any. If it fails halfway, a retry completes it.

mod directory;
#[cfg(test)]
mod tests;

use directory::{Directory, Plan};
use drover_catalog::RequestId;
use tonic::Code;

use crate::port::Node;
use crate::{Call, Error, Result, pb};

/// Defines handlers whose response has one list from the [`Directory`].
macro_rules! reads {
    ($($name:ident($request:ident) -> $response:ident.$field:ident;)*) => {$(
        pub(crate) async fn $name(node: &Node, call: &Call, request: pb::$request) -> Result<pb::$response> {
            let $field = read(node, call).await?.$name(&request)?;
            Ok(pb::$response { header: call.header().await?, $field })
        }
    )*};
}

/// Defines handlers that run a plan of the [`Directory`].
macro_rules! changes {
    ($($name:ident($request:ident) -> $response:ident;)*) => {$(
        pub(crate) async fn $name(node: &Node, call: &Call, request: pb::$request) -> Result<pb::$response> {
            let header = call.header().await?;
            change(node, call, &|directory| directory.$name(&request)).await.map(|()| pb::$response { header })
        }
    )*};
}

reads! {
    user_get(AuthUserGetRequest) -> AuthUserGetResponse.roles;
    user_list(AuthUserListRequest) -> AuthUserListResponse.users;
    role_get(AuthRoleGetRequest) -> AuthRoleGetResponse.perm;
    role_list(AuthRoleListRequest) -> AuthRoleListResponse.roles;
}

changes! {
    user_add(AuthUserAddRequest) -> AuthUserAddResponse;
    user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    user_grant(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    user_revoke(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    role_add(AuthRoleAddRequest) -> AuthRoleAddResponse;
    role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    role_grant(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    role_revoke(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}

async fn read(node: &Node, call: &Call) -> Result<Directory> {
    Ok(Directory::new(call.session.access(call.timeout()).await?, node.keyspace.clone()))
}

async fn change(node: &Node, call: &Call, plan: &(dyn Fn(&Directory) -> Plan + Sync)) -> Result<()> {
    let mut has_changed = false;
    let result: Result<()> = async {
        let mut commands = plan(&read(node, call).await?)?;
        while let Some(command) = commands.first().cloned() {
            let id = RequestId(rand::random());
            match call.session.change_access(id, command.clone(), call.timeout()).await.map_err(Error::from) {
                Ok(()) => {
                    commands.remove(0);
                    has_changed = true;
                }
                // A concurrent call may have changed the users. Plan again, which yields other commands or etcd's own
                // error.
                Err(error) if error.code == Code::FailedPrecondition => {
                    commands = plan(&read(node, call).await?)?;
                    if commands.first() == Some(&command) {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
    .await;
    result.map_err(|error| if has_changed { error.after_commit() } else { error })
}
