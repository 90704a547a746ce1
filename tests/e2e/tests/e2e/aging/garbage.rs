//! Garbage leaves in proportion to the garbage.

use drover_client::{Interval, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::wait_until;

use crate::port::wait_rows;
use crate::redis::{Redis, head_key, pipeline, text};
use crate::s3::{S3, content};
use crate::upgrade::{OWN_VERSION, cluster_version};

#[tokio::test(flavor = "multi_thread")]
async fn a_string_that_is_set_again_and_again_leaves_no_pages() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let mut client = redis.client(1).await;
    let native = redis.native().await;
    let set = format!("SET k {}", "v".repeat(100_000));
    cluster_version(&native, OWN_VERSION).await;
    native.set_keyspace_quota("redis", Some(8 << 20), "test").await.unwrap();
    let rows = Interval::prefix(head_key("k"));
    for (change, rounds) in [("APPEND k x".to_owned(), 120), (vec!["EXPIRE k 900"; 16].join("; "), 20)] {
        for _ in 0..rounds {
            assert!(!pipeline(&mut client, &format!("{set}; {change}")).await.contains("OOM"));
        }
        // The pages of at most a few values are waiting for the sweeper.
        assert!(native.count(rows.clone(), None).await.unwrap() < 20 * 25);
    }
    pipeline(&mut client, &format!("APPEND k x; {set}")).await;
    wait_rows(&native, rows.clone(), 1, 3 * TIMEOUT).await;

    // A stored timer would take up to 24 s, and a turn of the walk 30 s or more.
    pipeline(&mut client, "APPEND k x; PEXPIRE k 500; PEXPIRE k 1000").await;
    let is_swept = async || native.count(rows.clone(), None).await.ok().filter(|rows| *rows == 0).ok_or("pages");
    wait_until("the expired pages to go", std::time::Duration::from_secs(8), is_swept).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_expired_hash_goes_without_a_walk_even_after_a_renewal_and_a_restart() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let mut client = redis.client(1).await;
    let native = redis.native().await;
    cluster_version(&native, OWN_VERSION).await;
    // The walk takes several turns for these.
    for batch in 0..200 {
        text(&mut client, &format!("MSET{}", String::from_iter((0..1_000).map(|n| format!(" a{batch}.{n} v"))))).await;
    }
    let fields = String::from_iter((0..200).map(|n| format!(" {n} {}", "v".repeat(1_000))));
    assert_eq!(pipeline(&mut client, &format!("HSET z{fields}; EXPIRE z 10")).await, "200; 1");
    let timers = Interval::prefix(&b"\0\0e"[..]);
    wait_rows(&native, timers.clone(), 1, 3 * TIMEOUT).await;
    assert_eq!(text(&mut client, "EXPIRE z 30").await, "1");
    redis.cluster.node(NodeId(1)).restart().unwrap();
    redis.wait_serving().await;
    wait_rows(&native, Interval::prefix(head_key("z")), 0, 3 * TIMEOUT).await;
    let position = native.get(&b"\0\0w"[..]).await.unwrap().unwrap().value;
    assert!(position.starts_with(b"a"), "the walk has reached {position:?}");
    wait_rows(&native, timers, 0, 3 * TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lifecycle_rule_aborts_the_old_uploads_of_its_prefix() {
    const RULE: &str = "<Rule><ID>old</ID><Filter><Prefix>tmp/</Prefix></Filter><Status>Enabled</Status>\
        <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>";
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).set("oracle.max_clock_step_ms", "1day")).await;
    let client = s3.client(1);
    let native = s3.native().await;
    cluster_version(&native, OWN_VERSION).await;
    client.put("/box", "").await;
    let put = async |rule: &str| {
        client
            .send("PUT", "/box?lifecycle", &[], format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"))
            .await
    };
    for (from, to, code) in [
        ("<Status>", "<Expiration><Days>1</Days></Expiration><Status>", "NotImplemented"),
        ("<Filter>", "<Filter><And><Tag><Key>a</Key></Tag></And>", "NotImplemented"),
        (">1<", ">0<", "InvalidArgument"),
        ("Enabled", "On", "MalformedXML"),
        ("<Filter>", "<Prefix/><Filter>", "MalformedXML"),
        ("</Rule>", &format!("</Rule>{RULE}"), "InvalidArgument"),
    ] {
        assert_eq!(put(&RULE.replace(from, to)).await.code(), code, "{to}");
    }
    assert_eq!(client.send("GET", "/box?lifecycle", &[], "").await.code(), "NoSuchLifecycleConfiguration");
    assert_eq!(put(RULE).await.status, 200);
    assert!(client.get("/box?lifecycle").await.text().contains(RULE));
    for path in ["/box/tmp/a", "/box/kept"] {
        let upload = client.start_upload(path, &[]).await;
        client.put(&format!("{upload}&partNumber=1"), content(1, 600_000)).await;
    }
    let listed = client.get("/box?uploads&prefix=tmp").await;
    let parts = client.get(&format!("/box/tmp/a?uploadId={}", listed.all("UploadId")[0])).await;
    assert!(parts.header("x-amz-abort-rule-id") == "old" && parts.header("x-amz-abort-date").ends_with("00:00:00 GMT"));

    // Each upload has a row for its part, and two chunks.
    let data = Interval::prefix(&b"\0\0d"[..]);
    let node = s3.cluster.node(NodeId(1));
    wait_rows(&native, data.clone(), 6, 3 * TIMEOUT).await;
    for hours in [17, 34, 51] {
        node.shift_clock(hours * 3_600_000);
        node.restart().unwrap();
        s3.wait_serving().await;
        client.put("/box/clock", "").await;
    }
    wait_rows(&native, data, 3, 3 * TIMEOUT).await;
    assert_eq!(client.get("/box?uploads").await.all("Key"), ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_slow_move_leaves_about_as_many_files_as_written_data_has() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    cluster_version(&client, OWN_VERSION).await;
    for n in 0..244 {
        client.put(format!("d/{n:03}"), content(n, 512 << 10)).await.unwrap();
    }
    let shuttle =
        Shuttle { client, interval: Interval::prefix("d/"), groups: cluster.data_groups().try_into().unwrap() };
    let (_, target) = shuttle.direction().await.unwrap();
    let job = shuttle.begin(Pace { max_bytes_per_second: Some(4 << 20), ..Pace::RELAXED }).await.unwrap();
    assert_eq!(shuttle.ended(job, 6 * TIMEOUT).await.unwrap(), drover_client::JobPhase::Done);
    let store = cluster.node(NodeId(1)).data_dir().join(format!("groups/{target}/store-1"));
    let count = async || {
        let sizes = store.read_dir().unwrap().filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
        let sizes = Vec::from_iter(sizes.filter(|bytes| *bytes > 1 << 20));
        if sizes.len() <= 9 && sizes.iter().sum::<u64>() > 122 << 20 { Ok(()) } else { Err(format!("{sizes:?}")) }
    };
    wait_until("the files to be merged", 3 * TIMEOUT, count).await.unwrap();
}
