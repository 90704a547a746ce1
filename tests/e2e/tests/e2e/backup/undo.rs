//! Getting keys back while the range is in use: `history`, `revert`, and restores in place.

use std::cell::Cell;
use std::collections::BTreeMap;

use drover_client::{Grant, ServedOptions};
use drover_testkit::terminal::Terminal;

use super::*;

const IDENTITY: &str = include_str!("../../../../../crates/tools/backup/src/format/golden/identity");
const KEYS: usize = 1_500;

/// The arguments of the last revert that `output` suggests.
fn suggested(output: &str) -> String {
    output.rsplit_once("drover revert").unwrap().1.split(['`', '\n']).next().unwrap().replace('\'', "")
}

/// Deletes the keys of two groups. Runs the command that `undo` makes of the delete's output, while a client writes.
async fn undo_a_range_delete(undo: impl FnOnce(&str) -> String, client_deletes: bool) {
    let site = Site::start(one_node().data_groups(2)).await;
    let key = |number: usize| Bytes::from(format!("{}/{number}", ["b", "y"][number % 2]));
    let load = site.client.begin();
    (0..KEYS).for_each(|number| load.put_ttl(key(number), "old", HOUR));
    load.commit().await.unwrap();
    let mut expected: BTreeMap<_, _> = site.rows(None).await.into_iter().map(|row| (row.0.clone(), row)).collect();
    site.json("backup create REPO").await;
    let line = undo(&site.expect("del a z", 0, "1500 keys deleted").await);
    let is_done = Cell::new(false);
    let writing = async {
        for turn in (0..).take_while(|_| !is_done.get()) {
            // A third of the old keys, and some new ones.
            let key = key(turn * 111 % (KEYS + 300));
            let value = Bytes::from(turn.to_string());
            site.client.put(key.clone(), value.clone()).await.unwrap();
            expected.insert(key.clone(), (key.clone(), value, None));
            if client_deletes && turn % 3 == 0 {
                expected.remove(&key);
                site.client.delete(key).await.unwrap();
            }
        }
    };
    let undoing = async {
        site.expect(&line, 0, "put back").await;
        is_done.set(true);
    };
    tokio::join!(writing, undoing);
    assert_eq!(site.rows(None).await, Vec::from_iter(expected.into_values()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_is_undone_from_history_while_a_client_writes() {
    undo_a_range_delete(|output| format!("revert {}", suggested(output)), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_is_undone_from_a_backup_while_a_client_writes() {
    undo_a_range_delete(|_| "restore REPO --missing-only".to_owned(), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_asks_keeps_writes_made_meanwhile_and_says_how_to_undo_it() {
    let site = Site::start(one_node()).await;
    site.run(&["put k/a old", "put k/b old", "put k/c old"]).await;
    let line = format!("revert --prefix k/ --to {}", site.client.now().await.unwrap());
    site.run(&["put k/a bad", "del k/b", "del k/c", "put k/d bad", "put z outside"]).await;
    let lock = site.client.lock("k/lock").await.unwrap();
    site.expect(&line, 2, "--yes").await;
    site.expect(&format!("{line} --dry-run"), 0, "1 skipped (lock): k/lock").await;
    lock.release().await.unwrap();
    let mut screen = String::new();
    for (answer, code, holds) in [("\n", 1, 0), ("y\n", 0, 1)] {
        let mut terminal = Terminal::start(site.command(&line).into_std()).unwrap();
        assert!(terminal.wait_for("[y/N]", TIMEOUT).unwrap().contains("4 keys would be reverted"));
        site.client.put("k/c", "mine").await.unwrap();
        terminal.press(answer).unwrap();
        let status;
        (status, screen) = terminal.end().unwrap();
        assert_eq!((status.code(), site.client.holds().await.unwrap().holds.len()), (Some(code), holds), "{screen}");
    }
    assert_eq!(site.expect("scan", 0, "").await, "k/a\told\nk/b\told\nk/c\tmine\nz\toutside\n");
    site.expect(&format!("revert {} --yes", suggested(&screen)), 0, "3 keys reverted").await;
    assert_eq!(site.expect("scan", 0, "").await, "k/a\tbad\nk/c\tmine\nk/d\tbad\nz\toutside\n");
    assert_eq!(site.client.holds().await.unwrap().holds, []);

    site.client.create_served_keyspace("cache", ServedOptions::new("redis"), "test").await.unwrap();
    for (line, code, part) in [
        ("--all --to 1ms --keyspace cache", 4, "cache"),
        ("--prefix= --to 1ms", 2, "--all"),
        ("--all --to yesterday", 2, "such as 5m"),
        ("--all --to 300", 2, "a bare number"),
        ("--all --to 1798459200.5", 2, "a bare number"),
        ("--all --to 30d", 4, "use a backup"),
        ("--all --to 2999-01-01T00:00:00Z", 4, "in the future"),
        ("--all --to 1s --until 2s", 4, "is before --to"),
    ] {
        site.expect(&format!("revert --yes {line}"), code, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_knows_the_reverts_own_writes_and_a_watch_sees_only_those() {
    let site = Site::start(one_node().data_groups(2)).await;
    site.run(&["keyspace create a --from-prefix a/", "keyspace adopt a --wait", "keyspace legacy a refuse"]).await;
    let to = site.client.now().await.unwrap();
    site.run(&["put a/ bad", "put b bad", "put z bad"]).await;
    let mut watch = site.client.watch(drover_client::Interval::prefix("b")).await.unwrap();
    let mut terminal = Terminal::start(site.command(&format!("revert --start a/ --to {to}")).into_std()).unwrap();
    terminal.wait_for("[y/N]", TIMEOUT).unwrap();
    site.client.delete("b").await.unwrap();
    terminal.press("y\n").unwrap();
    site.expect(&format!("revert {} --yes", suggested(&terminal.end().unwrap().1)), 0, "2 keys reverted").await;
    assert_eq!(site.expect("scan", 0, "").await, "a/\tbad\nz\tbad\n");
    site.run(&["put b/end v"]).await;
    let mut keys = Vec::new();
    while keys.len() < 2 {
        keys.extend(watch.next().await.unwrap().events.into_iter().map(|event| event.key));
    }
    assert_eq!(keys, ["b", "b/end"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_past_a_drop_does_not_empty_the_keyspace_that_took_the_name() {
    let site = Site::start(one_node()).await;
    site.run(&["keyspace create app", "put k old --keyspace app"]).await;
    let revert = |to: Timestamp| format!("revert --all --keyspace app --yes --to {to}");
    let before = site.client.now().await.unwrap();
    site.run(&["keyspace drop app --yes", "keyspace create app", "put k restored --keyspace app"]).await;
    site.expect(&revert(before), 4, "was dropped after").await;
    let after = site.client.now().await.unwrap();
    site.run(&["del k --keyspace app"]).await;
    let expected = format!(" --expect-cluster {}", site.client.cluster_id().await.unwrap());
    let output = site.expect(&(revert(after) + &expected), 0, "1 put back: k").await;
    let mut commands = output.lines().filter(|line| line.contains("drover revert"));
    assert!(commands.all(|line| line.contains(&expected)), "{output}");
    let undo = suggested(&output);

    site.run(&["keyspace drop app --yes", "put app/k old"]).await;
    let unnamed = site.client.now().await.unwrap();
    site.run(&["keyspace create app --from-prefix app/", "get k --keyspace app"]).await;
    site.expect(&format!("revert {}", undo.replace("--undo", "--resume")), 4, "was dropped after").await;
    site.expect(&revert(unnamed), 4, "was created after").await;
    let aliased = site.client.now().await.unwrap();
    site.run(&["del k --keyspace app", "keyspace adopt app --wait"]).await;
    site.expect(&revert(aliased), 0, "1 put back: k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_of_an_undo_does_not_shorten_the_hold() {
    let site = Site::start(one_node()).await;
    let to = site.client.put("k", "old").await.unwrap();
    site.client.delete("k").await.unwrap();
    let output = site.expect(&format!("revert --all --to {to} --hold 24h --yes"), 0, "1 put back").await;
    let promised = site.client.holds().await.unwrap().holds[0].expires_at;
    site.expect(&format!("revert {} --dry-run", suggested(&output)), 0, "1 deleted").await;
    assert!(site.client.holds().await.unwrap().holds[0].expires_at >= promised);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_user_reads_history_and_resumes_a_revert_that_was_refused() {
    let mut site = Site::start(one_node().with_tls()).await;
    let root = site.client.clone();
    let to = root.put_ttl("app/k", "one", HOUR).await.unwrap();
    site.run(&["put app/k two", "del app/k"]).await;
    root.create_role("reader", &[Grant::Read("app/".into())]).await.unwrap();
    root.create_role("writer", &[Grant::Read("app/".into()), Grant::Write("app/".into())]).await.unwrap();
    let login = async |name: &str| {
        root.create_user(name, &[name]).await.unwrap();
        vec![("DROVER_TOKEN", root.create_token(name, HOUR).await.unwrap().token)]
    };
    site.env = login("reader").await;
    let history = site.expect("history app/k", 0, "put\tone\texpires ").await;
    assert_eq!(Vec::from_iter(history.lines().map(|line| line.split('\t').nth(3))), [None, Some("two"), Some("one")]);
    assert_eq!(site.json("history app/k --limit 1").await["deleted"], true);
    site.expect("history app/none", 1, "no retained version").await;
    site.expect("history other", 4, "PERMISSION_DENIED").await;
    let refusal = site.expect(&format!("revert --key app/k --to {to} --yes"), 4, "PERMISSION_DENIED").await;
    site.env = login("writer").await;
    site.expect(&format!("revert {}", suggested(&refusal)), 0, "holds need the backup grant").await;
    assert_eq!(site.rows(None).await, site.rows(Some(to)).await);

    // The user undoes a part of a revert that began outside the grant.
    let writer = std::mem::take(&mut site.env);
    let to = root.now().await.unwrap();
    site.run(&["put a bad", "put app/k bad"]).await;
    let undo = suggested(&site.expect(&format!("revert --all --to {to} --yes"), 0, "2 keys reverted").await);
    site.env = writer;
    site.expect(&format!("revert {}", undo.replace("--all", "--prefix app/")), 0, "1 overwritten: app/k").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn history_ends_with_the_version_that_was_live_at_the_oldest_snapshot() {
    let site = Site::start(one_node().set("storage.gc_retention_ms", 10_000)).await;
    site.client.put("k", "collected").await.unwrap();
    let live = site.client.put("k", "live").await.unwrap();
    site.run(&["hold set test --lease 1h", "put k new"]).await;
    let is_collected = async || site.client.get_at("k", live).await.err().ok_or("readable");
    eventually("garbage collection", is_collected).await;
    let history = site.expect("history k", 0, "").await;
    assert_eq!(Vec::from_iter(history.lines().filter_map(|line| line.split('\t').nth(3))), ["new", "live"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_restores_after_its_catalog_was_deleted() {
    let site = Site::start(one_node()).await;
    std::fs::write(format!("{}.key", site.repository), IDENTITY).unwrap();
    let recipient = IDENTITY.split_whitespace().find(|word| word.starts_with("age1")).unwrap();
    let create = format!("backup create REPO --recipient {recipient}");
    site.run(&["put a 1", &create, "put b 2 --ttl 1h", &format!("{create} --incremental")]).await;
    let before = site.rows(None).await;
    let listed = site.json("backup list REPO").await;
    site.run(&["put a wrong", "del b"]).await;

    std::fs::remove_dir_all(format!("{}/catalog", site.repository)).unwrap();
    site.expect("restore REPO", 5, "drover backup repair").await;
    site.expect("backup repair REPO", 0, "2 backup(s) added").await;
    assert_eq!(site.json("backup list REPO").await, listed);
    site.expect("backup verify REPO", 0, "pass --identity").await;
    site.expect("restore REPO", 4, "no identity was given").await;
    let secret = IDENTITY.lines().last().unwrap();
    for line in ["restore REPO --identity", "backup create REPO --recipient"] {
        assert!(!site.expect(&format!("{line} {secret}"), 2, "secret key").await.contains(secret));
    }
    let restore = "restore REPO --identity REPO.key --overwrite";
    site.expect(&format!("{restore} --dry-run"), 0, "2 rows would be restored").await;
    site.expect(restore, 0, "1 overwritten: a").await;
    assert_eq!(site.rows(None).await, before);

    std::fs::remove_dir_all(format!("{}/catalog", site.repository)).unwrap();
    for line in [create.as_str(), "backup list REPO", restore] {
        site.expect(line, 0, "until you run `drover backup repair").await;
    }
    site.run(&["backup repair REPO"]).await;
    site.expect("backup verify REPO", 0, "only the newest chain, and not 2 other").await;
}
