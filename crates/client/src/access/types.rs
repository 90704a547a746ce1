//! The arguments and results of the calls that manage access.

use std::fmt;

use bytes::Bytes;
use drover_types::Error;
use drover_wire::proto::v1;
use drover_wire::proto::v1::grant::Kind;

use crate::Class;
use crate::drive::malformed;

/// A right that a custom role gives. The empty prefix covers all keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Grant {
    /// Read the keys of `default` with this prefix.
    Read(Bytes),
    /// Put and delete them. A compare-and-set or range delete also needs [`Grant::Read`].
    Write(Bytes),
    /// Use holds, and read the users, the roles and the balance policy.
    Backup,
    /// Like [`Grant::Read`], in the keyspace of this name or in [`Grant::ALL_KEYSPACES`].
    ReadIn(String, Bytes),
    /// Like [`Grant::Write`], in the keyspace of this name or in [`Grant::ALL_KEYSPACES`].
    WriteIn(String, Bytes),
}

impl Grant {
    /// Stands for every present and future keyspace, including `default`.
    pub const ALL_KEYSPACES: &str = "*";

    /// `read`, `write` or `backup`.
    pub fn name(&self) -> &'static str {
        match self {
            Grant::Read(_) | Grant::ReadIn(..) => "read",
            Grant::Write(_) | Grant::WriteIn(..) => "write",
            Grant::Backup => "backup",
        }
    }

    /// The prefix, if the grant concerns keys.
    pub fn prefix(&self) -> Option<&Bytes> {
        match self {
            Grant::Read(prefix) | Grant::Write(prefix) | Grant::ReadIn(_, prefix) | Grant::WriteIn(_, prefix) => {
                Some(prefix)
            }
            Grant::Backup => None,
        }
    }

    /// The keyspace, if the grant names one.
    pub fn keyspace(&self) -> Option<&str> {
        match self {
            Grant::ReadIn(keyspace, _) | Grant::WriteIn(keyspace, _) => Some(keyspace),
            Grant::Read(_) | Grant::Write(_) | Grant::Backup => None,
        }
    }

    pub(super) fn encode(&self) -> v1::Grant {
        let kind = match self {
            Grant::Read(_) | Grant::ReadIn(..) => Kind::Read,
            Grant::Write(_) | Grant::WriteIn(..) => Kind::Write,
            Grant::Backup => Kind::Backup,
        };
        let keyspace = self.keyspace().unwrap_or_default().to_owned();
        v1::Grant { kind: kind.into(), keyspace, prefix: self.prefix().cloned().unwrap_or_default() }
    }

    pub(super) fn decode_all(grants: Vec<v1::Grant>) -> Result<Vec<Self>, Error> {
        let decode = |grant: v1::Grant| match grant.kind() {
            Kind::Read if grant.keyspace.is_empty() => Ok(Grant::Read(grant.prefix)),
            Kind::Write if grant.keyspace.is_empty() => Ok(Grant::Write(grant.prefix)),
            Kind::Read => Ok(Grant::ReadIn(grant.keyspace, grant.prefix)),
            Kind::Write => Ok(Grant::WriteIn(grant.keyspace, grant.prefix)),
            Kind::Backup => Ok(Grant::Backup),
            Kind::Unspecified => Err(malformed(Class::Read, "a grant that this client's release does not know")),
        };
        grants.into_iter().map(decode).collect()
    }
}

/// A custom role.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleInfo {
    /// The role's name.
    pub name: String,
    /// What it allows.
    pub grants: Vec<Grant>,
}

/// A client as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// `None` if the client has no credentials.
    pub user: Option<String>,
    /// Whether the node checks this caller's rights. If not, it allows everything and reports nothing below.
    pub enforced: bool,
    /// The user's roles.
    pub roles: Vec<String>,
    /// The grants of its custom roles.
    pub grants: Vec<Grant>,
    /// The id of the client's token.
    pub token_id: Option<String>,
    /// When that token expires.
    pub expires_unix_ms: Option<u64>,
}

/// A token that was just issued. The cluster cannot show it again, and `Debug` leaves it out.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewToken {
    /// The id by which to revoke it.
    pub id: String,
    /// The secret, for [`crate::ClientBuilder::token`].
    pub token: String,
    /// When it expires.
    pub expires_unix_ms: u64,
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// What [`crate::Client::import_access`] created or replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportedAccess {
    /// The number of users.
    pub users: usize,
    /// The number of custom roles.
    pub roles: usize,
    /// The keyspaces whose grants were left out, because the cluster lacks them.
    pub missing_keyspaces: Vec<String>,
    /// The tokens that were left out, because they have expired.
    pub expired_tokens: Vec<v1::TokenInfo>,
}
