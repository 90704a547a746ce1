//! What each operation replies.

use drover_testkit::Cluster;
use futures::future::join_all;

use super::{Client, S3, completion, content};
use crate::cli::Cli;

const SOURCE: &str = "x-amz-copy-source";
const WITH_CHECKSUM: (&str, &str) = ("x-amz-checksum-mode", "ENABLED");

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_goes_through_every_kind_of_operation() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("slow.threshold_ms", 0);
    let s3 = S3::start(builder.set("s3.domains", "test,s3.test")).await;
    let client = &s3.client(1);
    client.put("/state", "").await;
    assert_eq!(client.get("/").await.all("Name"), ["state"]);
    assert_eq!(client.send("GET", "/state?policy", &[], "").await.code(), "NoSuchBucketPolicy");
    assert_eq!(client.send("GET", "/absent?versioning", &[], "").await.code(), "NoSuchBucket");
    take_a_lock(client).await;
    read_and_copy(client).await;
    upload_in_parts(client).await;

    let first = client.get("/state?list-type=2&delimiter=/&prefix=&max-keys=2").await;
    assert_eq!((first.all("Key"), first.all("Prefix")), (vec!["big"], vec!["", "dir/"]));
    assert_eq!([first.all("ChecksumAlgorithm"), first.all("ChecksumType")], [["CRC32"], ["COMPOSITE"]]);
    assert_eq!(client.get("/state?max-keys=1").await.all("NextMarker"), [""; 0]);
    assert_eq!(client.get("/state?max-keys=1&delimiter=/").await.all("NextMarker"), ["big"]);
    assert_eq!(client.get("/?prefix=s").await.all("BucketRegion"), ["us-east-1"]);
    assert_eq!(client.get("/?bucket-region=eu-west-1").await.all("BucketRegion"), ["eu-west-1"]);
    let token = first.all("NextContinuationToken")[0];
    let second = client.get(&format!("/state?list-type=2&delimiter=/&continuation-token={token}")).await;
    assert_eq!((second.all("Key"), second.all("IsTruncated")), (vec!["whole"], vec!["false"]));
    assert_eq!(client.get("/state/?prefix=dir/&marker=dir/a").await.all("Key"), ["dir/b"]);
    assert!(Cli::of(&s3.cluster).text("slow --protocol s3 --limit 1000").await.contains("ListObjectsV2"));

    assert_eq!(client.send("DELETE", "/state", &[], "").await.code(), "BucketNotEmpty");
    let all = client.get("/state?versions").await;
    assert_eq!(client.ok("POST", "/state?delete", &[], deletion(&all.all("Key"))).await.all("Deleted").len(), 4);
    client.ok("DELETE", "/state", &[], "").await;
}

/// The body of `DeleteObjects` for these escaped keys.
pub fn deletion(keys: &[&str]) -> String {
    format!("<Delete><Object><Key>{}</Key></Object></Delete>", keys.join("</Key></Object><Object><Key>"))
}

async fn take_a_lock(client: &Client) {
    let tries = (0..8).map(|seed| client.send("PUT", "/state/lock", &[("if-none-match", "*")], content(seed, 4096)));
    let mut replies = join_all(tries).await;
    replies.retain(|reply| reply.status != 412);
    let [winner] = &replies[..] else { panic!("{replies:?}") };
    let held = [("if-match", winner.etag())];
    let renewed = client.ok("PUT", "/state/lock", &held, "renewed").await;
    for method in ["PUT", "DELETE", "GET", "HEAD"] {
        assert_eq!(client.send(method, "/state/lock", &held, "").await.status, 412, "{method}");
    }
    let batch = "<Delete><Quiet>true</Quiet><Object><Key>lock</Key><ETag>other</ETag></Object></Delete>";
    assert_eq!(client.ok("POST", "/state?delete", &[], batch).await.code(), "PreconditionFailed");
    client.ok("DELETE", "/state/lock", &[("if-match", renewed.etag())], "").await;
    assert_eq!(client.send("GET", "/state/lock", &[], "").await.code(), "NoSuchKey");
}

/// A header has whole seconds. A program that syncs takes any other time in a listing for a change.
#[tokio::test(flavor = "multi_thread")]
async fn every_response_gives_an_object_the_time_of_its_header() {
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let client = &s3.client(1);
    let copy = [(SOURCE, "box/source")];
    client.put("/box", "").await;
    client.put("/box/source", "v").await;
    let copied = client.ok("PUT", "/box/copy", &copy, "").await;
    let head = client.ok("HEAD", "/box/copy", &[], "").await;
    let time = copied.all("LastModified")[0];
    assert!(head.header("last-modified").contains(&time[11..19]) && time.ends_with(".000Z"), "{time}");
    for listing in ["", "&list-type=2", "&versions"] {
        assert_eq!(client.get(&format!("/box?prefix=copy{listing}")).await.all("LastModified"), [time], "{listing}");
    }
    let upload = client.start_upload("/box/parts", &[]).await;
    let part = client.ok("PUT", &format!("{upload}&partNumber=1"), &copy, "").await;
    assert_eq!(client.get(&upload).await.all("LastModified"), part.all("LastModified"));
    let uploads = client.get("/box?uploads").await;
    let buckets = client.get("/").await;
    for time in [part.all("LastModified"), uploads.all("Initiated"), buckets.all("CreationDate")] {
        assert!(time[0].ends_with(".000Z"), "{time:?}");
    }
}

async fn read_and_copy(client: &Client) {
    let headers = [("host", "State.s3.test:1"), ("x-amz-tagging", "a=b+c"), ("cache-control", "a, b")];
    client.ok("PUT", "/dir/a?X-Amz-Meta-Owner=%C3%A9", &headers, "123456789").await;
    let head = client.ok("HEAD", "/state/dir/a?1699", &[("host", "s3.test")], "").await;
    assert_eq!(
        ["etag", "content-length", "cache-control", "x-amz-meta-owner"].map(|name| head.header(name)),
        ["\"25f9e794323b453885f5181f1b624d0b\"", "9", "a, b", "é"]
    );
    let past = "Sat, 29 Oct 1994 19:43:31 GMT";
    let now = head.header("last-modified");
    for (headers, status, text) in [
        (&[("range", "bytes=1-2")][..], 206, "23"),
        (&[("range", "bytes=-2")], 206, "89"),
        (&[("range", "bytes=8-18446744073709551615")], 206, "9"),
        (&[("range", "bytes=9-")], 416, "InvalidRange"),
        (&[("range", "bytes=1-2"), ("if-range", "\"old\"")], 200, "123456789"),
        (&[("if-none-match", head.etag()), ("if-modified-since", past)], 304, ""),
        (&[("if-modified-since", now)], 304, ""),
        (&[("if-unmodified-since", past)], 412, "PreconditionFailed"),
        (&[("if-unmodified-since", past), ("if-match", head.etag())], 200, "123456789"),
    ] {
        let reply = client.send("GET", "/state/dir/a", headers, "").await;
        assert_eq!(
            (reply.status, if status < 400 { reply.text() } else { reply.code() }),
            (status, text),
            "{headers:?}"
        );
        match status {
            ..400 => assert_eq!(reply.header("cache-control"), "a, b"),
            _ => assert_eq!(
                [reply.all("Resource"), reply.all("RequestId")],
                [["/state/dir/a"], [reply.header("x-amz-request-id")]]
            ),
        }
    }
    let copy = [(SOURCE, "state%2Fdir%2Fa"), ("if-none-match", "*")];
    assert_eq!(client.ok("PUT", "/state/dir/b", &copy, "").await.all("ChecksumCRC64NVME"), ["rosUhgp5mIg="]);
    let onto_itself = [(SOURCE, "/state/dir/b"), ("x-amz-metadata-directive", "REPLACE"), ("if-match", "old")];
    for headers in [&copy[..], &[copy[0], ("x-amz-copy-source-if-match", "old")], &onto_itself] {
        assert_eq!(client.send("PUT", "/state/dir/b", headers, "").await.status, 412, "{headers:?}");
    }
    assert_eq!(client.send("PUT", "/state/dir/b", &onto_itself[..1], "").await.code(), "InvalidRequest");
    client.ok("PUT", "/state/dir/b", &[onto_itself[0], ("x-amz-storage-class", "STANDARD")], "").await;
    assert_eq!(client.get("/state/dir/b").await.header("cache-control"), "a, b");
    client.ok("PUT", "/state/dir/b", &onto_itself[..2], "").await;
    let read = client.get("/state/dir/b?1699&v=%ff&v&response-content-type=a/b").await;
    assert_eq!([read.text(), read.header("cache-control"), read.header("content-type")], ["123456789", "", "a/b"]);
    assert_eq!(client.get("/state/dir/b?tagging").await.all("Value"), ["b c"]);
}

async fn upload_in_parts(client: &Client) {
    let kind = [("x-amz-checksum-algorithm", "CRC32C"), ("x-amz-checksum-type", "FULL_OBJECT")];
    let upload = client.start_upload("/state/big", &kind).await;
    let data = content(1, (5 << 20) + 100);
    let whole = client.ok("PUT", "/state/whole", &kind[..1], &data).await;
    let first = client.put(&format!("{upload}&partNumber=1"), &data[..5 << 20]).await;
    let second = client.put(&format!("{upload}&partNumber=2"), &data[5 << 20..]).await;
    assert_eq!(second.header("x-amz-checksum-type"), "");
    let same = [(SOURCE, "state/whole"), ("x-amz-copy-source-range", "bytes=5242880-5242979")];
    client.ok("PUT", &format!("{upload}&partNumber=2"), &same, "").await;
    assert_eq!(client.get(&upload).await.all("Size"), ["5242880", "100"]);
    assert_eq!(client.get("/state?uploads").await.all("Key"), ["big"]);

    let parts = completion(&[first, second]);
    let crc = "x-amz-checksum-crc32c";
    for (wrong, code) in [((crc, "AAAAAA=="), "BadDigest"), (("x-amz-mp-object-size", "1"), "InvalidRequest")] {
        assert_eq!(client.send("POST", &upload, &[wrong], &parts).await.code(), code);
    }
    let done = client.ok("POST", &upload, &[(crc, whole.header(crc)), ("host", "h:1")], &parts).await;
    assert_eq!(done.all("Location"), ["http://h:1/state/big"]);
    let read = client.ok("GET", "/state/big", &[WITH_CHECKSUM], "").await;
    assert!(read.body == data && read.etag().ends_with("-2\"") && read.header(crc) == whole.header(crc));
    let part = client.ok("GET", "/state/big?partNumber=2", &[WITH_CHECKSUM], "").await;
    assert_eq!((&part.body[..], part.header("x-amz-mp-parts-count"), part.header(crc)), (&data[5 << 20..], "2", ""));

    let upload = client.start_upload("/state/big", &[]).await;
    let parts = completion(&[client.put(&format!("{upload}&partNumber=1"), "123456789").await]);
    assert_eq!(client.ok("POST", &upload, &[], &parts).await.all("ChecksumCRC64NVME"), ["rosUhgp5mIg="]);

    let upload = client.start_upload("/state/big", &[("x-amz-checksum-algorithm", "CRC32")]).await;
    let parts = completion(&[client.put(&format!("{upload}&partNumber=1"), "123456789").await]);
    assert_eq!(client.send("POST", &upload, &[("if-none-match", "*")], &parts).await.status, 412);
    assert_eq!(client.ok("POST", &upload, &[], &parts).await.all("ChecksumCRC32"), ["7kxlUA==-1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_copy_onto_itself_undoes_no_concurrent_change_of_tags() {
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let client = &s3.client(1);
    client.put("/state", "").await;
    client.put("/state/k", content(1, 400_000)).await;
    for round in 0..30 {
        let tags = format!("<Tagging><TagSet><Tag><Key>round</Key><Value>{round}</Value></Tag></TagSet></Tagging>");
        let copy = client.send("PUT", "/state/k", &[(SOURCE, "state/k"), ("x-amz-checksum-algorithm", "SHA256")], "");
        let (copy, _) = tokio::join!(copy, client.ok("PUT", "/state/k?tagging", &[], tags));
        assert!(matches!(copy.status, 200 | 503), "{copy:?}");
        assert_eq!(client.get("/state/k?tagging").await.all("Value"), [round.to_string()]);
    }
}
