//! Several processes share a backup and a restore, and one of them is killed.

use futures::future::join_all;

use super::*;

const ROWS: usize = 6_400;
const WORKERS: usize = 3;

/// Starts worker 0 too slow to finish, kills it once its job is listed under `jobs`, and runs all workers at once.
/// Returns what they print.
async fn run_workers(site: &Site, command: &str, jobs: &str) -> Vec<Value> {
    let line = |worker: usize| format!("{command} --share job --worker {worker} --workers {WORKERS}");
    let mut slow = site.command(&format!("{} --max-rate 1", line(0))).kill_on_drop(true).spawn().unwrap();
    let is_listed = async || {
        let output = site.command("backup list REPO --json").output().await.unwrap();
        let listed = serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default();
        (listed[jobs][0]["state"] == "unfinished").then_some(()).ok_or("not yet")
    };
    eventually("the job to begin", is_listed).await;
    slow.kill().await.unwrap();
    let lines: Vec<_> = (0..WORKERS).map(line).collect();
    let results = join_all(lines.iter().map(|line| site.json(line))).await;
    assert!(results.iter().all(|one| one["id"] == results[0]["id"] && one["state"] == "complete"), "{results:?}");
    results
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn workers_share_a_backup_of_one_route_and_its_restore_and_a_late_one_changes_nothing() {
    let (source, mut target) = tokio::join!(Site::start(one_node()), Site::start(one_node()));
    target.repository.clone_from(&source.repository);
    for batch in 0..ROWS / 64 {
        let keys = (0..64).map(|row| format!("row/{:04}", batch * 64 + row));
        let puts = join_all(keys.map(|key| source.client.put(key, vec![batch as u8; 10_000]))).await;
        assert!(puts.iter().all(Result::is_ok), "{puts:?}");
    }

    let backup = run_workers(&source, "backup create REPO", "backups").await.remove(0);
    assert_eq!(backup["rows"], ROWS);
    let files = std::fs::read_dir(format!("{}/data/{}", source.repository, text(&backup["id"]))).unwrap();
    let spans = files.filter(|file| file.as_ref().unwrap().file_name().to_string_lossy().ends_with("-0")).count();
    assert!(spans >= 4, "{spans} spans");
    assert_eq!(source.client.holds().await.unwrap().holds.len(), 1);
    source.expect("backup verify REPO", 0, "is intact").await;

    target.wait_past(text(&backup["at"]).parse().unwrap()).await;
    let restores = run_workers(&target, "restore REPO", "restores").await;
    assert!(restores.iter().any(|restore| restore["rows"] == ROWS), "{restores:?}");
    assert!(target.rows(None).await == source.rows(None).await);

    target.clear().await;
    target.expect("restore REPO --share job --worker 2 --workers 3", 0, "is complete").await;
    assert!(target.rows(None).await.is_empty());
    target.expect("restore REPO --share job --worker 0 --workers 3 --overwrite", 4, "other arguments").await;
    target.expect("restore REPO --share job --worker 3 --workers 3", 2, "counts from 0").await;
}
