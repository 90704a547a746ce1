//! Users, roles and tokens.
//!
//! A user has roles, and a custom role has grants. A token stands for one user, and only its hash is stored. Every
//! role of a user exists, and so does the user of every token. The limits keep all rows within one message, which
//! is how nodes fetch them. This module does not know what a role allows.

mod command;
mod grant;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(crate) use command::check_name;
pub use command::{AccessCommand, Edit, check_user_name};
use drover_types::PhysicalMs;
pub use grant::{ALL_KEYSPACES, Grant};

use crate::Catalog;

/// The expiry that stands for "never": the start of the year 2200, which fits even in 64-bit nanoseconds.
pub const NEVER_UNIX_MS: u64 = 7_258_118_400_000;
/// The most tokens in one [`AccessCommand::ImportTokens`].
pub const MAX_IMPORTED_TOKENS: usize = 256;

/// The first administrator, which has a certificate and no row.
pub const ROOT: &str = "root";
/// The name in a node's certificate.
pub const NODE: &str = "node";
/// The built-in role that allows everything except acting as a node.
pub const ADMIN: &str = "admin";
/// The built-in role that changes the cluster.
pub const OPERATOR: &str = "operator";
/// The built-in role that observes the cluster.
pub const MONITOR: &str = "monitor";
/// The roles that have no row.
pub const BUILT_IN_ROLES: [&str; 3] = [ADMIN, OPERATOR, MONITOR];

pub(crate) const MAX_NAME_BYTES: usize = 64;
pub(crate) const MAX_PREFIX_BYTES: usize = 256;
pub(crate) const MAX_USERS: usize = 1_024;
pub(crate) const MAX_ROLES: usize = 1_024;
pub(crate) const MAX_TOKENS: usize = 4_096;
pub(crate) const MAX_ROLES_PER_USER: usize = 16;
pub(crate) const MAX_GRANTS_PER_ROLE: usize = 32;

/// The public part of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenId(pub u64);

impl TokenId {
    /// Parses 16 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_digits).map(Self)
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The SHA-256 of a token's text. It never appears in a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(..)")
    }
}

/// The record of a bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// A random id.
    pub id: TokenId,
    /// The user that the bearer acts as.
    pub user: String,
    /// What a presented token must hash to.
    pub hash: TokenHash,
    /// The oracle's time of issue.
    pub created: PhysicalMs,
    /// The oracle's time from which the token is refused.
    pub expires: PhysicalMs,
}

/// When a credential expires if it lasts for `ttl_ms` from `now`, or else for ever.
pub fn expiry(now: PhysicalMs, ttl_ms: Option<u64>) -> PhysicalMs {
    ttl_ms.map_or(PhysicalMs::default().saturating_add_ms(NEVER_UNIX_MS), |ttl_ms| now.saturating_add_ms(ttl_ms))
}

/// One row of [`Access`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessRow {
    /// The number of changes so far.
    Revision(u64),
    /// A user and its roles.
    User(String, BTreeSet<String>),
    /// A custom role and its grants.
    Role(String, BTreeSet<Grant>),
    /// A token.
    Token(Token),
}

/// The key of an [`AccessRow`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessKey {
    /// The single revision row, which sorts first.
    Revision,
    /// A user, by name.
    User(String),
    /// A role, by name.
    Role(String),
    /// A token, by id.
    Token(TokenId),
}

impl AccessRow {
    /// The row's key.
    pub fn key(&self) -> AccessKey {
        match self {
            AccessRow::Revision(_) => AccessKey::Revision,
            AccessRow::User(name, _) => AccessKey::User(name.clone()),
            AccessRow::Role(name, _) => AccessKey::Role(name.clone()),
            AccessRow::Token(token) => AccessKey::Token(token.id),
        }
    }
}

/// All users, roles and tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The number of changes so far, including those to the keyspaces that grants can name.
    pub revision: u64,
    /// The roles of each user.
    pub users: BTreeMap<String, BTreeSet<String>>,
    /// The grants of each custom role.
    pub roles: BTreeMap<String, BTreeSet<Grant>>,
    /// The tokens. Expired ones are dropped only when others are added.
    pub tokens: BTreeMap<TokenId, Token>,
}

impl Access {
    /// All rows, in the order of their keys. There are none before the first change.
    pub fn rows(&self) -> impl Iterator<Item = AccessRow> {
        let users = self.users.iter().map(|(name, roles)| AccessRow::User(name.clone(), roles.clone()));
        let roles = self.roles.iter().map(|(name, grants)| AccessRow::Role(name.clone(), grants.clone()));
        let revision = (self.revision != 0).then_some(AccessRow::Revision(self.revision));
        revision.into_iter().chain(users).chain(roles).chain(self.tokens.values().cloned().map(AccessRow::Token))
    }

    /// The grants that `user` has through its custom roles.
    pub fn grants_of(&self, user: &str) -> impl Iterator<Item = &Grant> {
        self.users.get(user).into_iter().flatten().filter_map(|role| self.roles.get(role)).flatten()
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        BUILT_IN_ROLES.contains(&role) || self.roles.contains_key(role)
    }

    pub(crate) fn put(&mut self, row: AccessRow) {
        match row {
            AccessRow::Revision(revision) => self.revision = revision,
            AccessRow::User(name, roles) => drop(self.users.insert(name, roles)),
            AccessRow::Role(name, grants) => drop(self.roles.insert(name, grants)),
            AccessRow::Token(token) => drop(self.tokens.insert(token.id, token)),
        }
    }

    pub(crate) fn delete(&mut self, key: &AccessKey) {
        match key {
            AccessKey::Revision => unreachable!("the revision is never deleted"),
            AccessKey::User(name) => drop(self.users.remove(name)),
            AccessKey::Role(name) => drop(self.roles.remove(name)),
            AccessKey::Token(id) => drop(self.tokens.remove(id)),
        }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        if let Some(role) = self.users.values().flatten().find(|role| !self.has_role(role)) {
            return Err(format!("a user has role {role}, which does not exist"));
        }
        match self.tokens.values().find(|token| !self.users.contains_key(&token.user)) {
            Some(token) => Err(format!("token {} names user {}, which does not exist", token.id, token.user)),
            None => Ok(()),
        }
    }
}

impl FromIterator<AccessRow> for Access {
    fn from_iter<I: IntoIterator<Item = AccessRow>>(rows: I) -> Self {
        let mut access = Self::default();
        rows.into_iter().for_each(|row| access.put(row));
        access
    }
}

impl Catalog {
    /// The users, roles and tokens. `None` if there is no cluster.
    pub fn access(&self) -> Option<&Access> {
        self.contents.as_ref().map(|contents| &*contents.access)
    }
}
