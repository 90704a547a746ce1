use drover_catalog::access::{AccessCommand, AccessRow, Edit, Grant};

use super::*;

/// The user `ann`, and the role `r` with `grants`.
fn directory(grants: impl IntoIterator<Item = Grant>) -> Directory {
    let rows = [
        AccessRow::User("ann".into(), ["admin".into(), "r".into()].into()),
        AccessRow::Role("r".into(), grants.into_iter().collect()),
        AccessRow::Role("redis-scripts".into(), [].into()),
    ];
    Directory::new(rows.into_iter().collect(), "k8s".into())
}

fn reading(role: &str, key: &'static [u8], range_end: &'static [u8]) -> pb::AuthRoleGrantPermissionRequest {
    let perm = pb::Permission { key: key.into(), range_end: range_end.into(), ..Default::default() };
    pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) }
}

#[test]
fn a_range_is_granted_only_if_it_is_a_prefix_and_is_listed_as_it_was_sent() {
    let prefixes: [[&[u8]; 3]; 5] = [
        [b"/a/", b"/a0", b"/a/"],
        [b"a\xff", b"b", b"a\xff"],
        [b"\xff", b"\0", b"\xff"],
        [b"\0", b"\x01", b"\0"],
        [b"\0", b"\0", b""],
    ];
    for [key, end, prefix] in prefixes {
        let request = reading("r", key, end);
        let grant = Grant::ReadIn("k8s".into(), prefix.into());
        let command = AccessCommand::Role("r".into(), Edit::Add([grant.clone()].into()));
        assert_eq!(directory([]).role_grant(&request), Ok(vec![command]));
        let listed = directory([grant, Grant::WriteIn("other".into(), prefix.into()), Grant::Write(prefix.into())])
            .role_get(&pb::AuthRoleGetRequest { role: "r".into() });
        assert_eq!(listed, Ok(Vec::from_iter(request.perm)));
    }
    for (key, end) in [("a", ""), ("", ""), ("a", "\0"), ("a", "c"), ("b", "a"), ("a", "a\0"), ("/a/", "\\0")] {
        let refusal = directory([]).role_grant(&reading("r", key.as_bytes(), end.as_bytes())).unwrap_err();
        assert!(refusal.message.contains("--prefix"), "{refusal}");
    }
}

#[test]
fn a_role_with_rights_outside_the_keyspace_is_not_granted_changed_or_deleted() {
    let [other, all] = ["other", "*"].map(|keyspace| Grant::ReadIn(keyspace.into(), "a".into()));
    for directory in [other, all, Grant::Read("a".into()), Grant::Backup].map(|grant| directory([grant])) {
        for role in ["r", "root", "admin", "operator", "monitor", "redis-scripts"] {
            for plan in [
                directory.user_grant(&pb::AuthUserGrantRoleRequest { user: "ann".into(), role: role.into() }),
                directory.role_grant(&reading(role, b"a", b"b")),
                directory.role_delete(&pb::AuthRoleDeleteRequest { role: role.into() }),
            ] {
                assert!(plan.unwrap_err().message.contains("`drover user"), "{role}");
            }
        }
    }
}
