//! The etcd keyspace as an operator sees it.

use drover_client::Reason;
use drover_etcdtypes::pb;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::NodeId;

use super::{Etcd, put, range};
use crate::cli::Cli;
use crate::tls::metrics;

async fn expect(cli: &Cli, line: &str, code: i32, part: &str) {
    let result = cli.run(&format!("{line} --timeout 1m")).await;
    let text = result.out + &result.err;
    assert!(result.code == code && text.contains(part), "{line}: exit {}: {text}", result.code);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_changed_natively_only_while_detached_and_returns_empty_after_a_drop() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let node = etcd.cluster.node(NodeId(1));
    client.call(put("/gone", "v")).await.unwrap();
    let revision = client.call(put("/kept", "v")).await.unwrap().header.unwrap().revision;
    etcd.churn().await.split(b"/kept").await.unwrap();
    let file = etcd.cluster.dir().join("rows.csv");
    std::fs::write(&file, "key,value\na,1\nb,2\n").unwrap();
    for (line, code, part) in [
        ("keyspace list", 0, "attached (etcd)"),
        ("route list", 0, "[etcd]/kept"),
        ("kv scan --keyspace etcd", 0, "/kept"),
        ("del /kept --keyspace etcd", 4, "--to-keyspace COPY"),
        (&format!("load {} --keyspace etcd", file.display()), 4, "stored format, run `drover keyspace detach etcd"),
        ("keyspace drop etcd --yes", 4, "drover keyspace detach etcd"),
        ("keyspace status etcd", 0, "history of up to a day"),
        ("keyspace history etcd 0", 2, "`off`"),
        ("keyspace history etcd 2h", 0, "history of up to 2h"),
        ("keyspace detach etcd", 0, "etcd: detached (etcd)"),
        ("del /gone --keyspace etcd", 0, ""),
    ] {
        expect(&cli, line, code, part).await;
    }
    assert!(cli.run("status --timeout 1m").await.out.contains("drover keyspace attach etcd"));
    assert!(client.call(range("/kept")).await.unwrap_err().message().contains("drover keyspace attach etcd"));
    let series = r#"drover_keyspace_attached{keyspace="etcd",protocol="etcd"} 0"#;
    assert!(metrics(&etcd.cluster, node).await.unwrap().contains(series));

    expect(&cli, "keyspace attach etcd", 0, "etcd: attached (etcd)").await;
    assert_eq!(client.call(range("/gone")).await.unwrap().count, 0);
    let kept = client.call(range("/kept")).await.unwrap();
    assert_eq!(kept.kvs[0].mod_revision, revision);

    expect(&cli, "keyspace detach etcd", 0, "").await;
    expect(&cli, "keyspace drop etcd --yes", 0, "creates it again").await;
    let new = client.call(range("/kept")).await.unwrap();
    assert!(new.count == 0 && new.header.unwrap().revision > kept.header.unwrap().revision, "{new:?}");
    let old = client.call(pb::RangeRequest { revision, ..range("/kept") }).await.unwrap_err();
    assert!(old.message().contains("compacted"), "{old}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn history_outlasts_the_retention_until_a_compaction() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", "10s");
    let etcd = Etcd::start(builder.set("limits.default_deadline_ms", "10s")).await;
    let client = etcd.client(1);
    let native = etcd.native().await;
    expect(&Cli::of(&etcd.cluster), "keyspace history etcd 1h", 0, "").await;
    let write = async |value| client.call(put("k", value)).await.unwrap().header.unwrap().revision;
    let read = async |revision| client.call(pb::RangeRequest { revision, ..range("k") }).await.unwrap().kvs.remove(0);
    let revisions = native.keyspace_status("etcd", false).await.unwrap().served.unwrap().revisions.unwrap();
    let first = drover_wire::decode_revisions(revisions).unwrap().timestamp(write("1").await);
    write("2").await;
    let third = write("3").await;
    write("4").await;
    client.call(pb::CompactionRequest { revision: third, ..Default::default() }).await.unwrap();
    wait_for_match!("the compacted versions to be collected", TIMEOUT, native.get_at("k", first).await,
        Err(error) if error.reason == Reason::SnapshotTooOld);
    assert_eq!(read(third).await.value, "3");
}
