//! Repositories on a real S3 server, a real full disk and a directory without hard links.

use drover_ca::{Authority, Existing, Holder, valid_for};
use drover_minio::{ACCESS_KEY, BUCKET, Minio, SECRET_KEY};
use object_store::aws::AmazonS3Builder;
use object_store::{ObjectStore, ObjectStoreExt};
use rand::Rng;

use super::*;
use crate::disk_full::SmallDisk;

/// Writes values that do not compress.
async fn put_random(site: &Site, mebibytes: usize) {
    let mut value = vec![0; 1 << 20];
    rand::rng().fill_bytes(&mut value);
    for n in 0..mebibytes {
        site.client.put(format!("k{}", n % 18), value.clone()).await.unwrap();
    }
}

pub(super) async fn on_minio() -> (Minio, Site) {
    let minio = Minio::start();
    let site = Site { repository: format!("s3://{BUCKET}/a/b"), env: minio.env(), ..Site::start(one_node()).await };
    (minio, site)
}

fn hide_system_certificates(site: &mut Site) {
    let missing = site.cluster.dir().join("no-certificates").display().to_string();
    site.env.extend(["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| (name, missing.clone())));
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_restore_and_failures_name_their_cause_but_no_key_on_minio() {
    let (minio, mut site) = on_minio().await;
    hide_system_certificates(&mut site);
    site.env.push(("AWS_CA_BUNDLE", "no-such-file.pem".to_owned()));
    site.client.put_ttl("k", "v", HOUR).await.unwrap();
    let before = site.rows(None).await;
    let mut seen = site.expect("backup create s3://no-such-bucket", 5, "the bucket does not exist").await;
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        site.env.push((name, "WRONGMARKER".to_owned()));
        seen += &site.expect("backup create REPO --json", 5, "the credentials were rejected").await;
        site.env.pop();
    }
    seen += &site.expect("backup list REPO", 5, "is not a backup repository").await;
    assert!(site.client.holds().await.unwrap().holds.is_empty());
    for (line, part) in [
        ("backup create REPO", "1 rows"),
        ("backup create REPO", "1 rows"),
        ("backup prune REPO --keep-last 1", "deleted the files of 2 backup"),
        ("backup verify REPO", "is intact"),
        ("del k", ""),
        ("restore REPO", "1 rows restored"),
        ("audit", "backup/"),
    ] {
        seen += &site.expect(line, 0, part).await;
    }
    assert_eq!(site.rows(None).await, before);

    #[allow(deprecated, reason = "ring is the only provider in this build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let bucket = AmazonS3Builder::new().with_endpoint(minio.endpoint()).with_allow_http(true).with_bucket_name(BUCKET);
    let bucket = bucket.with_access_key_id(ACCESS_KEY).with_secret_access_key(SECRET_KEY);
    let bucket = bucket.with_proxy_url(minio.endpoint()).with_proxy_excludes("127.0.0.1").build().unwrap();
    let files: Vec<_> = bucket.list(None).map_ok(|file| file.location).try_collect().await.unwrap();
    assert_eq!(files.iter().filter(|file| file.as_ref().starts_with("a/b/data/")).count(), 2);
    for file in files {
        seen += &String::from_utf8_lossy(&bucket.get(&file).await.unwrap().bytes().await.unwrap());
    }
    for secret in [ACCESS_KEY, SECRET_KEY, "WRONGMARKER"] {
        assert!(!seen.contains(secret), "{secret} in {seen}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn two_runners_finish_one_backup_of_several_parts_on_minio() {
    let (_minio, site) = on_minio().await;
    site.json("backup create REPO").await;
    put_random(&site, 20).await;
    let before = site.rows(None).await;
    let mut slow = site.command("backup create REPO --incremental --max-rate 1").spawn().unwrap();
    let begun =
        async || site.json("backup list REPO").await["backups"][1]["id"].as_str().map(str::to_owned).ok_or("none");
    let id = eventually("the backup to begin", begun).await;
    slow.kill().await.unwrap();
    let resume = format!("backup create REPO --resume {id}");
    let (one, other) = tokio::join!(site.json(&resume), site.json(&resume));
    assert!(one == other && one["parts"] == 2 && one["rows"] == 20, "{one} {other}");
    site.clear().await;
    site.json("restore REPO").await;
    assert!(site.rows(None).await == before);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_backup_that_fills_the_disk_says_so_and_resumes_after_its_last_part() {
    let site = Site::start(one_node()).await;
    let disk = SmallDisk::mount(site.repository.as_ref(), 20);
    put_random(&site, 18).await;
    let ballast = disk.leave_free(17);
    site.expect("backup create REPO", 5, "No space left on device").await;
    site.expect("backup verify REPO", 4, "no complete backup").await;
    let listed = site.json("backup list REPO").await;
    std::fs::remove_file(ballast).unwrap();
    site.expect(&format!("backup create REPO --resume {}", text(&listed["backups"][0]["id"])), 0, "18 rows").await;
    site.expect("backup verify REPO", 0, "is intact").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_object_lock_and_a_private_ca_works_on_minio() {
    let certs = tempfile::tempdir().unwrap();
    let authority = Authority::new(certs.path(), None);
    authority.create(valid_for(HOUR)).unwrap();
    authority.issue(&Holder::node(&["127.0.0.1"]).unwrap(), valid_for(HOUR), Existing::Refuse).unwrap();
    let minio = Minio::start_tls(certs.path());
    minio.create_locked_bucket("locked");
    let mut site = Site { repository: "s3://locked".to_owned(), env: minio.env(), ..Site::start(one_node()).await };
    site.expect("backup list REPO", 5, "CA certificate in AWS_CA_BUNDLE").await;
    hide_system_certificates(&mut site);
    site.expect("backup list REPO", 2, "SSL_CERT_FILE names no CA certificate").await;
    site.env.push(("AWS_CA_BUNDLE", certs.path().join("node.key").display().to_string()));
    site.expect("backup list REPO", 2, "must contain certificates").await;

    site.env.push(("AWS_CA_BUNDLE", authority.bundle().display().to_string()));
    site.run(&["backup create REPO", "put k v", "backup create REPO", "del k"]).await;
    site.expect("backup prune REPO --keep-last 1", 0, "deleted the files of 2 backup").await;
    site.expect("restore REPO", 0, "1 rows restored").await;
    // MinIO stores the checksum that an upload carries.
    let id = site.json("backup show REPO").await["id"].clone();
    assert!(minio.headers(&format!("locked/data/{}/manifest", text(&id))).contains("x-amz-checksum-sha256"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_hard_links_is_named_as_the_cause() {
    let site = Site::start(one_node()).await;
    // The first fails to create the catalog, and the second a part.
    for errno in ["EPERM", "EOPNOTSUPP"] {
        let backup = site.command("backup create REPO").into_std();
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "--trace=linkat", &format!("--inject=linkat:error={errno}")]);
        strace.envs(backup.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let output = strace.arg(backup.get_program()).args(backup.get_args()).output().await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(5) && error.contains("refuses hard links"), "{error}");
        site.run(&["backup create REPO"]).await;
    }
}
