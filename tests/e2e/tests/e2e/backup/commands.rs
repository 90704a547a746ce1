//! What an operator does with the commands.

use drover_backup::{Cluster as _, Connection};
use drover_client::{Descent, Grant, Reason};
use drover_testkit::terminal::Terminal;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_mistaken_range_delete_is_undone_by_a_restore_to_just_before_it() {
    let site = Site::start(one_node().set("txn.max_mutations", 2)).await;
    for key in ["other", "user/1", "user/2"] {
        site.client.put(key, "old").await.unwrap();
    }
    let full = site.json("backup create REPO").await;
    site.client.put_ttl("user/3", "", HOUR).await.unwrap();
    let moment = site.client.put("user/1", "new").await.unwrap().physical().saturating_add_ms(1);
    site.wait_past(Timestamp::new(moment, 0)).await;
    let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + Duration::from_millis(moment.unix_ms()));
    let before = site.rows(None).await;
    site.expect("kv delete-range --prefix user/", 0, "").await;
    site.expect(&format!("get user/1 --at {time}"), 0, "new").await;

    let undo = format!("restore REPO --prefix user/ --at {time}");
    site.expect(&undo, 4, "take an incremental backup first").await;
    site.expect("backup create REPO --incremental", 0, "5 rows").await;
    site.expect(&undo, 0, "3 rows restored").await;
    assert_eq!(site.rows(None).await, before);
    site.expect(&undo, 4, "is not empty").await;

    let id = text(&full["id"]);
    site.expect(&format!("restore REPO {id} --prefix user/ --to-prefix was/ --read-only"), 0, "2 rows").await;
    assert_eq!(site.client.get("was/1").await.unwrap().unwrap().value, "old");
    assert_eq!(site.json("backup show REPO").await["restorable_from"], full["at"]);

    site.expect("backup verify REPO", 0, "is intact").await;
    std::fs::write(format!("{}/data/{id}/0-0", site.repository), "").unwrap();
    let damaged = format!("data/{id}/0-0 is damaged");
    site.expect("backup verify REPO", 1, &damaged).await;
    site.expect("backup list REPO", 0, &damaged).await;
    site.expect("restore REPO --prefix user/ --to-prefix x/", 5, &damaged).await;

    // The damaged chain cannot be closed, so the new one starts where it ends.
    site.expect("backup create REPO", 0, "starts a new chain where that one ends").await;
    site.client.release_hold(&site.client.holds().await.unwrap().holds[0].name, "test").await.unwrap();
    let newest = site.json("backup create REPO").await;
    site.expect("backup prune REPO --keep-for 7", 2, "with a unit").await;
    site.expect("backup prune REPO --keep-last 1", 0, "deleted the files of 4 backup(s)").await;
    assert_eq!(site.json("backup list REPO").await, serde_json::json!({ "backups": [newest], "restores": [] }));
    assert_eq!(std::fs::read_dir(format!("{}/data", site.repository)).unwrap().count(), 1);
    assert_eq!(site.client.holds().await.unwrap().holds.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_prints_the_command_that_resumes_and_a_schedule_continues_the_chain() {
    let site = Site::start(one_node()).await;
    site.client.put("k", vec![0; 10_000]).await.unwrap();
    let before = site.rows(None).await;
    for line in ["backup create REPO", "restore REPO"] {
        let mut terminal = Terminal::start(site.command(&format!("{line} --max-rate 1")).into_std()).unwrap();
        terminal.wait_for("0 rows", TIMEOUT).unwrap();
        terminal.press("\x03").unwrap();
        let (status, screen) = terminal.end().unwrap();
        assert_eq!(status.code(), Some(3), "{screen}");
        site.expect("backup list REPO", 0, "unfinished").await;
        let resume = screen.split('`').nth(1).unwrap().strip_prefix("drover ").unwrap();
        assert_eq!(site.json(&resume.replace("--max-rate 1", "")).await["rows"], 1);
        assert_eq!(site.rows(None).await, before);
        site.clear().await;
    }

    let mut child = site.command("backup schedule REPO --every 1s --full-every 1d --keep-for 1ms").spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for expected in ["incremental backup ", "retired "] {
        assert!(lines.next_line().await.unwrap().unwrap().starts_with(expected));
    }
    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(child.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_the_grant_takes_a_backup_that_restores_users_roles_and_policy() {
    let (mut source, mut target) = tokio::join!(Site::start(one_node().with_tls()), Site::start(one_node()));
    let root = source.client.clone();
    root.put("app/k", "v").await.unwrap();
    root.set_balance_policy("dead_after", "7m", "test").await.unwrap();
    let read = |prefix: &'static str| Grant::Read(prefix.into());
    for (name, grants, range, code, outcome) in [
        ("reader", vec![read("")], "", 4, "PERMISSION_DENIED"),
        ("tenant", vec![read("app/"), Grant::Backup], "--prefix app/", 0, "1 rows"),
        ("stranger", vec![read("app/"), Grant::Backup], "", 4, "PERMISSION_DENIED"),
        ("backups", vec![read(""), Grant::Backup], "", 0, "1 rows"),
    ] {
        root.create_role(name, &grants).await.unwrap();
        root.create_user(name, &[name]).await.unwrap();
        source.env = vec![("DROVER_TOKEN", root.create_token(name, HOUR).await.unwrap().token)];
        source.expect(&format!("backup create REPO {range}"), code, outcome).await;
    }
    let at = text(&source.json("backup create REPO --incremental").await["at"]).parse().unwrap();
    source.expect("restore REPO --prefix app/ --to-prefix x/", 4, "PERMISSION_DENIED").await;
    // Nor may a user who only reads end the history of a key, or give the cluster an ancestor.
    let token = root.create_token("backups", HOUR).await.unwrap().token;
    let builder = source.cluster.certs().builder(None).token(&*token);
    let reader = builder.endpoints(source.cluster.endpoints()).deadline(TIMEOUT).connect().await.unwrap();
    let ancestors = root.history().await.unwrap().bequeath(Descent::Restore, at);
    for (ancestors, ranges) in [(ancestors, vec![]), (vec![], vec![("default".to_owned(), Interval::prefix("app/"))])] {
        assert!(reader.record_descent(&ancestors, &ranges, "test").await.unwrap_err().is_permission_denied());
    }

    target.repository.clone_from(&source.repository);
    target.wait_past(at).await;
    let settings = async |site: &Site| Connection::new(site.client.clone(), "test".into()).settings().await.unwrap();
    let defaults = settings(&target).await;
    target.expect("restore REPO --prefix app/ --to-prefix copy/", 0, "1 rows").await;
    assert_eq!(settings(&target).await, defaults);
    target.expect("restore REPO --prefix app/ --with-settings", 0, "users, roles").await;
    let restored = settings(&target).await;
    assert!(restored.access != defaults.access && restored.balance != defaults.balance);
    assert_eq!(restored, settings(&source).await);

    // The repository now holds two clusters.
    target.json("backup create REPO").await;
    source.expect("restore REPO --prefix app/ --to-prefix y/", 4, "has backups of 2 histories").await;
    source.expect("backup verify REPO", 0, "was not checked").await;
}

/// The stale runners of `crates/tools/backup/src/tests` rely on this.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_batch_conflicts_with_a_key_that_was_written_and_deleted() {
    let site = Site::start(one_node()).await;
    let late = site.client.begin_at(site.client.now().await.unwrap());
    late.add_read_range(Interval::point("k"));
    late.put("k", "v");
    site.client.put("k", "v").await.unwrap();
    site.clear().await;
    assert_eq!(late.commit().await.unwrap_err().reason, Reason::TxnConflict);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn bad_arguments_are_refused() {
    let source = Site::start(one_node()).await;
    source.client.put_ttl("k", "v", HOUR).await.unwrap();
    source.json("backup create REPO").await;
    for (line, code, part) in [
        ("backup list REPO/none", 5, "none"),
        ("backup prune REPO/data --keep-last 1", 5, "is not a backup repository"),
        ("backup prune REPO --keep-last 0", 2, "--keep-last"),
        ("backup prune REPO", 2, "required"),
        ("backup prune REPO --abandon nothing", 4, "no backup or restore"),
        ("backup show REPO ../x", 2, "is not an id"),
        ("backup verify REPO nothing", 4, "has no backup nothing"),
        ("backup create REPO --at 2999-01-01T00:00:00Z", 4, "in the future"),
        ("backup create REPO --hold 400d", 2, "366d"),
        ("backup create REPO --resume x --incremental", 2, "cannot be used with"),
        ("backup schedule REPO --every 2h --full-every 1h", 2, "shorter"),
        ("restore REPO --to-prefix x", 2, "--prefix"),
        ("restore REPO --start a --to-prefix x", 2, "cannot be used with"),
    ] {
        source.expect(line, code, part).await;
    }
}
