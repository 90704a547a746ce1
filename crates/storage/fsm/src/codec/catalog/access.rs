//! The commands and rows of `access.proto`.
//!
//! ```text
//! key = 40 | 1                 the revision
//!     | 40 | 2 | name          a user
//!     | 40 | 3 | name          a role
//!     | 40 | 4 | id (8, BE)    a token
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_catalog::access::{AccessCommand, AccessKey, AccessRow, Edit, Grant, Token, TokenHash, TokenId};
use drover_wire::proto::storage::v1 as pb;
use pb::access_command::Command;
use pb::access_grant::Grant as StoredGrant;
use pb::access_row::Row;

use super::parts::{missing, set, time};

pub(super) fn encode_key(key: &AccessKey) -> Vec<u8> {
    let tagged = |tag: u8, rest: &[u8]| [&[40, tag], rest].concat();
    match key {
        AccessKey::Revision => tagged(1, &[]),
        AccessKey::User(name) => tagged(2, name.as_bytes()),
        AccessKey::Role(name) => tagged(3, name.as_bytes()),
        AccessKey::Token(id) => tagged(4, &id.0.to_be_bytes()),
    }
}

pub(super) fn encode_row(row: &AccessRow) -> pb::AccessRow {
    let row = match row {
        AccessRow::Revision(revision) => Row::Revision(*revision),
        AccessRow::User(name, roles) => Row::User(encode_user(name, roles)),
        AccessRow::Role(name, grants) => Row::Role(encode_role(name, grants)),
        AccessRow::Token(token) => Row::Token(encode_token(token)),
    };
    pb::AccessRow { row: Some(row) }
}

pub(super) fn decode_row(message: pb::AccessRow) -> Result<AccessRow, String> {
    Ok(match message.row.ok_or_else(missing("the kind of an access row"))? {
        Row::Revision(revision) => AccessRow::Revision(revision),
        Row::User(user) => AccessRow::User(user.name, set("the roles", user.roles)?),
        Row::Role(role) => AccessRow::Role(role.name, decode_grants(role.grants)?),
        Row::Token(token) => AccessRow::Token(decode_token(token)?),
    })
}

pub(super) fn encode_command(command: &AccessCommand) -> pb::AccessCommand {
    let command = match command {
        AccessCommand::User(name, edit) => match edit {
            Edit::Create(roles) => Command::CreateUser(encode_user(name, roles)),
            Edit::Put(roles) => Command::PutUser(encode_user(name, roles)),
            Edit::Add(roles) => Command::AddToUser(encode_user(name, roles)),
            Edit::Remove(roles) => Command::RemoveFromUser(encode_user(name, roles)),
            Edit::Delete => Command::DeleteUser(name.clone()),
        },
        AccessCommand::Role(name, edit) => match edit {
            Edit::Create(grants) => Command::CreateRole(encode_role(name, grants)),
            Edit::Put(grants) => Command::PutRole(encode_role(name, grants)),
            Edit::Add(grants) => Command::AddToRole(encode_role(name, grants)),
            Edit::Remove(grants) => Command::RemoveFromRole(encode_role(name, grants)),
            Edit::Delete => Command::DeleteRole(name.clone()),
        },
        AccessCommand::CreateToken(token) => Command::CreateToken(encode_token(token)),
        AccessCommand::RevokeToken(id) => Command::RevokeToken(id.0),
        AccessCommand::ExtendToken { id, ttl_ms } => {
            Command::ExtendToken(pb::ExtendToken { id: id.0, ttl_ms: *ttl_ms })
        }
        AccessCommand::ImportTokens(tokens) => {
            Command::ImportTokens(pb::ImportTokens { tokens: tokens.iter().map(encode_token).collect() })
        }
    };
    pb::AccessCommand { command: Some(command) }
}

pub(super) fn decode_command(message: pb::AccessCommand) -> Result<AccessCommand, String> {
    let user = |user: pb::AccessUser, edit: fn(BTreeSet<String>) -> Edit<String>| {
        set("the roles", user.roles).map(|roles| AccessCommand::User(user.name, edit(roles)))
    };
    let role = |role: pb::AccessRole, edit: fn(BTreeSet<Grant>) -> Edit<Grant>| {
        decode_grants(role.grants).map(|grants| AccessCommand::Role(role.name, edit(grants)))
    };
    match message.command.ok_or_else(missing("the kind of an access command"))? {
        Command::CreateUser(message) => user(message, Edit::Create),
        Command::PutUser(message) => user(message, Edit::Put),
        Command::AddToUser(message) => user(message, Edit::Add),
        Command::RemoveFromUser(message) => user(message, Edit::Remove),
        Command::DeleteUser(name) => Ok(AccessCommand::User(name, Edit::Delete)),
        Command::CreateRole(message) => role(message, Edit::Create),
        Command::PutRole(message) => role(message, Edit::Put),
        Command::AddToRole(message) => role(message, Edit::Add),
        Command::RemoveFromRole(message) => role(message, Edit::Remove),
        Command::DeleteRole(name) => Ok(AccessCommand::Role(name, Edit::Delete)),
        Command::CreateToken(token) => decode_token(token).map(AccessCommand::CreateToken),
        Command::RevokeToken(id) => Ok(AccessCommand::RevokeToken(TokenId(id))),
        Command::ExtendToken(pb::ExtendToken { id, ttl_ms }) => {
            Ok(AccessCommand::ExtendToken { id: TokenId(id), ttl_ms })
        }
        Command::ImportTokens(pb::ImportTokens { tokens }) => {
            tokens.into_iter().map(decode_token).collect::<Result<_, _>>().map(AccessCommand::ImportTokens)
        }
    }
}

fn encode_user(name: &str, roles: &BTreeSet<String>) -> pb::AccessUser {
    pb::AccessUser { name: name.to_owned(), roles: roles.iter().cloned().collect() }
}

fn encode_role(name: &str, grants: &BTreeSet<Grant>) -> pb::AccessRole {
    let keys =
        |keyspace: &str, prefix: &Bytes| pb::AccessKeys { keyspace: keyspace.to_owned(), prefix: prefix.clone() };
    let grants = grants.iter().map(|grant| match grant {
        Grant::Read(prefix) => StoredGrant::ReadPrefix(prefix.clone()),
        Grant::Write(prefix) => StoredGrant::WritePrefix(prefix.clone()),
        Grant::Backup => StoredGrant::Backup(true),
        Grant::ReadIn(keyspace, prefix) => StoredGrant::ReadIn(keys(keyspace, prefix)),
        Grant::WriteIn(keyspace, prefix) => StoredGrant::WriteIn(keys(keyspace, prefix)),
    });
    let grants = grants.map(|grant| pb::AccessGrant { grant: Some(grant) }).collect();
    pb::AccessRole { name: name.to_owned(), grants }
}

fn decode_grants(grants: Vec<pb::AccessGrant>) -> Result<BTreeSet<Grant>, String> {
    let grants = grants.into_iter().map(|message| match message.grant {
        Some(StoredGrant::ReadPrefix(prefix)) => Ok(Grant::Read(prefix)),
        Some(StoredGrant::WritePrefix(prefix)) => Ok(Grant::Write(prefix)),
        Some(StoredGrant::Backup(true)) => Ok(Grant::Backup),
        Some(StoredGrant::ReadIn(keys)) => Ok(Grant::ReadIn(keys.keyspace, keys.prefix)),
        Some(StoredGrant::WriteIn(keys)) => Ok(Grant::WriteIn(keys.keyspace, keys.prefix)),
        Some(StoredGrant::Backup(false)) | None => Err(missing("the kind of a grant")()),
    });
    set("the grants", grants.collect::<Result<Vec<_>, _>>()?)
}

fn encode_token(token: &Token) -> pb::AccessToken {
    pb::AccessToken {
        id: token.id.0,
        user: token.user.clone(),
        hash: token.hash.0.to_vec().into(),
        created_ms: token.created.unix_ms(),
        expires_ms: token.expires.unix_ms(),
    }
}

fn decode_token(token: pb::AccessToken) -> Result<Token, String> {
    let hash = TokenHash(token.hash.as_ref().try_into().map_err(|_| "a token's hash does not have 32 bytes")?);
    let created = time(token.created_ms)?;
    let expires = time(token.expires_ms)?;
    Ok(Token { id: TokenId(token.id), user: token.user, hash, created, expires })
}

#[cfg(test)]
mod tests {
    use drover_catalog::CatalogRow;
    use prost::Message;

    use super::super::golden::{assert_row, field};
    use super::*;

    const USER: &[u8] = &[10, 1, b'u', 18, 1, b'r'];
    const ROLE: &[u8] = &[10, 1, b'r', 18, 2, 10, 0, 18, 3, 18, 1, b'k', 18, 2, 24, 1];

    fn grants() -> BTreeSet<Grant> {
        [Grant::Read("".into()), Grant::Write("k".into()), Grant::Backup].into()
    }

    fn token() -> (Token, Vec<u8>) {
        let created = time(2).unwrap();
        let expires = time(3).unwrap();
        let token = Token { id: TokenId(9), user: "u".into(), hash: TokenHash([7; 32]), created, expires };
        (token, [&[8, 9, 18, 1, b'u'][..], &field(3, &[7; 32]), &[32, 2, 40, 3]].concat())
    }

    #[test]
    fn rows_have_their_golden_bytes() {
        for (access, key, inner) in [
            (AccessRow::Revision(5), vec![40, 1], vec![8, 5]),
            (AccessRow::User("u".into(), ["r".into()].into()), vec![40, 2, b'u'], field(2, USER)),
            (AccessRow::Role("r".into(), grants()), vec![40, 3, b'r'], field(3, ROLE)),
            (AccessRow::Token(token().0), vec![40, 4, 0, 0, 0, 0, 0, 0, 0, 9], field(4, &token().1)),
        ] {
            assert_row(CatalogRow::Access(access), &key, &field(40, &inner));
        }
    }

    #[test]
    fn commands_have_their_golden_bytes() {
        let users = [Edit::Create, Edit::Put, Edit::Add, Edit::Remove].map(|edit| edit(["r".to_owned()].into()));
        let roles = [Edit::Create, Edit::Put, Edit::Add, Edit::Remove].map(|edit| edit(grants()));
        let users = (1..).zip(users).map(|(n, edit)| (AccessCommand::User("u".into(), edit), field(n, USER)));
        let roles = (6..).zip(roles).map(|(n, edit)| (AccessCommand::Role("r".into(), edit), field(n, ROLE)));
        let others = [
            (AccessCommand::User("u".into(), Edit::Delete), field(5, b"u")),
            (AccessCommand::Role("r".into(), Edit::Delete), field(10, b"r")),
            (AccessCommand::CreateToken(token().0), field(11, &token().1)),
            (AccessCommand::RevokeToken(TokenId(9)), vec![96, 9]),
            (AccessCommand::ExtendToken { id: TokenId(9), ttl_ms: Some(5) }, field(13, &[8, 9, 16, 5])),
            (AccessCommand::ExtendToken { id: TokenId(9), ttl_ms: None }, field(13, &[8, 9])),
            (AccessCommand::ImportTokens(vec![token().0]), field(14, &field(1, &token().1))),
        ];
        for (command, bytes) in users.chain(roles).chain(others) {
            assert_eq!(encode_command(&command).encode_to_vec(), bytes);
            assert_eq!(decode_command(pb::AccessCommand::decode(&bytes[..]).unwrap()), Ok(command));
        }
    }

    #[test]
    fn keyspace_grants_have_their_golden_bytes() {
        let grants = [Grant::ReadIn("*".into(), "".into()), Grant::WriteIn("s".into(), "k".into())].into();
        let role = encode_role("", &grants);
        assert_eq!(role.encode_to_vec(), [18, 5, 34, 3, 10, 1, b'*', 18, 8, 42, 6, 10, 1, b's', 18, 1, b'k']);
        assert_eq!(decode_grants(role.grants), Ok(grants));
    }

    #[test]
    fn an_unknown_grant_or_a_short_hash_is_corrupt() {
        assert!(decode_grants(vec![pb::AccessGrant::default()]).is_err());
        assert!(decode_token(pb::AccessToken::default()).is_err());
    }
}
