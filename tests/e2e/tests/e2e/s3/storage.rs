//! Objects through races, moves, restores, reverts, quotas and the sweeper.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use drover_client::{Grant, Interval, NodeId, ScanQuery};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_testkit::{Cluster, wait_for_match};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;

use super::{Client, S3, completion, content, settings};
use crate::cli::Cli;
use crate::port::wait_rows;
use crate::upgrade::{OWN_VERSION, cluster_version};

pub(super) const CHUNK: usize = 512 << 10;
const DATA: &str = "\0\0d";
pub(super) const LONG: Duration = Duration::from_secs(240);

/// Creates the bucket `box`, and returns a client of node 1.
pub(super) async fn open(s3: &S3) -> Client {
    cluster_version(&s3.cluster.client().await.unwrap(), OWN_VERSION).await;
    s3.client(1).put("/box", "").await;
    s3.client(1)
}

async fn chunk_keys(s3: &S3) -> Vec<Bytes> {
    let native = s3.native().await;
    native.scan(ScanQuery::new(Interval::prefix(DATA))).into_stream().map_ok(|row| row.key).try_collect().await.unwrap()
}

pub(super) async fn wait_chunks(s3: &S3, count: u64) {
    let native = s3.native().await;
    wait_rows(&native, Interval::prefix(DATA), count, 2 * TIMEOUT).await;
}

pub(super) async fn assert_data(client: &Client, url: &str, data: impl AsRef<[u8]>) {
    assert!(client.get(url).await.body == data.as_ref(), "{url} has other data");
}

/// Checks the data and its default checksum, as an SDK does, before and after a copy of the object onto itself.
pub(super) async fn assert_verified(client: &Client, url: &str, data: &[u8]) {
    let checksum = BASE64_STANDARD.encode(crc_fast::checksum(CrcAlgorithm::Crc64Nvme, data).to_be_bytes());
    let verify = async || {
        let reply = client.ok("GET", url, &[("x-amz-checksum-mode", "ENABLED")], "").await;
        assert!(reply.body == data, "{url} has other data");
        assert_eq!(reply.header("x-amz-checksum-crc64nvme"), checksum, "{url}");
    };
    verify().await;
    client.ok("PUT", url, &[("x-amz-copy-source", url), ("x-amz-storage-class", "STANDARD")], "").await;
    verify().await;
}

/// Returns the upload's URL and the body that completes it.
pub(super) async fn upload(client: &Client, path: &str, data: &[u8]) -> (String, String) {
    let url = client.start_upload(path, &[]).await;
    let mut parts = Vec::new();
    for (number, part) in (1..).zip(data.chunks((5 << 20) + 1)) {
        parts.push(client.put(&format!("{url}&partNumber={number}"), part).await);
    }
    (url, completion(&parts))
}

/// The objects that are not `unchanged`, with their outcomes.
async fn revert(s3: &S3, options: &str) -> Vec<String> {
    let lines =
        Cli::of(&s3.cluster).objects(&format!("revert --keyspace s3 {options} --yes --list --timeout 2m")).await;
    lines.iter().filter_map(|line| Some(format!("{} {}", line["name"].as_str()?, line["outcome"].as_str()?))).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn races_across_nodes_have_one_winner_and_leave_no_chunks() {
    let s3 = S3::start(Cluster::builder().nodes(3).data_groups(2)).await;
    let client = open(&s3).await;
    let clients = [1, 2, 3].map(|node| s3.client(node));
    let churn = s3.churn().await;
    let home = churn.split(b"a").await.unwrap();
    churn.place(b"a", *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
    for bytes in [4096, 4096, 100_000, CHUNK + 1] {
        let mut condition = ("if-none-match", "*".to_owned());
        for first in [0, 9] {
            let headers = [(condition.0, condition.1.as_str())];
            let racers = (first..first + 9).zip(clients.iter().cycle());
            let puts = racers.map(|(seed, client)| client.send("PUT", "/box/lock", &headers, content(seed, bytes)));
            let winners = Vec::from_iter((first..).zip(join_all(puts).await).filter(|(_, reply)| reply.status != 412));
            let [(seed, reply)] = &winners[..] else { panic!("{winners:?}") };
            assert_data(&client, "/box/lock", content(*seed, bytes)).await;
            condition = ("if-match", reply.etag().to_owned());
        }
        let (url, parts) = upload(&client, "/box/lock", &content(99, bytes)).await;
        let ends = tokio::join!(clients[1].send("POST", &url, &[], &parts), clients[2].send("DELETE", &url, &[], ""));
        assert!(matches!((ends.0.status, ends.1.status), (200, 404) | (404, 204)), "{ends:?}");
        assert_eq!(client.get("/box/lock").await.body == content(99, bytes), ends.0.status == 200);
        client.ok("DELETE", "/box/lock", &[], "").await;
    }
    for delay_ms in [0, 300, 900, 1000, 1100, 1500] {
        let bucket = format!("/box{delay_ms}");
        let key = format!("/box{delay_ms}/key");
        client.put(&bucket, "").await;
        // This also gives node 2 a lease.
        upload(&clients[1], &key, b"part").await;
        let (deleted, put) = tokio::join!(client.send("DELETE", &bucket, &[], ""), async {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            clients[1].send("PUT", &key, &[], "late").await
        });
        assert!(
            matches!((deleted.code(), put.code()), ("", "NoSuchBucket") | ("BucketNotEmpty", "")),
            "{deleted:?} {put:?}"
        );
        if put.status == 200 {
            client.ok("DELETE", &key, &[], "").await;
            client.ok("DELETE", &bucket, &[], "").await;
        }
    }
    wait_chunks(&s3, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_object_in_two_groups_survives_a_move_a_merge_and_a_restore() {
    let (source, target) = tokio::join!(S3::single(), S3::single());
    let client = open(&source).await;
    let churn = source.churn().await;
    let data = content(1, 6 * CHUNK + 7);
    client.put("/box/big", &data).await;
    let keys = chunk_keys(&source).await;
    for key in [&keys[2], &keys[4]] {
        let home = churn.split(key).await.unwrap();
        churn.place(key, *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
        assert_data(&client, "/box/big", &data).await;
    }
    churn.merge(&keys[4]).await.unwrap();
    assert_data(&client, "/box/big", &data).await;
    let (url, parts) = upload(&client, "/box/open", &data).await;
    settings::put_all(&client).await;

    cluster_version(&target.cluster.client().await.unwrap(), OWN_VERSION).await;
    let repository = source.cluster.dir().join("backups");
    for (s3, verb) in [(&source, "backup create"), (&target, "restore")] {
        Cli::of(&s3.cluster).text(&format!("{verb} {} --timeout 2m", repository.display())).await;
    }
    target.wait_serving().await;
    for s3 in [&source, &target] {
        let client = s3.client(1);
        settings::assert_all(&client).await;
        client.ok("POST", &url, &[], &parts).await;
        for path in ["/box/big", "/box/open"] {
            assert_verified(&client, path, &data).await;
            client.ok("DELETE", path, &[], "").await;
        }
        wait_chunks(s3, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_download_outlasts_the_sweep_but_breaks_once_the_space_has_come_back() {
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", "30s")).await;
    let client = open(&s3).await;
    let data = content(1, 96 << 20);
    client.put("/box/big", &data).await;
    client.put("/box/kept", vec![0; 32 << 20]).await;
    let store = s3.cluster.node(NodeId(1)).data_dir().join("groups/2/store-1");
    let wait_tables = async |bytes: std::ops::Range<u64>| {
        let poll = async || {
            let files = std::fs::read_dir(&store).unwrap().flatten();
            let tables = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
            let sum = tables.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
            if bytes.contains(&sum) { Ok(()) } else { Err(sum) }
        };
        wait_until(&format!("table files of {bytes:?} bytes"), LONG, poll).await.unwrap();
    };
    wait_tables(48 << 20..u64::MAX).await;
    let start = async |url| client.open("GET", url, &[], b"").await.unwrap().into_body();
    let prompt = start("/box/big").await;
    let slow = start("/box/big").await;
    let kept = start("/box/kept").await;
    client.ok("DELETE", "/box/big", &[], "").await;
    wait_chunks(&s3, 64).await;
    assert!(prompt.collect().await.unwrap().to_bytes() == data);
    wait_tables(0..8 << 20).await;
    assert!(slow.collect().await.is_err());
    assert_eq!(kept.collect().await.unwrap().to_bytes().len(), 32 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn over_a_quota_deletes_and_aborts_free_the_space() {
    let s3 = S3::single().await;
    let client = open(&s3).await;
    let data = content(1, CHUNK + 1);
    client.put("/box/big", &data).await;
    let (url, _) = upload(&client, "/box/open", &data).await;
    s3.cluster.client().await.unwrap().set_keyspace_quota("s3", Some(100_000), "test").await.unwrap();
    let wait_put = async |is_refused: bool| {
        wait_for_match!("the quota", 2 * TIMEOUT, client.send("PUT", "/box/small", &[], "x").await,
            reply if reply.text().contains("over its quota") == is_refused);
    };
    wait_put(true).await;
    assert_data(&client, "/box/big", &data).await;
    for url in ["/box?cors", "/box/big", &url] {
        client.ok("DELETE", url, &[], "").await;
    }
    wait_put(false).await;
    client.put("/box/small", "x").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folders_user_reaches_its_own_objects_and_no_chunk() {
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let client = open(&s3).await;
    let root = s3.cluster.client().await.unwrap();
    let data = content(1, CHUNK + 1);
    let grants =
        ["box/team/", "\0"].map(|prefix| [Grant::ReadIn, Grant::WriteIn].map(|it| it("s3".into(), prefix.into())));
    root.create_role("team", grants.as_flattened()).await.unwrap();
    root.create_user("team", &["team"]).await.unwrap();
    client.put("/other", "").await;
    client.put("/box/secret/a", "x").await;
    let (secret, parts) = upload(&client, "/box/secret/b", b"part").await;

    let team = Client::new(s3.cluster.certs().dialer(Some("team")), &s3.address(1));
    let (own, own_parts) = upload(&team, "/box/team/a", &data).await;
    assert_eq!(team.get("/box?uploads").await.all("Key"), ["team/a"]);
    team.ok("POST", &own, &[], own_parts).await;
    assert_data(&team, "/box/team/a", &data).await;
    team.ok("HEAD", "/box", &[], "").await;
    assert_ne!(team.send("PUT", "/box", &[], "").await.status, 403);
    assert_eq!(team.get("/").await.all("Name"), ["box"]);
    assert_eq!(team.get("/box").await.all("Key"), ["team/a"]);
    for (method, url) in [
        ("GET", "/box?prefix=secret/"),
        ("GET", &secret),
        ("DELETE", &secret),
        ("DELETE", "/box"),
        ("DELETE", "/box?cors"),
    ] {
        assert_eq!(team.send(method, url, &[], "").await.code(), "AccessDenied", "{method} {url}");
    }
    assert_eq!(team.send("POST", &secret.replace("secret", "team"), &[], parts).await.code(), "NoSuchUpload");
    let native = s3.cluster.certs().builder(Some("team")).endpoints([s3.cluster.node(NodeId(1)).grpc_address()]);
    let native = native.deadline(TIMEOUT).connect().await.unwrap().keyspace("s3").await.unwrap();
    assert!(native.get(chunk_keys(&s3).await.remove(0)).await.unwrap_err().is_permission_denied());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_revert_copies_swept_objects_from_the_history_or_from_a_backup() {
    let s3 = S3::single().await;
    let client = open(&s3).await;
    let native = s3.native().await;
    let cli = Cli::of(&s3.cluster);
    let large = content(1, 18 << 20);
    let medium = content(2, CHUNK + 1);
    let (url, parts) = upload(&client, "/box/large", &large).await;
    client.ok("POST", &url, &[], parts).await;
    let etag = client.ok("HEAD", "/box/large", &[], "").await.etag().to_owned();
    client.ok("PUT", "/box/medium", &[("x-amz-meta-owner", "ada")], &medium).await;
    client.put("/box/small", "old").await;
    settings::put_all(&client).await;
    let repository = s3.cluster.dir().join("backups");
    cli.text(&format!("backup create {} --timeout 2m", repository.display())).await;
    let to = native.now().await.unwrap();
    client.ok("DELETE", "/box/large", &[], "").await;
    for url in ["/box/added", "/box/medium", "/box/small"] {
        client.put(url, "mistake").await;
    }
    let options = format!("--prefix box/ --to {to} --until {}", native.now().await.unwrap());
    client.put("/box/small", "newer").await;
    wait_chunks(&s3, 0).await;

    let outcomes = ["box/added deleted", "box/large created", "box/medium replaced", "box/small newer"];
    assert_eq!(revert(&s3, &options).await, outcomes);
    assert_eq!(revert(&s3, &options).await, ["box/small newer"]);
    assert_data(&client, "/box/large", &large).await;
    assert_eq!(client.ok("HEAD", "/box/large", &[], "").await.etag(), etag);
    assert_eq!(client.get("/box/medium").await.header("x-amz-meta-owner"), "ada");
    for (line, count) in [("objects list", 3), ("objects show box/medium", 3), ("history box/large", 3)] {
        assert_eq!(cli.objects(&format!("{line} --keyspace s3")).await.len(), count, "{line}");
    }

    for url in ["/box/large", "/box/medium", "/box/small", "/box"] {
        client.ok("DELETE", url, &[], "").await;
    }
    wait_chunks(&s3, 0).await;
    cli.text(&format!("restore {} --keyspace s3 --to-keyspace old --timeout 2m", repository.display())).await;
    assert_eq!(revert(&s3, "--all --from-keyspace old").await.len(), 3);
    assert_eq!(revert(&s3, &format!("--prefix box/m --as copy/m --to {to}")).await, ["box/medium created"]);
    assert_eq!(client.get("/").await.all("Name"), ["box", "copy"]);
    settings::assert_all(&client).await;
    assert_eq!(client.send("GET", "/copy?cors", &[], "").await.status, 404);
    client.ok("DELETE", "/box/medium", &[], "").await;
    wait_chunks(&s3, 39 + 2).await;
    for (url, data) in [("/box/large", &large[..]), ("/copy/medium", &medium), ("/box/small", b"old")] {
        assert_data(&client, url, data).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn listings_and_a_buckets_deletion_get_past_100_000_objects_or_tombstones() {
    let s3 = S3::single().await;
    let client = open(&s3).await;
    let native = s3.native().await;
    let cli = Cli::of(&s3.cluster);
    for url in ["/box/a", "/box/z"] {
        client.put(url, "x").await;
    }
    // Copying a row is much faster than the port.
    let row = native.get("box/a").await.unwrap().unwrap().value;
    cli.text("keyspace detach s3").await;
    let puts = stream::iter(0..100_000).map(|number| native.put(format!("box/many/{number}"), row.clone()));
    puts.buffer_unordered(512).for_each(async |put| _ = put.unwrap()).await;
    cli.text("keyspace attach s3").await;
    s3.wait_serving().await;
    let page = client.get("/box?list-type=2&delimiter=/").await;
    assert_eq!((page.all("Key"), page.all("CommonPrefixes")), (vec!["a", "z"], vec!["<Prefix>many/</Prefix>"]));

    for first in (0..100_000).step_by(1000) {
        let keys = String::from_iter((first..first + 1000).map(|n| format!("<Object><Key>many/{n}</Key></Object>")));
        let reply = client.ok("POST", "/box?delete", &[], format!("<Delete>{keys}</Delete>")).await;
        assert_eq!(reply.all("Deleted").len(), 1000);
    }
    for url in ["/box?max-keys=2", "/box?list-type=2&delimiter=/&max-keys=2"] {
        let page = client.get(url).await;
        assert_eq!((page.all("Key"), page.all("IsTruncated")), (vec!["a", "z"], vec!["false"]));
    }
    for (url, code) in [("/box/a", ""), ("/box", "BucketNotEmpty"), ("/box/z", ""), ("/box", "")] {
        assert_eq!(client.send("DELETE", url, &[], "").await.code(), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_lowest_limits_that_a_node_accepts_serve_large_objects_and_the_longest_key() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 100).set("txn.max_reads", 100);
    let builder = builder.set("limits.key_bytes", "3KiB").set("limits.value_bytes", "512KiB");
    let s3 = S3::start(builder.set("limits.batch_bytes", "1MiB").set("limits.inflight_bytes", "4MiB")).await;
    let client = open(&s3).await;
    let data = content(1, 12 * CHUNK);
    let path = format!("/box/{}", "%00".repeat(1024));
    let (url, parts) = upload(&client, &path, &data).await;
    client.ok("POST", &url, &[], parts).await;
    assert_eq!(client.ok("PUT", "/box/copy", &[("x-amz-copy-source", &path)], "").await.all("Message"), [""; 0]);
    for url in [&path, "/box/copy"] {
        assert_data(&client, url, &data).await;
        client.ok("DELETE", url, &[], "").await;
    }
    wait_chunks(&s3, 0).await;
}
