//! The objects of served keyspaces.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let attributes = || vec![ObjectAttribute { name: "n".into(), value: "v".into() }];
    let object =
        || Object { name: "o".into(), kind: "key".into(), length: Some(3), expire_at: 4, attributes: attributes() };
    let entry = ObjectEntry { key: "f".into(), value: "v".into(), attributes: attributes() };
    let version = ObjectVersion { commit_ts: 1, object: Some(object()), value: Some("v".into()) };
    let reverted = |outcome| RevertedObject { name: "o".into(), item: "i".into(), outcome, note: "n".into() };
    vec![
        case(
            "ListObjectsRequest/all",
            ListObjectsRequest {
                keyspace: "k".into(),
                start: "a".into(),
                end: "b".into(),
                at: 4,
                limit: 5,
                cursor: "c".into(),
            },
        ),
        case("ListObjectsResponse/all", ListObjectsResponse { objects: vec![object()], cursor: "c".into(), at: 3 }),
        case(
            "ReadObjectRequest/all",
            ReadObjectRequest {
                keyspace: "k".into(),
                name: "o".into(),
                item: "i".into(),
                at: 4,
                limit: 5,
                cursor: "c".into(),
            },
        ),
        case(
            "ReadObjectResponse/all",
            ReadObjectResponse { object: Some(object()), entries: vec![entry], cursor: "c".into(), at: 4 },
        ),
        case(
            "ObjectHistoryRequest/all",
            ObjectHistoryRequest { keyspace: "k".into(), name: "o".into(), item: "i".into(), at: 4, limit: 5 },
        ),
        case("ObjectHistoryResponse/all", ObjectHistoryResponse { versions: vec![version], next: 2, oldest: 3 }),
        case(
            "RevertObjectsRequest/all",
            RevertObjectsRequest {
                keyspace: "k".into(),
                start: "a".into(),
                end: "b".into(),
                item: "i".into(),
                to: 5,
                from_keyspace: "f".into(),
                until: 7,
                missing_only: true,
                rename: Some("r".into()),
                dry_run: true,
                cursor: "c".into(),
                new_is_empty: true,
            },
        ),
        case(
            "RevertObjectsResponse/all",
            RevertObjectsResponse {
                objects: (1..=7).map(reverted).collect(),
                cursor: "c".into(),
                is_until_collected: true,
            },
        ),
    ]
}
