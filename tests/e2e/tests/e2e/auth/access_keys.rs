//! Access keys and their signatures, on the S3 port and the AWS port.

use std::fs;
use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine};
use drover_testkit::cluster::ClusterBuilder;
use drover_testkit::preload::{AHEAD, NORMAL_RATE};
use drover_testkit::wait_for_match;
use ring::{digest, hmac};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::aws::Aws;
use crate::cli::Cli;
use crate::programs::{Process, confined, program, script};
use crate::recovery::{apply_and_start, plan_with};
use crate::s3::{Client as Http, Reply, S3};

const FORM: &str = "application/x-www-form-urlencoded";

#[derive(Clone, Deserialize)]
struct Key {
    id: String,
    secret: String,
}

impl Key {
    /// Presigns a request to the host `h`.
    fn presign(&self, service: &str, method: &str, path: &str, payload: &str) -> String {
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
        let scope = format!("{}/anywhere/{service}/aws4_request", &time[..8]);
        let query = format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}%2F{}&X-Amz-Date={time}&X-Amz-Expires=3600&\
             X-Amz-SignedHeaders=host",
            self.id,
            scope.replace('/', "%2F")
        );
        let request = sha256(&format!("{method}\n{path}\n{query}\nhost:h\n\nhost\n{payload}"));
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}");
        format!("{path}?{query}&X-Amz-Signature={}", self.sign(&scope, &text))
    }

    fn sign(&self, scope: &str, text: &str) -> String {
        let signature =
            scope.split('/').chain([text]).fold(format!("AWS4{}", self.secret).into_bytes(), |key, part| {
                hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
            });
        hex(&signature)
    }

    /// The parameters of a link with Signature Version 2. The fourth line of `text` is its expiry.
    fn sign_version_2(&self, text: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.secret.as_bytes());
        let signature = BASE64_STANDARD.encode(hmac::sign(&key, text.as_bytes()));
        format!("AWSAccessKeyId={}&Expires={}&Signature={signature}", self.id, text.lines().nth(3).unwrap())
    }

    fn link(&self, path: &str) -> String {
        self.presign("s3", "GET", path, "UNSIGNED-PAYLOAD")
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

/// Both ports, and a key of the user `shop`, who may use the names that start with `shop`.
struct Site {
    cluster: Cluster,
    cli: Cli,
    root: Client,
    key: Key,
}

impl Site {
    async fn start(builder: ClusterBuilder) -> Self {
        let aws = Aws::of(S3::start(builder.data_groups(1).with_tls().aws()).await.cluster);
        aws.wait_serving().await;
        let cli = Cli::of(&aws.cluster);
        let root = as_user(&aws.cluster, 1, "root").await;
        create(&root, "shop", &[Grant::ReadIn, Grant::WriteIn].map(|grant| grant("*".into(), "shop".into()))).await;
        let key = serde_json::from_value(cli.json("access-key create shop --ttl 1d").await).unwrap();
        Self { cluster: aws.cluster, cli, root, key }
    }

    fn s3(&self, node: u64, certificate: Option<&str>) -> Http {
        Http::new(self.cluster.certs().dialer(certificate), &self.cluster.node(NodeId(node)).s3_address())
    }

    async fn get(&self, node: u64, url: &str) -> Reply {
        self.s3(node, None).send("GET", url, &[("host", "h")], "").await
    }

    async fn wait_code(&self, node: u64, url: &str, code: &str) {
        let poll = async || {
            let reply = self.get(node, url).await;
            if reply.code() == code { Ok(()) } else { Err(reply.text().to_owned()) }
        };
        eventually(code, poll).await;
    }

    async fn wait_health(&self, holds: impl Fn(&str) -> bool) {
        wait_for_match!("the warnings", TIMEOUT, self.cli.run("health").await.out, shown if holds(&shown));
    }
}

/// Hazard H90.
#[tokio::test(flavor = "multi_thread")]
async fn a_presigned_url_works_only_unchanged_and_until_its_key_is_revoked() {
    let site = Site::start(Cluster::builder().nodes(1)).await;
    let Site { cluster, cli, root, key } = &site;
    let as_root = site.s3(1, Some("root"));
    for (path, body) in [("/shop", ""), ("/bank", ""), ("/shop/a", "paid"), ("/bank/a", "gold")] {
        as_root.put(path, body).await;
    }
    let url = key.link("/shop/a");
    let token = root.create_token("shop", DAY).await.unwrap();
    assert_eq!(site.get(1, &url).await.text(), "paid");
    assert_eq!(site.get(1, "/shop/a").await.code(), "AccessDenied");

    // Not even the holder of the cluster key can use a token's row as an access key.
    let id = format!("DRVK{}", token.id);
    let file = fs::read(cluster.certs().dir().join("cluster.key")).unwrap();
    let secret = hex(&hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &file[..64]), id.as_bytes()).as_ref()[..20]);
    for (url, code) in [
        (url.replace("/a?", "/b?"), "SignatureDoesNotMatch"),
        (Key { secret: "wrong".into(), ..key.clone() }.link("/shop/a"), "SignatureDoesNotMatch"),
        (key.link("/bank/a"), "AccessDenied"),
        (Key { id, secret }.link("/shop/a"), "InvalidAccessKeyId"),
        (format!("{url}&X-Amz-Security-Token={}", token.token), "InvalidToken"),
    ] {
        // Root's certificate must not make up for the key.
        assert_eq!(as_root.send("GET", &url, &[("host", "h")], "").await.code(), code, "{url}");
    }
    let as_token = format!("drover_{}_{:0<64}_shop", &key.id[4..], key.secret);
    assert_eq!(outcome(as_bearer(cluster, 1, &as_token).await), "UNAUTHENTICATED");

    let sqs = Http::new(cluster.certs().dialer(None), &cluster.node(NodeId(1)).aws_address());
    let form = "Action=ListQueues";
    let headers = [("host", "h"), ("content-type", FORM)];
    let list = key.presign("sqs", "POST", "/", &sha256(form));
    sqs.ok("POST", &list, &headers, form).await;
    let changed = sqs.send("POST", &list, &headers, "Action=CreateQueue&QueueName=shop").await;
    assert_eq!(changed.code(), "SignatureDoesNotMatch");
    let placeholder = Key { id: "any".into(), secret: "any".into() }.presign("sqs", "POST", "/", "");
    let revealing =
        sqs.send("POST", &format!("{placeholder}&X-Amz-Security-Token={}", token.token), &headers, form).await;
    assert_eq!(revealing.code(), "InvalidClientTokenId");
    let with_token = [headers[0], headers[1], ("x-amz-security-token", &token.token)];
    sqs.ok("POST", &placeholder, &with_token, form).await;
    let expired = sqs.send("POST", &placeholder.replace("Date=20", "Date=19"), &with_token, form).await;
    assert!(expired.status == 403 && expired.text().contains("has expired"), "{expired:?}");

    cli.text(&format!("access-key revoke {}", key.id)).await;
    site.wait_code(1, &url, "InvalidAccessKeyId").await;
    assert_eq!(sqs.send("POST", &list, &headers, form).await.code(), "InvalidClientTokenId");
    let log = cluster.node(NodeId(1)).log();
    let cluster_key = str::from_utf8(&file[..64]).unwrap();
    assert!(log.contains(&key.id) && !log.contains(&key.secret) && !log.contains(cluster_key));
}

#[tokio::test(flavor = "multi_thread")]
async fn links_expire_by_cluster_time_on_a_node_whose_clock_is_wrong() {
    let site = Site::start(Cluster::builder().with_preload()).await;
    let as_root = site.s3(1, Some("root"));
    as_root.put("/shop", "").await;
    as_root.put("/shop/a", "paid").await;
    let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let until = |end_s: u64| format!("/shop/a?{}", site.key.sign_version_2(&format!("GET\n\n\n{end_s}\n/shop/a")));
    for hours in [2, -2] {
        site.cluster.node(NodeId(2)).faults().set_day(hours * 3_600_000, NORMAL_RATE).unwrap();
        tokio::time::sleep(AHEAD).await;
        for valid in [site.key.link("/shop/a"), until(now_s + 3_600)] {
            assert_eq!(site.get(2, &valid).await.text(), "paid", "{hours}: {valid}");
        }
        assert_eq!(site.get(2, &until(now_s - 60)).await.code(), "AccessDenied", "{hours}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_of_version_2_works_only_if_all_that_has_an_effect_is_signed() {
    const MISMATCH: &str = "SignatureDoesNotMatch";
    let site = Site::start(Cluster::builder().nodes(1).set("s3.domains", "s3.test")).await;
    let as_root = site.s3(1, Some("root"));
    let anonymous = site.s3(1, None);
    as_root.put("/shop", "").await;
    let signature = site.key.sign_version_2("PUT\n\na/b\n9999999999\nx-amz-meta-a:1\n/shop/a%20b");
    let put = format!("/shop/a%20b?content-type=a%2Fb&x-amz-meta-a=1&{signature}");
    anonymous.put(&put, "paid").await;
    for (from, to, code) in [
        ("?", "?X-Amz-Copy-Source=shop/secret&", MISMATCH),
        ("?", "?X-Amz-Meta-A=2&", MISMATCH),
        ("?", "?%74agging&", MISMATCH),
        ("?", "?uploadId=1&partNumber=1&", MISMATCH),
        ("?", "?x-amz-security-token=a&", "InvalidToken"),
        ("x-amz-meta-a=1&", "", MISMATCH),
        ("a%20b", "c", MISMATCH),
        ("9999999999", "9999999998", MISMATCH),
        ("9999999999", "1", "AccessDenied"),
        ("Signature=", "Signature=!", MISMATCH),
    ] {
        assert_eq!(as_root.send("PUT", &put.replace(from, to), &[], "").await.code(), code, "{to}");
    }
    for header in [("x-amz-copy-source", "shop/secret"), ("content-type", "text/html")] {
        assert_eq!(anonymous.send("PUT", &put, &[header], "").await.code(), MISMATCH, "{header:?}");
    }

    let sign_get = |resource: &str| site.key.sign_version_2(&format!("GET\n\n\n9999999999\n{resource}"));
    let resource = "/shop/a%20b?response-cache-control=a&response-expires=0";
    let get = format!("{resource}&{}", sign_get(resource));
    let read = anonymous.ok("GET", &format!("{}&1699", &get[5..]), &[("host", "shop.s3.test")], "").await;
    assert_eq!([read.text(), read.header("content-type"), read.header("x-amz-meta-a")], ["paid", "a/b", "1"]);
    for (url, code) in [
        (format!("{get}&response-content-type=text/html"), MISMATCH),
        (format!("{get}&retention"), MISMATCH),
        (get.replace("&response-", "%26response-"), "AccessDenied"),
        (format!("/shop/?{}", sign_get("/shop/")), "AccessDenied"),
        (format!("/bank/a?{}", sign_get("/bank/a")), "AccessDenied"),
    ] {
        assert_eq!(site.get(1, &url).await.code(), code, "{url}");
    }
    site.cli.text(&format!("access-key revoke {}", site.key.id)).await;
    site.wait_code(1, &get, "InvalidAccessKeyId").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_bodies_do_not_delay_the_first_request_of_another_connection() {
    let Site { cluster, key, .. } = Site::start(Cluster::builder().nodes(1)).await;
    let dialer = cluster.certs().dialer(None);
    let address = cluster.node(NodeId(1)).aws_address();
    let url = key.presign("sqs", "POST", "/", "wrong");
    let mut unfinished = Vec::new();
    for bytes in [16 << 20, 64 << 10].repeat(33) {
        let mut stream = dialer.open(&address, drover_tls::Protocol::Http).await.unwrap();
        let head = format!(
            "POST {url} HTTP/1.1\r\nhost: h\r\ncontent-type: {FORM}\r\nexpect: 100-continue\r\n\
             content-length: {bytes}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 25];
        tokio::time::timeout(TIMEOUT / 4, stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status, b"HTTP/1.1 100 Continue\r\n\r\n", "the node reads the body");
        stream.write_all(b"A").await.unwrap();
        unfinished.push(stream);
    }
    let sqs = Http::new(dialer, &address);
    let headers = [("host", "h"), ("content-type", FORM)];
    let send = format!("Action=SendMessage&QueueUrl=shop&MessageBody={}", "%76".repeat(100_000));
    for form in ["Action=CreateQueue&QueueName=shop", &send] {
        sqs.ok("POST", &key.presign("sqs", "POST", "/", &sha256(form)), &headers, form).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_key_survives_a_restore_and_a_recovery_also_keeps_quotas_and_the_last_backup() {
    let start = || Site::start(Cluster::builder().nodes(1));
    let (old, new) = tokio::join!(start(), start());
    for (path, body) in [("/shop", ""), ("/shop/a", "paid")] {
        old.s3(1, Some("root")).put(path, body).await;
    }
    let (to, restore) = super::tokens::encrypted_repository(&old.cluster);
    let url = old.key.link("/shop/a");
    old.cli.json(&format!("backup create {to} --with-tokens")).await;
    new.root.delete_user("shop").await.unwrap();
    let restored = new.cli.run(&format!("{restore} --with-tokens")).await;
    assert_eq!(restored.code, 0, "{}", restored.err);
    assert!(new.get(1, &url).await.text().contains("lacks the cluster.key"));
    fs::copy(old.cluster.certs().dir().join("cluster.key"), new.cluster.certs().dir().join("cluster.key")).unwrap();
    new.wait_code(1, &url, "").await;

    old.root.set_keyspace_quota("s3", Some(1), "test").await.unwrap();
    let backup = old.root.last_backups().await.unwrap().remove(0);
    old.cluster.node(NodeId(1)).terminate(TIMEOUT).await.unwrap();
    apply_and_start(&old.cluster, &plan_with(&old.cluster, &[1], "--keep-users").await).await;
    old.wait_code(1, &url, "").await;
    let kept = as_user(&old.cluster, 1, "root").await.last_backups().await.unwrap().remove(0);
    assert_eq!((kept.repository, kept.id, kept.at), (backup.repository, backup.id, backup.at));
    old.wait_health(|shown| shown.contains("keyspace s3 is over its quota")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_key_expires_and_is_announced_extended_and_exported_like_a_token() {
    let site = Site::start(Cluster::builder().nodes(1)).await;
    let Site { cli, root, key, .. } = &site;
    let id = &site.key.id;
    assert_eq!(cli.json("access-key list").await["access_keys"][0]["id"], **id);
    assert_eq!(root.tokens().await.unwrap(), []);
    let exported = root.export_access_with_tokens().await.unwrap();
    assert!(!String::from_utf8_lossy(&exported).contains(&key.secret));
    assert_eq!(root.import_access_with_tokens(&exported).await.unwrap().expired_tokens, []);

    super::tokens::backdate(root).await;
    site.wait_code(1, &key.link("/"), "").await;
    site.wait_health(|shown| shown.contains(&format!("expires in 23h; run `drover access-key extend {id}`"))).await;
    assert_eq!(cli.json(&format!("access-key extend {id} --ttl never")).await["outcome"], "extended");
    site.wait_health(|shown| !shown.contains(id)).await;

    let short: Key = serde_json::from_value(cli.json("access-key create shop --ttl 1s").await).unwrap();
    site.wait_code(1, &short.link("/"), "InvalidAccessKeyId").await;
    cli.text(&format!("access-key revoke {}", short.id)).await;
    let refusal = cli.run(&format!("access-key extend {}", short.id)).await.err;
    assert!(refusal.contains(&format!("no access key {}: see `drover access-key list`", short.id)), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_cluster_key_refuses_access_keys_and_says_so_until_it_gets_the_file() {
    let site = Site::start(Cluster::builder().nodes(2)).await;
    let node = site.cluster.node(NodeId(2));
    let own = site.cluster.dir().join("own");
    let url = site.key.link("/");
    let copy = |name| _ = fs::copy(site.cluster.certs().dir().join(name), own.join(name)).unwrap();
    fs::create_dir(&own).unwrap();
    ["ca.crt", "node.crt", "node.key"].into_iter().for_each(copy);
    node.add_flags(&["--certs-dir", own.to_str().unwrap()]);
    node.restart().unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
    let refused = format!("node 2: access key {} of user shop is refused", site.key.id);
    site.wait_health(|shown| shown.contains("missing on node 2") && shown.contains(&refused)).await;
    let issued = as_user(&site.cluster, 2, "root").await.create_access_key("shop", None).await;
    assert_eq!(outcome(issued), "FAILED_PRECONDITION");

    drover_ca::Authority::new(&own, None).create_cluster_key(drover_ca::Existing::Refuse).unwrap();
    site.wait_health(|shown| shown.contains("cluster.key differs") && !shown.contains("missing on")).await;
    assert!(site.get(2, &url).await.text().contains("lacks the cluster.key"));
    site.wait_code(1, &url, "").await;

    copy("cluster.key");
    site.wait_code(2, &url, "").await;
    site.wait_health(|shown| !shown.contains("cluster.key")).await;
    fs::write(own.join("cluster.key"), "cut").unwrap();
    site.wait_health(|shown| shown.contains("cluster.key must have")).await;
    assert_eq!(site.get(2, &url).await.status, 200);
}

#[test]
#[ignore = "deep tier"]
fn boto3_signs_for_all_three_protocols_as_root() {
    confined(async {
        let Site { cluster, root, key, .. } = Site::start(Cluster::builder().nodes(1)).await;
        let mut python = program("boto3");
        let node = cluster.node(NodeId(1));
        let token = root.create_token("shop", DAY).await.unwrap().token;
        python.env("AWS_EC2_METADATA_DISABLED", "true").arg(script("aws/with_access_key.py"));
        python.arg(cluster.certs().dir()).args([node.s3_address(), node.aws_address(), key.id, key.secret, token]);
        Process::start(python, cluster.dir().join("boto3.log")).succeeds(3 * TIMEOUT).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_chunk_and_the_trailer_of_a_signed_body_are_verified() {
    const MODE: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";
    const TRAILER: &str = "x-amz-checksum-crc32:y/Q5Jg==";
    let site = Site::start(Cluster::builder().nodes(1)).await;
    site.s3(1, Some("root")).put("/shop", "").await;
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    let scope = format!("{}/anywhere/s3/aws4_request", &time[..8]);
    let sign =
        |kind, lines: String| site.key.sign(&scope, &format!("AWS4-HMAC-SHA256{kind}\n{time}\n{scope}\n{lines}"));
    let signed = [
        ("host", "h"),
        ("x-amz-content-sha256", MODE),
        ("x-amz-date", &time),
        ("x-amz-decoded-content-length", "9"),
        ("x-amz-trailer", "x-amz-checksum-crc32"),
    ];
    let names = signed.map(|one| one.0).join(";");
    let lines = signed.map(|one| format!("{}:{}\n", one.0, one.1)).concat();
    let seed = sign("", sha256(&format!("PUT\n/shop/k\n\n{lines}\n{names}\n{MODE}")));
    let chunk = |previous: &str, data| sign("-PAYLOAD", [previous, &sha256(""), &sha256(data)].join("\n"));
    let first = chunk(&seed, "123456789");
    let last = chunk(&first, "");
    let end = sign("-TRAILER", format!("{last}\n{}", sha256(&format!("{TRAILER}\n"))));
    let body = format!(
        "9;chunk-signature={first}\r\n123456789\r\n0;chunk-signature={last}\r\n{TRAILER}\r\n\
         x-amz-trailer-signature:{end}\r\n\r\n"
    );
    let proof = format!("AWS4-HMAC-SHA256 Credential={}/{scope},SignedHeaders={names},Signature={seed}", site.key.id);
    let client = site.s3(1, None);
    let headers = [&signed[..], &[("authorization", &proof)]].concat();
    for (from, to) in [("123456789", "987654321"), (&last, &first), (&end, "")] {
        assert_eq!(
            client.send("PUT", "/shop/k", &headers, body.replace(from, to)).await.code(),
            "SignatureDoesNotMatch"
        );
    }
    let link = site.key.link("/shop/k");
    assert_eq!(site.get(1, &link).await.code(), "NoSuchKey");
    client.ok("PUT", "/shop/k", &headers, body).await;
    assert_eq!(client.ok("GET", &link, &[("host", "h"), ("accept-language", "en")], "").await.text(), "123456789");
}
