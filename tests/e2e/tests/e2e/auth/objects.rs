//! Grants on the objects of a served keyspace.

use drover_etcdtypes::pb;
use drover_wire::proto::v1;

use super::*;
use crate::cli::Cli;
use crate::etcd::objects::expect;
use crate::etcd::{Etcd, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_user_sees_and_reverts_only_its_own_objects() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let root = as_user(&etcd.cluster, 1, "root").await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let grants = [
        (Grant::ReadIn as fn(_, _) -> _, "own/"),
        (Grant::WriteIn, "own/"),
        (Grant::ReadIn, "read/"),
        (Grant::WriteIn, "write/"),
    ];
    create(&root, "app", &grants.map(|(grant, prefix)| grant("etcd".into(), prefix.into()))).await;
    for key in ["a-secret", "own/1", "own/2", "p-secret", "read/1", "write/secret"] {
        client.call(put(key, "v")).await.unwrap();
    }
    let app = as_user(&etcd.cluster, 1, "app").await;
    let to = root.now().await.unwrap();
    let mut list =
        v1::ListObjectsRequest { keyspace: "etcd".into(), limit: 1, cursor: "\0".into(), ..Default::default() };
    let mut names = Vec::new();
    while !list.cursor.is_empty() {
        let page = app.list_objects(&list).await.unwrap();
        assert!(!format!("{page:?}").contains("secret"), "{page:?}");
        names.extend(page.objects.into_iter().map(|object| object.name));
        list.cursor = page.cursor;
    }
    assert_eq!(names, ["own/1", "own/2", "read/1"]);
    let keyspace = "etcd".into();
    let start = "own/".into();
    let end = "own0".into();
    let cursor = "a".into();
    let revert =
        v1::RevertObjectsRequest { keyspace, start, end, cursor, to: to.raw(), until: to.raw(), ..Default::default() };
    assert_eq!(outcome(app.revert_objects(&revert).await), "INVALID_ARGUMENT");

    let repository = etcd.cluster.dir().join("backups");
    expect(&cli, &format!("backup create {}", repository.display()), 0, "").await;
    expect(&cli, &format!("restore {} --to-keyspace old", repository.display()), 0, "").await;
    client.call(pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false }).await.unwrap();
    etcd.cluster.certs().issue("app");
    for (line, code, part) in [
        ("objects list --prefix write/", 4, "PERMISSION_DENIED"),
        ("objects show write/secret", 4, "PERMISSION_DENIED"),
        ("history write/secret", 4, "PERMISSION_DENIED"),
        ("history read/1", 0, "put\tv\tkey"),
        ("revert --all --yes --to TO", 4, "PERMISSION_DENIED"),
        ("revert --prefix read/ --dry-run --to TO", 4, "PERMISSION_DENIED"),
        ("revert --prefix write/ --yes --to TO", 4, "PERMISSION_DENIED"),
        ("revert --prefix write/ --as own/ --yes --to TO", 4, "PERMISSION_DENIED"),
        ("revert --prefix own/ --yes --from-keyspace old", 4, "needs its own read grant"),
        ("revert --prefix own/ --yes --to TO", 0, "2 put back: own/1, own/2"),
        ("revert --prefix read/ --as own/copy/ --yes --to TO", 0, "1 put back"),
        ("objects list", 0, "own/copy/1\tkey"),
    ] {
        expect(&cli, &format!("{} --user app", line.replace("TO", &to.to_string())), code, part).await;
    }
}
