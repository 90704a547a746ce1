use proptest::prelude::*;

use super::*;
use crate::access::{
    AccessCommand, AccessRow, Edit, Grant, MAX_GRANTS_PER_ROLE, MAX_ROLES, MAX_TOKENS, MAX_USERS, NEVER_UNIX_MS, Token,
    TokenHash, TokenId,
};

fn user(name: &str, edit: fn(BTreeSet<String>) -> Edit<String>, roles: &[&str]) -> Kind {
    Kind::Access(AccessCommand::User(name.to_owned(), edit(roles.iter().map(|role| (*role).to_owned()).collect())))
}

fn role(name: &str, edit: Edit<Grant>) -> Kind {
    Kind::Access(AccessCommand::Role(name.to_owned(), edit))
}

fn record(id: u64, user: &str, created_ms: u64, ttl_ms: u64) -> Token {
    let created = PhysicalMs::new(created_ms).unwrap();
    let expires = created.saturating_add_ms(ttl_ms);
    Token { id: TokenId(id), user: user.to_owned(), hash: TokenHash([7; 32]), created, expires }
}

fn token(id: u64, user: &str, created_ms: u64, ttl_ms: u64) -> Kind {
    Kind::Access(AccessCommand::CreateToken(record(id, user, created_ms, ttl_ms)))
}

fn extend(id: u64, ttl_ms: Option<u64>) -> Kind {
    Kind::Access(AccessCommand::ExtendToken { id: TokenId(id), ttl_ms })
}

fn import(tokens: &[Token]) -> Kind {
    Kind::Access(AccessCommand::ImportTokens(tokens.to_vec()))
}

fn expiries(world: &World) -> Vec<u64> {
    world.catalog.access().unwrap().tokens.values().map(|token| token.expires.unix_ms()).collect()
}

fn grants(count: usize) -> BTreeSet<Grant> {
    (0..count).map(|n| Grant::Write(n.to_string().into())).collect()
}

/// Role `app`, and user `ada` with that role and token 1.
fn world() -> World {
    let mut world = World::stable();
    world.run(role("app", Edit::Create([Grant::Read("a/".into()), Grant::Backup].into()))).unwrap();
    world.run(user("ada", Edit::Create, &["app"])).unwrap();
    world.run(token(1, "ada", 0, 5_000)).unwrap();
    world
}

pub(super) fn any_access() -> impl Strategy<Value = Kind> {
    (0..10, "[ab]", "[ab]", 0..3u64).prop_map(|(kind, name, other, n)| match kind {
        0 => user(&name, Edit::Put, &[]),
        1 => user(&name, Edit::Add, &[&other]),
        2 => user(&name, Edit::Remove, &[&other]),
        3 => user(&name, |_| Edit::Delete, &[]),
        4 => role(&name, Edit::Create(grants(n as usize))),
        5 => role(&name, Edit::Delete),
        6 => token(n, &name, n * 1_000, 1_500),
        7 => extend(n, n.checked_sub(1).map(|n| n * 90_000)),
        8 => import(&[record(n, &name, 0, 90_000), record(1, &other, 0, 60_000)]),
        _ => Kind::Access(AccessCommand::RevokeToken(TokenId(n))),
    })
}

#[test]
fn each_change_advances_the_revision_and_leaves_an_audit_event() {
    let mut world = world();
    world.run(user("ada", Edit::Remove, &["app"])).unwrap();
    world.run(Kind::Access(AccessCommand::RevokeToken(TokenId(1)))).unwrap();
    let events = world.catalog.audit().rev().take(5);
    let events: Vec<_> = events.map(|event| format!("{} {}: {}", event.action, event.subject, event.details)).collect();
    let expected = [
        "revoke-token token 0000000000000001: of user ada",
        "change-user user ada: no roles",
        "create-token token 0000000000000001: for user ada, valid for 5 s",
        "create-user user ada: roles: app",
        "create-role role app: grants: read \"a/\", backup",
    ];
    assert_eq!(events, expected);
    assert_eq!(world.catalog.access().unwrap().revision, 5);
}

#[test]
fn recreating_a_user_does_not_revive_its_tokens() {
    let mut world = world();
    world.run(user("ada", |_| Edit::Delete, &[])).unwrap();
    world.run(user("ada", Edit::Create, &[])).unwrap();
    assert!(world.catalog.access().unwrap().tokens.is_empty());
}

#[test]
fn a_late_retry_of_a_redundant_grant_does_not_undo_a_revocation() {
    let mut world = world();
    let grant = world.command(user("ada", Edit::Add, &["app"]));
    assert_eq!(world.apply(&grant), Ok(CatalogReply::Done { changed: false }));
    world.run(user("ada", Edit::Remove, &["app"])).unwrap();
    world.apply(&grant).unwrap();
    assert!(world.catalog.access().unwrap().users["ada"].is_empty());
    let other = CatalogCommand { kind: user("ada", Edit::Remove, &["app"]), ..grant };
    assert_matches!(world.apply(&other), Err(CatalogRefusal::RequestReused { .. }));
}

#[test]
fn bad_commands_are_refused_with_their_cause() {
    let mut world = world();
    for (kind, cause) in [
        (user("ada", Edit::Create, &[]), "already exists"),
        (user("bob", Edit::Add, &["app"]), "no user bob"),
        (user("bob", Edit::Create, &["nothing"]), "no role nothing"),
        (user("ada", Edit::Remove, &["admin"]), "does not have the role admin"),
        (user("ada", Edit::Add, &[]), "no roles"),
        (user("root", Edit::Put, &[]), "built in"),
        (user("node", Edit::Put, &[]), "reserved"),
        (user(crate::PLANNER_ACTOR, Edit::Put, &[]), "reserved"),
        (user("", Edit::Put, &[]), "a user name"),
        (user("node 1", Edit::Put, &[]), "a user name"),
        (user(&"a".repeat(65), Edit::Put, &[]), "a user name"),
        (role("admin", Edit::Delete), "built in"),
        (role("app", Edit::Delete), "in use"),
        (role("app", Edit::Remove([Grant::Read("a/b".into())].into())), "does not have the grant"),
        (role("app", Edit::Add([Grant::Read(vec![0; 257].into())].into())), "257 bytes"),
        (role("app", Edit::Add(grants(MAX_GRANTS_PER_ROLE))), "would have 34 grants"),
        (role("new", Edit::Put(grants(MAX_GRANTS_PER_ROLE + 1))), "33 grants"),
        (token(1, "ada", 0, 5_000), "already exists"),
        (token(2, "bob", 0, 5_000), "no user bob"),
        (token(2, "root", 0, 5_000), "built in"),
        (token(2, "ada", 0, 999), "one second"),
        (token(2, "ada", 0, u64::MAX), "366 days"),
        (Kind::Access(AccessCommand::RevokeToken(TokenId(2))), "no token"),
        (extend(2, None), "no token"),
        (extend(1, Some(u64::MAX)), "366 days"),
        (import(&[record(2, "bob", 0, NEVER_UNIX_MS)]), "no user bob"),
        (import(&[record(2, "root", 0, NEVER_UNIX_MS)]), "built in"),
        (import(&[record(2, "ada", 1, NEVER_UNIX_MS)]), "year 2200"),
        (import(&vec![record(2, "ada", 0, 1); 257]), "257 tokens"),
    ] {
        let refusal = world.run(kind).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }
}

#[test]
fn full_tables_refuse_new_rows_but_expired_tokens_make_way() {
    let mut world = world();
    let users = (1..MAX_USERS).map(|n| AccessRow::User(n.to_string(), BTreeSet::new()));
    let roles = (1..MAX_ROLES).map(|n| AccessRow::Role(n.to_string(), BTreeSet::new()));
    let tokens = (2..=MAX_TOKENS as u64).map(|id| AccessRow::Token(record(id, "ada", 0, 9_000)));
    world.rows.extend(users.chain(roles).chain(tokens).map(CatalogRow::Access).map(|row| (row.key(), row)));
    world.catalog = Catalog::from_rows(world.rows.values().cloned()).unwrap();
    for kind in [user("bob", Edit::Put, &[]), role("new", Edit::Put(grants(0))), token(0, "ada", 4_999, 1_000)] {
        assert!(world.run(kind).unwrap_err().to_string().contains("which is the limit"));
    }
    world.run(token(0, "ada", 5_000, 1_000)).unwrap();
}

#[test]
fn changes_wait_for_the_cluster_version() {
    World::at_version(Version::new(0, 2)).assert_too_new(user("ada", Edit::Create, &[]));
}

#[test]
fn an_extension_neither_shortens_nor_revives_a_token() {
    let mut world = world();
    world.now = 100_000;
    world.run(token(2, "ada", 100_000, 9_000)).unwrap();
    assert!(world.run(extend(1, None)).unwrap_err().to_string().contains("has expired"));
    for (ttl_ms, changed, expires) in
        [(Some(8_000), false, 109_000), (Some(20_000), true, 120_000), (None, true, NEVER_UNIX_MS)]
    {
        assert_eq!(world.run(extend(2, ttl_ms)), Ok(CatalogReply::Done { changed }));
        assert_eq!(expiries(&world), [5_000, expires]);
    }
    assert_eq!(world.audited(), "admin extend-token token 0000000000000002: for user ada, valid until revoked");
}

#[test]
fn an_import_adds_only_unknown_tokens_that_have_not_expired() {
    let mut world = world();
    world.now = 100_000;
    let tokens = [(1, 200_000), (2, 100_000), (3, NEVER_UNIX_MS)].map(|(id, ttl_ms)| record(id, "ada", 0, ttl_ms));
    for changed in [true, false] {
        assert_eq!(world.run(import(&tokens)), Ok(CatalogReply::Done { changed }));
        assert_eq!(expiries(&world), [5_000, NEVER_UNIX_MS]);
    }
}

#[test]
fn at_version_0_4_tokens_behave_as_in_that_release() {
    let mut world = World::at_version(Version::new(0, 4));
    for kind in [user("ada", Edit::Create, &[]), token(1, "ada", 0, 1_000), token(2, "ada", 1_000, 1_000)] {
        world.run(kind).unwrap();
    }
    assert_eq!(expiries(&world), [2_000]);
    for kind in [token(3, "ada", 0, NEVER_UNIX_MS), extend(2, None), import(&[])] {
        world.assert_too_new(kind);
    }
}
