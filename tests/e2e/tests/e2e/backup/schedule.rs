//! A schedule continues while it can, and otherwise fails.

use drover_minio::{ACCESS_KEY, SECRET_KEY};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use super::*;

/// Reads up to a line that contains `part`, and no further.
pub(super) async fn read_until(stream: &mut Option<impl AsyncRead + Unpin>, part: &str) {
    let mut lines = BufReader::with_capacity(1, stream.as_mut().unwrap()).lines();
    let found = async { while !lines.next_line().await.unwrap().expect("the schedule runs").contains(part) {} };
    timeout(TIMEOUT, found).await.expect(part);
}

async fn assert_stops(schedule: Child, code: i32, cause: &str) {
    let output = timeout(TIMEOUT, schedule.wait_with_output()).await.unwrap().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    let is_named = errors.lines().any(|line| line.contains("the schedule has stopped") && line.contains(cause));
    assert!(output.status.code() == Some(code) && is_named, "{}: {errors}", output.status);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_chain_starts_although_a_drop_took_the_snapshot_of_the_last() {
    let site = Site::start(one_node()).await;
    site.run(&["put app/a 1", "put z 2", "keyspace create app --from-prefix app/", "keyspace adopt app --wait"]).await;
    let first: Timestamp = text(&site.json("backup create REPO").await["at"]).parse().unwrap();
    site.wait_past(Timestamp::new(first.physical().saturating_add_ms(2_000), 0)).await;
    let last = site.json("backup create REPO --incremental").await;
    site.run(&["keyspace legacy app refuse", "keyspace drop app --yes"]).await;
    let is_gone = async || (site.client.keyspaces(false).await.unwrap().keyspaces.len() == 1).then_some(()).ok_or("no");
    eventually("the drop", is_gone).await;
    site.expect(&format!("backup create REPO --at {}", text(&last["at"])), 4, "SNAPSHOT_TOO_OLD").await;

    let mut schedule = site.command("backup schedule REPO --every 1s --full-every 2s").spawn().unwrap();
    read_until(&mut schedule.stdout, "full backup").await;
    read_until(&mut schedule.stdout, "incremental backup").await;
    schedule.stdout = None;
    assert_stops(schedule, 5, "cannot write its output").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_schedule_of_a_dropped_keyspace_fails() {
    let site = Site::start(one_node()).await;
    site.run(&["keyspace create app"]).await;
    let mut schedule = site.command("backup schedule REPO --keyspace app --every 1s --full-every 1d").spawn().unwrap();
    read_until(&mut schedule.stdout, "incremental backup").await;
    site.run(&["keyspace drop app --yes"]).await;
    assert_stops(schedule, 4, "there is no keyspace").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_schedule_rereads_its_keys_and_fails_if_they_stay_wrong_on_minio() {
    let (minio, mut site) = stores::on_minio().await;
    let file = site.cluster.dir().join("credentials");
    let write = |secret: &str| {
        std::fs::write(&file, format!("[default]\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key={secret}\n"))
    };
    write(SECRET_KEY).unwrap();
    site.env.retain(|(name, _)| !name.contains("ACCESS_KEY"));
    site.env.push(("AWS_SHARED_CREDENTIALS_FILE", file.display().to_string()));
    // Even if the file were ignored, no request would leave this machine.
    site.env.push(("AWS_METADATA_ENDPOINT", minio.endpoint().to_owned()));
    let mut schedule = site.command("backup schedule REPO --every 1s --full-every 1s").spawn().unwrap();
    read_until(&mut schedule.stdout, "0 rows").await;
    write("expired").unwrap();
    read_until(&mut schedule.stderr, "trying again").await;
    write(SECRET_KEY).unwrap();
    site.client.put("k", "v").await.unwrap();
    read_until(&mut schedule.stdout, "1 rows").await;
    write("expired").unwrap();
    assert_stops(schedule, 5, "the credentials were rejected").await;
}
